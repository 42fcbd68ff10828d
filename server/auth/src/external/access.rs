//! The settings that an issuer and a workload give to each of their callers.

use keyward_core::error::Refusal;
use keyward_core::identity::external::External;
use keyward_core::identity::token::{Token, TokenKind, issue};
use keyward_core::runtime::worker::Worker;
use keyward_model::{Id, Timestamp};
use keyward_policy::sanitize_policies;
use serde::{Deserialize, Serialize};

use super::entries::replace;
use crate::source_cluster;

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Access {
    pub(super) policies: Vec<String>,
    pub(super) no_default_policy: bool,
    pub(super) source_cluster: Option<String>,
}

impl Access {
    /// Applies the given settings.
    pub(super) fn update(
        &mut self,
        names: Option<&[String]>,
        no_default_policy: Option<bool>,
        cluster: Option<&str>,
    ) -> Result<(), Refusal> {
        self.policies = policies(names.unwrap_or(&self.policies))?;
        replace(&mut self.no_default_policy, no_default_policy);
        replace(&mut self.source_cluster, cluster.map(source_cluster::parse).transpose()?);
        Ok(())
    }

    /// Its policies and these further ones.
    pub(super) fn policies_with(&self, mut more: Vec<String>) -> Vec<String> {
        more.extend(self.policies.iter().cloned());
        sanitize_policies(&more, !self.no_default_policy)
    }

    /// The token that stands for a credential. `path` is that of the settings, and `more` are further policies.
    pub(super) fn token(
        &self,
        worker: &Worker,
        (path, external): (&str, External),
        (issued, expires): (Timestamp, Timestamp),
        more: Vec<String>,
    ) -> Token {
        let policies = self.policies_with(more);
        let ttl_s = expires.seconds() - issued.seconds();
        let claims = [
            ("issuer", Some(&external.issuer)),
            ("subject", Some(&external.subject)),
            ("client_id", external.client_id.as_ref()),
            ("actor", external.actor.as_ref()),
        ];
        let meta = claims.into_iter().filter_map(|(name, value)| Some((name.to_owned(), value?.clone()))).collect();

        Token {
            accessor: String::new(),
            display_name: external.principal.clone(),
            meta: Some(meta),
            issued: Some(issued),
            creation_ttl_s: ttl_s,
            ttl_s,
            expires: Some(expires),
            cubbyhole: Id::ZERO,
            source_cluster: self.source_cluster.clone(),
            external: Some(Box::new(external)),
            ..Token::new(TokenKind::Batch, path, policies, issued, worker.app.barrier.entropy())
        }
    }
}

/// Normalises the names of policies that callers without a login may have.
pub(super) fn policies(names: &[String]) -> Result<Vec<String>, Refusal> {
    let names = sanitize_policies(names, false);
    issue::check(&names, &[])
        .map_err(|_| Refusal::malformed("a caller without a login cannot have the policy root or response-wrapping"))?;
    Ok(names)
}
