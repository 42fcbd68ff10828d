//! Obligations that permitting rules attach to a decision.

use std::borrow::Cow;

use keyward_cedar::{Action, Obligation};
use serde::Deserialize;

use crate::request::access::AccessRequest;

/// A Keyward-specific obligation.
#[derive(Deserialize)]
struct CustomObligation {
    vendor: String,
    name: String,
    #[serde(default)]
    keys: Vec<String>,
}

/// Whether all obligations can be met. An unknown obligation cannot.
pub(super) fn can_be_met(obligations: &[Obligation], question: &AccessRequest<'_>) -> bool {
    obligations.iter().all(|obligation| {
        let custom = serde_json::from_str::<CustomObligation>(&obligation.properties).ok();
        let Some(custom) = custom.filter(|custom| obligation.kind == "custom" && custom.vendor == "keyward") else {
            return false;
        };
        match custom.name.as_str() {
            // Audit records are never omitted.
            "audit_full" => true,
            // These actions disclose the value to the caller.
            "egress_only" => !matches!(question.action, Action::Read | Action::IssueLease | Action::RenewLease),
            // A lease discloses both keys.
            "keys" if question.action == Action::IssueLease => {
                ["username", "password"].iter().all(|key| custom.keys.iter().any(|known| known == key))
            }
            "keys" => {
                let is_listed = |key: &Cow<'_, str>| custom.keys.iter().any(|known| known == key);
                question.action != Action::Read || question.key.as_ref().is_some_and(is_listed)
            }
            _ => false,
        }
    })
}
