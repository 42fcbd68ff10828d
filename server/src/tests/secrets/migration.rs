use std::cell::RefCell;
use std::collections::BTreeSet;
use std::future::poll_fn;
use std::rc::Rc;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use keyward_core::audit::record::AuditContext;
use keyward_core::authorization::secret::{
    Authorization, Change, List, OperatorAuthorization, Read, ReadMetadata, Reason, VersionSelector,
};
use keyward_core::error::Refusal;
use keyward_core::pipeline::endpoint::Engine;
use keyward_core::pipeline::provider::Provider;
use keyward_core::pipeline::registry::Registry;
use keyward_core::request::Reply;
use keyward_core::runtime::worker::Worker;
use keyward_core::runtime::workflow::Runner;
use keyward_core::tables::mounts::{Closed, Mount, background_audit_context, put};
use keyward_kv::external::{self as kv, ChangeResult, Metadata, RequestedVersion, Value as Found};
use keyward_kv::{MetadataChange, Verb, to_stored};
use keyward_model::{ManualClock, Table};
use keyward_secrets::engines::external;
use keyward_secrets::migration::*;
use keyward_secrets::store::{SecretStore, Stance};
use keyward_state::Draft;
use keyward_wire::fields::{Check, Params};
use keyward_wire::json::{Limits, Object};
use serde_json::{Value, json};

use crate::plugins::REGISTRY;
use crate::testing::{on_a_node_of, send_request};

/// A fake external store backed by the mount `there` on the same node, so tests can also access its paths directly.
struct FakeStore(Arc<Mount>, RefCell<AuditContext>);

static FAKE_STORE: Engine = Engine {
    kind: "there",
    endpoints: &[external::kv2::ENDPOINTS],
    fallback: &external::kv2::OTHER,
    provider: Some(|worker, _| {
        let tables = worker.tables()?;
        Ok(Rc::new(FakeStore(
            Arc::clone(tables.mounts.get("there/").ok_or(Refusal::Absent)?),
            RefCell::new(background_audit_context(worker)),
        )))
    }),
    ..Engine::SECRETS
};

impl FakeStore {
    fn authorize<'a, O>(&'a self, worker: &'a Worker, path: &'a str, operation: O) -> Authorization<'a, O> {
        #[expect(clippy::disallowed_methods, reason = "this stands in for an external store")]
        let operator = OperatorAuthorization::assume(self.0.id);
        operator.authorize(worker, &self.0, path, operation, &self.1).unwrap()
    }
}

impl Provider for FakeStore {
    fn read<'a>(&'a self, worker: &'a Worker, path: &'a str, which: RequestedVersion) -> Reply<'a, Found> {
        let version = if let RequestedVersion::Version(number) = which {
            VersionSelector::Number(number)
        } else {
            VersionSelector::Current
        };
        Box::pin(
            async move { SecretStore::read(&self.authorize(worker, path, Read::new(version, Reason::Disclose))).await },
        )
    }

    fn metadata<'a>(&'a self, worker: &'a Worker, path: &'a str) -> Reply<'a, Metadata> {
        Box::pin(async move { SecretStore::metadata(&self.authorize(worker, path, ReadMetadata)).await })
    }

    fn list<'a>(&'a self, worker: &'a Worker, folder: &'a str) -> Reply<'a, Vec<String>> {
        Box::pin(async move { SecretStore::list(&self.authorize(worker, folder, List::Folder)).await })
    }

    fn change<'a>(&'a self, worker: &'a Worker, path: &'a str, change: kv::Change<'a>) -> Reply<'a, ChangeResult> {
        let signed = |numbers: &[u64]| numbers.iter().map(|number| i64::try_from(*number).unwrap()).collect();
        let change = match change {
            kv::Change::Write { data, cas } => {
                Change::write(to_stored(data.expose()), cas.map(|cas| cas.try_into().unwrap()))
            }
            kv::Change::Delete(None) => Change::DeleteCurrent,
            kv::Change::Delete(Some(numbers)) => Change::DeleteVersions(signed(numbers)),
            kv::Change::Destroy(numbers) => Change::Destroy(signed(numbers)),
            kv::Change::Remove => Change::Remove,
            kv::Change::UpdateMetadata { settings, patch: false } => {
                let params =
                    Params::from_body(Object::parse(settings.as_bytes(), &Limits::DEFAULT).unwrap(), Check::Handler);
                Change::UpdateMetadata(
                    Box::new(MetadataChange::from_params(&params, Verb::Write).unwrap()),
                    Verb::Write,
                )
            }
            other => panic!("no migration sends {other:?}"),
        };
        Box::pin(async move {
            let authorization = self.authorize(worker, path, change);
            let (mut applied, _) = worker
                .write(&self.1, |draft| Ok(SecretStore::apply(draft, &authorization, &Stance::Unjudged)?))
                .await?;
            Ok(ChangeResult { version: applied.versions.pop(), ..ChangeResult::default() })
        })
    }
}

