//! Builds the Cedar principal from a token, its entity, and their policies and groups.

use keyward_cedar::{Principal, PrincipalKind};

use crate::error::Refusal;
use crate::identity::subjects::identity::Identity;
use crate::identity::token::Session;
use crate::runtime::worker::Worker;
use crate::tables::Tables;

/// Auth methods for human users.
const HUMAN_AUTH_METHODS: &[&str] = &["userpass", "ldap", "oidc"];
/// Prefix of workload names, which include the environment: `service:<environment>:<name>`.
const SERVICE_PREFIX: &str = "service:";

/// Returns the principal of a token. `identity` is the resolved identity of the token's entity.
pub(crate) fn principal(session: &Session, identity: Option<&Identity>, tables: &Tables) -> Principal {
    let token = &session.token;
    let subject = identity.map(|identity| &identity.subject);
    let entity = subject.and_then(|subject| subject.entity.as_ref());
    let external = token.external.as_deref();
    let name = match (entity, external) {
        (Some(entity), _) => entity.name.clone(),
        (None, Some(external)) => external.principal.clone(),
        (None, None) if token.accessor.is_empty() => format!("token:{}", session.audit_id.hex),
        (None, None) => format!("token:{}", token.accessor),
    };
    let is_human_method =
        |accessor: &str| HUMAN_AUTH_METHODS.iter().any(|kind| accessor.starts_with(&format!("auth_{kind}_")));
    let kind = match &token.login {
        Some(login) => tables
            .mounts
            .iter()
            .find(|mount| mount.id == login.mount)
            .is_some_and(|mount| HUMAN_AUTH_METHODS.contains(&&*mount.kind)),
        // A token created by a user belongs to that user, too.
        None => entity.is_some_and(|entity| entity.aliases.iter().any(|alias| is_human_method(&alias.mount_accessor))),
    };
    let token_policies = token.policies.iter();
    let policies = token_policies.chain(identity.into_iter().flat_map(|identity| &identity.policies));
    let teams: Vec<String> =
        subject.into_iter().flat_map(|subject| &subject.groups).map(|group| group.name.clone()).collect();
    let mut groups: Vec<String> = policies.map(|name| format!("policy:{name}")).chain(teams.iter().cloned()).collect();
    groups.sort_unstable();
    groups.dedup();
    Principal {
        tenant: None,
        kind: if kind || external.is_some_and(|external| external.is_user) {
            PrincipalKind::User
        } else {
            PrincipalKind::Workload
        },
        environment: name
            .strip_prefix(SERVICE_PREFIX)
            .and_then(|rest| rest.split_once(':'))
            .map(|(at, _)| at.to_owned()),
        name,
        groups,
        teams,
        disabled: identity.is_some_and(|identity| !identity.enabled),
        mfa_at: token.mfa_at,
        source_cluster: token.source_cluster.clone(),
        actor: external.and_then(|external| external.actor.clone()),
    }
}

impl Worker {
    /// Returns the principal of a token.
    ///
    /// # Errors
    /// The server is sealed, or a row cannot be read.
    pub fn principal(&self, session: &Session) -> Result<Principal, Refusal> {
        Ok(principal(session, self.identity(session)?.as_deref(), &*self.tables()?))
    }
}
