//! The handler context: a permitted request, with methods to read, write and add to its audit record.

use std::cell::{Cell, OnceCell, RefCell};
use std::sync::Arc;

use futures_util::future::LocalBoxFuture;
use keyward_api::outcome::Accepted;
use keyward_model::Table;
use keyward_model::event::{EventKind, EventOutcome};
use keyward_planted::{Bug, is_active};
use keyward_policy::grant::Grant;
use keyward_state::Draft;
use keyward_state::keys::Keys;
use keyward_storage::Reader;
use keyward_wire::fields::Params;
use keyward_wire::response::ApiResponse;

use crate::audit::record::AuditContext;
use crate::audit::recorder::Receipt;
use crate::error::Refusal;
use crate::error::replay::{CompletedWrite, StoredResponse};
use crate::identity::scopes::Scope;
use crate::identity::token;
use crate::identity::token::Session;
use crate::pipeline::pep::Permit;
use crate::request::Request;
use crate::runtime::events::mark_secret_path;
use crate::runtime::idempotency::RequestFingerprint;
use crate::runtime::worker::{Transaction, Worker, no_result};
use crate::tables::mounts;
use crate::tables::mounts::Mount;

/// A permitted request, as passed to its handler.
pub struct Context<'a> {
    /// This thread's state, and through it the shared state.
    pub worker: &'a Worker,
    /// The request.
    pub request: &'a Request,
    /// The request's parameters.
    pub params: &'a Params<'a>,
    /// Proof that the request is authorized.
    pub permit: &'a Permit,
    audit: &'a RefCell<AuditContext>,
    receipt: Cell<Option<Receipt>>,
    /// The grant that authorizes the request, in its state after this use.
    grant: OnceCell<Box<Grant>>,
    /// The fingerprint of a request with an idempotency key, until its final write.
    fingerprint: Cell<Option<RequestFingerprint>>,
}

impl<'a> Context<'a> {
    /// Creates a context. Only the PEP calls this, since only it can create a permit.
    pub fn new(
        worker: &'a Worker,
        request: &'a Request,
        params: &'a Params<'a>,
        permit: &'a Permit,
        audit: &'a RefCell<AuditContext>,
    ) -> Self {
        Self {
            worker,
            request,
            params,
            permit,
            audit,
            receipt: Cell::new(None),
            grant: OnceCell::new(),
            fingerprint: Cell::new(None),
        }
    }

    /// Returns the audit receipt of the request's write, if there was one.
    pub fn into_receipt(self) -> Option<Receipt> {
        self.receipt.into_inner()
    }

    /// Lets a record that the handler wrote stand for the request's own, unless the request fails.
    pub fn set_receipt(&self, receipt: Receipt) {
        self.receipt.set(Some(receipt));
    }

    /// Stores the grant in its state after this use.
    pub(super) fn set_grant(&self, grant: Grant) {
        self.grant.set(Box::new(grant)).ok();
    }

    /// The grant that authorizes the request, in its state after this use.
    pub fn grant(&self) -> Option<&Grant> {
        self.grant.get().map(|grant| &**grant)
    }

    /// Discards the audit receipt, so that another record is written. Used when the first record does not match what
    /// was done.
    pub(super) fn discard_receipt(&self) {
        self.receipt.set(None);
    }

    /// The keyring.
    ///
    /// # Errors
    /// The server has been sealed.
    pub fn keys(&self) -> Result<Arc<Keys>, Refusal> {
        Ok(self.worker.app.barrier.keyring()?)
    }

    /// This thread's reader.
    pub fn reader(&self) -> &Reader {
        self.worker.reader()
    }

    /// The mount that handles the request.
    ///
    /// # Errors
    /// The path is outside every mount.
    pub fn mount(&self) -> Result<&Arc<Mount>, Refusal> {
        self.permit.mount().ok_or_else(|| Refusal::NoRoute(self.request.path.clone()))
    }

