//! Stores a value of a response as a new version of a secret. All that can be checked is checked before the call, since
//! a credential that cannot be stored is lost.

use std::cell::RefCell;

use keyward_api::execute::{self as api, Captured, ResponseMode};
use keyward_core::audit::record::AuditContext;
use keyward_core::authorization::secret::{Authorization, Change, KeySource};
use keyward_core::error::{Problem, Refusal};
use keyward_core::pipeline::context::Context;
use keyward_core::request::input::invalid;
use keyward_model::event::EventKind;
use keyward_model::{SecretBytes, SecretUri};
use keyward_secrets::store::{SecretStore, Stance};
use keyward_state::Draft;

use crate::answer::is_pointer;
use crate::steps::{Matched, parse_uri};

/// The most bytes of a captured value, as JSON. Exceeding the limit gives `EGRESS_PROTOCOL_ERROR`.
const CAPTURED_BYTES_MAX: usize = 64 << 10;
/// The beginning of the text that stands for an echo.
const MARKER: &[u8] = b"[REDACTED:";

const BAD_POINTER: &str = "`capture.pointer` must be a JSON Pointer, like /access_token";
const BAD_TARGET: &str = "`capture.to` must be the URI of a secret with `#KEY`, and without a version";
const STRICT_MODE: &str =
    "the response is restricted, so `capture` needs `yields_credential` or `capture_to` in the egress rule";
const OTHER_TARGET: &str = "`capture.to` is outside the `capture_to` of the egress rule";
const NO_VALUE: &str = "the call succeeded, but its response has no value at `capture.pointer`: nothing was stored";
const ECHO: &str = "the value at `capture.pointer` contains a secret of the call: nothing was stored";

/// A parsed `capture`.
pub(crate) struct Capture {
    pub(crate) pointer: String,
    uri: SecretUri,
    key: String,
    audit: RefCell<AuditContext>,
}

impl Capture {
    pub(crate) fn parse(context: &Context<'_>, capture: &api::Capture) -> Result<Self, Refusal> {
        if !is_pointer(&capture.pointer) {
            return Err(invalid(BAD_POINTER));
        }
        let uri = parse_uri(&capture.to)?;
        let key = match uri.key() {
            Some(key) if uri.selector().is_none() => key.to_owned(),
            _ => return Err(invalid(BAD_TARGET)),
        };

        let mut audit = context.audit().borrow().clone();
        audit.set(EventKind::VersionCreated, "write", "kv2");
        Ok(Self { pointer: capture.pointer.clone(), uri, key, audit: RefCell::new(audit) })
    }

    /// Checks that the rules of all slots allow it. Otherwise a caller could read a restricted response from a secret
    /// of its own.
    pub(crate) fn check_rules(&self, matched: &Matched) -> Result<(), Refusal> {
        let secret = self.uri.base();
        let with_key = self.uri.to_string();
        for slot in matched.slots() {
            let why = match &slot.rule.capture_to {
                Some(to) if *to == secret || *to == with_key || (to.ends_with('/') && secret.starts_with(to)) => {
                    continue;
                }
                Some(_) => OTHER_TARGET,
                None if slot.mode == ResponseMode::Redacted || slot.rule.yields_credential => continue,
                None => STRICT_MODE,
            };
            return Err(Refusal::explained(Problem::EGRESS_NOT_ALLOWED, why));
        }

        Ok(())
    }

    /// Checks that the caller may write the secret.
    pub(crate) async fn check_right(&self, context: &Context<'_>, purpose: Option<&str>) -> Result<(), Refusal> {
        let checked = match self.authorize(context, purpose, empty_value()) {
            Ok(authorization) => SecretStore::check_existence(&authorization).await,
            Err(refusal) => Err(refusal),
        };
        checked.inspect_err(|_| {
            let denied = self.audit.borrow().clone();
            context.update_audit(|own| {
                own.denied_access.clone_from(&denied.denied_access);
                let call = own.details.as_mut().and_then(|details| details.egress.take());
                own.copy_resource_from(denied);
                own.details.get_or_insert_default().egress = call;
            });
        })
    }

    /// On the leader: checks that the secret would take a version now. A rotation or a deleted version prevents it.
    pub(crate) async fn check_writable(&self, context: &Context<'_>, purpose: Option<&str>) -> Result<(), Refusal> {
        let authorization = self.authorize(context, purpose, empty_value())?;
        if !authorization.mount().is_local() {
            return SecretStore::check_sendable(&authorization);
        }

        // The error discards the draft.
        let mut applied = Ok(());
        let trial = |draft: &mut Draft<'_>| -> Result<(), Refusal> {
            applied = SecretStore::apply(draft, &authorization, &Stance::Unjudged).map(drop).map_err(Refusal::from);
            Err(Refusal::Absent)
        };
        match context.worker.write(&self.audit, trial).await {
            Ok(_) | Err(Refusal::Absent) => applied,
            Err(refusal) => Err(refusal),
        }
    }

    /// Stores the JSON text that was found in a successful response. `call` is the audit record of the call.
    pub(crate) async fn store(
        &self,
        context: &Context<'_>,
        purpose: Option<&str>,
        call: &AuditContext,
        value: Option<SecretBytes>,
    ) -> Result<Captured, Refusal> {
        let is_value = |json: &[u8]| !matches!(json, b"null" | b"\"\"") && json.len() <= CAPTURED_BYTES_MAX;
        let value = value.filter(|value| is_value(value.expose()));
        let value = value.ok_or(Refusal::explained(Problem::EGRESS_PROTOCOL_ERROR, NO_VALUE))?;
        if value.expose().windows(MARKER.len()).any(|text| text == MARKER) {
            return Err(Refusal::explained(Problem::EGRESS_ECHO_BLOCKED, ECHO));
        }

        self.audit.borrow_mut().details.get_or_insert_default().egress =
            call.details.as_ref().and_then(|details| details.egress.clone());
        let stored = async {
            let authorization = self.authorize(context, purpose, value)?;
            if !authorization.mount().is_local() {
                let sent = SecretStore::send(&authorization, &Stance::Unjudged).await;
                return Ok(SecretStore::record_sent(&authorization, sent).await?.answer.version);
            }
            let apply = |draft: &mut Draft<'_>| {
                Ok(SecretStore::apply(draft, &authorization, &Stance::Unjudged)?.versions.pop())
            };
            Ok(context.worker.write(&self.audit, apply).await?.0)
        };

        stored.await.map(|version| Captured { version }).map_err(|refusal: Refusal| {
            // A retry would repeat the call.
            let problem = Problem { retryable: false, ..refusal.problem() };
            Refusal::explained(problem, "the call was made, but the captured value may not have been stored")
        })
    }

    fn authorize<'a>(
        &'a self,
        context: &Context<'a>,
        purpose: Option<&'a str>,
        value: SecretBytes,
    ) -> Result<Authorization<'a, Change>, Refusal> {
        let authorizer = context.authorizer()?.with_purpose(purpose).with_record(&self.audit);
        authorizer.authorize_uri(&self.uri, Change::set_key(self.key.clone(), value, KeySource::Given, None))
    }
}

fn empty_value() -> SecretBytes {
    SecretBytes::new(b"\"\"".to_vec())
}
