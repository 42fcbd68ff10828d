//! Measures what Keyward adds to a call and to a stream. Without `KEYWARD_LONG=1` the sizes are too small for figures,
//! and only the results are checked.

use std::io::{self, BufRead as _, BufReader};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use keyward_tests::client::Client;
use keyward_tests::cluster::Cluster;
use keyward_tests::server::binary;
use keyward_tests::target::Target;
use keyward_tests::{prerequisite, suite};
use serde_json::json;

#[test]
fn calls_and_streams_beside_the_direct_ones() {
    let (rounds, bytes) = if suite::long() { (2_000, 1 << 30) } else { (3, 1 << 20) };
    let (cluster, target) = (Cluster::start_with(1, "egress.private_networks = ['127.0.0.1']"), Target::plain());
    let mut client = cluster.client(0);
    client.post("secret/data/key", &json!({ "data": { "value": "sk_live_51Hx9QzV8pLm3Nw7Rt" } })).expect(200);
    let rule = json!({ "scheme": "http", "host": "127.0.0.1", "host_ip": true, "port": target.port(),
        "network": "private", "cidrs": ["127.0.0.1/32"], "placements": ["header:authorization"] });
    client.put("sys/egress/secret/key", &json!({ "rules": [rule] })).expect(200);
    let policy = r#"path "execute/secret/key" { capabilities = ["update"] }"#;
    client.put("sys/policies/acl/caller", &json!({ "policy": policy })).expect(204);
    let created = client.post("auth/token/create", &json!({ "policies": ["caller"] })).expect(200).json();
    let mut caller = client.with_token(created["auth"]["client_token"].as_str().unwrap());

    let headers = [json!({ "name": "Authorization", "template": "Bearer {{slot:key}}" })];
    let call = json!({ "connector": "http", "slots": { "key": { "uri": "keyward+kv2://secret/key" } },
        "request": { "method": "GET", "url": target.url("/v1/status"), "headers": headers } });
    let (mut direct, mut times) = (Client::new(&target.url(""), "none"), [const { Vec::new() }; 2]);
    for _ in 0..rounds {
        times[0].push(time(|| assert_eq!(direct.get("status").json()["ok"], true)));
        times[1].push(time(|| assert_eq!(caller.post("execute", &call).json()["body"]["ok"], true)));
    }
    let [direct, executed] = times.map(percentiles);
    eprintln!("a call, median and p99: directly {direct:.2?}, through /v1/execute {executed:.2?}");

    let Some(curl) = prerequisite::program("curl") else { return };
    let download = |path: &str| {
        let mut command = Command::new(binary());
        command.env_clear().env("HOME", cluster.folder()).env("KEYWARD_TOKEN", caller.token());
        command.env("KEYWARD_ADDR", &cluster.nodes[0].address).args(["run", "-use=KEY=secret/key#value", "--"]);
        let script = r#"exec "$0" -sSN -H "Authorization: Bearer $KEY" "$1""#;
        command.args(["/bin/sh", "-c", script]).arg(&curl).arg(target.url(path));
        command.stdout(Stdio::piped()).spawn().unwrap()
    };
    let mut run = download(&format!("/events?count={}", rounds + 1));
    let mut lines = BufReader::new(run.stdout.take().unwrap()).lines().map(Result::unwrap);
    let mut expect =
        |number: usize| assert_eq!([lines.next(), lines.next()].map(Option::unwrap), [&format!("data: {number}"), ""]);
    expect(0);
    let delay = |number| {
        time(|| {
            target.release();
            expect(number);
        })
    };
    eprintln!("an event under run -use, median and p99: {:.2?}", percentiles((1..=rounds).map(delay).collect()));
    assert!(run.wait().unwrap().success());

    let mut run = download(&format!("/bytes?count={bytes}"));
    let mut body = run.stdout.take().unwrap();
    let took = time(|| assert_eq!(io::copy(&mut body, &mut io::sink()).unwrap(), bytes));
    assert!(run.wait().unwrap().success());
    eprintln!("{} MiB under run -use: {took:.2?}", bytes >> 20);
}

fn time(work: impl FnOnce()) -> Duration {
    let started = Instant::now();
    work();
    started.elapsed()
}

fn percentiles(mut times: Vec<Duration>) -> [Duration; 2] {
    times.sort();
    [50, 99].map(|percent| times[times.len() * percent / 100])
}
