//! Obligations that permitting rules attach to a decision.

use std::borrow::Cow;

use keyward_cedar::{Action, Obligation};
use serde::Deserialize;

use crate::request::question::Question;

/// A Keyward-specific obligation.
#[derive(Deserialize)]
struct Own {
    vendor: String,
    name: String,
    #[serde(default)]
    keys: Vec<String>,
}

/// Whether all obligations can be met. An unknown obligation cannot.
pub(super) fn can_be_met(obligations: &[Obligation], question: &Question<'_>) -> bool {
    obligations.iter().all(|obligation| {
        let own = serde_json::from_str::<Own>(&obligation.properties).ok();
        let Some(own) = own.filter(|own| obligation.kind == "custom" && own.vendor == "keyward") else { return false };
        match own.name.as_str() {
            // Audit records are never omitted.
            "audit_full" => true,
            // These actions disclose the value to the caller.
            "egress_only" => !matches!(question.action, Action::Read | Action::IssueLease | Action::RenewLease),
            "keys" => {
                let is_one = |key: &Cow<'_, str>| own.keys.iter().any(|known| known == key);
                question.action != Action::Read || question.key.as_ref().is_some_and(is_one)
            }
            _ => false,
        }
    })
}
