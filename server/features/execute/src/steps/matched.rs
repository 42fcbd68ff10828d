//! The egress rules that allow a call, and the addresses that they allow.

use std::rc::Rc;

use keyward_api::egress::{Connector, ResponseMode, Rule, Scheme};
use keyward_core::error::{Problem, Refusal};
use keyward_core::pipeline::uses::{Destination, PermittedUse};
use keyward_core::runtime::worker::Worker;
use keyward_egress::rule::{Mismatch, Networks, Target};
use keyward_model::Id;
use keyward_outbound::egress::{self, Vetted};

use super::guessing::can_guess;
use super::idle::IdleValues;
use super::plan::{Decided, SlotRefusal, SlotUse};
use crate::metrics::Metrics;
use crate::network;
use crate::rules::{MatchedRule, SecretRules, not_allowed};

/// From this classification on, a caller gets only listed members of a response.
pub(super) const JSON_ALLOW_CLASSIFICATION: u8 = 4;

/// A call that a rule of each of its secrets allows.
#[derive(Debug)]
pub struct Matched {
    pub(super) call: usize,
    pub(super) connector: Connector,
    pub(super) destination: Destination,
    pub(super) is_preview: bool,
    pub(super) idle: Rc<IdleValues>,
    is_plain: bool,
    /// Whether the caller may write one slot and not read another.
    has_writable_slot: bool,
    /// Never empty.
    slots: Vec<MatchedSlot>,
}

/// A permitted slot, with the rule that allows its call.
#[derive(Debug)]
pub struct MatchedSlot {
    /// The name of the slot.
    pub name: String,
    /// The rule.
    pub rule: MatchedRule,
    /// The classification of the secret.
    pub classification: u8,
    /// The strictest mode that the rule, the classification and the obligations demand.
    pub mode: ResponseMode,
    /// The secret: its mount and path.
    pub(super) secret: (Id, String),
    /// Its place among the slots of the call.
    pub(super) position: usize,
}

/// A call whose addresses are allowed, too.
#[derive(Debug)]
pub struct Approved {
    pub(super) matched: Matched,
    pub(super) addresses: Vetted,
    /// Set if the call sends `{{slot:` as it is, which the record of its intent shows.
    pub has_suspicious_literal: bool,
}

impl Matched {
    pub(super) fn new(decided: &Decided<'_>, index: usize) -> Result<Self, SlotRefusal> {
        let refused = |slot: Option<&str>, refusal| SlotRefusal { call: index, slot: slot.map(str::to_owned), refusal };
        let call = decided.plan.call(index).map_err(|refusal| refused(None, refusal))?;
        let mut slots = Vec::with_capacity(call.slots.len());
        let mut secrets = Vec::new();
        for (position, slot) in call.slots.iter().enumerate() {
            let Some(permitted) = decided.batch.get(call.first_item + position) else { continue };
            let matched = MatchedSlot::new(decided.context.worker, &call.destination, slot, position, permitted);
            slots.push(matched.map_err(|refusal| refused(Some(slot.name), refusal))?);
            secrets.push((&slot.uri, permitted));
        }

        // The redactions in a body would tell the caller whether a guess in its own secret matches another secret.
        let has_writable_slot = can_guess(decided, &secrets, &[]).map_err(|refusal| refused(None, refusal))?;
        if has_writable_slot {
            slots.iter_mut().for_each(|slot| slot.mode = ResponseMode::StatusOnly);
        }

        let Some(first) = slots.first() else {
            let why = "all slots are optional and denied, and a call must use a secret";
            return Err(refused(None, Refusal::explained(Problem::SLOT_UNSET, why)));
        };

        // All slots share one connection, which is verified in one way.
        let ca_pem = &first.rule.tls.ca_pem;
        let pins = &first.rule.tls.spki_pins;
        if slots.iter().any(|slot| slot.rule.tls.ca_pem != *ca_pem || slot.rule.tls.spki_pins != *pins) {
            let why = "the egress rules of the slots name different certificate authorities or pins";
            return Err(refused(None, Refusal::explained(Problem::EGRESS_NOT_ALLOWED, why)));
        }

        let is_plain = first.rule.scheme == Some(Scheme::Http);
        let destination = call.destination.clone();
        Ok(Self {
            call: index,
            connector: call.connector,
            destination,
            is_preview: true,
            idle: Rc::default(),
            is_plain,
            has_writable_slot,
            slots,
        })
    }

    pub(super) fn for_call(self, idle: IdleValues) -> Self {
        Self { is_preview: false, idle: Rc::new(idle), ..self }
    }

    /// Whether `other` has the same rules.
    pub(super) fn has_rules_of(&self, other: &Self) -> bool {
        self.slots.iter().map(|slot| &*slot.rule).eq(other.slots.iter().map(|slot| &*slot.rule))
    }

    /// The slots that the caller may use; at least one.
    pub fn slots(&self) -> &[MatchedSlot] {
        &self.slots
    }

    /// The rule of a slot.
    ///
    /// # Errors
    /// `SLOT_UNSET`: the slot is optional and denied.
    pub fn rule(&self, slot: &str) -> Result<&Rule, Refusal> {
        let found = self.slots.iter().find(|known| known.name == slot);
        found.map(|slot| &*slot.rule).ok_or(Refusal::Problem(Problem::SLOT_UNSET))
    }

    /// The strictest mode of all slots.
    pub fn mode(&self) -> ResponseMode {
        self.slots.iter().map(|slot| slot.mode).max().unwrap_or(ResponseMode::StatusOnly)
    }

