//! Many tenants. With `KEYWARD_LONG=1` there are 10,000, and the printed figures must reach their goals; give it a
//! release build in `KEYWARD_BIN`. A usual run has 30 and checks only the behaviour.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use keyward_tests::client::Client;
use keyward_tests::cluster::{Cluster, SETTLE_MAX};
use keyward_tests::server::Server;
use keyward_tests::{suite, tenant};
use serde_json::json;

use super::word;

/// Clients that create tenants at once, so that they share flushes.
const CREATORS: usize = 10;

#[test]
fn many_tenants_start_idle_and_leave_each_other_alone() {
    // Compared loads take many short turns, so that a drift of the machine affects both.
    let (count, rounds, reads) = if suite::long() { (10_000, 200, 100) } else { (30, 10, 20) };
    let folder = tempfile::tempdir().unwrap();
    let (mut servers, mut tokens, mut starts, mut memory) = (Vec::new(), Vec::new(), Vec::new(), Vec::new());
    for tenants in [0, count] {
        let data = folder.path().join(tenants.to_string());
        let mut server = Server::durable(&data);
        let mut operator = Client::new(&server.address, &server.initialise());
        fill(&mut operator, "default");
        let admins = create(&operator, tenants);
        assert!(server.stop().success());

        let began = Instant::now();
        let server = Server::durable(&data);
        let mut first = Client::new(&server.address, admins.first().map_or(operator.token(), String::as_str));
        suite::wait_for("the first read", SETTLE_MAX, || (first.get("secret/data/app").status == 200).then_some(()));
        starts.push(began.elapsed());
        memory.push(server.resident_kib());
        servers.push(server);
        tokens.push((operator.token().to_owned(), admins));
    }
    let (root, admins) = &tokens[1];
    let client = |token: &str| Client::new(&servers[1].address, token);
    let idle_kb = memory[1].saturating_sub(memory[0]) as f64 / count as f64;

    let (mut single, mut one_of_many) = (Client::new(&servers[0].address, &tokens[0].0), client(&admins[0]));
    // A new leader examines every tenant once, with a quarter of one worker's time. So the first rate has no bound.
    let first_ratio = compare_rates(&mut one_of_many, &mut single, rounds, reads);

    // The busy client also takes processor time on this machine. To measure only what sharing a server costs, the same
    // load at the other server is the baseline.
    let limit = json!({ "rate_max": rate_max() });
    client(root).post("sys/tenants/t1/tune", &limit).expect(200);
    let mut busy_here = client(&admins[1]);
    let mut busy_elsewhere = tenant::create(&mut single, "busy", &limit);
    fill(&mut busy_elsewhere, "busy");

    let (mut quiet, mut apart, mut beside) = (Vec::new(), Vec::new(), Vec::new());
    for _ in 0..rounds {
        quiet.extend(time_reads(&mut one_of_many, reads));
        apart.extend(beside_a_limited_tenant(&mut busy_elsewhere, || time_reads(&mut one_of_many, reads)));
        beside.extend(beside_a_limited_tenant(&mut busy_here, || time_reads(&mut one_of_many, reads)));
    }
    let [p99_quiet, p99_apart, p99_beside] = [quiet, apart, beside].map(p99);
    let rate_ratio = compare_rates(&mut one_of_many, &mut single, rounds, reads);

    for (number, admin) in admins.iter().enumerate().skip(2) {
        assert_eq!(word(&mut client(admin)), format!("t{number}"));
    }
    let used_kb = servers[1].resident_kib().saturating_sub(memory[0]) as f64 / count as f64;
    eprintln!(
        "tenants: {count} start in {:.2?} (none: {:.2?}); {idle_kb:.1} KB for an idle one, {used_kb:.1} KB after a read; \
         reads at {rate_ratio:.3} of a single tenant's rate, and at {first_ratio:.3} after the start; \
         p99 {p99_quiet:.2?}, beside a limited tenant {p99_beside:.2?}, beside that of another server {p99_apart:.2?}",
        starts[1], starts[0],
    );
    if suite::long() {
        assert!(starts[1] < Duration::from_secs(5) && idle_kb < 20.0);
        assert!(rate_ratio >= 0.95 && p99_beside <= p99_apart.mul_f64(1.1));
    }
}

