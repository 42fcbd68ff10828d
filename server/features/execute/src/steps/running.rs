//! A call that may be sent: its addresses, its values, and the redactor for the response.

use std::cell::OnceCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;

use keyward_api::egress::{ResponseMode, Rule, TlsVersion};
use keyward_core::audit::record::AuditContext;
use keyward_core::error::{Problem, Refusal};
use keyward_core::runtime::worker::Worker;
use keyward_egress::{Placeholder, SLOT_VALUE_BYTES_MAX};
use keyward_model::SecretBytes;
use keyward_outbound::egress::{Alpn, Client, Failure, TlsConfig, Trust, Vetted};
use keyward_redact::{Redactor, credential_parts, is_too_short};
use tokio::time::Instant;

use super::fetch::Value;
use super::limits::CallPermit;
use super::matched::{Approved, Matched};
use super::record::{Record, Report};
use crate::network;

/// From this number of echoes on, a response is withheld. The caller gets `EGRESS_ECHO_BLOCKED`. Those that become a
/// placeholder do not count: a page of links or a batch of Git LFS has one for each entry.
pub const ECHOES_MAX: u64 = 10;
/// From this classification on, one echo of the secret withholds the response.
const NO_ECHO_CLASSIFICATION: u8 = 3;

pub(super) const LARGE_VALUE: &str = "a value in a call can have at most 16 KiB";
const GUESSABLE: &str = "the response repeats a secret, and the caller could find it by storing guesses in another \
                         version or secret for this host: use a token that may not write these secrets";
const BESIDE_BASIC: &str = "the response repeats a secret, and the caller could find it by guesses in Basic \
                            authentication: send values either there or elsewhere, not both";
const CLASSIFIED: &str =
    "the response repeats a secret of classification 3 or 4: use a request that does not return it";
const TOO_MANY: &str = "the response repeats the secret ten times or more: ask for fewer entries";

/// A call whose intent is recorded. If it is dropped before [`Running::finish`], it is recorded as cancelled.
pub struct Running {
    /// The facts for the record of its result.
    pub report: Report,
    approved: Approved,
    deadline: Option<Instant>,
    values: BTreeMap<String, Value>,
    /// The texts that must not come back.
    patterns: Vec<Pattern>,
    pub(super) placeholders: Vec<Placeholder>,
    /// Whether a Basic pair of the request could confirm a guess. Any echo then fails the call.
    pub(super) can_test_guess: bool,
    redactor: OnceCell<Arc<Redactor>>,
    /// A slot whose secret is too short to be found reliably.
    short_slot: Option<String>,
    pub(super) record: Record,
    _place: CallPermit,
}

struct Pattern {
    slot: String,
    text: SecretBytes,
    origin: Origin,
}

enum Origin {
    /// A value of the call.
    Sent,
    /// Computed from one, with the text that the program sent in its place.
    Derived(Option<Vec<u8>>),
    Idle,
}

impl Running {
    pub(super) fn new(approved: Approved, deadline: Option<Instant>, place: CallPermit, record: Record) -> Self {
        Self {
            report: Report::default(),
            approved,
            deadline,
            values: BTreeMap::new(),
            patterns: Vec::new(),
            redactor: OnceCell::new(),
            short_slot: None,
            placeholders: Vec::new(),
            can_test_guess: false,
            record,
            _place: place,
        }
    }

    pub(super) fn set_values(&mut self, values: BTreeMap<String, Value>) {
        self.values = values;
    }

    /// The fields of its audit records.
    pub fn audit(&self) -> &AuditContext {
        &self.record.audit
    }

    /// `ex_…`
    pub fn execution_id(&self) -> &str {
        let egress = self.audit().details.as_ref().and_then(|details| details.egress.as_ref());
        egress.map_or("", |egress| &egress.execution_id)
    }

    /// The worker of this thread.
    pub fn worker(&self) -> &Rc<Worker> {
        &self.record.worker
    }

    /// The time of its intent.
    pub fn began(&self) -> Instant {
        self.record.began
    }

    /// The time by which it must end; `None` for a stream.
    pub fn deadline(&self) -> Option<Instant> {
        self.deadline
    }

    /// Its rules.
    pub fn matched(&self) -> &Matched {
        &self.approved.matched
    }

    /// The only addresses that it may connect to.
    pub fn addresses(&self) -> &Vetted {
        &self.approved.addresses
    }

