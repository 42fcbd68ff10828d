//! Names of entities and groups in requests. As in Vault, letter case does not matter.

use keyward_core::error::Refusal;
use keyward_core::identity::subjects::rows::{self, StateView};
use keyward_core::pipeline::context::Context;
use keyward_model::Id;
use keyward_policy::{AclRequest, Parameters};
use keyward_wire::gotext;
use serde_json::Value;

/// Returns the spelling under which `given` is stored in the index `names`, or `given` itself if nothing has that name.
///
/// The policy is checked again for that spelling: a rule about `Ann` must also apply to a request for `ann`.
///
/// # Errors
/// [`Refusal::Denied`]: the request would be denied with the stored spelling.
pub(super) fn resolve(context: &Context<'_>, names: Id, given: &str) -> Result<String, Refusal> {
    if given.is_empty() {
        return Err(Refusal::UnsupportedPath);
    }
    let keys = context.keys()?;
    let view = &mut StateView { keyring: &keys, reader: context.reader() };
    let Some(stored) = rows::stored_name(view, names, given)?.filter(|stored| stored != given) else {
        return Ok(given.to_owned());
    };
    let request = context.request;
    let captured = context.permit.route().captured(request);
    let path = match request.path.strip_suffix(given) {
        Some(folder) if captured == given => format!("{folder}{stored}"),
        _ => request.path.clone(),
    };
    let parameters = WithName { parameters: context.params, name: &stored };
    let asked = AclRequest {
        operation: request.operation,
        path: &path,
        parameters: Some(&parameters),
        wrap_ttl: request.wrap_ttl,
    };
    if context.rights()?.decide(&asked).allowed { Ok(stored) } else { Err(Refusal::Denied) }
}

/// Rejects a new name that no request path can contain, because it could not be read or deleted by that name.
pub(super) fn check_new(name: &str) -> Result<(), Refusal> {
    if name.split('/').any(|segment| matches!(segment, "." | "..")) || !name.chars().all(gotext::is_printable) {
        return Err(Refusal::malformed("a name cannot have unprintable characters, or `.` or `..` between slashes"));
    }
    Ok(())
}

/// The parameters of a request, with another value for `name` if it has that parameter.
struct WithName<'a> {
    parameters: &'a dyn Parameters,
    name: &'a str,
}

impl Parameters for WithName<'_> {
    fn each(&self, visit: &mut dyn FnMut(&str, &Value) -> bool) {
        self.parameters.each(&mut |key, value| match key {
            "name" => visit(key, &self.name.into()),
            _ => visit(key, value),
        });
    }
}
