//! The present rights of a caller without a login who has stored a schedule or egress rules.

use keyward_core::error::Refusal;
use keyward_core::identity::subjects::records::AliasName;
use keyward_core::identity::subjects::rows::{StateView, alias_at, barred_since};
use keyward_core::identity::token::Token;
use keyward_core::runtime::worker::Worker;

use super::spiffe_id::SpiffeId;
use super::{sessions, svid};

/// The token that the credential of `token` would stand for now; `None` if it would be refused.
///
/// # Errors
/// The server is sealed, or a row cannot be read.
pub fn reissue(worker: &Worker, token: &Token) -> Result<Option<Token>, Refusal> {
    let trusted = sessions::trusted(worker)?;
    let Some(external) = &token.external else { return Ok(None) };

    let is_svid = external.jti.is_none();
    if is_svid {
        let id = SpiffeId::parse(&external.subject).filter(|id| trusted.has_domain(id.domain));
        let found = id.and_then(|id| svid::registration(&trusted, id, &external.subject).ok());
        return Ok(found.map(|(workload, _)| Token {
            policies: workload.settings.access.policies_with(Vec::new()),
            scopes: workload.settings.scopes,
            ..token.clone()
        }));
    }

    let Some(issuer) = trusted.issuer(&external.issuer) else { return Ok(None) };

    let mut entity = token.entity;
    if !issuer.entity_mount_accessor.is_empty() {
        let tables = worker.tables()?;
        let keyring = worker.app.barrier.keyring()?;
        let Some(mount) = tables.mounts.iter().find(|mount| mount.accessor == issuer.entity_mount_accessor) else {
            return Ok(None);
        };

        // Earlier releases stored only the subject.
        let subject = (issuer.entity_claim == issuer.profile.subject()).then_some(external.subject.as_str());
        if let Some(name) = subject.or(external.alias.as_deref()) {
            let mut view = StateView { keyring: &keyring, reader: worker.reader() };
            let place = AliasName::at(mount, name);
            if barred_since(&mut view, &place)?.is_some_and(|since| token.created <= since) {
                return Ok(None);
            }
            entity = alias_at(&mut view, &place)?.map(|alias| alias.entity);
        }
    }

    // The groups are not stored either, so a policy stays while any group has it.
    let of_groups = issuer.group_policies.values().flat_map(|names| names.split(',')).map(str::to_owned);
    let policies = issuer.access.policies_with(of_groups.filter(|name| token.policies.contains(name)).collect());
    Ok(Some(Token { policies, entity, ..token.clone() }))
}
