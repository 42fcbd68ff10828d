//! `/v1/secrets/search`: finds secrets by name substring and labels. Each request examines a bounded number of secrets
//! and returns a cursor for the next.

mod input;

use std::cell::RefCell;
use std::sync::Arc;

use keyward_api::bulk;
use keyward_api::routes::secrets::SEARCH_SECRETS;
use keyward_core::audit::references;
use keyward_core::authorization::secret::{Authorizer, List};
use keyward_core::error::{Problem, Refusal};
use keyward_core::identity::scopes::Scope::SecretsReadMetadata;
use keyward_core::pipeline::context::Context;
use keyward_core::pipeline::declared::respond;
use keyward_core::pipeline::endpoint::{AuditSpec, Endpoint, Guard, Handler, ScopeRule};
use keyward_core::runtime::pause::ensure_resumed;
use keyward_core::tables::mounts::Mount;
use keyward_model::event::{EventKind, EventOutcome};
use keyward_model::secret_uri::{Form, SecretUri, escape};
use keyward_policy::Operation;
use keyward_secrets::store::{SearchPage, SearchPosition, SecretStore, is_kv1};
use keyward_wire::response::ApiResponse;

use self::input::Search;

/// The search endpoint, below `secrets`.
pub(crate) const ENDPOINT: Endpoint = Endpoint {
    name: "native.search",
    scopes: ScopeRule::AnyOf(&[SecretsReadMetadata]),
    guard: Guard::Authenticated,
    audit: AuditSpec::new(EventKind::Listed, "list", "kv2"),
    first_secret: Some(input::first_secret),
    handler: Handler::Async(|context, _| Box::pin(search(context))),
    ..Endpoint::READ.serving(&SEARCH_SECRETS)
};

async fn search(context: &Context<'_>) -> Result<ApiResponse, Refusal> {
    let authorizer = context.authorizer()?;

    let keys = context.keys()?;
    let tables = context.worker.tables()?;
    let search = Search::read(&keys, context.input(&SEARCH_SECRETS)?)?;

    let mounts: Vec<_> = tables.mounts.iter().filter(|it| (it.has_uris() || is_kv1(it)) && search.covers(it)).collect();
    let is_of_store = |refusal: &Refusal| {
        refusal.problem().code.starts_with("PROVIDER_") || ensure_resumed(context.worker).as_ref() == Err(refusal)
    };

    if let Some(prefix) = &search.prefix {
        context.update_audit(|audit_context| audit_context.set_secret(references::of_uri(&keys, &prefix.to_string())));
        // For a caller without any right there, a missing mount looks like an empty one.
        if !tables.mounts.iter().any(|mount| search.covers(mount))
            && authorizer.rights()?.has_access_under(&format!("{}/", prefix.mount()))
        {
            return Err(Refusal::Problem(Problem::TENANT_MOUNT_MISMATCH));
        }
    }

    let mut page = SearchPage { secrets: Vec::new(), limit: search.limit };
    let mut after = search.after.clone();
    let mut next = None;
    let mut unavailable = Vec::new();
    for mount in mounts {
        let position = match &after {
            Some(position) if position.mount > mount.path => continue,
            Some(position) if position.mount == mount.path => after.take(),
            _ => None,
        };

        // An external store would need one request for each secret.
        let lacks_states = search.query.is_deleted && !mount.is_local();

        let start = || SearchPosition { mount: mount.path.clone(), folder: search.query.folder.clone(), name: None };
        if mount.ensure_readable().is_err() || !authorizer.serves(mount) || lacks_states {
            if authorizer.consult(|| may_know(authorizer, mount)).await? {
                if search.prefix.is_some() {
                    context.worker.check_region(context.request, mount)?;
                }
                unavailable.push(mount.path.clone());
            }
            continue;
        }

        if search.prefix.is_none() {
            record_mount(context, authorizer, mount).await?;
        }

        // Only this mount is repeated with the answers of the remote decision point, so that it has one record.
        let found = page.secrets.len();
        let limit = page.limit;

        let search_mount = async || {
            page.secrets.truncate(found);
            page.limit = limit;
            SecretStore::search(authorizer, &search.query, mount, position.clone().unwrap_or_else(start), &mut page)
                .await
        };
        match context.worker.consult(context.request, search_mount).await {
            Err(refusal) if search.prefix.is_none() && is_of_store(&refusal) => unavailable.push(mount.path.clone()),
            stopped => next = stopped?,
        }

        if next.is_some() {
            break;
        }
    }

    let secrets = page.secrets.iter().map(|(mount, path)| to_match(mount, path, search.prefix.is_some())).collect();
    let next = next.map(|position| keyward_secrets::cursor::seal(&keys, input::cursor_domain(&keys), &position));
    respond(&SEARCH_SECRETS, &bulk::SearchPage { secrets, unavailable, next })
}

/// Whether the caller has any right in a mount, and so may know that it exists.
fn may_know(authorizer: Authorizer<'_>, mount: &Arc<Mount>) -> Result<bool, Refusal> {
    let rights = authorizer.rights()?;
    Ok(rights.has_access_under(&mount.path)
        || if authorizer.serves(mount) {
            authorizer.try_authorize(mount, "", List::Folder)?.is_some()
        } else {
            rights.allows(Operation::List, &format!("{}metadata/", mount.path))
        })
}

/// Audits one mount of a search across all mounts, if the caller may find anything in it. The first mount uses the
/// request's own record.
async fn record_mount(context: &Context<'_>, authorizer: Authorizer<'_>, mount: &Mount) -> Result<(), Refusal> {
    let rights = authorizer.rights()?;
    if rights.rule_evaluator().is_none() && !rights.has_access_under(&mount.path) {
        return Ok(());
    }

    let is_first = context.audit().borrow().resource_ref.is_none();
    let own = RefCell::new(context.audit().borrow().clone());
    let audit_context = if is_first { context.audit() } else { &own };
    audit_context.borrow_mut().set_secret(mount.references(&*context.keys()?, "", None));
    audit_context.borrow_mut().provider = mount.provider_name();

    if !is_first {
        let recorded = context.worker.record(&own.borrow(), EventOutcome::Success, None);
        recorded.await?;
    }

    Ok(())
}

/// Only a copy accepts the URI of a KV version 1 secret, so it has one only if the request has named its mount by one.
fn to_match(mount: &Mount, path: &str, is_named: bool) -> bulk::SearchMatch {
    let mut uri = format!("{}://{}", mount.scheme(), mount.path);
    escape(path, &mut uri);
    // Vault's API accepts names that cannot be written as a URI.
    let uri = ((is_named || mount.has_uris()) && SecretUri::parse(&uri, Form::Secret).is_ok()).then_some(uri);
    bulk::SearchMatch { path: format!("{}{path}", mount.path), uri }
}
