//! Values that a call does not send, but that its target knows and may show: other versions of its secrets, and the
//! program's other secrets for the same server.

use std::cell::RefCell;
use std::cmp::Ordering;

use keyward_api::egress::Connector;
use keyward_core::error::{Problem, Refusal};
use keyward_core::pipeline::context::Context;
use keyward_core::pipeline::uses::{PermittedUse, UseBatch, UseItem, Uses};
use keyward_egress::Placement;
use keyward_egress::rule::{Rule, is_for_server};
use keyward_model::SecretUri;
use keyward_model::event::Slot;
use keyward_secrets::store::{SecretStore, lookup};

use super::fetch::{Value, fetch};
use super::guessing::can_guess;
use super::matched::Matched;
use super::plan::Decided;
use super::running::Running;
use crate::rules::SecretRules;

/// A secret that a program holds, and that takes no part in its request.
pub struct IdleSlot<'a> {
    /// The name of the slot.
    pub name: &'a str,
    /// The secret.
    pub uri: &'a SecretUri,
    /// The handle of a grant, which loses no use.
    pub grant: Option<&'a str>,
}

/// The decision on the idle values of a call.
#[derive(Debug, Default)]
pub(super) struct IdleValues {
    secrets: Vec<IdleSecret>,
    /// The positions of the call's slots that have other versions.
    versioned: Vec<usize>,
    /// Whether the caller may write one redacted value and not read another; see [`super::guessing`].
    pub(super) is_guessable: bool,
}

#[derive(Debug)]
struct IdleSecret {
    name: String,
    uri: SecretUri,
    all_keys: bool,
    /// Has one item.
    uses: Uses,
}

impl IdleValues {
    /// Decides, without effects. A response tells whether a text equals a redacted value, so an idle secret needs the
    /// right to use it and a rule for this server.
    pub(super) fn decide(decided: &Decided<'_>, matched: &Matched, idle: &[IdleSlot<'_>]) -> Result<Self, Refusal> {
        let mut values = Self::default();
        let call = decided.plan.call(matched.call)?;
        if matched.connector != Connector::Http {
            return Ok(values);
        }

        for slot in idle {
            values.secrets.extend(IdleSecret::decide(decided, matched, slot)?);
        }

        let mut all = Vec::new();
        let mut versioned = Vec::new();
        for (position, slot) in call.slots.iter().enumerate() {
            let Some(permitted) = decided.batch.get(call.first_item + position) else { continue };
            #[expect(clippy::disallowed_methods, reason = "decides whether the caller could test guesses")]
            let is_versioned = lookup::has_several_versions(decided.context.worker, &permitted.mount, &permitted.path)?;
            if is_versioned {
                values.versioned.push(position);
                versioned.push(&slot.uri);
            }
            all.push((&slot.uri, permitted));
        }

        for secret in &values.secrets {
            all.push((&secret.uri, secret.permitted()?));
            versioned.push(&secret.uri);
        }

        let is_guessable = !versioned.is_empty() && can_guess(decided, &all, &versioned)?;
        Ok(Self { is_guessable, ..values })
    }

    /// Fetches the values, and has them redacted. `uses` are those of the call.
    pub(super) async fn hide(&self, decided: &Decided<'_>, uses: &Uses, running: &mut Running) -> Result<(), Refusal> {
        let context = decided.context;
        let call = decided.plan.call(running.matched().call)?;
        for (position, slot) in call.slots.iter().enumerate().filter(|(at, _)| self.versioned.contains(at)) {
            let audit = RefCell::new(running.audit().clone());
            let authorization = uses.authorization(context, call.first_item + position, &audit)?;
            for (order, json) in SecretStore::read_for_redaction(&authorization, true).await? {
                // A newer version could be a guess of the one that is sent.
                if !(self.is_guessable && order == Ordering::Greater) {
                    running.hide(slot.name, &Value::stored(json, &slot.uri, slot.all_keys));
                }
            }
        }

        for secret in &self.secrets {
            let name = &secret.name;
            let PermittedUse { references, classification, .. } = secret.permitted()?;
            match Box::pin(secret.read(context, running)).await {
                Ok(values) => values.iter().for_each(|value| running.hide(name, value)),
                Err(refusal) if matches!(refusal.problem().status, 404 | 410) => {}
                // A dynamic role has no value.
                Err(refusal) if refusal.problem() == Problem::PROVIDER_NOT_SUPPORTED => {}
                Err(refusal) => return Err(refusal),
            }

            let slot = Slot {
                resource_ref: references.resource.clone().into(),
                pointer_ref: Some(references.pointer.clone().into()),
                kv_version: None,
                placement: "none",
            };
            running.record.idle_slots.push((name.clone(), *classification, slot));
        }

        Ok(())
    }
}

impl IdleSecret {
    /// Returns `None` for a secret that has no rule for this server.
    fn decide(decided: &Decided<'_>, matched: &Matched, slot: &IdleSlot<'_>) -> Result<Option<Self>, Refusal> {
        let context = decided.context;
        let to = &matched.destination;
        let permit = |all_keys: bool| -> Result<Option<Uses>, Refusal> {
            for grant in std::iter::once(None).chain(slot.grant.map(Some)) {
                let item = UseItem { grant, all_keys, ..UseItem::new(slot.uri, to) };
                let batch = UseBatch::decide(context, decided.plan.purpose, &[item])?;
                if batch.is_permitted() {
                    return Ok(Some(batch.for_redaction(context)));
                }
            }
            Ok(None)
        };
        let Some(uses) = permit(false)? else {
            let why = format!(
                "the response could show the secret of slot `{}`, which cannot be redacted without the right to use \
                 it: restore that right, or start the program without that secret",
                slot.name
            );
            return Err(Refusal::Described(Problem::EGRESS_NOT_ALLOWED, why.into()));
        };

        let permitted = uses.get(0).ok_or(Refusal::Denied)?;
        let rules = SecretRules::of(context.worker, &permitted.mount, &permitted.path)?;
        let is_here = |rule: &&Rule| is_for_server(rule, to.host(), to.port(), permitted.classification);
        let placements: Vec<_> = rules.all().iter().filter(is_here).flat_map(|rule| &rule.placements).collect();
        if placements.is_empty() {
            return Ok(None);
        }

        let signs = placements.iter().any(|placement| placement.as_str() == Placement::SignAwsV4.kind());
        let whole = if signs && slot.uri.key().is_some() { permit(true)? } else { None };
        let name = slot.name.to_owned();
        let uri = slot.uri.clone();
        Ok(Some(Self { name, uri, all_keys: whole.is_some(), uses: whole.unwrap_or(uses) }))
    }

    fn permitted(&self) -> Result<&PermittedUse, Refusal> {
        self.uses.get(0).ok_or(Refusal::Denied)
    }

    async fn read(&self, context: &Context<'_>, running: &Running) -> Result<Vec<Value>, Refusal> {
        let mut audit = running.audit().clone();
        let permitted = self.permitted()?;
        audit.set_secret(permitted.references.clone());
        let audit = RefCell::new(audit);
        if permitted.mount.has_resources() {
            return Ok(vec![fetch(context, &self.uses, 0, (&self.uri, self.all_keys), &audit, None).await?]);
        }
        let versions = SecretStore::read_for_redaction(&self.uses.authorization(context, 0, &audit)?, false).await?;
        Ok(versions.into_iter().map(|(_, json)| Value::stored(json, &self.uri, self.all_keys)).collect())
    }
}
