//! Reads, lists, writes and resets connections.

use keyward_api::outcome::{Finding, HarmKind};
use keyward_approvals::changes;
use keyward_core::error::Refusal;
use keyward_core::pipeline::context::Context;
use keyward_core::pipeline::listing;
use keyward_core::runtime::pause;
use keyward_leases::Scope;
use keyward_state::Draft;
use keyward_wire::response::ApiResponse;
use serde_json::json;

use super::update::invalid;
use super::{CONNECTIONS, Connection, URL, approval, delete};
use crate::{pool, static_roles};

/// Vault's warning.
const PASSWORD_IN_URL: &str = "Password found in connection_url, use a templated url to enable root rotation and \
                               prevent read access to password information.";

const ROTATED_PASSWORD_KEPT: &str =
    "the given password is not verified: if the database refuses it, the one from rotate-root stays in use";

pub(crate) fn list(context: &Context<'_>, _: &str) -> Result<ApiResponse, Refusal> {
    listing::response(context, names(context, |_| true)?)
}

pub(crate) fn read(context: &Context<'_>, name: &str) -> Result<ApiResponse, Refusal> {
    let connection = Connection::find(context.worker, context.mount()?.id, name)?.ok_or(Refusal::Absent)?;
    Ok(ApiResponse::data(&connection.to_response()))
}

pub(crate) async fn write(context: &Context<'_>, name: &str) -> Result<ApiResponse, Refusal> {
    let worker = context.worker;
    let mount = context.mount()?.id;
    let (proposed, _) = context.write_step(|draft| merge(context, draft, name)).await?;
    let mut privileges = Vec::new();
    if proposed.verify_connection {
        pause::ensure_resumed(worker)?;
        let unverified = |error: keyward_sql::Error| invalid(format!("error verifying connection: {error}"));
        privileges = pool::log_in(worker, &proposed).await.map_err(unverified)?.server.warnings;
    }

    // Merged again, since a rotation may have changed the password during the login.
    let decide = |draft: &mut Draft<'_>| {
        let (connection, warnings) = merge(context, draft, name)?;
        if let Some(change) = approval::redirection(draft, context.mount()?, name, &connection)? {
            changes::gate(draft, context.authorizer()?, &change)?;
        }
        // The write may have repaired the cause of failing revocations.
        keyward_leases::retry_system(draft, mount, name)?;
        CONNECTIONS.put(draft, mount, name, &connection).map(|()| [warnings, privileges.clone()].concat())
    };

    let vault_warnings = Vec::from_iter(proposed.has_password_in_url().then(|| PASSWORD_IN_URL.to_owned()));
    let respond = |warnings| Ok(ApiResponse::with_warnings(vault_warnings.clone()).and_warn(warnings));
    context.write_with_response(decide, respond).await
}

/// Closes the connection's pool, and logs in again if it is to be verified.
pub(crate) async fn reset(context: &Context<'_>, name: &str) -> Result<ApiResponse, Refusal> {
    let worker = context.worker;
    let mount = context.mount()?.id;
    let connection = Connection::existing(worker, mount, name)?;
    pool::close(worker, mount, name)?;
    if connection.verify_connection {
        pool::open(worker, mount, name).await?.database.verify().await.map_err(pool::refusal)?;
    }
    Ok(ApiResponse::no_content())
}

/// Closes the pools of all connections of a plugin.
pub(crate) fn reload(context: &Context<'_>, plugin: &str) -> Result<ApiResponse, Refusal> {
    let mount = context.mount()?.id;
    let names = names(context, |connection| connection.plugin_name == plugin)?;
    names.iter().try_for_each(|name| pool::close(context.worker, mount, name))?;
    Ok(ApiResponse::data(&json!({ "connections": names, "count": names.len() })))
}

/// Returns the connection as the request would leave it, and warnings.
fn merge(context: &Context<'_>, draft: &mut Draft<'_>, name: &str) -> Result<(Connection, Vec<String>), Refusal> {
    let mount = context.mount()?.id;
    let strict = context.worker.app.config.enforcement.strict;
    let (mut connection, deleted) = match CONNECTIONS.get(draft, mount, name)? {
        Some(connection) if !connection.is_deleted => (connection, None),
        deleted => (Connection::default(), deleted),
    };
    let has_moved = connection.update(context.params, strict, draft.entropy())?;

    if let Some(before) = CONNECTIONS.get(draft, mount, name)? {
        let keeps_hosts = before.addresses().iter().all(|address| connection.addresses().contains(address));
        connection.moved = if keeps_hosts { before.moved } else { Some(draft.now()) };

        if context.request.is_guarded() && !before.is_deleted && place(&before) != place(&connection) {
            let roles = delete::count_roles(draft, mount, name)?;
            if roles > 0 {
                let text = format!(
                    "the roles of the connection {name:?} ({roles}) would use another host or database, which may lack \
                     their accounts"
                );
                let finding =
                    Finding::new(HarmKind::Breaks, text).remedy("for a further database, choose another name");
                Refusal::unless_accepted(&context.request.accepted(), vec![finding])?;
            }
        }
    }
    static_roles::check_admin(draft, mount, name, &connection)?;

    // The login that verifies the connection already sends the password.
    if let Some(change) = approval::redirection(draft, context.mount()?, name, &connection)? {
        changes::check(draft, context.authorizer()?, &change)?;
    }
    let leases = keyward_leases::count(draft, mount, Scope::System(name))?;

    // The new database would report the accounts as absent, and so they would stay in the old one.
    let is_elsewhere = |old: &Connection| !old.addresses().iter().any(|old| connection.addresses().contains(old));
    if leases > 0 && deleted.as_ref().is_some_and(is_elsewhere) {
        return Err(Refusal::malformed(format!(
            "the deleted connection {name:?} has another address and unrevoked accounts ({leases}): \
             revoke their leases first, or choose another name"
        )));
    }

    let mut warnings = Vec::new();
    if !connection.verify_connection
        && deleted.is_none()
        && let Some(before) = CONNECTIONS.get(draft, mount, name)?
    {
        if connection.keep_rotated_password(&before) {
            warnings.push(ROTATED_PASSWORD_KEPT.to_owned());
        }
        connection.ensure_no_password_is_lost(&before)?;
    }

    if has_moved && leases > 0 {
        warnings
            .push(format!("the unrevoked accounts of this connection ({leases}) will be revoked at the new address"));
    }

    Ok((connection, warnings))
}

/// The hosts and the database of a connection's URL, without its account and options.
fn place(connection: &Connection) -> &str {
    let after_account = connection.secret(URL).rsplit('@').next().unwrap_or_default();
    after_account.split('?').next().unwrap_or_default()
}

fn names(context: &Context<'_>, is_wanted: impl Fn(&Connection) -> bool) -> Result<Vec<String>, Refusal> {
    let mount = context.mount()?.id;
    let mut names = Vec::new();
    for name in CONNECTIONS.names(context.worker, mount)? {
        if Connection::find(context.worker, mount, &name)?.is_some_and(|connection| is_wanted(&connection)) {
            names.push(name);
        }
    }
    Ok(names)
}
