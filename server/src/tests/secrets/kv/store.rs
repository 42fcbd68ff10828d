use std::cell::RefCell;
use std::sync::Arc;

use keyward_core::audit::record::AuditContext;
use keyward_core::authorization::secret::{
    Authorization, Change, Lifecycle, List, OperatorAuthorization, Read, ReadMetadata, Reason, VersionSelector,
};
use keyward_core::error::{Problem, Refusal};
use keyward_core::pipeline::context::Context;
use keyward_core::pipeline::endpoint::{AuditSpec, Endpoint, Engine, Guard, Handler};
use keyward_core::pipeline::pep;
use keyward_core::pipeline::registry::Registry;
use keyward_core::tables::mounts::Mount;
use keyward_kv::external::Fault;
use keyward_kv::{Disable, MetadataChange, Verb, to_stored};
use keyward_model::SecretBytes;
use keyward_policy::Operation;
use keyward_secrets::store::{SecretStore, Stance};

use super::*;
use crate::plugins::REGISTRY;
use crate::testing::{on_a_node, on_a_node_of, request};

/// Calls the store directly, using a snapshot of the mount `secret/` taken at construction.
struct Direct<'a> {
    worker: &'a Worker,
    mount: Arc<Mount>,
    audit: RefCell<AuditContext>,
}

impl<'a> Direct<'a> {
    fn new(worker: &'a Worker) -> Self {
        let mount = Arc::clone(worker.tables().unwrap().mounts.get("secret/").unwrap());
        Self { worker, mount, audit: RefCell::new(AuditContext::for_server(&worker.app.barrier)) }
    }

    #[expect(clippy::disallowed_methods, reason = "these tests are about the store, not about policies")]
    fn authorize<'s, O>(&'s self, path: &'s str, operation: O) -> Authorization<'s, O> {
        let operator = OperatorAuthorization::assume(self.mount.id);
        operator.authorize(self.worker, &self.mount, path, operation, &self.audit).unwrap()
    }

    /// Applies a change and returns the numbers of the new versions.
    async fn change(&self, path: &str, change: Change) -> Result<Vec<u64>, Refusal> {
        let authorization = self.authorize(path, change);
        Ok(self
            .worker
            .write(&self.audit, |draft| Ok(SecretStore::apply(draft, &authorization, &Stance::Unjudged)?))
            .await?
            .0
            .versions)
    }

    async fn read(&self, path: &str, read: Read) -> Result<String, Refusal> {
        let value = SecretStore::read(&self.authorize(path, read)).await?;
        Ok(String::from_utf8(value.data.expose().clone()).unwrap())
    }

    async fn value(&self, path: &str, version: VersionSelector) -> Result<String, Refusal> {
        self.read(path, Read::new(version, Reason::Disclose)).await
    }
}

fn put(json: &str, cas: Option<i64>) -> Change {
    Change::write(to_stored(json.as_bytes()), cas)
}

