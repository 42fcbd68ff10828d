//! Access that was ended stays ended, and no other access ends with it.
//!
//! People and machines get access in every way, and use it for tokens, a grant and a database account. Most then lose
//! it, each in another way. Renewals, a rollback of the rules, renames and a restore to the time before must bring
//! nothing back. The seed chooses the order, who is a machine, and whatever an ending leaves open.

mod holder;

use std::fs;
use std::path::Path;
use std::process::{Command, Stdio};

use keyward_model::{Clock as _, SystemClock};
use keyward_tests::client::Client;
use keyward_tests::cluster::SETTLE_MAX;
use keyward_tests::database::{Database, Product, ROLE};
use keyward_tests::server::{Server, binary};
use keyward_tests::suite::{self, SeededRng};
use serde_json::{Value, json};

use self::holder::{Ending, Holder, Team, Way};

const WAYS: [Way; 7] =
    [Way::Entry, Way::Group, Way::InnerGroup, Way::Borrowed, Way::Policy, Way::PolicyOfGroup, Way::Rule];

/// The endings of a right, each with a way in which that right was given.
const OF_RIGHTS: [(Way, Ending); 12] = [
    (Way::Entry, Ending::RemoveEntry),
    (Way::Entry, Ending::ShortenEntry),
    (Way::Group, Ending::RemoveEntry),
    (Way::Group, Ending::LeaveGroup),
    (Way::Group, Ending::DeleteGroup),
    (Way::InnerGroup, Ending::LeaveOuterGroup),
    (Way::Borrowed, Ending::RemoveEntry),
    (Way::Borrowed, Ending::Reject),
    (Way::Borrowed, Ending::Withdraw),
    (Way::Policy, Ending::TakePolicy),
    (Way::PolicyOfGroup, Ending::TakePolicy),
    (Way::PolicyOfGroup, Ending::LeaveGroup),
];

/// The endings of a login, which apply to every way.
const OF_LOGINS: [Ending; 9] = [
    Ending::Revoke,
    Ending::Remove,
    Ending::Block,
    Ending::Rotate,
    Ending::RotateWithOverlap,
    Ending::ChangePassword,
    Ending::ResetPassword,
    Ending::InviteAgain,
    Ending::ResetFactor,
];

#[test]
fn nothing_that_was_ended_comes_back_and_nothing_else_stops() {
    let Some(database) = Database::start(Product::Postgres) else { return };
    let mut rng = SeededRng::from_env("ended access");
    let dir = tempfile::tempdir().unwrap();
    let backups = dir.path().join("backups");
    fs::create_dir(&backups).unwrap();
    fs::write(dir.path().join("config.toml"), format!("[backup]\ndestination = {backups:?}")).unwrap();

    let mut server = launch(dir.path(), "old");
    let token = server.initialise();
    let keyward = |server: &Server, line: &str| run(dir.path(), server, &token, line);
    let mut root = Client::new(&server.address, &token);
    root.post("sys/mounts/kv", &json!({ "type": "kv-v2" })).expect(204);
    root.post("kv/data/app", &json!({ "data": { "KEY": "value" } })).expect(200);
    root.post("sys/mounts/db", &json!({ "type": "database" })).expect(204);
    root.post("db/config/main", &database.config()).expect(204);
    root.post("db/roles/app", &json!({ "db_name": "main", "member_of": ROLE })).expect(204);
    await_backup(&mut root);

    let mut team = Team::new(root.with_token(&token));
    let cases = cases(&mut rng).into_iter().enumerate();
    let holders: Vec<_> = cases.map(|(number, case)| Holder::new(&mut team, number, case, &mut rng)).collect();
    holders.iter().for_each(|holder| holder.assert_works(&server, true, "the start"));
    let before = SystemClock.now().rfc3339();

    // The rollback of this rule goes back to before the endings.
    let version = root.get("policies/active").expect(200).json()["version"].as_str().unwrap().to_owned();
    team.write_rule("mistake", "user:olga", &["secrets:read"], "kv/app");
    holders.iter().for_each(|holder| holder.end(&mut team));
    holders.iter().for_each(|holder| holder.await_end(&server, &database));
    let verify = |holders: &[Holder], server: &Server, step: &str| {
        holders.iter().for_each(|holder| holder.assert_works(server, holder.is_kept(), step));
    };
    verify(&holders, &server, "the endings");

    keyward(&server, &format!("authz policy rollback -yes {version}"));
    verify(&holders, &server, "a rollback");

    holders.iter().for_each(|holder| holder.rename(&mut team));
    verify(&holders, &server, "the renames");

    await_backup(&mut root);
    server.kill();
    let restored = launch(dir.path(), "new");
    keyward(&restored, &format!("operator restore -key-file=old/seal/key -until={before} backups"));
    keyward(&restored, "operator resume -force");
    verify(&holders, &restored, "a restore");
}

