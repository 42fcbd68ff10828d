//! `login`: exchanges the connection's client certificate for a token. Renewal requires the same certificate.

use std::collections::BTreeMap;
use std::sync::Arc;

use keyward_core::error::Message;
use keyward_core::error::Refusal;
use keyward_core::identity::origins;
use keyward_core::identity::subjects::asserted::IssuerClaims;
use keyward_core::identity::subjects::rows::entity_at;
use keyward_core::identity::token::Token;
use keyward_core::pipeline::context::Context;
use keyward_core::pipeline::login::{Claim, LoginIdentity, Settings, causes, settings};
use keyward_core::tables::mounts::Mount;
use keyward_core::tables::parsed::{self, Parsed};
use keyward_model::OrderBy as _;
use keyward_state::Draft;

use super::chain::PresentedChain;
use super::config::{self, Config};
use super::crl::RevocationLists;
use super::leaf::colon_hex;
use super::role::Role;
use super::{ocsp, svid};
use crate::entries;
use crate::external::svid_obstacle;
use crate::logins::{meta, not_renewed};
use crate::remote::unavailable_or;
use crate::text::quoted;

/// The error for every invalid certificate or role.
const INVALID_CERTIFICATE: Refusal =
    Refusal::LoginFailed(Message::new("invalid certificate or no client certificate supplied"));
/// Token metadata key that holds the role name.
pub(super) const ROLE_METADATA_KEY: &str = "cert_name";

pub(super) async fn login<'a>(context: &'a Context<'a>) -> Result<Claim<'a>, Refusal> {
    let worker = context.worker;
    let mount = context.mount()?;
    let revoked = RevocationLists::of(worker, mount)?;
    let presented = PresentedChain::new(context.request.certificate.as_deref(), &revoked, worker.app.barrier.now())
        .map_err(|cause| causes::reject(context, INVALID_CERTIFICATE, &cause))?;
    let (name, role, issuer) = select_role(context, &presented).await?;
    entries::check_source(context, &name, &role.token)?;

    let leaf = &presented.leaf;
    let serial = leaf.certificate.parsed.serial.to_bytes_be();

    // Only after the chain is verified, since the certificate may name the responder that this server calls.
    if role.ocsp.ocsp_enabled {
        let checked = Box::pin(ocsp::check(worker, &role, &leaf.certificate, issuer.as_deref())).await;
        checked.map_err(|error| causes::reject(context, unavailable_or(&error, INVALID_CERTIFICATE), &error.cause))?;
    }

    // An SVID on the deny list must not get a token by a login instead.
    for uri in svid::uris(&leaf.certificate) {
        if let Some(cause) = svid_obstacle(worker, uri, svid::issued(&leaf.certificate))? {
            return Err(causes::reject(context, INVALID_CERTIFICATE, &format!("the SVID is refused: {cause}")));
        }
    }

    let alias = leaf
        .alias()
        .ok_or_else(|| causes::reject(context, INVALID_CERTIFICATE, "the certificate has no name"))?
        .clone();

    // Earlier releases gave this alias to a certificate whose common name they could not read, if the role let it in.
    let had_other_alias = leaf.was_nameless && role.permits_as(leaf, "").is_ok();
    let former_alias = if had_other_alias { leaf.alternative_alias().cloned() } else { None };

    let mut metadata = leaf.metadata();
    metadata.insert(ROLE_METADATA_KEY.to_owned(), name);
    for oid in role.allowed_metadata_extensions.iter().flatten() {
        metadata.extend(leaf.extension(oid).map(|value| (oid.replace('.', "-"), value)));
    }

    let alias_metadata =
        if config::current(context)?.enable_identity_alias_metadata { metadata.clone() } else { BTreeMap::new() };

    // A login for a batch token writes nothing, so that a read replica can serve it alone.
    let is_recorded = role.token.kind.resolve(mount.token_type.as_deref()) != settings::Kind::Batch
        && !context.request.staleness.is_final();
    let validity = leaf.certificate.parsed.validity();
    let validity_s = is_recorded.then(|| (validity.not_before.timestamp(), validity.not_after.timestamp()));

    let who = LoginIdentity {
        alias,
        display_name: format!("{}-{}", mount.display_name(), role.display_name),
        metadata,
        settings: role.token.clone(),
        asserted: Some(IssuerClaims { metadata: alias_metadata, validity_s, ..IssuerClaims::default() }),
        ..LoginIdentity::default()
    };

    let mount = mount.id;
    Ok(Claim::new(move |draft| {
        role.confirm(draft)?;

        let mut who = who.clone();
        if let Some(former) = &former_alias
            && entity_at(draft, mount, &who.alias)?.is_none()
            && entity_at(draft, mount, former)?.is_some()
        {
            who.alias.clone_from(former);
        }
        Ok(who)
    })
    .with_lineage(vec![origins::of_accessor(&colon_hex(&serial))]))
}

