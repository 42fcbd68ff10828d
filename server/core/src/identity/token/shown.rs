//! The answer that hands a token out, or tells of its renewal.

use std::collections::{BTreeMap, BTreeSet};

use keyward_model::Id;
use keyward_wire::answer::Answer;
use keyward_wire::go_json;
use serde::Serialize;

use super::Token;

/// The `auth` object. Its members are in the order of their names, as in all answers.
#[derive(Serialize)]
struct Auth<'a> {
    accessor: &'a str,
    client_token: &'a str,
    entity_id: String,
    #[serde(skip_serializing_if = "<[_]>::is_empty")]
    identity_policies: &'a [String],
    lease_duration: i64,
    metadata: Option<&'a BTreeMap<String, String>>,
    mfa_requirement: (),
    num_uses: i64,
    orphan: bool,
    policies: BTreeSet<&'a String>,
    renewable: bool,
    #[serde(skip_serializing_if = "<[_]>::is_empty")]
    token_policies: &'a [String],
    token_type: &'static str,
}

impl Token {
    /// The answer that tells of it: `shown` is the token itself, empty where only its accessor was known, and
    /// `identity_policies` are those that it has from whom it stands for.
    pub fn shown(&self, shown: &str, ttl_s: i64, identity_policies: &[String]) -> Answer {
        let auth = Auth {
            accessor: &self.accessor,
            client_token: shown,
            entity_id: self.entity.map_or_else(String::new, Id::to_uuid),
            identity_policies,
            lease_duration: ttl_s,
            metadata: self.meta.as_ref(),
            mfa_requirement: (),
            // As Vault has it: those that it was made with, also when some are gone.
            num_uses: self.uses.max(self.uses_made),
            orphan: self.orphan,
            policies: self.policies.iter().chain(identity_policies).collect(),
            renewable: self.renewable,
            token_policies: &self.policies,
            token_type: self.kind.name(),
        };
        Answer::auth(go_json::ordered_to_vec(&auth, shown.len() + 640), &self.accessor)
    }
}