    /// The harm that the caller names in the parameter `force` or in `Keyward-Force`, for a check on one of Vault's
    /// paths that Vault's clients get too.
    ///
    /// # Errors
    /// The parameter is neither a boolean nor a list of kinds and ids.
    pub fn named_harm(&self) -> Result<Accepted, Refusal> {
        let list = self.params.strings("force")?.unwrap_or_default().join(",");
        let parsed = list.parse::<Accepted>();
        let mut accepted = parsed.map_err(|unknown| Refusal::malformed(format!("`force` is invalid: {unknown}")))?;
        accepted.add(&self.request.accepted_by_list());
        Ok(accepted)
    }

    /// Checks that the mount, if any, is not temporarily closed to this request.
    ///
    /// # Errors
    /// [`Refusal::mount_closed`].
    pub fn check_mount_open(&self) -> Result<(), Refusal> {
        let changes = self.permit.route().writes;
        self.permit.mount().map_or(Ok(()), |mount| if changes { mount.ensure_open() } else { mount.ensure_readable() })
    }

    /// Checks the parameters against those that the endpoint declares.
    pub(super) fn admit_parameters(&self) -> Result<(), Refusal> {
        self.params.admit(self.permit.route().endpoint.fields).map_err(Refusal::malformed)
    }

    /// The request path relative to the mount.
    pub fn relative_path(&self) -> &str {
        self.request.path.get(self.permit.route().relative_start..).unwrap_or_default()
    }

    /// The body as the text of a JSON object; a form becomes an object of strings. `None` if it is empty.
    pub fn body_text(&self) -> Option<String> {
        if let Some(body) = self.params.body().filter(|body| !body.is_empty()) {
            return Some(body.raw().text().to_owned());
        }

        let names = self.params.names();
        if names.is_empty() {
            return None;
        }

        let members = names.into_iter().filter_map(|name| {
            let value = self.params.verbatim(&name).ok().flatten()?.into_owned();
            Some((name.into_owned(), value.into()))
        });
        serde_json::to_string(&members.collect::<serde_json::Map<_, _>>()).ok()
    }

    /// The caller's session.
    ///
    /// # Errors
    /// No token was presented, on an endpoint whose handler checks the token itself.
    pub fn session(&self) -> Result<&Arc<Session>, Refusal> {
        self.permit.session().ok_or(Refusal::Unauthenticated)
    }

    /// Checks that the caller has a scope, or is not limited by scopes.
    ///
    /// # Errors
    /// `INSUFFICIENT_SCOPE`, or no token was presented.
    pub fn require_scope(&self, scope: Scope) -> Result<(), Refusal> {
        self.worker.check_scope(self.session()?, self.request, scope.into(), None)
    }

