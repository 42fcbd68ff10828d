//! The deleted secrets below a folder, which one form brings back.

use askama::Template;
use keyward_api::bulk::SearchRequest;
use keyward_api::routes::secrets::SEARCH_SECRETS;
use keyward_model::Timestamp;
use serde_json::Value;

use super::mounts::Mounts;
use super::{as_folder, link_to, listing};
use crate::call::Failure;
use crate::context::Context;
use crate::pages::secret::place::SecretAddress;
use crate::pages::secret::restore;
use crate::reply::{Outcome, Page, Reply};
use crate::view::{Command, Time, person};

/// Secrets in one form. The page says when there are more.
const SECRETS_MAX: usize = 500;
/// Requests for one list. Each examines a bounded number of secrets.
const SEARCH_CALLS_MAX: usize = 12;
/// Secrets that were deleted this shortly before the last one count as deleted with it.
const ONE_DELETION_S: i64 = 600;

#[derive(Template)]
#[template(path = "browse/deleted.html")]
struct DeletedSecrets<'a> {
    path: &'a str,
    secrets: Vec<DeletedSecret>,
    is_partial: bool,
}

struct DeletedSecret {
    path: String,
    version: u64,
    deleted: Timestamp,
    /// The name of the one who deleted it, or empty.
    author: String,
    is_own: bool,
}

impl DeletedSecrets<'_> {
    /// Older deletions and those of colleagues were probably meant, so undoing a slip leaves them.
    fn is_of_latest(&self, secret: &DeletedSecret) -> bool {
        let end = secret.deleted.plus_seconds(ONE_DELETION_S);
        secret.is_own && self.secrets.iter().all(|other| !other.is_own || other.deleted <= end)
    }
}

impl DeletedSecret {
    fn time(&self) -> Time {
        Time::relative(&self.deleted.rfc3339())
    }
}

/// Up to `limit` paths of deleted or destroyed secrets below a URI, or in all own mounts, and whether more may exist.
pub(super) async fn search(
    context: &Context,
    prefix: Option<&str>,
    limit: usize,
) -> Result<(Vec<String>, bool), Failure> {
    let mut request = SearchRequest { prefix: prefix.map(str::to_owned), deleted: true, ..SearchRequest::default() };
    let mut paths = Vec::new();
    for _ in 0..SEARCH_CALLS_MAX {
        request.limit = Some(limit - paths.len());
        let page = context.call(SEARCH_SECRETS.with(&request)).await?;
        paths.extend(page.secrets.into_iter().map(|secret| secret.path));

        request.after = page.next;
        if request.after.is_none() || paths.len() >= limit {
            break;
        }
    }
    Ok((paths, request.after.is_some()))
}

pub(super) async fn page(context: &Context) -> Outcome {
    let path = as_folder(context.param("path"));
    let mut mounts = Mounts::read(context).await?;
    mounts.add(context, &path).await;
    let mount = mounts.require(&path)?;
    if !mount.has_local_metadata() {
        return Err(Failure::invalid("Only a KV version 2 mount of this server can list its deleted secrets."));
    }

    // A folder that no URI can name is searched together with its mount.
    let prefix = mount.folder_uri(&path).or_else(|| mount.uri());
    let (mut paths, has_more) = search(context, prefix.as_deref(), SECRETS_MAX).await?;
    paths.retain(|found| found.starts_with(&path));

    let mut details = vec![None; paths.len()];
    let routes: Vec<_> = paths.iter().map(|found| mount.route("metadata", mount.relative(found))).collect();
    let wanted = routes.into_iter().zip(&mut details).collect();
    let has_all_details = listing::fill_details(context, wanted).await;
    let is_partial = has_more || !has_all_details;

    let token = context.own_token().await.unwrap_or_default();
    let mut secrets = Vec::new();
    for (path, details) in paths.into_iter().zip(details) {
        if let Some(listing::Details { version, unavailable: "deleted", deleted: Some(deleted), deleted_by, .. }) =
            details
        {
            let author = deleted_by["actor"].as_str().map(person).unwrap_or_default();
            secrets.push(DeletedSecret { path, version, deleted, author, is_own: is_own(&deleted_by, &token) });
        }
    }

    let page = Page::new("Deleted secrets", &DeletedSecrets { path: &path, secrets, is_partial })?;
    let command = Command::new("kv undelete").flag("versions", "N").arg(format!("{path}NAME"));
    Ok(page.below(path.trim_end_matches('/'), link_to(&path)).command(command).reply())
}

/// Whether the author of a change is the holder of a token. Only tokens without an entity are compared by name.
fn is_own(author: &Value, token: &Value) -> bool {
    let [theirs, own] = [author, token].map(|one| one["entity_id"].as_str().unwrap_or_default());
    let has_same_name = author["actor"].is_string() && author["actor"] == token["display_name"];
    theirs == own && (!own.is_empty() || has_same_name)
}

/// Undeletes each `VERSION:PATH` of the form. One refusal does not hold back the others.
pub(super) async fn undelete(context: &Context) -> Outcome {
    let chosen = context.params("restore");
    if chosen.is_empty() || chosen.len() > SECRETS_MAX {
        return Err(Failure::invalid(format!("Choose between 1 and {SECRETS_MAX} secrets.")));
    }

    let mut refusals = Vec::new();
    for one in &chosen {
        if let Err(failure) = undelete_one(context, one).await {
            let path = one.split_once(':').map_or(*one, |(_, path)| path);
            refusals.push((path, failure));
        }
    }

    let summary = format!("Undeleted {} of {} secrets.", chosen.len() - refusals.len(), chosen.len());
    let paths = refusals.iter().map(|(path, _)| *path).collect::<Vec<_>>().join(", ");
    match refusals.into_iter().next() {
        None => Ok(Reply::done(link_to(&as_folder(context.param("path"))), summary)),
        Some((_, first)) => {
            let message = format!("{summary} Still deleted: {paths}. The first cause: {}", first.message);
            Err(Failure { message, ..first })
        }
    }
}

async fn undelete_one(context: &Context, chosen: &str) -> Result<(), Failure> {
    let malformed = || Failure::invalid("The form names no version.");
    let (version, path) = chosen.split_once(':').ok_or_else(malformed)?;
    let version = version.parse().map_err(|_| malformed())?;
    restore(context, &SecretAddress::find(context, path).await?, version).await
}
