//! The harm of ending a mount's paths, for a client that asks for the check.

use std::collections::BTreeSet;

use keyward_api::directory::LoginKey;
use keyward_core::error::Refusal;
use keyward_core::pipeline::certificates::{Certificate, Certificates};
use keyward_core::pipeline::context::Context;
use keyward_core::pipeline::subject::auth_mount_name;
use keyward_core::tables::mounts::Mount;
use keyward_model::Table;
use keyward_model::text::{listed, quoted};
use keyward_state::error::storage;
use keyward_usage::{DEPENDENCE_DAYS, Subjects};

/// The harm of disabling a mount.
pub(super) async fn of_removal(context: &Context<'_>, mount: &Mount) -> Result<Vec<String>, Refusal> {
    let mut findings = of_move(context, mount).await?;
    if mount.kind == keyward_transit::KIND {
        let keys = keyward_transit::protected_keys(context.worker, mount.id)?;
        if !keys.is_empty() {
            findings.push(format!(
                "the keys {} do not allow their deletion, after which nothing decrypts: first run `keyward write \
                 {}keys/KEY/config deletion_allowed=true`",
                listed(keys),
                mount.path
            ));
        }
    }
    findings.extend(of_certificates(context, mount).await?);
    Ok(findings)
}

/// The valid certificates that would lose their authority.
async fn of_certificates(context: &Context<'_>, mount: &Mount) -> Result<Option<String>, Refusal> {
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
        format!(
            "this would destroy the authority of {}, and nobody could renew or revoke its valid certificates: first \
             revoke them, or let them expire",
            quoted(&mount.path)
        )
    }))
}

/// The harm of moving a mount, which ends its leases or tokens, and fails all requests for the old path.
pub(super) async fn of_move(context: &Context<'_>, mount: &Mount) -> Result<Vec<String>, Refusal> {
    let worker = context.worker;
    let path = quoted(&mount.path);
    let (has_leases, leases) = if mount.is_auth() {
        (!worker.reader().group(Table::Tokens, &mount.id.0, None, 1).map_err(storage)?.is_empty(), "tokens")
    } else {
        (keyward_leases::in_mount(worker, mount.id)?, "leases")
    };

    let mut findings = Vec::new();
    if has_leases {
        findings.push(format!(
            "this would end the {leases} of {path}: once nobody needs them, run `keyward lease revoke -prefix {path}`"
        ));
    }
    findings.extend(if mount.is_auth() { of_logins(context, mount).await? } else { of_reads(context, mount).await? });
    Ok(findings)
}

/// The programs that would miss the paths of a secrets engine.
pub(super) async fn of_reads(context: &Context<'_>, mount: &Mount) -> Result<Option<String>, Refusal> {
    let caller = context.session()?;
    let secrets = keyward_usage::recent_reads(context.worker, Some((mount.id, String::new())), Subjects::All).await?;
    let readers: BTreeSet<_> =
        secrets.rows.iter().flat_map(|secret| &secret.readers).map(|read| &*read.subject).collect();
    for reader in readers {
        if keyward_usage::is_other_program(context.worker, caller, reader)? {
            let path = quoted(&mount.path);
            return Ok(Some(format!(
                "programs have used {path} within {DEPENDENCE_DAYS} days: `keyward report reads -by=principal {path}` \
                 names them\nremove a retired machine with `keyward machine remove NAME`; any other program still \
                 counts after you have stopped or changed it, so then use force"
            )));
        }
    }
    Ok(None)
}

/// The users and roles of an auth method that are at work, although they may have no token at the moment.
async fn of_logins(context: &Context<'_>, mount: &Mount) -> Result<Option<String>, Refusal> {
    let method = auth_mount_name(mount);
    let subjects = Subjects::Containing(vec![format!("{method} user "), format!("{method} role ")]);
    let secrets = keyward_usage::recent_reads(context.worker, None, subjects).await?;
    let readers: BTreeSet<_> =
        secrets.rows.iter().flat_map(|secret| &secret.readers).map(|read| &*read.subject).collect();
    for reader in readers {
        if LoginKey::parse(reader).is_some_and(|key| key.method == method)
            && keyward_usage::can_return(context.worker, reader)?
        {
            return Ok(Some(format!(
                "users or roles of {} have read secrets within {DEPENDENCE_DAYS} days, and could not log in again: \
                 first remove those that `keyward report reads -by=principal` names",
                quoted(&mount.path)
            )));
        }
    }
    Ok(None)
}
