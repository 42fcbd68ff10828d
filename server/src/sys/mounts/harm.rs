//! The harm of ending a mount's paths, for a client that asks for the check.

use std::collections::BTreeSet;
use std::sync::Arc;

use keyward_api::directory::LoginKey;
use keyward_api::outcome::{Finding, HarmKind};
use keyward_core::error::Refusal;
use keyward_core::pipeline::certificates::{Certificate, Certificates};
use keyward_core::pipeline::context::Context;
use keyward_core::pipeline::subject::auth_mount_name;
use keyward_core::tables::mounts::Mount;
use keyward_model::Table;
use keyward_model::text::{listed, quoted};
use keyward_secrets::store::{SecretStore, is_kv1};
use keyward_state::error::storage;
use keyward_usage::{Coverage, DEPENDENCE_DAYS, Subjects};

/// The harm of disabling a mount.
pub(super) async fn of_removal(context: &Context<'_>, mount: &Arc<Mount>) -> Result<Vec<Finding>, Refusal> {
    let path = quoted(&mount.path);
    let mut findings = Vec::new();
    if Box::pin(SecretStore::has_current_values(context.worker, mount)).await? {
        let text = format!("this would erase the secrets of {path} for good");
        let remedy = if is_kv1(mount) {
            "first copy those that are needed with `keyward kv copy`".to_owned()
        } else {
            format!("first try it with `keyward kv delete -r {path}`, which can be undone")
        };
        findings.push(Finding::new(HarmKind::Erases, text).remedy(remedy));
    }

    if mount.kind == keyward_transit::KIND {
        let keys = keyward_transit::protected_keys(context.worker, mount.id)?;
        if !keys.is_empty() {
            let text = format!("the keys {} do not allow their deletion, after which nothing decrypts", listed(keys));
            let remedy = format!("first run `keyward write {}keys/KEY/config deletion_allowed=true`", mount.path);
            findings.push(Finding::new(HarmKind::Erases, text).remedy(remedy));
        }
    }
    findings.extend(of_certificates(context, mount).await?);
    findings.extend(of_move(context, mount).await?);
    Ok(findings)
}

/// The valid certificates that would lose their authority.
async fn of_certificates(context: &Context<'_>, mount: &Mount) -> Result<Option<Finding>, Refusal> {
    let worker = context.worker;
    let Some(declared) = Certificates::of(mount) else { return Ok(None) };
    // SSH issuers have no end, so the declaration lists none.
    let has_issuer = if mount.kind == keyward_ssh::KIND {
        keyward_ssh::has_issuer(worker, mount.id)?
    } else {
        !(declared.issuers)(worker, mount.id)?.is_empty()
    };
    if !has_issuer {
        return Ok(None);
    }

    let now = worker.app.barrier.effective_now();
    let mut has_valid = false;
    let mut visit = |it: Certificate| {
        has_valid |= now < it.not_after && !(it.is_revoked || it.has_revoked_issuer || it.is_superseded);
    };
    declared.each(worker, mount.id, &mut visit).await?;
    Ok(has_valid.then(|| {
        let path = quoted(&mount.path);
        let text = format!(
            "this would destroy the authority of {path}, and nobody could renew or revoke its valid certificates"
        );
        Finding::new(HarmKind::Erases, text).remedy("first revoke them, or let them expire")
    }))
}

/// The harm of moving a mount, which ends its leases or tokens, and fails all requests for the old path.
pub(super) async fn of_move(context: &Context<'_>, mount: &Mount) -> Result<Vec<Finding>, Refusal> {
    let worker = context.worker;
    let path = quoted(&mount.path);
    let (has_leases, leases) = if mount.is_auth() {
        (!worker.reader().group(Table::Tokens, &mount.id.0, None, 1).map_err(storage)?.is_empty(), "tokens")
    } else {
        (keyward_leases::in_mount(worker, mount.id)?, "leases")
    };

    let mut findings = Vec::new();
    if has_leases {
        let remedy = format!("once nobody needs them, run `keyward lease revoke -prefix {path}`");
        findings.push(Finding::new(HarmKind::InUse, format!("this would end the {leases} of {path}")).remedy(remedy));
    }
    findings.extend(if mount.is_auth() { of_logins(context, mount).await? } else { of_reads(context, mount).await? });
    Ok(findings)
}

/// The programs that would miss the paths of a secrets engine.
pub(super) async fn of_reads(context: &Context<'_>, mount: &Mount) -> Result<Option<Finding>, Refusal> {
    let caller = context.session()?;
    let path = quoted(&mount.path);
    let secrets = keyward_usage::recent_reads(context.worker, Some((mount.id, String::new())), Subjects::All).await?;
    let readers: BTreeSet<_> =
        secrets.rows.iter().flat_map(|secret| &secret.readers).map(|read| &*read.subject).collect();
    for reader in readers {
        if keyward_usage::is_other_program(context.worker, caller, reader)? {
            let text = format!("programs have used {path} within {DEPENDENCE_DAYS} days");
            return Ok(Some(Finding::new(HarmKind::InUse, text).remedy(format!(
                "`keyward report reads -by=principal {path}` names them; remove a retired machine with `keyward machine \
                 remove NAME`, while any other program still counts after you have stopped or changed it"
            ))));
        }
    }
    Ok(unchecked(&secrets.coverage, &path))
}

/// The users and roles of an auth method that are at work, although they may have no token at the moment.
async fn of_logins(context: &Context<'_>, mount: &Mount) -> Result<Option<Finding>, Refusal> {
    let method = auth_mount_name(mount);
    let path = quoted(&mount.path);
    let subjects = Subjects::Containing(vec![format!("{method} user "), format!("{method} role ")]);
    let secrets = keyward_usage::recent_reads(context.worker, None, subjects).await?;
    let readers: BTreeSet<_> =
        secrets.rows.iter().flat_map(|secret| &secret.readers).map(|read| &*read.subject).collect();
    for reader in readers {
        if LoginKey::parse(reader).is_some_and(|key| key.method == method)
            && keyward_usage::can_return(context.worker, reader)?
        {
            let text = format!(
                "users or roles of {path} have read secrets within {DEPENDENCE_DAYS} days, and could not log in again"
            );
            let remedy = "first remove those that `keyward report reads -by=principal` names";
            return Ok(Some(Finding::new(HarmKind::InUse, text).remedy(remedy)));
        }
    }
    Ok(unchecked(&secrets.coverage, &path))
}

/// The finding if a node has not said who reads from it.
fn unchecked(coverage: &Coverage, path: &str) -> Option<Finding> {
    let text = format!("programs may use {path}, which could not be checked because {}", coverage.unanswered()?);
    Some(Finding::new(HarmKind::InUse, text).remedy("try again when all nodes are back"))
}
