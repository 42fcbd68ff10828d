//! What a token may do on a path: `sys/capabilities`, `sys/capabilities-self`, `sys/capabilities-accessor`, and all of its
//! rules at once.

use std::sync::Arc;

use keyward_model::Secret;
use keyward_wire::answer::Answer;
use keyward_wire::fields::{Field, Input};
use keyward_wire::json::Kind;
use serde_json::{Map, Value, json};

use keyward_core::pipeline::endpoint::SYS_QUERY;
use keyward_core::pipeline::endpoint::SYS_READ;
use keyward_auth::token;
use keyward_core::pipeline::context::Context;
use keyward_core::pipeline::endpoint::Act;
use keyward_core::pipeline::endpoint::Endpoint;
use keyward_core::error::Refusal;
use keyward_core::identity::token::Session;

const PATH: Field = Field::texts("path");
const PATHS: Field = Field::texts("paths");

/// The family.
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

/// Whose rights are meant, looked for in the order in which the API refuses.
enum Whose {
    /// The bearer of this token. Whether there is one is asked when the first path is judged.
    Bearer(Secret<String>),
    /// A token that is known to live.
    Known(Arc<Session>),
    /// A token that has ended with this request, its last use.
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

/// The paths to judge. `paths` wins over `path`.
fn paths(context: &Context<'_>) -> Result<Vec<String>, Refusal> {
    let (paths, path) = (context.params.strings("paths")?, context.params.strings("path")?);
    let given = paths.filter(|paths| !paths.is_empty()).or(path).unwrap_or_default();
    if given.is_empty() {
        return Err(Refusal::malformed("paths must be supplied"));
    }
    Ok(given)
}

/// The token in the parameters: a text, and nothing that could be read as one.
fn given(context: &Context<'_>) -> Result<Whose, Refusal> {
    let is_text = match context.params.get("token") {
        Some(Input::Json(raw)) => raw.kind() == Kind::String,
        Some(Input::Query(_)) => true,
        None => false,
    };
    let given = if is_text { token::token_parameter(context)? } else { None };
    given.map(Whose::Bearer).ok_or(Refusal::Unnamed("no token found".into()))
}

/// The caller's token, which may have ended by asking.
fn own(context: &Context<'_>) -> Result<Whose, Refusal> {
    let token = context.request.token().unwrap_or_default();
    Ok(context.worker.session(token)?.map_or(Whose::Ended, Whose::Known))
}

/// The token behind the accessor in the parameters.
fn behind(context: &Context<'_>) -> Result<Whose, Refusal> {
    if context.params.string("accessor")?.is_none_or(|accessor| accessor.is_empty()) {
        return Err(Refusal::malformed("missing accessor"));
    }
    token::by_accessor(context)?.map(Whose::Known).ok_or(Refusal::MalformedList("invalid accessor".into()))
}
