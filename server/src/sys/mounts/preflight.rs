//! `sys/internal/ui/mounts[/<path>]`: the preflight request that clients send before using a mount.
//!
//! It tells a client which mount a path is in, and that mount's type and options, such as the KV version.

use keyward_api::error::Code;
use keyward_cedar::{Action, Attributes};
use keyward_core::authorization::rights::Rights;
use keyward_core::error::Refusal;
use keyward_core::pipeline::context::Context;
use keyward_core::request::access::AccessRequest;
use keyward_core::tables::mounts::Mount;
use keyward_policy::{Destination, Operation};
use keyward_secrets::store::credentials::{Classifier, KeyClass};
use keyward_wire::response::ApiResponse;
use serde_json::{Map, Value, json};

/// Returns the mount that contains `path`. Never responds with 404, which clients would interpret as KV v1.
///
/// # Errors
/// Fails if there is no token, or it has no access to the mount.
pub(super) fn read_mount(context: &Context<'_>, path: &str) -> Result<ApiResponse, Refusal> {
    let session = context.session()?;
    let path = if path.ends_with('/') { path.to_owned() } else { format!("{path}/") };
    let refused = || {
        Refusal::forbidden_as(
            Code::MOUNT_NOT_VISIBLE,
            format!(
                "preflight capability check returned 403, please ensure client's policies \
             grant access to path \"{path}\""
            ),
        )
    };
    let tables = context.worker.tables()?;

    // A path may begin with the tenant's name, below which it has no mount. Clients expect it in the answer, too.
    let tenant = context.worker.app.tenant();
    let own = if tenant.is_default() {
        None
    } else {
        path.strip_prefix(tenant.name()).and_then(|path| path.strip_prefix('/'))
    };
    let (prefix, own) = path.split_at(own.map_or(0, |own| path.len() - own.len()));
    let (mount, rest) = tables.mounts.resolve(own).ok_or_else(refused)?;
    let rights = context.worker.rights(session)?;

    // Rules can grant access where no ACL policy does.
    let may = |verb: Operation, path: &str| rights.allows(verb, path) || could_do(context, &rights, verb, path);
    let is_permitted = || match mount.resources() {
        _ if rights.rule_evaluator().is_none() => false,
        Some(resources) => {
            let name = rest.trim_end_matches('/').rsplit('/').next().unwrap_or_default();
            let mut routes = resources.actions.iter().filter_map(|(_, routes)| routes.first());
            routes.any(|route| may(route.verb, &route.path(mount.path.trim_end_matches('/'), name)))
        }
        None => may(Operation::Read, &format!("{}data/{rest}", mount.path)),
    };

    let has_rule_to_use = || {
        let name = rest.trim_end_matches('/').rsplit('/').next().unwrap_or_default();
        let question = AccessRequest::for_secret(mount, name, Action::Use).with_destination(Destination::UNSPECIFIED);
        mount.has_resources() && could_be_allowed(context, &rights, &question)
    };

    let roles = if rest.is_empty() { ssh_roles(context, &rights, mount)? } else { Vec::new() };
    let mut info = if is_visible(context, &rights, mount) || is_permitted() || !roles.is_empty() {
        mount.info()
    } else if mount.has_egress_rules()
        && (rights.has_access_under(&format!("execute/{}", mount.path)) || has_rule_to_use())
    {
        // A caller who may only use secrets needs the scheme of their URIs.
        let info = mount.info();
        json!({ "type": info["type"], "options": info["options"], "scheme": info["scheme"] })
    } else {
        return Err(refused());
    };
    if mount.has_resources()
        && let Some(resources) = mount.resources()
    {
        info["resources"] = json!(resources.describe());
    }
    if !roles.is_empty() {
        info["roles"] = json!(roles);
    }
    info["path"] = json!([prefix, mount.path.strip_prefix("auth/").unwrap_or(&mount.path)].concat());
    Ok(ApiResponse::data(&info))
}

