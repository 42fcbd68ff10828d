//! Measures the time to issue an account, and the cost of many live leases. Without `KEYWARD_LONG=1` the sizes are too
//! small for figures, and only the results are checked.

use std::time::{Duration, Instant};

use keyward_tests::client::Client;
use keyward_tests::cluster::Cluster;
use keyward_tests::database::{ADMIN, Database, PASSWORD, Product, ROLE};
use keyward_tests::hashicorp::Vault;
use keyward_tests::suite;
use serde_json::json;

#[test]
fn issuing_beside_the_database_and_vault() {
    let (products, rounds) = if suite::long() { (&Product::ALL[..], 200) } else { (&Product::ALL[..1], 2) };
    let Some(vault) = Vault::raft() else { return };
    let cluster = Cluster::start(1);
    for &product in products {
        let Some(database) = Database::start(product) else { continue };
        let statements = match product {
            Product::Postgres => [
                r#"CREATE ROLE "{{name}}" LOGIN PASSWORD '{{password}}' VALID UNTIL '{{expiration}}'"#.to_owned(),
                format!(r#"GRANT {ROLE} TO "{{{{name}}}}""#),
            ],
            Product::MariaDb | Product::MySql => [
                "CREATE USER '{{name}}'@'%' IDENTIFIED BY '{{password}}'".to_owned(),
                format!("GRANT {ROLE} TO '{{{{name}}}}'@'%'"),
            ],
        };
        let mount = format!("{product:?}").to_lowercase();
        let [mut ours, mut theirs] = [cluster.client(0), vault.client()].map(|mut client| {
            connect(&mut client, &mount, &database);
            let role = json!({"db_name": "main", "creation_statements": statements});
            client.put(&format!("{mount}/roles/sql"), &role).expect(204);
            client
        });
        ours.put(&format!("{mount}/roles/member"), &json!({"db_name": "main", "member_of": ROLE})).expect(204);
        let (mut session, mut times) = (database.login(ADMIN, PASSWORD).unwrap(), [const { Vec::new() }; 4]);
        for round in 0..rounds {
            let sql = statements.join("; ").replace("{{name}}", &format!("direct{round}"));
            let sql = sql.replace("{{password}}", "twenty-characters-Pw").replace("{{expiration}}", "2100-01-01");
            times[0].push(time(|| session.query(&sql).unwrap()));
            times[1].push(time(|| ours.get(&format!("{mount}/creds/sql")).expect(200)));
            times[2].push(time(|| ours.get(&format!("{mount}/creds/member")).expect(200)));
            times[3].push(time(|| theirs.get(&format!("{mount}/creds/sql")).expect(200)));
        }
        assert_eq!(database.accounts().len(), 4 * rounds);
        let [direct, sql, member, of_vault] = times.map(|mut times| {
            times.sort();
            times[rounds / 2]
        });
        eprintln!(
            "{product:?}: directly {direct:.2?}, Keyward {sql:.2?}, with member_of {member:.2?}, Vault {of_vault:.2?}"
        );
    }
}

#[test]
fn live_leases_cause_no_statements_at_an_election_or_a_start() {
    let (sizes, watch) =
        if suite::long() { (&[8, 50_000][..], Duration::from_secs(5)) } else { (&[8][..], Duration::from_secs(1)) };
    let Some(database) = Database::start(Product::Postgres) else { return };
    let (mut cluster, mut issued) = (Cluster::start(3), 0);
    connect(&mut cluster.client(0), "database", &database);
    // The accounts themselves would only make the run longer.
    let role = json!({"db_name": "main", "creation_statements": "SELECT '{{name}}'"});
    cluster.client(0).put("database/roles/job", &role).expect(204);
    for &size in sizes {
        let leader = cluster.await_leader(&[0, 1, 2]).0;
        std::thread::scope(|scope| {
            for mut client in [(); 8].map(|()| cluster.client(leader)) {
                scope.spawn(move || {
                    (0..(size - issued) / 8).for_each(|_| drop(client.get("database/creds/job").expect(200)))
                });
            }
        });
        issued = size;
        let statements = || database.statement_log().matches("v-root-job-").count();
        let before = statements();
        assert!(before >= size);
        cluster.kill(leader);
        let others = cluster.others(&[leader]);
        let cpu_before: u64 = others.iter().map(|&node| cpu_ticks(&cluster, node)).sum();
        let election = cluster.await_leader(&others).1;
        suite::rest(watch);
        let cpu = others.iter().map(|&node| cpu_ticks(&cluster, node)).sum::<u64>() - cpu_before;
        let start = time(|| cluster.restart(leader));
        cluster.settle();
        assert_eq!(statements(), before);
        eprintln!("{size} leases: election {election:.2?}, {cpu}0 ms of CPU in the next {watch:?}, start {start:.2?}");
    }
}

fn connect(client: &mut Client, mount: &str, database: &Database) {
    client.put(&format!("sys/mounts/{mount}"), &json!({"type": "database"})).expect(204);
    let connected = client.put(&format!("{mount}/config/main"), &database.config());
    assert!(connected.status < 300, "{}", connected.text());
}

fn time<T>(work: impl FnOnce() -> T) -> Duration {
    let started = Instant::now();
    work();
    started.elapsed()
}

/// The user and system time of a node, in hundredths of a second.
fn cpu_ticks(cluster: &Cluster, node: usize) -> u64 {
    let stat = suite::read(format!("/proc/{}/stat", cluster.server(node).pid()));
    stat.rsplit_once(')')
        .unwrap()
        .1
        .split_whitespace()
        .skip(11)
        .take(2)
        .map(|ticks| ticks.parse::<u64>().unwrap())
        .sum()
}