#[test]
fn a_lease_expires_with_the_last_entry_that_has_an_end() {
    let Some(database) = Database::start(Product::Postgres) else { return };
    let server = Server::dev();
    let mut root = server.client();
    root.post("sys/mounts/db", &json!({ "type": "database" })).expect(204);
    root.post("db/config/main", &database.config()).expect(204);
    root.post("db/roles/app", &json!({ "db_name": "main", "member_of": ROLE })).expect(204);

    let machine = json!({ "name": "web", "groups": ["crew"], "address": "unused" });
    let added = root.post("sys/machines", &machine).expect(200).json()["data"].take();
    let credentials = json!({ "role_id": added["role_id"], "secret_id": added["secret_id"] });
    let login = root.without_token().post("auth/approle/login", &credentials).expect(200).json();
    let mut web = root.with_token(login["auth"]["client_token"].as_str().unwrap());

    let mut allow = |who: &str, until: &str| {
        root.post("sys/access/allow", &json!({ "who": who, "level": "use", "path": "db/app", "until": until }))
            .expect(200);
    };
    let assert_lasts = |lease: &Value, seconds: u64| {
        assert!((seconds - 100..=seconds).contains(&lease["lease_duration"].as_u64().unwrap()), "{seconds}: {lease}");
    };

    allow("web", "600s");
    let issued = web.get("db/creds/app").expect(200).json();
    assert_lasts(&issued, 600);

    let renewal = json!({ "lease_id": issued["lease_id"], "increment": "2h" });
    for (who, until, seconds) in [("web", "700s", 700), ("crew", "900s", 900), ("crew", "never", 7200)] {
        allow(who, until);
        assert_lasts(&web.post("sys/leases/renew", &renewal).expect(200).json(), seconds);
    }
}

/// Every ending once, and every way once without an ending, in a random order.
fn cases(rng: &mut SeededRng) -> Vec<(Way, Option<Ending>)> {
    let mut cases: Vec<_> = WAYS.iter().map(|way| (*way, None)).collect();
    cases.extend(OF_RIGHTS.map(|(way, ending)| (way, Some(ending))));
    for ending in OF_LOGINS {
        // Only a person borrows.
        let ways: Vec<_> = WAYS.into_iter().filter(|way| *way != Way::Borrowed || !ending.needs_machine()).collect();
        cases.push((ways[rng.below(ways.len() as u64) as usize], Some(ending)));
    }

    cases.sort_by_cached_key(|_| rng.next_u64());
    cases
}

fn launch(dir: &Path, data: &str) -> Server {
    let mut command = Command::new(binary());
    command.current_dir(dir).args(["server", "--config", "config.toml", "--listen", "127.0.0.1:0", "--plain"]);
    Server::launch(command.args(["--data", data])).unwrap()
}

fn run(dir: &Path, server: &Server, token: &str, line: &str) {
    let mut command = Command::new(binary());
    command.current_dir(dir).env_clear().env("TMPDIR", dir).stdin(Stdio::null());
    command.env("KEYWARD_ADDR", &server.address).env("KEYWARD_TOKEN", token);
    let output = command.args(line.split(' ')).output().unwrap();
    assert!(output.status.success(), "{line}: {}", String::from_utf8_lossy(&output.stderr));
}

fn await_backup(root: &mut Client) {
    suite::wait_for("all changes are stored", SETTLE_MAX, || {
        let status: Value = root.get("sys/backups/status").json();
        (status["data"]["changes"]["unsaved_s"] == 0).then_some(())
    });
}
