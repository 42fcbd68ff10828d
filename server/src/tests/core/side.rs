//! Long requests leave their worker, which serves others meanwhile. No test here depends on time.

use std::cell::RefCell;
use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::rc::Rc;
use std::sync::mpsc;
use std::task::Poll;

use http::Method;
use keyward_core::audit::record::AuditContext;
use keyward_core::identity::sender::{NONCE, address};
use keyward_core::pipeline::pep;
use keyward_core::request::Request;
use keyward_core::request::evidence::DpopContext;
use keyward_core::runtime::side::{SIDES_MAX, Seat};
use keyward_core::runtime::worker::Worker;
use keyward_dpop::Key;
use keyward_http::serve::WORKER_STACK_BYTES;
use keyward_model::{SeededEntropy, Table};
use keyward_state::Columns;
use serde_json::json;
use tokio::sync::oneshot;

use crate::testing::{execute_request, on_a_node, records, request, request_with, send_request, tenant};

const SMALL: &str = r#"{"data":{"value":"small"}}"#;

/// Runs `test` on a worker that has side workers, as those of a server do.
fn with_sides(test: impl AsyncFnOnce(&Rc<Worker>)) {
    on_a_node(async |worker, _| {
        worker.sides.allow(WORKER_STACK_BYTES);
        test(worker).await;
        for thread in worker.sides.close() {
            thread.join().unwrap();
        }
    });
}

/// Blocks the threads of all side workers, as long work does, until the result is dropped.
fn occupy(worker: &Worker) -> Vec<mpsc::Sender<()>> {
    let mut holds = Vec::new();
    for _ in 0..SIDES_MAX {
        let (hold, held) = mpsc::channel::<()>();
        drop(Seat::take(worker).unwrap().run(move |_| async move { held.recv().ok() }));
        holds.push(hold);
    }
    holds
}

async fn is_pending(mut work: Pin<&mut impl Future>) -> bool {
    poll_fn(|context| Poll::Ready(work.as_mut().poll(context).is_pending())).await
}

/// The body of a small batch that creates `secret/NAME`.
fn batch(name: &str) -> String {
    let uri = format!("keyward+kv2://secret/{name}");
    json!({ "operations": [{ "op": "set", "uri": uri, "value": "x", "expected_version": 0 }] }).to_string()
}

fn large_body() -> String {
    json!({ "data": { "value": "x".repeat(100_000) } }).to_string()
}

async fn read_status(worker: &Rc<Worker>, name: &str) -> u16 {
    send_request(worker, "root", "GET", &format!("secret/data/{name}"), "").await.0
}

fn is_recorded(worker: &Worker, request: &str, event: &str) -> bool {
    records(worker).iter().any(|record| record["request_id"] == request && record["event"] == event)
}

#[test]
fn plain_requests_are_answered_while_a_long_one_is_held() {
    with_sides(async |worker| {
        for (name, path, body) in [("batch", "bulk", batch("batch")), ("large", "secret/data/large", large_body())] {
            let holds = occupy(worker);
            let mut long = Box::pin(send_request(worker, "root", "POST", path, &body));
            assert!(is_pending(long.as_mut()).await, "{name}");

            assert_eq!(send_request(worker, "root", "POST", "secret/data/small", SMALL).await.0, 200);
            assert_eq!(read_status(worker, "small").await, 200);
            assert!(is_pending(long.as_mut()).await, "{name}");
            assert_eq!(read_status(worker, name).await, 404, "nothing of {name} runs on the worker");

            drop(holds);
            assert_eq!(long.await.0, 200, "{name}");
            assert_eq!(read_status(worker, name).await, 200, "{name}");
            worker.sides.wait_idle(&worker.app).await;
        }
    });
}

