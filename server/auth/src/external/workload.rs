//! The registration of the workloads whose SPIFFE ID is given, or matches a template.

use keyward_api::envelope::{KeyList, ListQuery};
use keyward_api::external::{self, WorkloadChange};
use keyward_api::route::Route;
use keyward_api::routes::logins;
use keyward_core::error::Refusal;
use keyward_core::identity::external::Ids;
use keyward_core::identity::scopes::Scopes;
use keyward_core::pipeline::context::Context;
use keyward_crypto::Keyring;
use keyward_model::Id;
use serde::{Deserialize, Serialize};

use super::access::Access;
use super::entries::{Entry, replace};
use super::issuer::is_claim;
use super::spiffe_id::{SCHEME, SpiffeId};
use crate::membership;

/// The most registrations of a tenant.
const WORKLOADS_MAX: usize = 1_000;
/// The largest settings of a registration.
const WORKLOAD_BYTES_MAX: usize = 4 << 10;

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Workload {
    spiffe_id: String,
    /// The name in rules, with the placeholders of `spiffe_id`; empty for the SPIFFE ID.
    pub(super) principal: String,
    pub(super) scopes: Option<Scopes>,
    #[serde(flatten)]
    pub(super) access: Access,
}

impl Workload {
    /// Its ID or template; `None` only before it is checked.
    pub(super) fn template(&self) -> Option<SpiffeId<'_>> {
        SpiffeId::parse_template(&self.spiffe_id)
    }
}

impl Entry for Workload {
    type Description = external::Workload;
    type Change = WorkloadChange;

    const PREFIX: &'static [u8] = b"spiffe-workload/";
    const NOUN: &'static str = "workload";
    const COUNT_MAX: usize = WORKLOADS_MAX;
    const BYTES_MAX: usize = WORKLOAD_BYTES_MAX;
    const LIST: &'static Route<ListQuery, KeyList> = &logins::LIST_WORKLOADS;
    const GET: &'static Route<(), Self::Description, 1> = &logins::GET_WORKLOAD;
    const WRITE: &'static Route<Self::Change, (), 1> = &logins::WRITE_WORKLOAD;
    const DELETE: &'static Route<(), (), 1> = &logins::DELETE_WORKLOAD;

    fn grants(&self) -> Vec<String> {
        membership::policy_grants(&self.access.policies_with(Vec::new()))
    }

    fn update(&mut self, _: &Context<'_>, _: &str, change: WorkloadChange) -> Result<(), Refusal> {
        let WorkloadChange { spiffe_id, principal, scopes, policies, no_default_policy, source_cluster } = change;
        replace(&mut self.spiffe_id, spiffe_id);
        replace(&mut self.principal, principal);
        if let Some(names) = scopes {
            self.scopes = Some(Scopes::parse(&names)?).filter(|scopes| *scopes != Scopes::NONE);
        }
        self.access.update(policies.as_deref(), no_default_policy, source_cluster.as_deref())?;

        let template = self.template().ok_or(Refusal::malformed(
            "spiffe_id must be a SPIFFE ID with a path, in which whole segments may be placeholders: \
             spiffe://example.org/ns/{ns}/sa/{sa}",
        ))?;
        let rest = template.placeholders().fold(self.principal.clone(), |rest, name| rest.replace(name, "x"));
        if !rest.is_empty() && (!is_claim(&rest) || rest.contains(['{', '}'])) {
            return Err(Refusal::malformed("principal must be a short name, with no placeholder that spiffe_id lacks"));
        }
        Ok(())
    }

    fn describe(self) -> external::Workload {
        let Self { spiffe_id, principal, scopes, access: Access { policies, no_default_policy, source_cluster } } =
            self;
        external::Workload {
            spiffe_id,
            principal,
            scopes: scopes.map(Vec::from),
            policies,
            no_default_policy,
            source_cluster,
        }
    }

    fn selector(&self, _: &str) -> String {
        self.spiffe_id.clone()
    }

    fn issuer(&self, _: &str) -> String {
        format!("{SCHEME}{}", self.template().map_or("", |template| template.domain))
    }

    fn id(&self, keyring: &Keyring, name: &str) -> Id {
        Ids::of_credential(keyring, &self.issuer(name), name)
    }
}