    /// The request's audit context, for operations that continue in commands of their own.
    pub fn audit(&self) -> &'a RefCell<AuditContext> {
        self.audit
    }

    /// Updates the request's audit record.
    pub fn update_audit(&self, change: impl FnOnce(&mut AuditContext)) {
        change(&mut self.audit.borrow_mut());
    }

    /// Names the object of an administrative record, if the request's path does not: see [`AuditContext::set_object`].
    pub fn name_object(&self, path: &str, label: &str) {
        if let Ok(keys) = self.keys() {
            self.audit.borrow_mut().set_object(&keys, path, label);
        }
    }

    /// Adds another audit record to the command being drafted; see [`AuditContext::add_record`].
    pub fn add_audit_record(&self, audit: AuditContext) {
        self.audit.borrow_mut().add_record(audit);
    }

    /// Checks that the mount is unchanged since routing. A write in flight while the mount was closed, upgraded or
    /// removed would store data that is never read.
    fn check_mount_unchanged(&self, draft: &mut Draft<'_>) -> Result<(), Refusal> {
        let Some(mount) = self.permit.mount().filter(|mount| !mount.is_fixed()) else { return Ok(()) };
        if self
            .permit
            .route()
            .mounts_generation
            .is_some_and(|generation| draft.is_unchanged_since(Table::Mounts, generation))
        {
            return Ok(());
        }

        mounts::ensure_unchanged(draft, mount).map_err(|refusal| match refusal {
            Refusal::NoRoute(_) => Refusal::NoRoute(self.request.path.clone()),
            other => other,
        })
    }

    /// For a cubbyhole, checks that its token still exists. Data written after the token was removed would never be
    /// cleaned up.
    fn check_cubbyhole_token(&self, draft: &mut Draft<'_>) -> Result<(), Refusal> {
        if self.permit.mount().is_none_or(|mount| mount.kind != "cubbyhole") {
            return Ok(());
        }
        let now = draft.now();
        match token::get(draft, &self.session()?.key)? {
            Some((token, _)) if !token.is_expired(now) => Ok(()),
            _ => Err(Refusal::Unauthenticated),
        }
    }

    /// Checks whether a request with the same idempotency key has already completed.
    ///
    /// # Errors
    /// [`Refusal::Repeated`] if it has; another error if the key was used for a different request.
    pub fn check_idempotency(&self) -> Result<(), Refusal> {
        let Some(session) = self.permit.session() else { return Ok(()) };
        match RequestFingerprint::find(self.worker, self.request, self.permit.writes(), &session.key)? {
            (_, Some(completed)) => Err(Refusal::Repeated(completed)),
            (fingerprint, None) => {
                self.fingerprint.set(fingerprint);
                Ok(())
            }
        }
    }

    /// Returns the stored response of a completed request. The audit record shows that nothing was changed.
    ///
    /// # Errors
    /// [`Refusal::Repeated`] if no response was stored.
    pub fn replay_response(&self, completed: Box<CompletedWrite>) -> Result<ApiResponse, Refusal> {
        let Some(response) = completed.response() else { return Err(Refusal::Repeated(completed)) };
        self.update_audit(|audit| {
            audit.kind = EventKind::RequestRepeated;
            audit.version = completed.version;
        });
        Ok(response)
    }

    /// Runs `decide` on a draft, commits it, and returns the closure's result. The request's audit record, including
    /// updates by `decide`, is the command's intent. A retry with the same idempotency key only learns that the write
    /// was done.
    ///
    /// # Errors
    /// The errors of `decide` and [`Worker::write`]; [`Refusal::Repeated`].
    pub fn write<T>(
        &self,
        decide: impl FnMut(&mut Draft<'_>) -> Result<T, Refusal>,
    ) -> impl Future<Output = Result<T, Refusal>> {
        self.write_idempotent(true, decide)
    }

    /// Like [`Context::write`], but also stores the response so that a retry receives it again. `render` builds the
    /// response from the result of `decide`; it must not contain secrets.
    ///
    /// # Errors
    /// The errors of [`Context::write`] and `render`.
    pub async fn write_with_response<T>(
        &self,
        mut decide: impl FnMut(&mut Draft<'_>) -> Result<T, Refusal>,
        render: impl Fn(T) -> Result<ApiResponse, Refusal>,
    ) -> Result<ApiResponse, Refusal> {
        // Only a response that is stored is rendered under the barrier's lock.
        let is_stored = self.fingerprint.get().is_some();
        let mut result = None;
        let mut response = None;
        let mut decide = |draft: &mut Draft<'_>| {
            let decided = decide(draft)?;
            if is_stored {
                return Ok(StoredResponse::of(response.insert(render(decided)?)));
            }
            result = Some(decided);
            Ok(None)
        };
        self.commit(true, &mut decide).await?;

        match result {
            Some(decided) => render(decided),
            None => response.ok_or_else(no_result),
        }
    }

    /// Like [`Context::write_with_response`], for a write whose response is 204.
    ///
    /// # Errors
    /// The errors of [`Context::write`].
    pub fn write_no_content(
        &self,
        decide: impl FnMut(&mut Draft<'_>) -> Result<(), Refusal>,
    ) -> impl Future<Output = Result<ApiResponse, Refusal>> {
        self.write_with_response(decide, |()| Ok(ApiResponse::no_content()))
    }

    /// Like [`Context::write`], for every step of a multi-step operation except the last. The idempotency key is not
    /// stored, so a retry continues the operation.
    ///
    /// # Errors
    /// The errors of `decide` and [`Worker::write`].
    pub fn write_step<T>(
        &self,
        decide: impl FnMut(&mut Draft<'_>) -> Result<T, Refusal>,
    ) -> impl Future<Output = Result<T, Refusal>> {
        self.write_idempotent(false, decide)
    }

    /// Appends the audit record of a write to an external store to the Raft log, so that watchers on every node see it.
    /// Also stores the response if the request has an idempotency key. A failure here does not undo the external write.
    pub async fn record_external_write(&self, response: ApiResponse) -> ApiResponse {
        let fingerprint = self.fingerprint.take();
        let version = self.audit.borrow().version;
        let Some(mount) = self.permit.mount() else { return response };
        let path = self.permit.route().captured(self.request);

        let store = |draft: &mut Draft<'_>| {
            mark_secret_path(draft, mount.id, path)?;
            fingerprint.as_ref().map_or(Ok(()), |fingerprint| {
                fingerprint.store(draft, self.request.id, version, StoredResponse::of(&response))
            })
        };
        match self.worker.write(self.audit, store).await {
            Ok((_, committed)) => self.receipt.set(committed.as_ref().map(Receipt::from_commit)),
            Err(refusal) => {
                tracing::warn!(request.id = %self.request.id, error = %refusal, "cannot record a write to an external store")
            }
        }

        response
    }

    async fn write_idempotent<T>(
        &self,
        is_last_step: bool,
        mut decide: impl FnMut(&mut Draft<'_>) -> Result<T, Refusal>,
    ) -> Result<T, Refusal> {
        let mut result = None;
        let mut decide = |draft: &mut Draft<'_>| {
            result = Some(decide(draft)?);
            Ok(None)
        };
        self.commit(is_last_step, &mut decide).await?;
        result.ok_or_else(no_result)
    }

    /// The body of all writes, compiled once. `decide` returns the response for retries, if there is one.
    fn commit<'b>(
        &'b self,
        is_last_step: bool,
        decide: &'b mut Transaction<'_, Option<StoredResponse>>,
    ) -> LocalBoxFuture<'b, Result<(), Refusal>> {
        let fingerprint = if is_last_step { self.fingerprint.take() } else { None };
        Box::pin(async move {
            let mut decide = |draft: &mut Draft<'_>| {
                // The key is looked up again under the barrier's lock, where an earlier attempt cannot be missed.
                if let Some(fingerprint) = &fingerprint {
                    fingerprint.reject_if_repeated(draft)?;
                }
                self.check_cubbyhole_token(draft)?;
                self.check_mount_unchanged(draft)?;

                super::summary::clear(self);
                let response = decide(draft)?;
                if self.request.watch.borrow().as_ref().is_some_and(|watch| draft.is_overtaken(watch)) {
                    return Err(Refusal::OVERTAKEN);
                }
                super::summary::record(self, draft, is_last_step)?;

                // The key is stored in the same command as the change, so that neither exists without the other.
                if let Some(fingerprint) =
                    fingerprint.filter(|_| draft.has_changes() && !is_active(Bug::IdempotencyKeyLost))
                {
                    let kind = self.audit.borrow().kind;
                    let version = self.audit.borrow().version;
                    if self.worker.app.barrier.generations().idempotency_counts().has_capacity(fingerprint.key()) {
                        fingerprint.store(draft, self.request.id, version, response)?;
                    } else if kind != EventKind::TokenRevoked {
                        // A revocation is never rejected for this reason: repeating it is harmless.
                        return Err(Refusal::idempotency_limit());
                    }
                }
                Ok(())
            };

            let result = self.worker.commit_unboxed(self.audit, &mut decide).await;
            super::summary::clear(self);
            if let Some(committed) = result? {
                // A further step would find the request's own change in the watch.
                self.request.watch.take();
                self.receipt.set(Some(Receipt::from_commit(&committed)));
            }
            Ok(())
        })
    }

    /// Makes the audit record durable before the operation takes effect. For changes to this node, the membership or
    /// the leader, which write no rows and so have no command to carry the record. A later failure adds a second
    /// record.
    ///
    /// # Errors
    /// [`Refusal::AuditUnavailable`]: the operation must not proceed.
    pub async fn audit_before_effect(&self) -> Result<(), Refusal> {
        let recorded = self.worker.record(&self.audit.borrow(), EventOutcome::Success, None);
        self.receipt.set(Some(recorded.await?));
        self.update_audit(|audit| audit.progress.has_effect = true);
        Ok(())
    }
}