#[test]
fn a_read_is_answered_while_a_write_of_its_worker_waits_for_a_long_one() {
    with_sides(async |worker| {
        assert_eq!(send_request(worker, "root", "POST", "secret/data/small", SMALL).await.0, 200);

        let (hold, held) = mpsc::channel::<()>();
        let (entered, has_entered) = oneshot::channel::<()>();
        let long = Seat::take(worker).unwrap().run(move |side| async move {
            let audit = RefCell::new(AuditContext::for_server(&side.app.barrier));
            let mut entered = Some(entered);
            let written = side.write(&audit, |draft| {
                if let Some(entered) = entered.take() {
                    entered.send(()).unwrap();
                }
                held.recv().ok();
                Ok(draft.put(Table::Entries, &[1], Columns::default(), &[1])?)
            });
            written.await.is_ok()
        });
        has_entered.await.unwrap();

        let audit = RefCell::new(AuditContext::for_server(&worker.app.barrier));
        let mut write =
            pin!(worker.write(&audit, |draft| Ok(draft.put(Table::Entries, &[1], Columns::default(), &[2])?)));
        assert!(is_pending(write.as_mut()).await);
        assert_eq!(read_status(worker, "small").await, 200);
        assert!(is_pending(write.as_mut()).await);

        drop(hold);
        write.await.unwrap();
        assert!(long.await.unwrap());
        assert_eq!(worker.reader().row(Table::Entries, &[1]).unwrap().map(|row| row.rev), Some(2));
    });
}

#[test]
fn a_long_write_is_finished_and_recorded_after_its_client_has_left() {
    with_sides(async |worker| {
        let holds = occupy(worker);
        let asked = request(worker, "root", "POST", "bulk", &batch("left"));
        let id = asked.id.to_uuid();
        let mut long = Box::pin(execute_request(worker, asked));
        assert!(is_pending(long.as_mut()).await);
        drop(long);
        drop(holds);

        worker.sides.wait_idle(&worker.app).await;
        assert_eq!(read_status(worker, "left").await, 200);
        assert!(is_recorded(worker, &id, "BULK"));
    });
}

#[test]
fn a_long_request_stays_in_its_tenant() {
    with_sides(async |worker| {
        let (guest, admin) = tenant(worker, "acme").await;
        let mount = r#"{"type":"kv-v2"}"#;
        assert_eq!(send_request(&guest, &admin, "POST", "sys/mounts/own", mount).await.0, 204);

        let body = large_body();
        assert_eq!(send_request(&guest, &admin, "POST", "own/data/large", &body).await.0, 200);
        assert_eq!(send_request(&guest, &admin, "GET", "own/data/large", "").await.0, 200);
        assert_eq!(send_request(worker, &admin, "POST", "secret/data/large", &body).await.0, 403);
    });
}

#[test]
fn a_proof_that_a_side_worker_has_accepted_holds_only_for_its_request() {
    with_sides(async |worker| {
        let barrier = &worker.app.barrier;
        let key = Key::generate(&SeededEntropy::new(1)).unwrap();
        let url = "http://127.0.0.1:8200/v1/secret/data/large";
        let prove = |nonce: Option<&str>| key.prove("POST", url, "root", nonce, barrier.now(), barrier.entropy());
        let with_proof = |proof: &str| -> Rc<Request> {
            let fields = [("host", "127.0.0.1:8200"), ("authorization", "DPoP root"), ("dpop", proof)];
            let mut asked = request_with(worker, &fields, "POST", "secret/data/large", &large_body());
            let uri = "/v1/secret/data/large".parse().unwrap();
            asked.dpop =
                DpopContext::find(&Method::POST, &asked.headers, || address(&worker.app, 0, &uri, &asked.headers));
            Rc::new(asked)
        };

        let refused = pep::enforce(worker, &with_proof(&prove(None).unwrap())).await.unwrap();
        assert_eq!(refused.status, 401);
        let (_, nonce) = refused.headers.iter().find(|(name, _)| *name == NONCE).unwrap();
        let proof = prove(Some(nonce.to_str().unwrap())).unwrap();

        // A request is attempted again after a change of the leader.
        let asked = with_proof(&proof);
        for _ in 0..2 {
            assert_eq!(pep::enforce(worker, &asked).await.unwrap().status, 200);
        }
        assert_eq!(pep::enforce(worker, &with_proof(&proof)).await.unwrap().status, 401);
    });
}