#[test]
fn versions_are_written_read_deleted_and_removed() {
    on_a_node(async |worker, _| {
        let store = Direct::new(worker);
        let patch = || Change::Patch { data: SecretBytes::new(br#"{"n":2}"#.to_vec()), cas: Ok(None) };
        assert_eq!(store.change("app/db", put(r#"{"b":1,"a":"x"}"#, Some(0))).await, Ok(vec![1]));
        assert_eq!(store.change("app/db", put(r#"{"a":"y"}"#, Some(0))).await, Err(Fault::CasMismatch.into()));
        assert_eq!(store.change("app/db", put(r#"{"a":"y"}"#, Some(1))).await, Ok(vec![2]));
        assert_eq!(store.change("app/db", patch()).await, Ok(vec![3]));
        assert_eq!(store.change("app/no", patch()).await, Err(Fault::Absent.into()));
        assert_eq!(store.value("app/db", VersionSelector::Current).await.unwrap(), r#"{"a":"y","n":2}"#);
        assert_eq!(store.value("app/db", VersionSelector::Number(1)).await.unwrap(), r#"{"a":"x","b":1}"#);
        let one_key = Read { key: Some("n".into()), ..Read::new(VersionSelector::Current, Reason::Disclose) };
        assert_eq!(store.read("app/db", one_key).await.unwrap(), "2");

        for change in [Change::DeleteVersions(vec![1]), Change::Destroy(vec![2]), Change::DeleteCurrent] {
            store.change("app/db", change).await.unwrap();
        }
        let read_fault = async |version| match store.value("app/db", version).await {
            Err(Refusal::Store(fault)) => *fault,
            other => panic!("{other:?}"),
        };
        assert!(matches!(read_fault(VersionSelector::Number(1)).await, Fault::Deleted(Some(_))));
        assert!(matches!(read_fault(VersionSelector::Number(2)).await, Fault::Destroyed(Some(_))));
        assert!(matches!(read_fault(VersionSelector::Current).await, Fault::Deleted(Some(_))));
        assert_eq!(read_fault(VersionSelector::Number(9)).await, Fault::Absent);
        store.change("app/db", Change::Undelete(vec![1, 3])).await.unwrap();
        assert!(store.value("app/db", VersionSelector::Number(1)).await.is_ok());

        let settings = MetadataChange { max_versions: Some(3), ..MetadataChange::default() };
        store.change("app/db", Change::UpdateMetadata(Box::new(settings), Verb::Write)).await.unwrap();
        let metadata = SecretStore::metadata(&store.authorize("app/db", ReadMetadata)).await.unwrap();
        assert_eq!((metadata.current, metadata.max_versions), (3, 3));
        let versions: Vec<_> = metadata.versions.iter().map(|version| (version.number, version.destroyed)).collect();
        assert_eq!(versions, [(1, false), (2, true), (3, false)]);

        let list = async |folder| SecretStore::list(&store.authorize(folder, List::Folder)).await.unwrap();
        assert_eq!([list("").await, list("app/").await, list("no/").await], [vec!["app/"], vec!["db"], vec![]]);
        store.change("app/db", Change::Remove).await.unwrap();
        assert!(list("app/").await.is_empty());
    });
}

#[test]
fn attributes_restrict_reads_by_reason() {
    on_a_node(async |worker, _| {
        let store = Direct::new(worker);
        store.change("a", put("{}", None)).await.unwrap();
        for (classification, egress_only, allowed) in [
            (2, false, [true, true, true, true]),
            (3, false, [true, true, false, true]),
            (2, true, [false, false, false, true]),
        ] {
            let classify = Lifecycle::Classify { classification, egress_only: Some(egress_only) };
            store.change("a", Change::Lifecycle(classify)).await.unwrap();
            for (reason, allowed) in
                [Reason::Disclose, Reason::Copy, Reason::Export, Reason::Egress].into_iter().zip(allowed)
            {
                let result = store.read("a", Read::new(VersionSelector::Current, reason)).await;
                assert_eq!(result.err().map(|refusal| refusal.is_denial()), (!allowed).then_some(true), "{reason:?}");
            }
        }
    });
}

#[test]
fn rejects_malformed_paths_and_disabled_versions() {
    on_a_node(async |worker, _| {
        let store = Direct::new(worker);
        for path in ["", "a/", "a//b"] {
            assert_eq!(store.change(path, put("{}", None)).await, Err(Refusal::Absent), "{path}");
        }
        write(worker, "a", &["one", "two"]).await;
        store.change("a", Change::Lifecycle(Lifecycle::Disable(1, Disable::Emergency, Vec::new()))).await.unwrap();
        let disabled = Refusal::Problem(Problem::SECRET_VERSION_DISABLED);
        assert_eq!(store.value("a", VersionSelector::Number(1)).await, Err(disabled));
        assert!(store.value("a", VersionSelector::Current).await.is_ok());
    });
}

#[test]
fn rejects_write_if_mount_changed_after_authorization() {
    on_a_node(async |worker, _| {
        let store = Direct::new(worker);
        let rejected = Err(Refusal::NoRoute("secret/".to_owned()));
        root(worker, "POST", "sys/remount", &json!({ "from": "secret", "to": "kv" })).await;
        assert_eq!(store.change("a", put("{}", None)).await, rejected);
        root(worker, "POST", "sys/remount", &json!({ "from": "kv", "to": "secret" })).await;
        assert!(store.change("a", put("{}", None)).await.is_ok());
        root(worker, "DELETE", "sys/mounts/secret", &Value::Null).await;
        assert_eq!(store.change("a", put("{}", None)).await, rejected);
    });
}

#[test]
fn json_keys_are_sorted_regardless_of_stored_order() {
    on_a_node(async |worker, _| {
        let text = async |path: &str| {
            let req = Rc::new(request(worker, "root", "GET", path, ""));
            String::from_utf8(pep::enforce(worker, &req).await.unwrap().body(req.id)).unwrap()
        };
        let (written, sorted) =
            (r#"{"b":{"d":1.0,"c":2},"a":[{"z":1,"y":2}]}"#, r#"{"a":[{"y":2,"z":1}],"b":{"c":2,"d":1.0}}"#);
        assert_eq!(
            send_request(worker, "root", "PUT", "secret/data/new", &format!("{{\"data\":{written}}}")).await.0,
            200
        );
        assert_eq!(send_request(worker, "root", "PUT", "cubbyhole/new", written).await.0, 204);
        // Simulate a value written by an older release that preserved key order.
        Direct::new(worker).change("old", Change::write(SecretBytes::new(written.into()), None)).await.unwrap();
        for path in ["secret/data/new", "secret/data/old", "cubbyhole/new"] {
            let text = text(path).await;
            assert!(text.contains(&format!("\"data\":{sorted}")), "{path}: {text}");
        }
        let mut patch = request(worker, "root", "PUT", "secret/data/old", r#"{"data":{"b":{"a":0}}}"#);
        patch.operation = Operation::Patch;
        assert_eq!(pep::enforce(worker, &Rc::new(patch)).await.unwrap().status, 200);
        assert!(text("secret/data/old").await.contains(r#""b":{"a":0,"c":2,"d":1.0}"#));
    });
}

/// An endpoint gets no authorization to read a value unless a policy check covered that read.
#[test]
fn an_unguarded_endpoint_cannot_read() {
    fn leak(context: &Context<'_>, _: &str) -> Result<keyward_wire::response::ApiResponse, Refusal> {
        let value = SecretStore::read_entry(&context.authorization::<Read>()?)?;
        Ok(keyward_wire::response::ApiResponse::json(value.expose().clone()))
    }
    const READ: AuditSpec = AuditSpec::secret(keyward_model::event::EventKind::SecretPermit, "read", "kv1");
    const GUARDED: Endpoint =
        Endpoint { pattern: "guarded/**", audit: READ, handler: Handler::Sync(leak), ..Endpoint::READ };
    const ENDPOINTS: &[Endpoint] = &[
        GUARDED,
        Endpoint { pattern: "no-policy/**", guard: Guard::Authenticated, ..GUARDED },
        Endpoint { pattern: "other-action/**", audit: AuditSpec { action: "list", ..READ }, ..GUARDED },
        Endpoint { pattern: "undeclared/**", audit: AuditSpec { secret: false, ..READ }, ..GUARDED },
    ];
    let kv1 = &keyward_secrets::engines::kv1::ENGINE;
    let endpoints: Vec<_> = [ENDPOINTS].into_iter().chain(kv1.endpoints.iter().copied()).collect();
    let leaky: &Engine = Box::leak(Box::new(Engine { endpoints: endpoints.leak(), ..*kv1 }));
    let engines: Vec<_> = [leaky].into_iter().chain(REGISTRY.engines.iter().copied()).collect();
    let registry = Box::leak(Box::new(Registry { engines: engines.leak(), ..REGISTRY }));
    on_a_node_of(
        registry,
        |_| {},
        async |worker, _| {
            root(worker, "POST", "sys/mounts/flat", &json!({ "type": "kv" })).await;
            root(worker, "POST", "flat/a", &json!({ "k": "value" })).await;
            assert_eq!(get(worker, "root", "flat/guarded/a").await.1["data"]["k"], "value");
            for endpoint in ["no-policy", "other-action", "undeclared"] {
                assert_eq!(get(worker, "root", &format!("flat/{endpoint}/a")).await.0, 500, "{endpoint}");
            }
        },
    );
}