    /// Whether the place of a replacement could confirm a guess that the caller has stored. Any echo then fails the call.
    pub fn is_guessable(&self) -> bool {
        self.idle.is_guessable
    }

    /// Fails with the slot and the cause unless the mode is `redacted`.
    pub(crate) fn require_streamable(&self) -> Result<(), Refusal> {
        let refused = |text: String| Refusal::Described(Problem::EGRESS_NOT_ALLOWED, text.into());
        if self.has_writable_slot {
            let names = self.slots.iter().map(|slot| slot.name.as_str()).collect::<Vec<_>>().join("`, `");
            return Err(refused(format!(
                "the caller may write one of the slots `{names}` and not read another, and could guess that one from \
                 a response: use a token that may not write them"
            )));
        }

        self.slots.iter().try_for_each(|slot| {
            require_streamable(&slot.rule, slot.classification, slot.mode != ResponseMode::Redacted)
                .map_err(|refusal| refused(format!("slot `{}`: {refusal}", slot.name)))
        })
    }

    /// Whether the call is HTTP without TLS.
    pub fn is_plain(&self) -> bool {
        self.is_plain
    }

    /// Resolves the host, and checks each address against the server's filter and all rules. It opens no connection.
    ///
    /// # Errors
    /// `EGRESS_ADDRESS_BLOCKED`, or the name does not resolve in time.
    pub async fn vet(self, worker: &Worker) -> Result<Approved, Refusal> {
        match self.addresses(worker).await {
            Ok(addresses) => Ok(Approved { matched: self, addresses, has_suspicious_literal: false }),
            Err(refusal) if self.is_preview => Err(refusal),
            Err(refusal) => {
                Metrics::of(worker).count_refusal(self.connector, &refusal);
                Err(refusal)
            }
        }
    }

    async fn addresses(&self, worker: &Worker) -> Result<Vetted, Refusal> {
        let filter = network::filter(worker)?;
        let mut found = None::<Vetted>;
        for MatchedSlot { rule, .. } in &self.slots {
            let networks = Networks::of(rule);
            let network = networks.as_network();
            match &found {
                Some(found) => found.check(&filter, network).map_err(|blocked| network::refusal(blocked.into()))?,
                None => {
                    let host = self.destination.host();
                    let port = self.destination.port();
                    let destination = egress::Destination { host, port, is_plain: self.is_plain, network };
                    found =
                        Some(network::client(&worker.app).vet(&filter, destination).await.map_err(network::refusal)?);
                }
            }
        }

        found.ok_or_else(|| Refusal::internal("a matched call has no slot"))
    }
}

impl Approved {
    /// The rules.
    pub fn matched(&self) -> &Matched {
        &self.matched
    }
}

impl MatchedSlot {
    fn new(
        worker: &Worker,
        decided: &Destination,
        slot: &SlotUse<'_>,
        position: usize,
        permitted: &PermittedUse,
    ) -> Result<Self, Refusal> {
        let classification = permitted.classification;
        let rule = SecretRules::of(worker, &permitted.mount, &permitted.path)?;
        let rule = rule.find(&slot.target, classification).map_err(not_allowed)?;
        let (host, port) = match slot.target {
            Target::Sql { .. } => (&*rule.host, rule.port),
            Target::Http { host, port, .. }
            | Target::Database { host, port, .. }
            | Target::Ldap { host, port, .. }
            | Target::Ssh { host, port, .. } => (host, port),
        };
        if Destination::new(rule.connector.as_str(), host, port) != *decided {
            return Err(not_allowed(Mismatch::Host));
        }

        let mode = least_mode(&rule, classification).max(permitted.response_mode);
        let secret = (permitted.mount.id, permitted.path.clone());
        Ok(Self { name: slot.name.to_owned(), rule, classification, mode, secret, position })
    }
}

/// The least strict mode that a rule allows for a secret of this classification.
pub fn least_mode(rule: &Rule, classification: u8) -> ResponseMode {
    let is_listed =
        classification >= JSON_ALLOW_CLASSIFICATION || rule.yields_credential || !rule.json_allow.is_empty();
    rule.response_mode.max(if is_listed { ResponseMode::JsonAllow } else { ResponseMode::Redacted })
}

/// Fails with the cause if the rule, the classification or an obligation demands a stricter mode than `redacted`.
pub(crate) fn require_streamable(rule: &Rule, classification: u8, has_obligation: bool) -> Result<(), Refusal> {
    let cause = if least_mode(rule, 0) != ResponseMode::Redacted {
        format!("the egress rule `{}`", rule.id)
    } else if classification >= JSON_ALLOW_CLASSIFICATION {
        // An absent secret has this classification, too.
        "the secret does not exist, or its classification 4".to_owned()
    } else if has_obligation {
        "the obligation `redact` of a policy".to_owned()
    } else {
        return Ok(());
    };
    let text = format!(
        "{cause} allows only the status or listed members of a response, which a stream cannot give: use `keyward exec` \
         or POST /v1/execute"
    );
    Err(Refusal::Described(Problem::EGRESS_NOT_ALLOWED, text.into()))
}

/// The destination of a call that names only a rule. The decision needs it, so this must not fail for a lack of rules:
/// it then returns one that no rule has.
pub(super) fn registered_destination(worker: &Worker, slot: &SlotUse<'_>) -> Result<Destination, Refusal> {
    let rule = SecretRules::of_uri(worker, &slot.uri)?.and_then(|rules| rules.find(&slot.target, 0).ok());
    let (host, port) = rule.as_ref().map_or(("", 0), |rule| (&*rule.host, rule.port));
    Ok(Destination::new(Connector::Sql.as_str(), host, port))
}
