use std::rc::Rc;
use std::time::{Duration, Instant};

use keyward_core::runtime::worker::Worker;
use keyward_secrets::rewrap::Progress;
use keyward_secrets::store::SecretStore;

use crate::testing::{on_a_node, send_request};

async fn change(worker: &Rc<Worker>, method: &str, path: &str, body: &str) {
    let (status, response) = send_request(worker, "root", method, path, body).await;
    assert!(status < 300, "{path}: {response}");
}

async fn read(worker: &Rc<Worker>, name: &str) -> Option<u64> {
    let (status, response) = send_request(worker, "root", "GET", &format!("secret/data/{name}"), "").await;
    assert!(matches!(status, 200 | 404), "{name}: {response}");
    response["data"]["data"]["n"].as_u64()
}

/// Reads the secrets until the cache has exactly these, which requires that they have left the memtable.
async fn read_until_cached(worker: &Rc<Worker>, secrets: &[(&str, u64)]) {
    let began = Instant::now();
    while SecretStore::cached_records(&worker.app) != secrets.len() {
        assert!(began.elapsed() < Duration::from_secs(300), "the secrets are not cached");
        tokio::time::sleep(Duration::from_millis(100)).await;
        for (name, value) in secrets {
            assert_eq!([read(worker, name).await, read(worker, name).await], [Some(*value); 2]);
        }
    }
}

#[test]
fn cached_records_follow_changes_and_leave_with_the_keys() {
    on_a_node(async |worker, _| {
        let names = ["kept", "written", "deleted", "destroyed", "removed"];
        for name in names {
            for body in [r#"{"data":{"n":1}}"#, r#"{"data":{"n":2}}"#] {
                change(worker, "PUT", &format!("secret/data/{name}"), body).await;
            }
        }
        read_until_cached(worker, &names.map(|name| (name, 2))).await;
        assert_eq!([read(worker, "kept").await, read(worker, "kept?version=1").await], [Some(2), Some(1)]);

        change(worker, "PUT", "secret/data/written", r#"{"data":{"n":3}}"#).await;
        change(worker, "DELETE", "secret/data/deleted", "").await;
        change(worker, "PUT", "secret/destroy/destroyed", r#"{"versions":[2]}"#).await;
        change(worker, "DELETE", "secret/metadata/removed", "").await;
        assert!(SecretStore::cached_records(&worker.app) <= 1, "changed records leave without a read");
        for (name, value) in names.into_iter().zip([Some(2), Some(3), None, None, None]) {
            assert_eq!(read(worker, name).await, value, "{name}");
        }

        change(worker, "PUT", "sys/rotate", "{}").await;
        let mut rewrap = Progress::default();
        while rewrap.step(worker).await.unwrap() {}
        read_until_cached(worker, &[("kept", 2), ("written", 3)]).await;
        worker.app.seal();
        assert_eq!(SecretStore::cached_records(&worker.app), 0);
    });
}

#[test]
fn secrets_that_are_read_in_turn_are_cached_at_their_second_read() {
    on_a_node(async |worker, _| {
        let names: Vec<String> = (0..300).map(|number| format!("service{number}")).collect();
        for name in names.iter().map(String::as_str).chain(["last"]) {
            change(worker, "PUT", &format!("secret/data/{name}"), r#"{"data":{"n":1}}"#).await;
        }
        read_until_cached(worker, &[("last", 1)]).await;

        for cached in [1, 1 + names.len()] {
            for name in &names {
                assert_eq!(read(worker, name).await, Some(1));
            }
            assert_eq!(SecretStore::cached_records(&worker.app), cached);
        }
    });
}
