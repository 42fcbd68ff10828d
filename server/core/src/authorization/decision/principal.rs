//! Builds the Cedar principal from a token, its entity, and their policies and groups.

use keyward_cedar::{Principal, PrincipalKind};

use crate::error::Refusal;
use crate::identity::external::External;
use crate::identity::subjects::identity::Identity;
use crate::identity::token::{Creator, Session};
use crate::runtime::worker::Worker;

/// Prefix of workload names, which include the environment: `service:<environment>:<name>`.
const SERVICE_PREFIX: &str = "service:";

impl Worker {
    /// Returns the principal of a token.
    ///
    /// # Errors
    /// The server is sealed, or a row cannot be read.
    pub fn principal(&self, session: &Session) -> Result<Principal, Refusal> {
        let token = &session.token;
        let identity = self.identity(session)?;
        let mut creators = Vec::new();
        for (position, creator) in token.restricted_by.iter().enumerate() {
            creators.push(keyward_cedar::Creator {
                principal: creator.principal(self.identity_of_creator(session, creator)?.as_deref()),
                is_detached: creator.entity != token.entity,
                mfa_age_s: creator.mfa_age_s,
                rules: creator.rules.clone(),
                rules_if_exempt: token.exemption(position).map(|it| it.rules.clone()),
            });
        }
        Ok(Principal {
            disabled: identity.as_ref().is_some_and(|identity| !identity.enabled),
            mfa_at: token.mfa_at,
            source_cluster: token.source_cluster.clone(),
            actor: token.external.as_ref().and_then(|external| external.actor.clone()),
            name_as_user: token.external.as_deref().filter(|_| token.entity.is_none()).and_then(name_as_user),
            creators,
            ..principal(
                name(session, identity.as_deref()),
                self.is_person(session)?,
                (&token.policies, &[]),
                identity.as_deref(),
            )
        })
    }
}

impl Creator {
    /// The creator in rules. `identity` adds the name, policies and groups that their entity has now.
    pub(super) fn principal(&self, identity: Option<&Identity>) -> Principal {
        let name = identity.and_then(|identity| identity.subject.entity.as_ref()).map_or(&self.name, |it| &it.name);
        principal(name.clone(), self.is_person, (&self.policies, &self.groups), identity)
    }
}

/// The name of a token in rules.
pub(super) fn name(session: &Session, identity: Option<&Identity>) -> String {
    let token = &session.token;
    match (identity.and_then(|identity| identity.subject.entity.as_ref()), &token.external) {
        (Some(entity), _) => entity.name.clone(),
        (None, Some(external)) => external.principal.clone(),
        (None, None) if token.accessor.is_empty() => format!("token:{}", session.audit_id.hex),
        (None, None) => format!("token:{}", token.accessor),
    }
}

/// The name that an OAuth client would have as a user, if it is named by its id and has another subject.
fn name_as_user(external: &External) -> Option<String> {
    let client_id = external.client_id.as_deref().filter(|_| !external.is_user)?;
    let prefix = external.principal.strip_suffix(client_id)?;
    let subject = &external.subject;
    let is_named_by_subject = subject.ends_with(client_id) && external.principal.ends_with(subject);
    (!is_named_by_subject).then(|| format!("{prefix}{subject}"))
}

fn principal(
    name: String,
    is_person: bool,
    (policies, teams): (&[String], &[String]),
    identity: Option<&Identity>,
) -> Principal {
    let policies = policies.iter().chain(identity.into_iter().flat_map(|identity| &identity.policies));
    let of_entity = identity.into_iter().flat_map(|identity| &identity.subject.groups).map(|group| &group.name);
    let teams: Vec<String> = teams.iter().chain(of_entity).cloned().collect();
    let mut groups: Vec<String> = policies.map(|name| format!("policy:{name}")).chain(teams.iter().cloned()).collect();
    groups.sort_unstable();
    groups.dedup();
    Principal {
        kind: if is_person { PrincipalKind::User } else { PrincipalKind::Workload },
        environment: name
            .strip_prefix(SERVICE_PREFIX)
            .and_then(|rest| rest.split_once(':'))
            .map(|(at, _)| at.to_owned()),
        name,
        groups,
        teams,
        ..Principal::default()
    }
}
