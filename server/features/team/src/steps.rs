//! The ordinary requests of which a change consists. Each is decided and recorded as the caller's own.

use std::cell::RefCell;
use std::collections::{BTreeSet, HashMap};
use std::rc::Rc;
use std::sync::Arc;

use http::Method;
use keyward_api::route::Call;
use keyward_core::error::Refusal;
use keyward_core::pipeline::context::Context;
use keyward_core::pipeline::pep::delegate::Delegate;
use keyward_core::pipeline::subject::auth_mount_name;
use keyward_core::request::access::AccessRequest;
use keyward_core::runtime::queue::RowLock;
use keyward_core::tables::mounts::Mount;
use keyward_model::secret_uri::escaped;
use keyward_policy::{AclRequest, Operation};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

/// How often [`Steps::update`] tries a write that other writes overtake.
const ATTEMPTS_MAX: usize = 8;

/// One change. Those of a tenant run one after another, so that none overwrites another's member or takes its name.
pub(crate) struct Steps<'a> {
    pub(crate) context: &'a Context<'a>,
    /// Side effects and warnings, for the response.
    pub(crate) notes: Vec<String>,
    caller: Delegate,
    /// Set once the change has its own audit record. Later steps then get a correlation id that no ticket can have.
    pub(crate) is_recorded: bool,
    /// The paths to delete if a later step fails.
    pub(crate) created: Vec<String>,
    /// See [`Self::visible_names`].
    listings: RefCell<HashMap<String, Rc<BTreeSet<String>>>>,
    _lock: Option<RowLock>,
}

impl<'a> Steps<'a> {
    pub(crate) async fn begin(context: &'a Context<'a>) -> Result<Self, Refusal> {
        let lock = RowLock::acquire(context.worker, b"~team").await;
        Self::holding(context, Some(lock))
    }

    /// For steps that change nothing, and so need not wait for a change.
    pub(crate) fn for_reading(context: &'a Context<'a>) -> Result<Self, Refusal> {
        Self::holding(context, None)
    }

    fn holding(context: &'a Context<'a>, lock: Option<RowLock>) -> Result<Self, Refusal> {
        let endpoint = context.permit.route().endpoint;
        let mut caller = Delegate::of(context)?;
        caller.parent.endpoint = endpoint.name;
        caller.parent.is_essential = endpoint.is_essential;
        caller.parent.is_approved = context.request.parent.is_approved;

        Ok(Self {
            context,
            notes: Vec::new(),
            caller,
            is_recorded: false,
            created: Vec::new(),
            listings: RefCell::default(),
            _lock: lock,
        })
    }

    /// Lets the next steps count as those of the endpoint with this name.
    pub(crate) fn act_for(&mut self, endpoint: &'static str) {
        self.caller.parent.endpoint = endpoint;
    }

    /// Says whether the memberships that the next steps give are approved already.
    pub(crate) fn set_approved(&mut self, is_approved: bool) {
        self.caller.parent.is_approved = is_approved;
    }

    /// Gives the records of the next steps the approvers whose approval the request has just used.
    pub(crate) fn name_approvers(&mut self) {
        self.caller.approvers.clone_from(&self.context.audit().borrow().approvers);
    }

    /// Refuses before the first step what a later one would be denied. That step is still decided by itself.
    pub(crate) fn require(&self, operation: Operation, path: &str) -> Result<(), Refusal> {
        if self.context.rights()?.allows(operation, path) { Ok(()) } else { Err(denied(path)) }
    }

    /// Applies a `deny` to a write that is made without a step.
    pub(crate) fn require_not_denied(&self, path: &str) -> Result<(), Refusal> {
        let request = AclRequest { operation: Operation::Update, path, parameters: None, wrap_ttl: None };
        let is_denied = self.context.rights()?.decide(&request).denied;
        if is_denied { Err(denied(path)) } else { Ok(()) }
    }

    /// Calls one of Keyward's own routes that takes no query.
    pub(crate) async fn call<Out: DeserializeOwned>(&self, call: Call<Out>) -> Result<Out, Refusal> {
        let request = &call.request;
        let body = request.body.as_ref().unwrap_or(&Value::Null);
        let response = self.send(request.route.method.http(), &request.path(), "", body).await?;
        call.read(&response).map_err(Refusal::internal)
    }

    pub(crate) async fn get(&self, path: &str) -> Result<Value, Refusal> {
        self.send(Method::GET, path, "", &Value::Null).await
    }

    pub(crate) async fn list(&self, path: &str) -> Result<Vec<String>, Refusal> {
        let listing = match self.send(Method::GET, path, "?list=true", &Value::Null).await {
            Err(Refusal::Absent) => Value::Null,
            other => other?,
        };
        Ok(items(&listing["data"]["keys"]).iter().filter_map(Value::as_str).map(str::to_owned).collect())
    }

    /// The names at `path`, or none if the caller may not list them. Each path is listed only once.
    pub(crate) async fn visible_names(&self, path: &str) -> Rc<BTreeSet<String>> {
        let known = self.listings.borrow().get(path).cloned();
        if let Some(names) = known {
            return names;
        }

        let may_list = self.require(Operation::List, path).is_ok();
        let names =
            Rc::new(BTreeSet::from_iter(if may_list { self.list(path).await.unwrap_or_default() } else { Vec::new() }));
        self.listings.borrow_mut().insert(path.to_owned(), Rc::clone(&names));
        names
    }

    pub(crate) async fn post(&self, path: &str, body: &Value) -> Result<Value, Refusal> {
        self.send(Method::POST, path, "", body).await
    }

