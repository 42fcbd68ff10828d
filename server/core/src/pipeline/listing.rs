//! List responses: filters names by policy and paginates them.

use keyward_policy::KeysFilter;
use keyward_wire::fields::{Field, FieldError};
use keyward_wire::response::ApiResponse;
use serde_json::{Map, Value, json};

use crate::error::Refusal;
use crate::pipeline::context::Context;
use crate::rows::folder;

/// The pagination parameters.
pub const FIELDS: [Field; 2] = [Field::text("after"), Field::limit("limit")];

/// Builds the response that lists the [`page`] of sorted names.
///
/// # Errors
/// [`Refusal::Absent`] if the page is empty, and the errors of [`page`].
pub fn response(context: &Context<'_>, names: Vec<String>) -> Result<ApiResponse, Refusal> {
    let keys = page(context, names)?;
    if keys.is_empty() { Err(Refusal::Absent) } else { Ok(ApiResponse::data(&json!({ "keys": keys }))) }
}

/// Like [`response`], with what `describe` says of each name in `key_info`.
///
/// # Errors
/// Those of [`response`] and of `describe`.
pub fn with_info(
    context: &Context<'_>,
    names: Vec<String>,
    describe: impl Fn(&str) -> Result<Value, Refusal>,
) -> Result<ApiResponse, Refusal> {
    let keys = page(context, names)?;
    let mut info = Map::new();
    for key in &keys {
        info.insert(key.clone(), describe(key)?);
    }
    if keys.is_empty() {
        return Err(Refusal::Absent);
    }
    Ok(ApiResponse::data(&json!({ "keys": keys, "key_info": info })))
}

/// Lists a folder of the request's mount.
///
/// # Errors
/// As [`response`].
pub fn of_folder(context: &Context<'_>, name: &str) -> Result<ApiResponse, Refusal> {
    response(context, folder::names(context.worker, context.mount()?.id, name)?)
}

/// Filters sorted names by policy, then returns the requested page.
///
/// # Errors
/// A parameter has the wrong type, or the server has been sealed.
pub fn page(context: &Context<'_>, mut names: Vec<String>) -> Result<Vec<String>, Refusal> {
    if let Some(filter) = context.permit.keys_filter() {
        names = filter_names(context, filter, names)?;
    }
    paginate(context, names)
}

/// Returns the requested page of sorted names that are already filtered.
///
/// # Errors
/// A parameter has the wrong type.
pub fn paginate(context: &Context<'_>, mut names: Vec<String>) -> Result<Vec<String>, Refusal> {
    let after = context.params.verbatim("after")?.unwrap_or_default();
    if !after.is_empty() {
        names.retain(|name| name.as_str() > after.as_ref());
    }
    if let Some(limit) = limit(context)? {
        names.truncate(limit);
    }
    Ok(names)
}

/// The page size: the policy's limit if it has one, otherwise the requested one. `None` (for `max` or no limit) means
/// all names.
///
/// # Errors
/// `limit` is not a number.
pub fn limit(context: &Context<'_>) -> Result<Option<usize>, Refusal> {
    if let Some(cap) = context.permit.pagination_limit() {
        return Ok(usize::try_from(cap).ok().filter(|cap| *cap > 0));
    }
    if context.params.string("limit").ok().flatten().as_deref() == Some("max") {
        return Ok(None);
    }
    let requested: Result<Option<i64>, FieldError> = context.params.int("limit");
    Ok(requested?.and_then(|requested| usize::try_from(requested).ok()).filter(|requested| *requested > 0))
}

/// Returns the names that pass the key filter of the policy that allowed the listing.
///
/// # Errors
/// The server has been sealed.
pub fn filter_names(context: &Context<'_>, filter: &KeysFilter, names: Vec<String>) -> Result<Vec<String>, Refusal> {
    let rights = context.rights()?;
    Ok(names.into_iter().filter(|name| rights.is_key_visible(filter, &context.request.path, name)).collect())
}