/// The SSH roles that the caller may use, and that a rule shows. A wildcard in an ACL policy reveals no name.
fn ssh_roles(context: &Context<'_>, rights: &Rights<'_>, mount: &Mount) -> Result<Vec<String>, Refusal> {
    let Some(resources) = mount.resources().filter(|it| it.type_name == keyward_ssh::KIND) else {
        return Ok(Vec::new());
    };

    let mut names = (resources.names)(context.worker, mount.id)?;
    names.retain(|name| {
        let role = format!("{}roles/{name}", mount.path);
        !rights.grants_or_denies(Operation::Read, &role)
            && could_do(context, rights, Operation::Read, &role)
            && could_do(context, rights, Operation::Update, &format!("{}sign/{name}", mount.path))
    });
    Ok(names)
}

/// Whether an ACL policy allows something in the mount, or a rule permits listing its top.
fn is_visible(context: &Context<'_>, rights: &Rights<'_>, mount: &Mount) -> bool {
    rights.has_access_under(&mount.path)
        || (mount.has_secrets()
            && could_be_allowed(context, rights, &AccessRequest::for_secret(mount, "", Action::List)))
}

/// Whether a rule permits the request with a purpose, a key, a ticket and a recent second factor. The client must get
/// as far as the read to learn that it needs them. The lowest class is assumed, so the answer reveals nothing.
fn could_do(context: &Context<'_>, rights: &Rights<'_>, verb: Operation, path: &str) -> bool {
    let Some(evaluator) = rights.rule_evaluator() else { return false };
    AccessRequest::from_path(evaluator.mounts, verb, path)
        .is_some_and(|question| could_be_allowed(context, rights, &question))
}

fn could_be_allowed(context: &Context<'_>, rights: &Rights<'_>, question: &AccessRequest<'_>) -> bool {
    let Some(evaluator) = rights.rule_evaluator() else { return false };
    let best = evaluator.circumstances(Some(context.request), question).with_second_factor().with_ticket();
    matches!(rights.find_permitted(&evaluator, question, best, Some(&Attributes::PUBLIC)), Ok(Some(_)))
}

/// Lists the mounts that the token can access, plus those with unauthenticated listing visibility.
///
/// # Errors
/// Fails if the token is invalid.
pub(super) fn list_mounts(context: &Context<'_>) -> Result<ApiResponse, Refusal> {
    if context.request.token().is_some() && context.permit.session().is_none() {
        return Err(Refusal::Unauthenticated);
    }

    let tables = context.worker.tables()?;
    let rights = context.permit.session().map(|session| context.worker.rights(session)).transpose()?;
    let mut auth = Map::new();
    let mut secret = Map::new();
    for mount in tables.mounts.iter() {
        let open = mount.listing_visibility == "unauth";
        let info = match &rights {
            Some(rights) if open || is_visible(context, rights, mount) => mount.info(),
            None if open => brief(mount),
            _ => continue,
        };
        match mount.path.strip_prefix("auth/") {
            Some(path) => auth.insert(path.to_owned(), info),
            None => secret.insert(mount.path.clone(), info),
        };
    }
    let mut data = json!({ "auth": auth, "secret": secret });

    // A job must know which of its keys the team counts as credentials. It learns only of the names that it gives.
    if let Some(names) = context.params.string("classes")?
        && rights.is_some()
    {
        let classifier = Classifier::load(context.worker)?;
        let classes = names.split(',').map(|name| (name, classifier.correction(name)));
        let known = classes.filter(|(_, class)| *class != KeyClass::Automatic);
        let known = known.map(|(name, class)| (name.to_owned(), json!(class == KeyClass::Credential)));
        data["is_credential"] = Value::Object(known.collect());
    }

    if context.params.get("lookups").is_none() {
        return Ok(ApiResponse::data(&data));
    }

    // Only this request consumes no use, so the command line asks here before it looks for a typing error.
    let is_unlimited = context.permit.session().is_some_and(|session| session.token.uses == 0);
    data["lookups"] =
        json!(is_unlimited && rights.is_some_and(|rights| rights.allows(Operation::Update, "sys/capabilities-self")));
    Ok(ApiResponse::data(&data))
}

fn brief(mount: &Mount) -> Value {
    json!({ "type": mount.type_name(), "description": mount.description, "options": mount.options })
}