    /// Posts a body that is made from the present state. Vault's routes do not wait for this change, so the body is made
    /// again if one of them comes in between.
    pub(crate) async fn update(
        &mut self,
        path: &str,
        body: impl Fn() -> Result<Value, Refusal>,
    ) -> Result<(), Refusal> {
        let overtaken = Refusal::OVERTAKEN;
        for _ in 0..ATTEMPTS_MAX {
            let watch = self.context.worker.app.barrier.watch().await;
            let body = body()?;

            self.caller.watch = Some(watch);
            let sent = self.post(path, &body).await;
            self.caller.watch = None;
            if sent.as_ref().err() != Some(&overtaken) {
                return sent.map(drop);
            }
        }
        Err(overtaken)
    }

    pub(crate) async fn delete(&self, path: &str) -> Result<Value, Refusal> {
        self.send(Method::DELETE, path, "", &Value::Null).await
    }

    /// Writes an object that does not exist yet. [`Steps::finish`] deletes it after a failure.
    pub(crate) async fn create(&mut self, path: &str, body: &Value) -> Result<Value, Refusal> {
        let response = self.post(path, body).await?;
        self.created.push(path.to_owned());
        Ok(response)
    }

    /// Passes `result` on. After a failure it first deletes the new objects, so that the request can be repeated.
    pub(crate) async fn finish<T>(&self, result: Result<T, Refusal>) -> Result<T, Refusal> {
        let Err(refusal) = &result else { return result };
        let mut left = Vec::new();
        for path in self.created.iter().rev() {
            if self.delete(path).await.is_err() {
                left.push(path.as_str());
            }
        }

        if left.is_empty() {
            return result;
        }

        let cause = if refusal.problem().status < 500 { refusal.to_string() } else { "a step failed".to_owned() };
        Err(Refusal::malformed(format!("{cause}; delete `{}` before you try again", left.join("`, `"))))
    }

    /// The auth method at `given`, or else the only one of these kinds, or the one at its usual path.
    pub(crate) fn method(&self, kinds: &[&str], given: Option<&str>) -> Result<Option<Arc<Mount>>, Refusal> {
        let tables = self.context.worker.tables()?;
        let fits = |mount: &Mount| mount.is_auth() && kinds.contains(&mount.type_name());
        if let Some(given) = given {
            let found = tables.mounts.get(&format!("auth/{}/", given.trim_matches('/')));
            if found.is_some_and(|mount| !fits(mount)) {
                return Err(Refusal::malformed(format!("`{given}` is not of the type {}", kinds.join(" or "))));
            }
            return Ok(found.cloned());
        }

        let all: Vec<_> = tables.mounts.iter().filter(|mount| fits(mount)).collect();

        // Only a single kind has a usual path: the one with its own name.
        let usual = all.iter().find(|mount| kinds == [auth_mount_name(mount)]);
        if usual.is_none() && all.len() > 1 {
            let names: Vec<_> = all.iter().map(|mount| auth_mount_name(mount)).collect();
            return Err(Refusal::malformed(format!("choose an auth method with `mount`: {}", names.join(", "))));
        }

        Ok(usual.or(all.first()).copied().cloned())
    }

    pub(crate) async fn enable(&mut self, kind: &str, path: &str) -> Result<Arc<Mount>, Refusal> {
        let path = path.trim_matches('/');
        let mut settings = json!({ "type": kind });
        if kind == "userpass" {
            settings["config"] = json!({ "listing_visibility": "unauth" });
        }
        self.create(&format!("sys/auth/{path}"), &settings).await?;
        self.notes.push(format!("enabled the auth method `{path}`"));
        self.method(&[kind], Some(path))?.ok_or_else(|| Refusal::malformed("the new auth method was removed"))
    }

    /// Finds or enables a method that needs no configuration. It stays after a failure, since others may use it.
    pub(crate) async fn shared_method(&mut self, kind: &str, given: Option<&str>) -> Result<Arc<Mount>, Refusal> {
        if let Some(mount) = self.method(&[kind], given)? {
            return Ok(mount);
        }
        let mount = self.enable(kind, given.unwrap_or(kind)).await?;
        self.created.pop();
        Ok(mount)
    }

    async fn send(&self, method: Method, path: &str, query: &str, body: &Value) -> Result<Value, Refusal> {
        let target = escaped(path) + query;
        let cause = format!("{}{}", if self.is_recorded { "after:" } else { "" }, self.context.request.id.to_uuid());
        match self.caller.send(self.context.worker, (method, &target), body, &cause).await {
            Ok((_, response)) => Ok(response),
            Err(Refusal::Denied) => Err(self.missing_condition(path)?.unwrap_or_else(|| denied(path))),
            Err(refusal) => Err(refusal),
        }
    }

    /// The second factor or ticket that a denied write lacks, such as that of a secret id in strict mode.
    fn missing_condition(&self, path: &str) -> Result<Option<Refusal>, Refusal> {
        let worker = self.context.worker;
        let tables = worker.tables()?;
        let Some(question) = AccessRequest::from_path(&tables.mounts, Operation::Update, path) else { return Ok(None) };
        worker.missing_condition(self.caller.session(), &self.caller.local_request(), &question, false)
    }
}

/// A text that the response of a step must have.
pub(crate) fn text(value: &Value) -> Result<&str, Refusal> {
    value.as_str().ok_or_else(|| Refusal::internal("the response of a step lacks a member"))
}

pub(crate) fn items(list: &Value) -> &[Value] {
    list.as_array().map(Vec::as_slice).unwrap_or_default()
}

/// Clients take a text with "permission denied" for a token that has ended.
pub(crate) fn denied(path: &str) -> Refusal {
    Refusal::Forbidden(format!("this also needs the right to `{path}`").into())
}
