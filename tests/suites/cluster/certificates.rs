//! Certificates and CRLs when the leader fails, and with many revocations.

use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use keyward_tests::client::{Client, Response};
use keyward_tests::cluster::Cluster;
use keyward_tests::server::Server;
use keyward_tests::suite;
use serde_json::{Value, json};

const WAIT_MAX: Duration = Duration::from_secs(120);

/// Repeats a request through any change of leader.
fn insist(client: &mut Client, verb: &str, path: &str, body: Option<&Value>) -> Response {
    suite::wait_for(path, WAIT_MAX, || client.try_call(verb, path, &[], body).ok().filter(|it| it.status != 503)).0
}

fn mount(client: &mut Client) {
    insist(client, "POST", "sys/mounts/pki", Some(&json!({ "type": "pki" })));
    let root = json!({ "common_name": "Root", "key_type": "ec", "ttl": "700h" });
    insist(client, "POST", "pki/root/generate/internal", Some(&root)).expect(200);
    let role = json!({ "allow_any_name": true, "key_type": "ec", "ttl": "99h" });
    insist(client, "POST", "pki/roles/web", Some(&role)).expect(200);
}

/// Returns the serial number, if a certificate was handed out.
fn issue(client: &mut Client) -> Option<String> {
    let response = client.try_call("POST", "pki/issue/web", &[], Some(&json!({ "common_name": "a.example" }))).ok()?;
    (response.status == 200).then(|| response.json()["data"]["serial_number"].as_str().unwrap().to_owned())
}

fn revoke(client: &mut Client, serial: &str) {
    insist(client, "POST", "pki/revoke", Some(&json!({ "serial_number": serial }))).expect(200);
}

fn lists(crl: &Response, serial: &str) -> bool {
    let serial = hex::decode(serial.replace(':', "")).unwrap();
    crl.body.windows(serial.len()).any(|part| part == serial)
}

#[test]
fn every_certificate_of_a_killed_leader_can_be_revoked() {
    let mut cluster = Cluster::start(3);
    mount(&mut cluster.client(0));
    let (leader, _) = cluster.await_leader(&[0, 1, 2]);
    let (serials, is_killed) = (Mutex::new(Vec::new()), AtomicBool::new(false));
    thread::scope(|scope| {
        for mut client in [leader; 8].map(|node| cluster.client(node)) {
            let (serials, is_killed) = (&serials, &is_killed);
            scope.spawn(move || {
                while !is_killed.load(Ordering::Relaxed) && serials.lock().unwrap().len() < 400 {
                    let serial = issue(&mut client);
                    serials.lock().unwrap().extend(serial);
                }
            });
        }
        suite::try_wait(WAIT_MAX, || (serials.lock().unwrap().len() >= 30).then_some(()));
        cluster.kill(leader);
        is_killed.store(true, Ordering::Relaxed);
    });
    let (serials, others) = (serials.into_inner().unwrap(), cluster.others(&[leader]));
    assert!(serials.len() >= 30);
    let mut clients = [cluster.client(others[0]), cluster.client(others[1])];
    for (number, serial) in serials.iter().enumerate() {
        revoke(&mut clients[number % 2], serial);
        if number < 10 {
            assert!(lists(&insist(&mut clients[1 - number % 2], "GET", "pki/crl", None), serial));
        }
    }
    cluster.restart(leader);
    let crl = insist(&mut cluster.client(leader).without_token(), "GET", "pki/crl", None).expect(200);
    assert!(serials.iter().all(|serial| lists(&crl, serial)));
}

/// `KEYWARD_REVOKED` sets the number of revoked certificates.
#[test]
fn many_revocations_delay_no_request() {
    const CLIENTS: usize = 64;
    let given = std::env::var("KEYWARD_REVOKED").ok().map(|count| count.parse::<usize>().unwrap());
    let each = given.unwrap_or(if suite::long() { 100_000 } else { CLIENTS }).div_ceil(CLIENTS);
    let directory = tempfile::tempdir().unwrap();
    let server = Server::durable(directory.path());
    let mut client = server.client().with_token(&server.initialise());
    mount(&mut client);
    let another = |client: &Client| client.with_token(client.token());
    let new_serial = |client: &mut Client| suite::wait_for("a certificate", WAIT_MAX, || issue(client)).0;
    thread::scope(|scope| {
        for mut client in (0..CLIENTS).map(|_| another(&client)) {
            scope.spawn(move || {
                for _ in 0..each {
                    let serial = new_serial(&mut client);
                    revoke(&mut client, &serial);
                }
            });
        }
    });
    let [mut revocation, mut build, mut read] = [Duration::ZERO; 3];
    for _ in 0..5 {
        let (serial, began) = (new_serial(&mut client), Instant::now());
        revoke(&mut client, &serial);
        revocation = revocation.max(began.elapsed());
        let (mut anybody, began) = (client.without_token(), Instant::now());
        let fetch = thread::spawn(move || (insist(&mut anybody, "GET", "pki/crl", None), began.elapsed()));
        while !fetch.is_finished() {
            let began = Instant::now();
            insist(&mut client, "GET", "pki/roles/web", None).expect(200);
            read = read.max(began.elapsed());
        }
        let (crl, took) = fetch.join().unwrap();
        assert!(lists(&crl, &serial) && crl.body.len() > 30 * each * CLIENTS);
        build = build.max(took);
    }
    let pem = insist(&mut client, "GET", "pki/cert/crl", None).json()["data"]["certificate"].take();
    assert!(pem.as_str().unwrap().ends_with("-----END X509 CRL-----"));
    println!("{} revoked; slowest revocation {revocation:?}, CRL {build:?}, read meanwhile {read:?}", each * CLIENTS);
    let is_met = revocation.max(read) < Duration::from_millis(50) && build < Duration::from_secs(2);
    suite::assert_speed(is_met, (revocation, build, read));
}
