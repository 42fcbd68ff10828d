//! One checkout reaches PostgreSQL with a stored URL in dev and a static role in production, also while no node can serve.

use std::fs;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use keyward_tests::cluster::Cluster;
use keyward_tests::database::{Database, Product};
use keyward_tests::server::binary;
use serde_json::json;

/// Well below the time for which a start without a copy waits.
const START_MAX: Duration = Duration::from_secs(20);
const NODES: [usize; 3] = [0, 1, 2];

#[test]
fn a_service_reaches_its_database_while_all_nodes_are_down() {
    let Some(database) = Database::start(Product::Postgres) else { return };
    database.sql("CREATE ROLE shop LOGIN");
    database.sql("CREATE ROLE developer LOGIN PASSWORD 'stored-password'");
    let mut cluster = Cluster::start(3);
    let addresses = cluster.nodes.iter().map(|node| node.address.as_str()).collect::<Vec<_>>().join(",");

    let mut root = cluster.client(0);
    root.post("sys/mounts/db", &json!({ "type": "database" })).expect(204);
    assert!(root.post("db/config/main", &database.config()).status < 300);
    root.post("db/static-roles/shop", &json!({ "db_name": "main", "username": "shop", "rotation_period": "24h" }))
        .expect(204);
    let machine = json!({ "name": "shop", "address": cluster.nodes[0].address });
    let machine = root.post("sys/machines", &machine).expect(200).json();
    root.post("sys/mounts/apps", &json!({ "type": "kv", "options": { "version": "2" } })).expect(204);
    let stored = json!({ "data": { "DATABASE_URL": "postgres://developer:stored-password@db/shop", "PORT": "3000" } });
    root.post("apps/data/dev/shop", &stored).expect(200);
    root.post("apps/data/prod/shop", &json!({ "data": { "PORT": "80" } })).expect(200);
    for path in ["db/shop", "apps/dev/shop", "apps/prod/shop"] {
        root.post("sys/access/allow", &json!({ "who": "shop", "level": "read", "path": path, "offline": "7d" }))
            .expect(200);
    }

    let home = tempfile::tempdir().unwrap();
    fs::write(home.path().join("keyward.env"), "@environment=dev\n*=apps/{env}/shop\n").unwrap();
    let production = "DB_*=db/static-creds/shop\nDATABASE_URL:=postgres://${DB_USERNAME}:${DB_PASSWORD}@db/shop\n";
    fs::write(home.path().join("keyward.prod.env"), production).unwrap();

    // Returns the password, and whether it came from the copy.
    let start_in = |environment: &str, expected_user: &str| {
        let mut command = Command::new(binary());
        command.args(["run", "--environment", environment, "--", "/bin/sh", "-c", "echo \"$DATABASE_URL\""]);
        command.current_dir(home.path());
        command.env_clear().env("HOME", home.path()).env("KEYWARD_ADDR", &addresses).stdin(Stdio::null());
        for (name, field) in [("KEYWARD_ROLE_ID", "role_id"), ("KEYWARD_SECRET_ID", "secret_id")] {
            command.env(name, machine["data"][field].as_str().unwrap());
        }

        let began = Instant::now();
        let output = command.output().unwrap();
        let [out, err] = [output.stdout, output.stderr].map(|bytes| String::from_utf8(bytes).unwrap());
        assert!(output.status.success() && began.elapsed() < START_MAX, "after {:?}: {err}", began.elapsed());
        let account = out.trim().strip_prefix("postgres://").and_then(|rest| rest.strip_suffix("@db/shop"));
        let (user, password) = account.unwrap().split_once(':').unwrap();
        assert_eq!(user, expected_user);
        assert!(database.login(user, password).is_ok(), "{err}");
        (password.to_owned(), err.contains("starting from the offline copy"))
    };
    let start = || start_in("prod", "shop");

    let (stored_password, is_offline) = start_in("dev", "developer");
    assert!(!is_offline);
    let (password, is_offline) = start();
    assert!(!is_offline);
    for file in fs::read_dir(home.path().join(".keyward-offline")).unwrap() {
        let text = String::from_utf8_lossy(&fs::read(file.unwrap().path()).unwrap()).into_owned();
        assert!(!text.contains(&password) && !text.contains(&stored_password));
    }

    // Nodes that are silent, nodes that are gone, and one node without a leader.
    for node in NODES {
        cluster.pause(node);
    }
    assert_eq!(start(), (password.clone(), true));
    for node in NODES {
        cluster.kill(node);
    }
    assert_eq!(start(), (password.clone(), true));
    assert_eq!(start_in("dev", "developer"), (stored_password, true));
    cluster.restart(0);
    assert_eq!(start(), (password.clone(), true));

    cluster.restart(1);
    cluster.restart(2);
    let (leader, _) = cluster.await_leader(&NODES);
    cluster.await_applied(&NODES);
    assert_eq!(start(), (password, false));
    let access = cluster.client(leader).get("sys/directory/access?name=shop").expect(200).json();
    assert_eq!(access["data"]["offline_starts"]["count"], 4, "{access}");
    let copies = access["data"]["offline_copies"].as_array().unwrap();
    assert!(copies.iter().any(|copy| copy["path"] == "db/shop"), "{access}");
}
