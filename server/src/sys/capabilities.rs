//! A token's capabilities on a path (`sys/capabilities`, `sys/capabilities-self`, `sys/capabilities-accessor`) and its
//! resultant ACL.

use std::sync::Arc;

use keyward_auth::token;
use keyward_core::error::Refusal;
use keyward_core::identity::token::Session;
use keyward_core::pipeline::context::Context;
use keyward_core::pipeline::endpoint::{Act, Endpoint, SYS_QUERY, SYS_READ};
use keyward_model::Secret;
use keyward_wire::answer::Answer;
use keyward_wire::fields::{Field, Input};
use keyward_wire::json::Kind;
use serde_json::{Map, Value, json};

const PATH: Field = Field::texts("path");
const PATHS: Field = Field::texts("paths");

/// Capability endpoints.
pub const ENDPOINTS: &[Endpoint] = &[
    Endpoint {
        name: "sys.capabilities",
        at: "capabilities",
        act: Act::Now(|context, _| report(context, &[PATH, PATHS, token::TOKEN], || given(context))),
        ..SYS_QUERY
    },
    Endpoint {
        name: "sys.capabilities-self",
        at: "capabilities-self",
        act: Act::Now(|context, _| report(context, &[PATH, PATHS, token::TOKEN], || own(context))),
        ..SYS_QUERY
    },
    Endpoint {
        name: "sys.capabilities-accessor",
        at: "capabilities-accessor",
        act: Act::Now(|context, _| report(context, &[token::ACCESSOR, PATH, PATHS], || behind(context))),
        ..SYS_QUERY
    },
    Endpoint {
        name: "sys.internal.ui.resultant-acl",
        at: "internal/ui/resultant-acl",
        act: Act::Now(resultant_acl),
        ..SYS_READ
    },
];

/// The caller's merged rules, as `sys/internal/ui/resultant-acl` shows them.
fn resultant_acl(context: &Context<'_>, _: &str) -> Result<Answer, Refusal> {
    let rights = context.rights()?;
    let answer = Answer::data(&Value::Object(rights.resultant()));
    Ok(context.with_parameter_warnings(answer, &[]))
}

/// The token whose capabilities are requested. It is resolved in stages, to keep the API's order of errors.
enum Whose {
    /// A token from the request, looked up only when the first path is evaluated.
    Bearer(Secret<String>),
    /// A token known to be valid.
    Known(Arc<Session>),
    /// A token whose last use was consumed by this request.
    Ended,
}

fn report(
    context: &Context<'_>,
    fields: &[Field],
    whose: impl FnOnce() -> Result<Whose, Refusal>,
) -> Result<Answer, Refusal> {
    context.params.check(fields)?;
    let whose = whose()?;
    let paths = paths(context)?;
    if paths.first().is_some_and(String::is_empty) {
        return Err(missing_path());
    }
    let session = match whose {
        Whose::Known(session) => Some(session),
        Whose::Bearer(token) => context.worker.session(token.expose())?,
        Whose::Ended => None,
    };
    let session = session.ok_or(Refusal::MalformedList("invalid token".into()))?;
    if paths.iter().any(String::is_empty) {
        return Err(missing_path());
    }
    let rights = context.worker.rights(&session)?;
    let mut data: Map<String, Value> =
        paths.iter().map(|path| (path.clone(), json!(rights.capabilities(path)))).collect();
    if let [only] = paths.as_slice() {
        data.insert("capabilities".into(), json!(rights.capabilities(only)));
    }
    Ok(context.with_parameter_warnings(Answer::injected(&Value::Object(data)), fields))
}

fn missing_path() -> Refusal {
    Refusal::MalformedList("missing path".into())
}

/// Returns the paths to evaluate. `paths` takes precedence over `path`.
fn paths(context: &Context<'_>) -> Result<Vec<String>, Refusal> {
    let (paths, path) = (context.params.strings("paths")?, context.params.strings("path")?);
    let given = paths.filter(|paths| !paths.is_empty()).or(path).unwrap_or_default();
    if given.is_empty() {
        return Err(Refusal::malformed("paths must be supplied"));
    }
    Ok(given)
}

/// Returns the `token` parameter. It must be a string; other types are not coerced.
fn given(context: &Context<'_>) -> Result<Whose, Refusal> {
    let is_text = match context.params.get("token") {
        Some(Input::Json(raw)) => raw.kind() == Kind::String,
        Some(Input::Query(_)) => true,
        None => false,
    };
    let given = if is_text { token::token_parameter(context)? } else { None };
    given.map(Whose::Bearer).ok_or(Refusal::Unnamed("no token found".into()))
}

/// Returns the caller's token, which this request may have used up.
fn own(context: &Context<'_>) -> Result<Whose, Refusal> {
    let token = context.request.token().unwrap_or_default();
    Ok(context.worker.session(token)?.map_or(Whose::Ended, Whose::Known))
}

/// Returns the token identified by the `accessor` parameter.
fn behind(context: &Context<'_>) -> Result<Whose, Refusal> {
    if context.params.string("accessor")?.is_none_or(|accessor| accessor.is_empty()) {
        return Err(Refusal::malformed("missing accessor"));
    }
    token::by_accessor(context)?.map(Whose::Known).ok_or(Refusal::MalformedList("invalid accessor".into()))
}