    /// The node's client.
    pub fn client(&self) -> &Client {
        network::client(&self.worker().app)
    }

    /// The TLS configuration that satisfies all its rules.
    ///
    /// # Errors
    /// Their certificates cannot be read.
    pub async fn tls(&self, alpn: Alpn) -> Result<TlsConfig, Refusal> {
        let rules = || self.matched().slots().iter().map(|slot| &*slot.rule);
        let first: &Rule = rules().next().ok_or(Refusal::Denied)?;
        let requires_tls13 = rules().any(|rule| rule.tls.min == TlsVersion::V1_3);
        let trust = Trust { ca_pem: first.tls.ca_pem.as_deref(), spki_pins: &first.tls.spki_pins, requires_tls13 };
        self.client().tls(trust, alpn).await.map_err(network::refusal)
    }

    /// Identifies its secrets and rules. Only calls with equal scopes may share a connection.
    pub fn scope(&self) -> Vec<u8> {
        let mut scope = Vec::new();
        for slot in self.matched().slots() {
            for part in [&slot.secret.0.0, slot.secret.1.as_bytes(), slot.rule.id.as_bytes()] {
                scope.extend_from_slice(&part.len().to_le_bytes());
                scope.extend_from_slice(part);
            }
        }
        scope
    }

    /// Notes a failure of the connection in the report, and returns its error.
    pub fn failed(&mut self, failure: Failure) -> Refusal {
        self.report.may_have_sent |= failure.may_have_sent;
        network::refusal(failure)
    }

    /// Whether a slot has a value. Only an optional one can lack it.
    pub fn is_set(&self, slot: &str) -> bool {
        self.values.contains_key(slot)
    }

    /// The key that the URI of a slot names.
    pub fn key(&self, slot: &str) -> Option<&str> {
        self.values.get(slot)?.key()
    }

    /// The value of a slot: that of the URI's key, or the only one of the secret. It is redacted from now on.
    ///
    /// # Errors
    /// `SLOT_UNSET`, `SLOT_NOT_SCALAR`, or the value is too long.
    pub fn secret(&mut self, slot: &str) -> Result<SecretBytes, Refusal> {
        let value = self.value(slot)?;
        let text = value.scalar()?;
        let is_public = value.is_account_name();
        if is_public { Ok(text) } else { self.hand_out(slot, text) }
    }

    /// Like [`Running::secret`], for the first of `keys` that the secret has. The slot must have `all_keys`, or a URI
    /// without a key.
    ///
    /// # Errors
    /// As [`Running::secret`].
    pub fn secret_member(&mut self, slot: &str, keys: &[&str]) -> Result<Option<SecretBytes>, Refusal> {
        self.value(slot)?.member(keys)?.map(|text| self.hand_out(slot, text)).transpose()
    }

    /// Like [`Running::secret_member`], for a value that is not redacted, such as the name of an account.
    ///
    /// # Errors
    /// `SLOT_UNSET`, `SLOT_NOT_SCALAR`.
    pub fn public_member(&self, slot: &str, keys: &[&str]) -> Result<Option<String>, Refusal> {
        Ok(self.value(slot)?.member(keys)?.map(|text| String::from_utf8_lossy(text.expose()).into_owned()))
    }

    /// Redacts a text that was derived from a slot, such as a Basic pair or a signature.
    pub fn also_redact(&mut self, slot: &str, text: &[u8]) {
        self.redact_derived(slot, text, None);
    }

    pub(super) fn redact_derived(&mut self, slot: &str, text: &[u8], placeholder: Option<Vec<u8>>) {
        self.add_pattern(slot, text, Origin::Derived(placeholder));
    }

    /// Redacts a value that is not sent. A short one is left alone, since a caller could guess it by its replacement.
    pub(super) fn hide(&mut self, slot: &str, value: &Value) {
        let key = value.aws_key(slot).ok();
        let scalar = if value.is_account_name() { None } else { value.scalar().ok() };
        let texts: Vec<&[u8]> = match &key {
            Some(key) => key.secrets().map(str::as_bytes).collect(),
            None => scalar.iter().map(|text| text.expose().as_slice()).collect(),
        };
        for text in texts.into_iter().filter(|text| !is_too_short(text) && text.len() <= SLOT_VALUE_BYTES_MAX) {
            self.add_pattern(slot, text, Origin::Idle);
        }
    }