/// Selects the role named in the request, or else the first match: roles that pin this certificate first, then in name
/// order. Also returns the certificate's issuer.
async fn select_role(
    context: &Context<'_>,
    presented: &PresentedChain<'_>,
) -> Result<(String, Arc<Parsed<Role>>, Option<Vec<u8>>), Refusal> {
    let worker = context.worker;
    let mount = context.mount()?;
    let named = context.params.text("name")?.to_ascii_lowercase();
    let names = if named.is_empty() { entries::names::<Role>(worker, mount)? } else { vec![named] };

    let mut roles = Vec::new();
    let mut rejections = Vec::new();
    for name in names {
        match entries::find::<Role>(worker, mount, &name)? {
            Some(role) => roles.push((name, role)),
            None => rejections.push(format!("role {}: it does not exist", quoted(&name))),
        }
    }

    roles.order_by_key(|(_, role)| !presented.is_pinned_by(role));
    for (name, role) in roles {
        match presented.check(&role) {
            Ok(issuer) => return Ok((name, role, issuer)),
            Err(cause) => rejections.push(format!("role {}: {cause}", quoted(&name))),
        }
        // Each role may need signature checks, and other requests share this thread.
        tokio::task::yield_now().await;
    }

    let cause = if rejections.is_empty() { "the mount has no roles".to_owned() } else { rejections.join("; ") };
    Err(causes::reject(context, INVALID_CERTIFICATE, &cause))
}

/// Asks the OCSP responder before a renewal. [`renew`] then checks that the certificate is the token's.
pub(super) async fn refresh(context: &Context<'_>, mount: &Mount, token: &Token) -> Result<(), Refusal> {
    let worker = context.worker;
    let name = meta(token, ROLE_METADATA_KEY).unwrap_or_default();
    let Some(role) = entries::find::<Role>(worker, mount, name)?.filter(|role| role.ocsp.ocsp_enabled) else {
        return Ok(());
    };
    if parsed::load::<Config>(worker, mount.id, entries::CONFIG)?.is_some_and(|config| config.disable_binding) {
        return Ok(());
    }

    let revoked = RevocationLists::of(worker, mount)?;
    let presented = PresentedChain::new(context.request.certificate.as_deref(), &revoked, worker.app.barrier.now())
        .map_err(|cause| not_renewed(&cause))?;
    let issuer = presented.check(&role).map_err(|cause| not_renewed(&cause))?;

    ocsp::check(worker, &role, &presented.leaf.certificate, issuer.as_deref()).await.map_err(|error| {
        tracing::warn!(mount = %mount.path, cause = %error, "renewal rejected");
        unavailable_or(&error, not_renewed(&error.cause))
    })
}

/// Checks the certificate for a renewal and returns the role's current token settings.
pub(super) fn renew(
    draft: &mut Draft<'_>,
    mount: &Mount,
    token: &Token,
    context: &Context<'_>,
) -> Result<Settings, Refusal> {
    let role: Role = entries::role_of(draft, mount, token, ROLE_METADATA_KEY)?;
    let config: Config = entries::get(draft, mount.id, entries::CONFIG)?.unwrap_or_default();
    let revoked = RevocationLists::of(context.worker, mount)?;
    let metadata = token.meta.clone().unwrap_or_default();

    // Even with `disable_binding`: the token's metadata names the certificate.
    if revoked.has_certificate_of(token)? {
        return Err(not_renewed("the certificate of this token is revoked"));
    }

    if !config.disable_binding {
        let presented = PresentedChain::new(context.request.certificate.as_deref(), &revoked, draft.wall_time())
            .map_err(|cause| not_renewed(&cause))?;
        if !presented.leaf.is_described_by(&metadata) {
            return Err(not_renewed("the client certificate is not the one that logged in"));
        }
        presented.check(&role).map_err(|cause| not_renewed(&cause))?;
    }

    Ok(role.token)
}
