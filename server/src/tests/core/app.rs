//! Stored timestamps under clock skew, and commands whose caller has stopped waiting.

use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use keyward_core::audit::record::AuditContext;
use keyward_core::identity::token::reaper;
use keyward_core::runtime::worker::Worker;
use keyward_model::{Table, Timestamp};
use keyward_state::Columns;
use serde_json::json;
use tokio::runtime::{Builder, LocalOptions};

use crate::testing::{on_a_node, send_request};

const DAY_S: i64 = 86_400;

/// Writes a new version of `secret/data/<name>` and returns its creation time.
async fn write(worker: &std::rc::Rc<Worker>, name: &str) -> Timestamp {
    let (status, response) =
        send_request(worker, "root", "PUT", &format!("secret/data/{name}"), r#"{"data":{"k":"v"}}"#).await;
    assert_eq!(status, 200, "{response}");
    Timestamp::parse_rfc3339(response["data"]["created_time"].as_str().unwrap()).unwrap()
}

#[test]
fn deletion_holds_despite_clock_skew() {
    on_a_node(async |worker, clock| {
        // The leader's clock was ahead: once within the skew that timestamps follow, once beyond it.
        for (ahead_s, name) in [(240, "a"), (20 * DAY_S, "b")] {
            let (data, delete_path) = (format!("secret/data/{name}"), format!("secret/delete/{name}"));
            write(worker, name).await;
            write(worker, name).await;
            clock.advance(ahead_s);
            let deleted_at = worker.app.barrier.now();
            assert_eq!(send_request(worker, "root", "DELETE", &data, "").await.0, 204);
            assert_eq!(send_request(worker, "root", "POST", &delete_path, r#"{"versions":[1]}"#).await.0, 204);
            clock.advance(-ahead_s);
            for version in ["", "?version=1"] {
                let (status, response) = send_request(worker, "root", "GET", &format!("{data}{version}"), "").await;
                assert_eq!(status, 404, "{response}");
                assert_eq!(response["data"]["metadata"]["deletion_time"], json!(deleted_at.rfc3339()), "{response}");
            }
        }
    });
}

#[test]
fn delete_makes_scheduled_deletion_final_despite_clock_skew() {
    on_a_node(async |worker, clock| {
        let settings = r#"{"delete_version_after":"100s"}"#;
        assert_eq!(send_request(worker, "root", "POST", "secret/metadata/s", settings).await.0, 204);
        let due = write(worker, "s").await.plus_seconds(100);
        clock.advance(20 * DAY_S);
        assert_eq!(send_request(worker, "root", "DELETE", "secret/data/s", "").await.0, 204);
        clock.advance(-20 * DAY_S);
        let (status, response) = send_request(worker, "root", "GET", "secret/data/s", "").await;
        assert_eq!(
            (status, &response["data"]["metadata"]["deletion_time"]),
            (404, &json!(due.rfc3339())),
            "{response}"
        );
    });
}

#[test]
fn expiry_follows_log_time() {
    on_a_node(async |worker, _| {
        let settings = r#"{"delete_version_after":"100s"}"#;
        assert_eq!(send_request(worker, "root", "POST", "secret/metadata/s", settings).await.0, 204);
        write(worker, "s").await;
        let params = r#"{"id":"t","policies":["default"],"ttl":"100s"}"#;
        assert_eq!(send_request(worker, "root", "POST", "auth/token/create", params).await.0, 200);
        let lookup_self = async || send_request(worker, "t", "GET", "auth/token/lookup-self", "").await.0;
        let read = async || send_request(worker, "root", "GET", "secret/data/s", "").await.0;
        assert_eq!((lookup_self().await, read().await), (200, 200));
        // Simulate another leader whose clock is ahead.
        let barrier = &worker.app.barrier;
        barrier.generations().record_time(barrier.now().plus_seconds(240));
        assert_eq!((lookup_self().await, read().await), (403, 404));
        assert_eq!(reaper::reap(worker, 10).await, Ok(1));
    });
}

#[test]
fn timestamps_follow_clock_jump_for_at_most_five_minutes() {
    on_a_node(async |worker, clock| {
        let first = write(worker, "s").await;
        clock.advance(-100);
        assert!(write(worker, "s").await >= first, "timestamps do not go back after a small clock jump");
        clock.advance(100 + 366 * DAY_S);
        let future_stamp = write(worker, "s").await;
        clock.advance(-366 * DAY_S);
        let (now, stamp) = (worker.app.barrier.now(), write(worker, "s").await);
        assert!(future_stamp > now.plus_seconds(365 * DAY_S));
        assert!(stamp >= now && stamp <= now.plus_seconds(300), "{now} {stamp}");
        // A token created now does not get an extra year of lifetime.
        let params = r#"{"id":"t","policies":["default"],"ttl":"60s"}"#;
        assert_eq!(send_request(worker, "root", "POST", "auth/token/create", params).await.0, 200);
        assert_eq!(send_request(worker, "t", "GET", "auth/token/lookup-self", "").await.0, 200);
        clock.advance(60);
        assert_eq!(send_request(worker, "t", "GET", "auth/token/lookup-self", "").await.0, 403);
    });
}

#[test]
fn command_abandoned_with_its_thread_does_not_block_writes() {
    on_a_node(async |worker, _| {
        let barrier = &worker.app.barrier;
        // Repeated because the next write may be evaluated before or after the abandoned one is applied.
        for rev in 1..=20 {
            let app = Arc::clone(&worker.app);
            let thread = std::thread::spawn(move || {
                let runtime = Builder::new_current_thread().enable_all().build_local(LocalOptions::default()).unwrap();
                let worker = Worker::new(app).unwrap();
                let audit = RefCell::new(AuditContext::for_server(&worker.app.barrier));
                runtime.block_on(async {
                    let mut write = pin!(worker.write(&audit, |draft| Ok(draft.put(
                        Table::Entries,
                        &[1],
                        Columns::default(),
                        &[1]
                    )?)));
                    poll_fn(|context| Poll::Ready(write.as_mut().poll(context).is_pending())).await
                })
            });
            assert!(thread.join().unwrap(), "the write was in flight");
            assert_eq!(barrier.in_flight(Table::Entries), (0, 0));
            let audit = RefCell::new(AuditContext::for_server(barrier));
            worker.write(&audit, |draft| Ok(draft.put(Table::Entries, &[2], Columns::default(), &[2])?)).await.unwrap();
            for key in [[1], [2]] {
                assert_eq!(worker.reader().row(Table::Entries, &key).unwrap().map(|row| row.rev), Some(rev));
            }
        }
    });
}

#[test]
fn dropped_writes_are_still_applied() {
    on_a_node(async |worker, _| {
        let barrier = &worker.app.barrier;
        for key in [[1], [2], [1]] {
            let audit = RefCell::new(AuditContext::for_server(barrier));
            let mut write =
                pin!(worker.write(&audit, |draft| Ok(draft.put(Table::Entries, &key, Columns::default(), &key)?)));
            let pending = poll_fn(|context| Poll::Ready(write.as_mut().poll(context).is_pending())).await;
            assert!(pending, "the write is waiting for the log");
        }
        assert_eq!(barrier.in_flight(Table::Entries), (3, 2));
        let applied = async {
            while barrier.in_flight(Table::Entries).0 > 0 {
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
        };
        tokio::time::timeout(Duration::from_secs(20), applied)
            .await
            .expect("the writes are applied without being polled");
        assert_eq!(barrier.in_flight(Table::Entries), (0, 0), "no pending changes remain");
        for (key, rev) in [([1], 2), ([2], 1)] {
            assert_eq!(worker.reader().row(Table::Entries, &key).unwrap().map(|row| row.rev), Some(rev));
        }
    });
}

#[test]
fn read_succeeds_during_concurrent_pruning() {
    on_a_node(async |worker, _| {
        assert_eq!(send_request(worker, "root", "POST", "secret/metadata/s", r#"{"max_versions":2}"#).await.0, 204);
        write(worker, "s").await;
        write(worker, "s").await;
        let done = Cell::new(false);
        let writes = async {
            for _ in 0..500 {
                write(worker, "s").await;
            }
            done.set(true);
        };
        let reads = async {
            while !done.get() {
                let (status, response) = send_request(worker, "root", "GET", "secret/data/s?alias=previous", "").await;
                assert_eq!(status, 200, "{response}");
            }
        };
        tokio::join!(writes, reads);
    });
}
