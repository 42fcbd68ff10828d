//! What a listing shows: the names that the policy lets through, cut to the page that was asked for.

use keyward_policy::KeysFilter;
use keyward_wire::answer::Answer;
use keyward_wire::fields::{Field, FieldError};
use serde_json::json;

use crate::pipeline::context::Context;
use crate::error::Refusal;

/// The parameters of a page.
pub const FIELDS: [Field; 2] = [Field::text("after"), Field::limit("limit")];

/// The answer that lists the [`page`] of sorted names.
///
/// # Errors
/// [`Refusal::Absent`] for an empty one, and those of [`page`].
pub fn answer(context: &Context<'_>, names: Vec<String>) -> Result<Answer, Refusal> {
    let keys = page(context, names)?;
    if keys.is_empty() { Err(Refusal::Absent) } else { Ok(Answer::data(&json!({ "keys": keys }))) }
}

/// Of sorted names those that this request gets: filtered first, then cut to its page.
///
/// # Errors
/// A parameter is not of its type, or sealed meanwhile.
pub fn page(context: &Context<'_>, mut names: Vec<String>) -> Result<Vec<String>, Refusal> {
    if let Some(filter) = context.permit.keys_filter() {
        names = readable(context, filter, names)?;
    }
    cut(context, names)
}

/// Cuts sorted names that passed the filter to the page of this request.
///
/// # Errors
/// A parameter is not of its type.
pub fn cut(context: &Context<'_>, mut names: Vec<String>) -> Result<Vec<String>, Refusal> {
    let after = context.params.string("after")?.unwrap_or_default();
    if !after.is_empty() {
        names.retain(|name| name.as_str() > after.as_ref());
    }
    if let Some(limit) = limit(context)? {
        names.truncate(limit);
    }
    Ok(names)
}

/// How many names at most: the policy's cap, else what the request asks for. `max` and nothing mean all.
///
/// # Errors
/// `limit` is no number.
pub fn limit(context: &Context<'_>) -> Result<Option<usize>, Refusal> {
    if let Some(cap) = context.permit.pagination_limit() {
        return Ok(usize::try_from(cap).ok().filter(|cap| *cap > 0));
    }
    if context.params.string("limit").ok().flatten().as_deref() == Some("max") {
        return Ok(None);
    }
    let asked: Result<Option<i64>, FieldError> = context.params.int("limit");
    Ok(asked?.and_then(|asked| usize::try_from(asked).ok()).filter(|asked| *asked > 0))
}

/// The names that pass the filter of the policy that allowed the listing.
///
/// # Errors
/// Sealed meanwhile.
pub fn readable(context: &Context<'_>, filter: &KeysFilter, names: Vec<String>) -> Result<Vec<String>, Refusal> {
    let rights = context.rights()?;
    Ok(names.into_iter().filter(|name| rights.show(filter, &context.request.path, name)).collect())
}
