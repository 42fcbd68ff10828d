//! Leases and rotations while nodes and the database are killed: no account is left behind, and no application is locked
//! out. The database's own list of accounts decides.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use keyward_tests::client::Client;
use keyward_tests::cluster::Cluster;
use keyward_tests::database::{self, Database, Product, ROLE};
use keyward_tests::suite::{self, SeededRng};
use serde_json::{Value, json};

/// Longer than the backoff of revocations and the wait after a statement whose outcome is unknown.
const SETTLE_MAX: Duration = Duration::from_secs(360);
/// The pause of a client after a request that failed.
const RETRY_AFTER: Duration = Duration::from_millis(50);

/// The order of a short run. The database is last, because a role waits 45 seconds after a statement whose outcome is unknown.
const VICTIMS: [Victim; 3] = [Victim::Leader, Victim::AnyNode, Victim::Database];

#[derive(Clone, Copy, PartialEq, Eq)]
enum Victim {
    Leader,
    AnyNode,
    Database,
}

/// The least work of a run.
struct Size {
    leases: u64,
    rotations: u64,
    kills: u64,
    static_roles: usize,
    /// The longest time between two kills, in milliseconds.
    calm_ms: u64,
}

/// The state that the threads of a run share.
struct Run {
    nodes: Vec<String>,
    root: String,
    database: database::Client,
    leases: AtomicU64,
    rotations: AtomicU64,
    logins: AtomicU64,
    is_over: AtomicBool,
}

/// Ends the run on drop, so that the panic of one thread stops the others.
struct End<'a>(&'a Run);

/// A user and its password.
#[derive(Clone, PartialEq, Eq)]
struct Account(String, String);

#[test]
fn no_account_is_left_behind_and_no_application_is_locked_out() {
    let mut rng = SeededRng::from_env("databases");
    if !suite::long() {
        return run(
            Product::Postgres,
            &Size { leases: 20, rotations: 5, kills: 3, static_roles: 5, calm_ms: 1500 },
            &mut rng,
        );
    }
    for (product, leases) in [(Product::Postgres, 3000), (Product::MariaDb, 7000)] {
        run(product, &Size { leases, rotations: leases / 10, kills: 20, static_roles: 24, calm_ms: 6000 }, &mut rng);
    }
}