#[test]
fn a_suspension_among_many_holds_on_all_nodes() {
    let cluster = Cluster::start(3);
    let mut operator = cluster.client(0);
    let admins = create(&operator, if suite::long() { 10_000 } else { 30 });
    let mut longest = Duration::ZERO;
    for (number, admin) in admins.iter().enumerate().take(admins.len().min(300) / 3) {
        // A stale read does not ask the leader, so it is the last to notice.
        let status = |client: &mut Client| {
            client.call_with("GET", "secret/data/app", &[("X-Keyward-Consistency", "stale")], None).status
        };
        let mut clients = [0, 1, 2].map(|node| cluster.client(node).with_token(admin));
        clients.iter_mut().for_each(|client| assert_eq!(word(client), format!("t{number}")));
        let began = Instant::now();
        operator.post(&format!("sys/tenants/t{number}/suspend"), &json!({})).expect(200);
        for client in &mut clients {
            cluster.wait("the node refuses", || (status(client) == 403).then_some(()));
        }
        longest = longest.max(began.elapsed());
    }
    eprintln!("tenants: a suspension among {} holds on all nodes after at most {longest:.2?}", admins.len());
    suite::assert_speed(longest < Duration::from_secs(1), longest);
}

/// Creates the tenants `t0`, `t1` and so on, each with a mount and a secret. Returns their administrators' tokens.
fn create(operator: &Client, count: usize) -> Vec<String> {
    std::thread::scope(|scope| {
        let share = count / CREATORS;
        let spawn = |creator: usize| {
            let mut operator = operator.with_token(operator.token());
            let one = move |number| {
                let mut admin = tenant::create(&mut operator, &format!("t{number}"), &json!({}));
                fill(&mut admin, &format!("t{number}"));
                admin.token().to_owned()
            };
            scope.spawn(move || (creator * share..(creator + 1) * share).map(one).collect::<Vec<_>>())
        };
        let creators: Vec<_> = (0..CREATORS).map(spawn).collect();
        creators.into_iter().flat_map(|creator| creator.join().unwrap()).collect()
    })
}

/// The limit of the busy tenant, which sends twice as many requests. A debug build on a loaded machine must exceed it.
fn rate_max() -> u32 {
    if suite::long() { 100 } else { 5 }
}

fn fill(admin: &mut Client, word: &str) {
    admin.post("sys/mounts/secret", &json!({ "type": "kv-v2" })).expect(204);
    admin.post("secret/data/app", &json!({ "data": { "word": word } })).expect(200);
}

/// Runs `work` once `busy` has been refused, while that keeps sending above its limit.
fn beside_a_limited_tenant<T>(busy: &mut Client, work: impl FnOnce() -> T) -> T {
    let began = Instant::now();
    while busy.get("secret/data/app").status != 429 {
        assert!(began.elapsed() < SETTLE_MAX, "the tenant is never refused");
    }
    let is_done = AtomicBool::new(false);
    std::thread::scope(|scope| {
        scope.spawn(|| {
            while !is_done.load(Ordering::Relaxed) && began.elapsed() < 2 * SETTLE_MAX {
                assert!([200, 429].contains(&busy.get("secret/data/app").status));
                suite::rest(Duration::from_secs(1) / (2 * rate_max()));
            }
        });
        let result = work();
        is_done.store(true, Ordering::Relaxed);
        result
    })
}

/// The rate of `client`'s reads as a share of `baseline`'s.
fn compare_rates(client: &mut Client, baseline: &mut Client, rounds: usize, reads: usize) -> f64 {
    let (mut own, mut other) = (Vec::new(), Vec::new());
    for _ in 0..rounds {
        other.extend(time_reads(baseline, reads));
        own.extend(time_reads(client, reads));
    }
    other.iter().sum::<Duration>().div_duration_f64(own.iter().sum())
}

fn time_reads(client: &mut Client, count: usize) -> Vec<Duration> {
    let read = |_| {
        let began = Instant::now();
        client.get("secret/data/app").expect(200);
        began.elapsed()
    };
    // A refusal takes 250 ms. The first read after such a pause is slow, and would be one of every hundred.
    (0..=count).map(read).collect::<Vec<_>>().split_off(1)
}

fn p99(mut times: Vec<Duration>) -> Duration {
    times.sort_unstable();
    times[times.len() * 99 / 100]
}