    fn add_pattern(&mut self, slot: &str, text: &[u8], origin: Origin) {
        // Idle values come last, so that an equal one does not decide the placeholder.
        let at = self.patterns.partition_point(|known| !matches!(known.origin, Origin::Idle));
        self.patterns.insert(at, Pattern { slot: slot.to_owned(), text: SecretBytes::new(text.to_vec()), origin });
        self.redactor.take();
    }

    /// Drops the values. Call it once the request is sent.
    pub fn forget_values(&mut self) {
        self.values.values_mut().for_each(Value::forget);
    }

    /// The redactor for all secrets that were handed out so far.
    pub fn redactor(&self) -> Arc<Redactor> {
        let build = || {
            let mut builder = Redactor::builder();
            for Pattern { slot, text, origin } in &self.patterns {
                if let Origin::Derived(placeholder) = origin {
                    builder = builder.add_with_placeholder(slot, text.expose(), placeholder.as_deref());
                    continue;
                }
                let placeholder = self.placeholders.iter().find(|it| it.slot == *slot).map(|it| it.text.as_bytes());
                builder = builder.add_with_placeholder(slot, text.expose(), placeholder);
                for part in credential_parts(text.expose()) {
                    builder = builder.add_with_placeholder(slot, &part, placeholder);
                }
            }

            Arc::new(builder.build())
        };
        Arc::clone(self.redactor.get_or_init(build))
    }

    /// Whether a secret that was handed out is too short to be found reliably.
    pub fn has_short_secret(&self) -> bool {
        self.short_slot.is_some()
    }

    /// The slot of such a secret.
    pub fn short_slot(&self) -> Option<&str> {
        self.short_slot.as_deref()
    }

    /// The least strict mode that rules, obligations and the secrets that were handed out allow.
    pub fn mode(&self) -> ResponseMode {
        if self.has_short_secret() { ResponseMode::StatusOnly } else { self.matched().mode() }
    }

    /// Checks the echoes in [`Report::hits`].
    ///
    /// # Errors
    /// `EGRESS_ECHO_BLOCKED`: there are too many, or one of a highly classified secret.
    pub fn check_echoes(&self) -> Result<(), Refusal> {
        let hits = &self.report.hits;
        let idle = self.record.idle_slots.iter().map(|(name, classification, _)| (name, *classification));
        let mut slots = self.matched().slots().iter().map(|slot| (&slot.name, slot.classification)).chain(idle);
        let why = if hits.total() > 0 && self.matched().is_guessable() {
            GUESSABLE
        } else if hits.total() > 0 && self.can_test_guess {
            BESIDE_BASIC
        } else if slots.any(|(name, classification)| classification >= NO_ECHO_CLASSIFICATION && hits.of(name) > 0) {
            CLASSIFIED
        } else if hits.markers() >= ECHOES_MAX {
            TOO_MANY
        } else {
            return Ok(());
        };
        Err(Refusal::explained(Problem::EGRESS_ECHO_BLOCKED, why))
    }

    /// Makes the record of `result` durable, and returns it.
    ///
    /// # Errors
    /// The error in `result`, or the record cannot be written.
    pub async fn finish<T>(mut self, result: Result<T, Refusal>) -> Result<T, Refusal> {
        let recorded = self.record.close(&self.report, result.as_ref().map(drop).map_err(Some));
        let may_have_sent = self.report.may_have_sent;
        drop(self);
        recorded.await.map_err(|refusal| if may_have_sent { Refusal::OutcomeUnknown } else { refusal })?;
        result
    }

    pub(super) fn value(&self, slot: &str) -> Result<&Value, Refusal> {
        self.values.get(slot).ok_or(Refusal::Problem(Problem::SLOT_UNSET))
    }

    fn hand_out(&mut self, slot: &str, text: SecretBytes) -> Result<SecretBytes, Refusal> {
        if text.expose().len() > SLOT_VALUE_BYTES_MAX {
            return Err(Refusal::explained(Problem::SLOT_VALUE_UNSAFE, LARGE_VALUE));
        }
        if is_too_short(text.expose()) {
            self.short_slot = Some(slot.to_owned());
        }
        self.add_pattern(slot, text.expose(), Origin::Sent);
        Ok(text)
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        drop(self.record.close(&self.report, Err(None)));
    }
}