#[test]
fn an_account_that_a_killed_leader_did_not_record_is_dropped() {
    let Some(database) = Database::start(Product::Postgres) else { return };
    let mut cluster = start(&database);
    let leader = cluster.await_leader(&[0, 1, 2]).0;
    // The account exists for ten seconds before the leader hears of it.
    let statements = [r#"CREATE ROLE "{{name}}" LOGIN PASSWORD '{{password}}'"#, "COMMIT", "SELECT pg_sleep(10)"];
    let mut client = cluster.client(leader);
    client.put("database/roles/slow", &json!({"db_name": "main", "creation_statements": statements})).expect(204);
    let request = std::thread::spawn(move || client.try_call("GET", "database/creds/slow", &[], None));
    cluster.wait("the account", || (database.accounts().len() == 1).then_some(()));
    cluster.kill(leader);
    assert!(request.join().unwrap().is_err());
    let (_, took) = cluster.wait("the account is dropped", || database.accounts().is_empty().then_some(()));
    eprintln!("databases: the account was dropped {took:.1?} after the leader was killed");
}

fn start(database: &Database) -> Cluster {
    let cluster = Cluster::start(3);
    let mut root = cluster.client(0);
    root.put("sys/mounts/database", &json!({"type": "database"})).expect(204);
    let connected = root.put("database/config/main", &database.config());
    assert!(connected.status < 300, "{}", connected.text());
    cluster
}

fn run(product: Product, size: &Size, rng: &mut SeededRng) {
    let Some(mut database) = Database::start(product) else { return };
    let (mut cluster, started) = (start(&database), Instant::now());
    let (mut root, mut expected) = (cluster.client(0), BTreeSet::new());
    for (role, ttl) in [("long", "24h"), ("short", "2s")] {
        let body = json!({"db_name": "main", "member_of": ROLE, "default_ttl": ttl});
        root.put(&format!("database/roles/{role}"), &body).expect(204);
    }
    let roles: Vec<String> = (0..size.static_roles).map(|number| format!("app{number}")).collect();
    for role in &roles {
        let [first, second] = ["a", "b"].map(|suffix| format!("{role}_{suffix}"));
        let body = json!({
            "db_name": "main", "member_of": ROLE, "username": first, "alternate_username": second, "rotation_period": "720h",
        });
        root.put(&format!("database/static-roles/{role}"), &body).expect(204);
        expected.extend([first, second]);
    }
    let run = &Run {
        nodes: cluster.nodes.iter().map(|node| node.address.clone()).collect(),
        root: cluster.root.clone(),
        database: database.client(),
        leases: AtomicU64::new(0),
        rotations: AtomicU64::new(0),
        logins: AtomicU64::new(0),
        is_over: AtomicBool::new(false),
    };
    let mut kills = 0;
    let kept: Vec<Account> = std::thread::scope(|scope| {
        let end = End(run);
        let mut seeded = || SeededRng::seeded(rng.next_u64());
        let jobs = [seeded(), seeded()].map(|rng| scope.spawn(move || run.use_leases(rng)));
        for (number, role) in roles.iter().enumerate() {
            // After a node's crash, a role that withdrew a version waits ten minutes for its readers. The others go on.
            let (rng, withdraws) = (seeded(), number < size.static_roles / 2);
            scope.spawn(move || run.rotate(role, withdraws, rng));
        }
        let (roles, application) = (&roles, seeded());
        scope.spawn(move || run.use_static_roles(roles, application));
        let mut progress = (run.counts(), Instant::now());
        while !run.is_over() && (kills < size.kills || run.counts().0 < size.leases || run.counts().1 < size.rotations)
        {
            suite::rest(Duration::from_millis(size.calm_ms / 3 + rng.below(size.calm_ms * 2 / 3)));
            let counts = run.counts();
            // The next kill waits for both kinds of work to recover from the last one.
            if counts.0 > progress.0.0 && counts.1 > progress.0.1 {
                let victim = VICTIMS[if suite::long() { rng.below(3) } else { kills.min(2) } as usize];
                kill(&mut cluster, &mut database, victim, rng);
                (kills, progress) = (kills + 1, (run.counts(), Instant::now()));
            }
            assert!(progress.1.elapsed() < SETTLE_MAX, "no progress after {counts:?} leases and rotations");
        }
        drop(end);
        jobs.into_iter().flat_map(|job| job.join().unwrap()).collect()
    });
    cluster.settle();
    check(&cluster, &database, &roles, &kept, &expected);
    let ((leases, rotations), logins) = (run.counts(), run.logins.load(Ordering::Relaxed));
    eprintln!(
        "databases: {product:?}, {leases} leases, {rotations} rotations, {logins} logins, {kills} kills in {:.0?}",
        started.elapsed()
    );
}

/// Kills a server, and starts it again.
fn kill(cluster: &mut Cluster, database: &mut Database, victim: Victim, rng: &mut SeededRng) {
    let downtime = Duration::from_millis(rng.below(700));
    if victim == Victim::Database {
        database.kill();
        suite::rest(downtime);
        return database.restart();
    }
    let node = if victim == Victim::Leader { cluster.await_leader(&[0, 1, 2]).0 } else { rng.below(3) as usize };
    cluster.kill(node);
    suite::rest(downtime);
    cluster.restart(node);
}

/// Compares the database with the leases and the static roles, then revokes all leases and compares again.
fn check(cluster: &Cluster, database: &Database, roles: &[String], kept: &[Account], users: &BTreeSet<String>) {
    let mut root = cluster.client(0);
    let current =
        roles.iter().map(|role| Account::of(&root.get(&format!("database/static-creds/{role}")).expect(200).json()));
    for Account(user, password) in kept.iter().cloned().chain(current) {
        assert!(database.login(&user, &password).is_ok(), "{user} is locked out");
    }
    // A lease whose response was lost has an account that nobody knows, so only the numbers can be compared.
    let mut counts = || {
        let leases =
            root.list("sys/leases/lookup/database/creds/long/").json()["data"]["keys"].as_array().map_or(0, Vec::len);
        (database.accounts().len(), users.len() + leases)
    };
    let agree = suite::try_wait(SETTLE_MAX, || Some(counts()).filter(|(accounts, known)| accounts == known));
    assert!(agree.is_some(), "the accounts in the database and in Keyward: {:?}", counts());
    root.put("sys/leases/revoke-prefix/database", &json!({"sync": false})).expect(202);
    let left = || database.accounts().into_iter().filter(|account| !users.contains(account)).collect::<Vec<_>>();
    assert!(suite::try_wait(SETTLE_MAX, || left().is_empty().then_some(())).is_some(), "left behind: {:?}", left());
}

impl Run {
    fn is_over(&self) -> bool {
        self.is_over.load(Ordering::Acquire)
    }

    fn counts(&self) -> (u64, u64) {
        (self.leases.load(Ordering::Relaxed), self.rotations.load(Ordering::Relaxed))
    }

    /// Sends a request to any node. Returns its status and body, or the status 0 if there was no response.
    fn call(&self, rng: &mut SeededRng, verb: &str, path: &str, body: Option<&Value>) -> (u16, Value) {
        let mut client = Client::new(&self.nodes[rng.below(3) as usize], &self.root);
        let response = client.try_call(verb, path, &[], body).ok();
        let outcome =
            response.map(|response| (response.status, serde_json::from_slice(&response.body).unwrap_or_default()));
        let outcome = outcome.unwrap_or_default();
        if !(200..300).contains(&outcome.0) {
            suite::rest(RETRY_AFTER);
        }
        outcome
    }

    fn account(&self, rng: &mut SeededRng, path: &str) -> Option<Account> {
        let (status, body) = self.call(rng, "GET", path, None);
        (status == 200).then(|| Account::of(&body))
    }

    /// Whether the database runs and refuses the account.
    fn is_refused(&self, Account(user, password): &Account) -> bool {
        let result = self.database.login(user, password).and_then(|mut session| session.query("SELECT 1"));
        self.logins.fetch_add(u64::from(result.is_ok()), Ordering::Relaxed);
        result.is_err_and(|message| database::is_refusal(&message))
    }

    /// Gets accounts, and keeps them, revokes them or lets them expire. Returns those that it kept.
    fn use_leases(&self, mut rng: SeededRng) -> Vec<Account> {
        let (_end, mut kept) = (End(self), Vec::new());
        while !self.is_over() {
            let choice = rng.below(20);
            let role = if choice < 6 { "short" } else { "long" };
            let (200, issued) = self.call(&mut rng, "GET", &format!("database/creds/{role}"), None) else { continue };
            self.leases.fetch_add(1, Ordering::Relaxed);
            let (account, lease) =
                (Account::of(&issued), json!({"lease_id": issued["lease_id"], "sync": choice.is_multiple_of(2)}));
            if choice.is_multiple_of(3) {
                self.call(&mut rng, "PUT", "sys/leases/renew", Some(&lease));
            }
            assert!(role == "short" || !self.is_refused(&account), "the new account {} is refused", account.0);
            if choice == 19 {
                kept.push(account);
            } else if role == "long" && self.call(&mut rng, "PUT", "sys/leases/revoke", Some(&lease)).0 == 204 {
                assert!(
                    self.database.login(&account.0, &account.1).is_err(),
                    "{} works after its revocation",
                    account.0
                );
            }
        }
        kept
    }

    /// Logs in with the current credentials of each role in turn.
    fn use_static_roles(&self, roles: &[String], mut rng: SeededRng) {
        let _end = End(self);
        for path in
            roles.iter().map(|role| format!("database/static-creds/{role}")).cycle().take_while(|_| !self.is_over())
        {
            let Some(account) = self.account(&mut rng, &path) else { continue };
            // A forced completion may have ended them since they were read.
            let is_locked_out = self.is_refused(&account) && self.account(&mut rng, &path).as_ref() == Some(&account);
            assert!(!is_locked_out, "{path} has credentials that {} cannot log in with", account.0);
            suite::rest(RETRY_AFTER);
        }
    }

    /// Takes rotations of one role through random steps. Each step follows the state that the server reports. Only with
    /// `withdraws` are some aborted or rolled back.
    fn rotate(&self, role: &str, withdraws: bool, mut rng: SeededRng) {
        let (_end, rng) = (End(self), &mut rng);
        let (path, creds) = (format!("database/static-roles/{role}"), format!("database/static-creds/{role}"));
        // The last rotation that was counted, and the credentials of an application that does not read them again.
        let (mut counted, mut held) = (Value::Null, None);
        while !self.is_over() {
            // There are more roles than clients of leases, whose share of the machine would be too small.
            let (leases, rotations) = self.counts();
            if rotations > leases / 8 + 20 {
                suite::rest(RETRY_AFTER);
                continue;
            }
            let (200 | 404, rotation) = self.call(rng, "GET", &format!("rotations/latest?path={path}"), None) else {
                continue;
            };
            let assert_works = |account: Option<&Account>| {
                assert!(!account.is_some_and(|account| self.is_refused(account)), "{role} is locked out: {rotation}");
            };
            let (step, body) = match rotation["state"].as_str().unwrap_or("completed") {
                _ if !rotation["pending"].is_null() => ("", Value::Null),
                "completed" | "rolled_back" | "aborted" | "failed" => {
                    if std::mem::replace(&mut counted, rotation["id"].clone()) != counted {
                        self.rotations.fetch_add(1, Ordering::Relaxed);
                    }
                    held = self.account(rng, &creds);
                    let start = json!({"path": path, "canary": {"min_seconds": 0}, "overlap_seconds": 0, "auto_complete": false});
                    self.call(rng, "POST", "rotations", Some(&start));
                    continue;
                }
                "canary" => {
                    assert_works(held.as_ref());
                    assert_works(self.account(rng, &format!("{creds}?alias=next")).as_ref());
                    if withdraws && rng.below(6) == 0 {
                        ("abort", json!({"reason": "test", "force": true}))
                    } else {
                        ("promote", json!({}))
                    }
                }
                "promoted" | "overlap_done" => {
                    // A completion whose response is lost may still take effect, so the old user is tried only once.
                    assert_works(held.take().as_ref());
                    (
                        if withdraws && rng.below(4) == 0 { "rollback" } else { "complete" },
                        json!({"reason": "test", "force": true}),
                    )
                }
                _ => ("", Value::Null),
            };
            if step.is_empty() {
                suite::rest(RETRY_AFTER);
            } else {
                self.call(rng, "POST", &format!("rotations/{}/{step}", rotation["id"].as_str().unwrap()), Some(&body));
            }
        }
    }
}

impl Drop for End<'_> {
    fn drop(&mut self) {
        self.0.is_over.store(true, Ordering::Release);
    }
}

impl Account {
    fn of(response: &Value) -> Self {
        let [user, password] = ["username", "password"].map(|key| response["data"][key].as_str().unwrap().to_owned());
        Self(user, password)
    }
}