/// Runs `test` with a mount `m` whose external store is the mount `there`.
fn with_external_store(test: impl AsyncFnOnce(&Rc<Worker>, &ManualClock)) {
    let engines: Vec<_> = REGISTRY.engines.iter().copied().chain([&FAKE_STORE]).collect();
    let registry = Registry { engines: engines.leak(), ..REGISTRY };
    on_a_node_of(
        Box::leak(Box::new(registry)),
        |_| {},
        async |worker, clock| {
            for name in ["there", "m"] {
                let path = format!("sys/mounts/{name}");
                assert_eq!(send_request(worker, "root", "POST", &path, r#"{"type":"kv-v2"}"#).await.0, 204);
            }
            let mut mount = Mount::clone(worker.tables().unwrap().mounts.get("m/").unwrap());
            mount.kind = FAKE_STORE.kind.into();
            mount.scheme = Some("openbao+kv2".into());
            worker.write(&RefCell::new(background_audit_context(worker)), |draft| put(draft, &mount)).await.unwrap();
            test(worker, clock).await;
        },
    );
}

async fn send_ok(worker: &Rc<Worker>, method: &str, path: &str, body: &str) -> Value {
    let (status, response) = send_request(worker, "root", method, path, body).await;
    assert!(status < 300, "{method} {path}: {status} {response}");
    response["data"].clone()
}

async fn write(worker: &Rc<Worker>, path: &str, value: &str) {
    send_ok(worker, "PUT", path, &json!({ "data": { "k": value } }).to_string()).await;
}

async fn read(worker: &Rc<Worker>, path: &str) -> (u16, Value) {
    let (status, response) = send_request(worker, "root", "GET", path, "").await;
    (status, response["data"]["data"]["k"].clone())
}

/// Starts a migration step.
async fn start_step(worker: &Rc<Worker>, step: &str) -> (u16, Value) {
    send_request(worker, "root", "POST", "sys/mounts/m/migration", &json!({ "step": step }).to_string()).await
}

/// Runs a migration step with a fresh runner, like a new leader that has only the stored rows.
async fn step(worker: &Rc<Worker>, step: &str) -> Value {
    let (status, response) = start_step(worker, step).await;
    assert_eq!(status, 200, "{response}");
    finish(worker, Runner::new(&WORKFLOW)).await
}

/// Drives the runner until the step completes or reports a problem.
async fn finish(worker: &Rc<Worker>, mut runner: Runner) -> Value {
    loop {
        runner.turn(worker).await.unwrap();
        let state = state(worker).await;
        let is_running = state["state"].as_str().unwrap().ends_with("ing");
        if !is_running || !state["trouble"].is_null() {
            return state;
        }
    }
}

async fn state(worker: &Rc<Worker>) -> Value {
    send_ok(worker, "GET", "sys/mounts/m/migration", "").await
}

/// Returns a secret's metadata without attribution, which is not migrated.
async fn metadata(worker: &Rc<Worker>, path: &str) -> Value {
    let mut shown = send_ok(worker, "GET", path, "").await;
    shown["last_updated_by"] = Value::Null;
    for (_, version) in shown["versions"].as_object_mut().unwrap() {
        (version["created_by"], version["deleted_by"]) = (Value::Null, Value::Null);
    }
    shown
}

fn rows(worker: &Worker) -> [u64; 4] {
    [Table::Secrets, Table::SecretIds, Table::Folders, Table::Works]
        .map(|table| crate::testing::count_rows(worker, table))
}

/// Fills the external store with secrets of every kind.
async fn fill(worker: &Rc<Worker>) {
    for number in 1..=12 {
        write(worker, "there/data/app/db", &format!("v{number}")).await;
    }
    send_ok(worker, "POST", "there/destroy/app/db", r#"{"versions":[5]}"#).await;
    let settings = r#"{"max_versions":20,"cas_required":true,"custom_metadata":{"owner":"ann"}}"#;
    send_ok(worker, "POST", "there/metadata/app/db", settings).await;
    write(worker, "there/data/app", "both a secret and a folder").await;
    write(worker, "there/data/app/deep/er/still", "x").await;
    send_ok(worker, "POST", "there/metadata/empty", r#"{"max_versions":3}"#).await;
    let source = FakeStore(
        Arc::clone(worker.tables().unwrap().mounts.get("there/").unwrap()),
        RefCell::new(background_audit_context(worker)),
    );
    let many = |draft: &mut Draft<'_>| {
        for number in 0..300 {
            let value = to_stored(format!(r#"{{"k":"value {number}"}}"#).as_bytes());
            SecretStore::apply(
                draft,
                &source.authorize(worker, &format!("many/{number}"), Change::write(value, None)),
                &Stance::Unjudged,
            )?;
        }
        Ok(())
    };
    worker.write(&RefCell::new(background_audit_context(worker)), many).await.unwrap();
}

#[test]
fn migration_is_transparent_to_clients() {
    with_external_store(async |worker, _| {
        fill(worker).await;
        let plan = start_step(worker, "plan").await.1["data"].clone();
        assert_eq!((&plan["secrets"], &plan["complete"]), (&json!(304), &json!(true)), "{plan}");
        let copied = step(worker, "copy").await;
        assert_eq!(
            (&copied["state"], &copied["secrets"], &copied["trouble"]),
            (&json!("copied"), &json!(304), &Value::Null)
        );
        assert_eq!(step(worker, "verify").await["notes"], json!([]));
        // Until the switch, all reads are served by the external store.
        write(worker, "there/data/late", "late").await;
        assert_eq!(read(worker, "m/data/late").await, (200, json!("late")));
        write(worker, "m/data/app", "through the mount").await;

        let switched = step(worker, "switch").await;
        assert_eq!(
            (&switched["state"], &switched["here"], &switched["copied"]),
            (&json!("switched"), &json!(true), &json!(2))
        );
        for path in ["app/db", "app", "app/deep/er/still", "empty", "many/299", "late"] {
            let [local, source] = ["m", "there"].map(|mount| format!("{mount}/metadata/{path}"));
            assert_eq!(metadata(worker, &local).await, metadata(worker, &source).await, "{path}");
        }
        for (path, value) in [("app", "through the mount"), ("app/db?version=7", "v7"), ("many/299", "value 299")] {
            assert_eq!(read(worker, &format!("m/data/{path}")).await, (200, json!(value)));
        }
        let body = r#"{"data":{"k":"v13"},"options":{"cas":12}}"#;
        assert_eq!(send_ok(worker, "PUT", "m/data/app/db", body).await["version"], 13);
        assert_eq!(read(worker, "there/data/app/db").await.1, "v12");
        let listed = send_ok(worker, "LIST", "m/metadata/app", "").await;
        assert_eq!(listed["keys"], json!(["db", "deep/"]));
    });
}

#[test]
fn second_copy_transfers_only_changes() {
    with_external_store(async |worker, clock| {
        fill(worker).await;
        step(worker, "copy").await;
        clock.advance(1);
        let before = rows(worker);
        write(worker, "there/data/app/db2", "new").await;
        send_ok(worker, "POST", "there/undelete/many/1", r#"{"versions":[1]}"#).await;
        send_ok(worker, "DELETE", "there/metadata/many/2", "").await;
        send_ok(worker, "DELETE", "there/metadata/app/deep/er/still", "").await;
        write(worker, "there/data/many/3", "anew").await;
        send_ok(worker, "DELETE", "there/metadata/many/4", "").await;
        write(worker, "there/data/many/4", "made anew").await;
        let notes = step(worker, "verify").await["notes"].clone();
        let noted: BTreeSet<_> = notes.as_array().unwrap().iter().map(|note| note["path"].as_str().unwrap()).collect();
        assert_eq!(noted, BTreeSet::from(["app/db2", "app/deep/er/still", "many/2", "many/3", "many/4"]), "{notes}");
        assert!(!notes.to_string().contains("anew"), "{notes}");

        let copied = step(worker, "copy").await;
        assert_eq!((&copied["copied"], &copied["removed"]), (&json!(3), &json!(2)), "{copied}");
        assert_eq!(rows(worker), [before[0] - 2, before[1] - 2, before[2] - 4, before[3]], "in both mounts");
        assert_eq!(step(worker, "verify").await["notes"], json!([]));
    });
}

#[test]
fn interrupted_copy_resumes() {
    with_external_store(async |worker, _| {
        fill(worker).await;
        start_step(worker, "copy").await;
        let mut first = Runner::new(&WORKFLOW);
        first.round(worker).await.unwrap();
        let interrupted = state(worker).await;
        assert_eq!((&interrupted["state"], &interrupted["secrets"]), (&json!("copying"), &json!(256)));
        // The copied data is not visible yet.
        assert_eq!(send_ok(worker, "GET", "sys/mounts/m", "").await["type"], "there");
        let copied = finish(worker, Runner::new(&WORKFLOW)).await;
        assert_eq!(
            (&copied["state"], &copied["secrets"], &copied["copied"]),
            (&json!("copied"), &json!(304), &json!(304))
        );
        assert_eq!(step(worker, "verify").await["notes"], json!([]));
        // The interrupted runner detects that its pass is obsolete.
        start_step(worker, "copy").await;
        assert_eq!(finish(worker, first).await["secrets"], 304);
        assert_eq!(step(worker, "verify").await["notes"], json!([]));
    });
}

#[test]
fn writes_during_switch_are_preserved() {
    with_external_store(async |worker, clock| {
        fill(worker).await;
        step(worker, "copy").await;
        clock.advance(1);
        start_step(worker, "switch").await;
        let mut runner = Runner::new(&WORKFLOW);
        runner.round(worker).await.unwrap();
        // The pass has already visited these paths.
        write(worker, "m/data/app/deep/er/still", "written meanwhile").await;
        write(worker, "m/data/app/new", "made meanwhile").await;
        send_ok(worker, "DELETE", "m/metadata/many/1", "").await;
        assert_eq!(read(worker, "m/data/app/new").await, (200, json!("made meanwhile")));
        assert_eq!(finish(worker, runner).await["state"], "switched");
        assert_eq!(read(worker, "m/data/app/deep/er/still").await, (200, json!("written meanwhile")));
        assert_eq!(read(worker, "m/data/app/new").await, (200, json!("made meanwhile")));
        assert_eq!(read(worker, "m/data/many/1").await.0, 404);
    });
}

#[test]
fn secret_larger_than_a_command_is_copied_in_chunks() {
    with_external_store(async |worker, _| {
        for _ in 0..9 {
            write(worker, "there/data/large", &"x".repeat(600 << 10)).await;
        }
        let copied = step(worker, "copy").await;
        assert_eq!((&copied["versions"], &copied["trouble"]), (&json!(9), &Value::Null));
        assert_eq!(step(worker, "verify").await["notes"], json!([]));
    });
}

#[test]
fn cancel_ends_the_copy_of_a_secret_in_chunks() {
    with_external_store(async |worker, _| {
        // No two of these values fit into one chunk.
        let value = "x".repeat(worker.app.barrier.node().command_bytes_max().min(8 << 20) / 4);
        for _ in 0..5 {
            write(worker, "there/data/large", &value).await;
        }
        let secrets = || crate::testing::count_rows(worker, Table::Secrets);
        let before = secrets();
        assert_eq!(start_step(worker, "copy").await.0, 200);

        // The step is left waiting as soon as its first chunk is stored.
        let mut runner = Runner::new(&WORKFLOW);
        let mut round = Box::pin(runner.round(worker));
        poll_fn(|context| {
            assert!(round.as_mut().poll(context).is_pending(), "the secret was copied at once");
            if secrets() > before { Poll::Ready(()) } else { Poll::Pending }
        })
        .await;

        assert_eq!(start_step(worker, "cancel").await.0, 200);
        tokio::time::timeout(Duration::from_secs(60), round).await.expect("the step does not end").unwrap();
        assert_eq!(finish(worker, runner).await["state"], "none");
        assert_eq!(secrets(), before);
    });
}

#[test]
fn cancelled_migration_leaves_no_rows() {
    with_external_store(async |worker, _| {
        let before = rows(worker);
        fill(worker).await;
        let filled = rows(worker);
        step(worker, "copy").await;
        assert_eq!(step(worker, "cancel").await["state"], "none");
        assert_eq!(rows(worker), filled);
        step(worker, "copy").await;
        send_ok(worker, "DELETE", "sys/mounts/m", "").await;
        send_ok(worker, "DELETE", "sys/mounts/there", "").await;
        assert_eq!(rows(worker), before);
    });
}

#[test]
fn rollback_copies_local_changes_to_external_store() {
    with_external_store(async |worker, clock| {
        fill(worker).await;
        step(worker, "copy").await;
        clock.advance(1);
        step(worker, "switch").await;
        for number in 13..=14 {
            let body = json!({ "data": { "k": format!("v{number}") }, "options": { "cas": number - 1 } });
            send_ok(worker, "PUT", "m/data/app/db", &body.to_string()).await;
        }
        write(worker, "m/data/new", "one").await;
        write(worker, "m/data/new", "two").await;
        send_ok(worker, "POST", "m/destroy/new", r#"{"versions":[1]}"#).await;
        send_ok(worker, "DELETE", "m/data/many/7", "").await;
        send_ok(worker, "DELETE", "m/metadata/many/8", "").await;
        send_ok(worker, "POST", "m/metadata/many/9", r#"{"custom_metadata":{"a":"b"}}"#).await;
        // Changed on both sides.
        write(worker, "m/data/many/10", "ours").await;
        clock.advance(1);
        write(worker, "there/data/many/10", "theirs").await;
        // Changed only in the external store: no conflict.
        write(worker, "there/data/many/11", "theirs").await;

        let rejected = step(worker, "back").await;
        assert_eq!(
            (&rejected["state"], &rejected["notes"][0]["path"]),
            (&json!("switched"), &json!("many/10")),
            "{rejected}"
        );
        assert_eq!(rejected["notes_in_all"], 1);
        assert_eq!(read(worker, "there/data/new").await.0, 404, "nothing was changed");
        write(worker, "m/data/still", "written here").await;
        send_ok(worker, "DELETE", "there/metadata/many/10", "").await;
        write(worker, "there/data/many/10", "value 10").await;

        let back = step(worker, "back").await;
        assert_eq!(
            (&back["state"], &back["here"], &back["trouble"]),
            (&json!("copied"), &json!(false), &Value::Null),
            "{back}"
        );
        for mount in ["m", "there"] {
            let path = |path: &str| format!("{mount}/data/{path}");
            assert_eq!(read(worker, &path("app/db?version=13")).await, (200, json!("v13")));
            assert_eq!(read(worker, &path("app/db")).await, (200, json!("v14")));
            assert_eq!(read(worker, &path("new?version=1")).await.0, 404);
            assert_eq!(read(worker, &path("new")).await, (200, json!("two")));
            assert_eq!(read(worker, &path("many/7")).await.0, 404);
            assert_eq!(send_request(worker, "root", "GET", &format!("{mount}/metadata/many/8"), "").await.0, 404);
            assert_eq!(read(worker, &path("many/10")).await, (200, json!("ours")));
            assert_eq!(read(worker, &path("many/11")).await, (200, json!("theirs")));
            assert_eq!(read(worker, &path("still")).await, (200, json!("written here")));
        }
        assert_eq!(send_ok(worker, "GET", "there/metadata/many/9", "").await["custom_metadata"], json!({ "a": "b" }));
        // Switch to local storage again.
        assert_eq!(step(worker, "switch").await["state"], "switched");
        assert_eq!(read(worker, "m/data/many/11").await, (200, json!("theirs")));
        assert_eq!(step(worker, "finish").await["state"], "none");
        assert_eq!(start_step(worker, "back").await.0, 400);
        assert_eq!(rows(worker)[3], 0);
    });
}

/// The leader that blocked writes may have failed, and the external store too.
#[test]
fn writes_are_not_blocked_while_store_is_unavailable() {
    with_external_store(async |worker, _| {
        write(worker, "m/data/a", "1").await;
        step(worker, "copy").await;
        step(worker, "switch").await;
        write(worker, "m/data/changed", "so that the store is needed").await;
        assert_eq!(start_step(worker, "back").await.0, 200);
        let mut mount = Mount::clone(worker.tables().unwrap().mounts.get("m/").unwrap());
        mount.closed = Some(Closed::Moving);
        worker.write(&RefCell::new(background_audit_context(worker)), |draft| put(draft, &mount)).await.unwrap();
        send_ok(worker, "POST", "sys/remount", r#"{"from":"there","to":"away"}"#).await;
        Runner::new(&WORKFLOW).round(worker).await.unwrap();
        assert_eq!(worker.tables().unwrap().mounts.get("m/").unwrap().closed, None);
        write(worker, "m/data/a", "2").await;
    });
}

#[test]
fn rejects_steps_out_of_order() {
    with_external_store(async |worker, _| {
        write(worker, "there/data/a", "x").await;
        for step in ["verify", "switch", "back", "cancel", "finish", "nonsense", ""] {
            assert_eq!(start_step(worker, step).await.0, 400, "{step}");
        }
        assert_eq!(state(worker).await["state"], "none");
        assert_eq!(
            send_request(worker, "root", "POST", "sys/mounts/there/migration", r#"{"step":"copy"}"#).await.0,
            400
        );
        assert_eq!(send_request(worker, "root", "GET", "sys/mounts/nowhere/migration", "").await.0, 400);
        step(worker, "copy").await;
        step(worker, "switch").await;
        for step in ["copy", "verify", "switch", "cancel"] {
            assert_eq!(start_step(worker, step).await.0, 400, "{step}");
        }
    });
}

/// The external store has no attributes, so any of its readers would get the value.
#[test]
fn protected_secrets_conflict_on_rollback() {
    with_external_store(async |worker, _| {
        write(worker, "there/data/imported", "known there").await;
        step(worker, "copy").await;
        step(worker, "switch").await;
        let classify = async |path: &str, body: &str| {
            let aliases = send_ok(worker, "GET", &format!("m/aliases/{path}"), "").await;
            let target = format!("secrets/{}/classification", aliases["secret_id"].as_str().unwrap());
            send_ok(worker, "PUT", &target, body).await;
        };
        let egress_only = r#"{"classification":2,"egressOnly":true}"#;
        for path in ["egress", "critical"] {
            write(worker, &format!("m/data/{path}"), "only here").await;
        }
        for (path, body) in
            [("egress", egress_only), ("critical", r#"{"classification":4}"#), ("imported", egress_only)]
        {
            classify(path, body).await;
        }

        let rejected = step(worker, "back").await;
        assert_eq!((&rejected["state"], &rejected["notes_in_all"]), (&json!("switched"), &json!(3)), "{rejected}");
        for path in ["egress", "critical"] {
            assert_eq!(read(worker, &format!("there/data/{path}")).await.0, 404, "{path}");
        }

        for path in ["egress", "critical", "imported"] {
            classify(path, r#"{"classification":2,"egressOnly":false}"#).await;
        }
        assert_eq!(step(worker, "back").await["state"], "copied");
        assert_eq!(read(worker, "there/data/egress").await, (200, json!("only here")));
    });
}
