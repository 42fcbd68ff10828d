//! `POST /v1/secrets/read` with an emergency access. Request and response are those of any other read.

use keyward_break_glass::read::Released;
use keyward_core::authorization::resources::require_kv;
use keyward_core::error::Refusal;
use keyward_core::metrics::RouteFamily;
use keyward_core::pipeline::context::Context;
use keyward_core::pipeline::endpoint::{Endpoint, Engine, Handler};
use keyward_core::request::input::invalid;
use keyward_core::tables::engine::MountPoint;
use keyward_kv::external::Fault;
use keyward_model::SecretUri;
use keyward_model::event::EventKind;
use keyward_model::secret_uri::Form;
use keyward_wire::response::ApiResponse;

use super::cache::Guidance;
use super::call::NativeRequest;
use super::read::{ValueSource, response};
use super::route::{self, Action, Target};

/// The break-glass API, as registered with the enforcement point.
pub static API: Engine = Engine {
    kind: "break-glass",
    family: RouteFamily::BreakGlass,
    mount_point: MountPoint::Fixed("break-glass/"),
    endpoints: &[ENDPOINTS],
    ..Engine::SECRETS
};

const ENDPOINTS: &[Endpoint] =
    &keyward_break_glass::endpoints::with_read(Handler::Async(|context, _| Box::pin(read(context))));

/// Handles the request. No ACL policy has permitted it.
///
/// # Errors
/// The request is malformed, or see [`keyward_break_glass::read::read`].
async fn read(context: &Context<'_>) -> Result<ApiResponse, Refusal> {
    let worker = context.worker;
    let request = context.request;
    let params = context.params;
    let name = request.break_glass_header();
    let name = name.ok_or_else(|| invalid("the header `Keyward-Break-Glass` must name the emergency access"))?;

    let parsed = route::read_of_value(request, params)?;
    match &parsed.1 {
        Target::Uri(uri) => require_kv(uri)?,
        Target::Id(_) => return Err(invalid("an emergency access names its secret by `uri`, not by `secretId`")),
        Target::Path { .. } | Target::Folder { .. } | Target::Resolved(..) => {}
    }

    let call = NativeRequest::parse(worker, request, parsed, &mut context.audit().borrow_mut())?;
    let Action::Read(reading) = &call.action else { return Err(Refusal::UnsupportedOperation) };
    let target = reading.to_read_target(&call.location);
    let keys = context.keys()?;
    context.update_audit(|audit| {
        audit.set(EventKind::BreakGlassRead, "break_glass", "break-glass");
        audit.set_target(&keys, &target);
        audit.set_denied_secret(&call.location.name, &call.location.path);
    });

    let uri = SecretUri::parse(&target.uri, Form::Secret)?;
    let Released { value, secret, status, access } =
        keyward_break_glass::read::read(context, name.trim(), &uri, target.purpose).await?;

    let json =
        std::str::from_utf8(value.data.expose()).map_err(|_| Fault::Protocol("its value is not UTF-8".into()))?;
    let mut members = String::new();
    members.extend(value.version.as_ref().map(|version| {
        format!(",\"version\":{},\"created\":\"{}\"", version.number, version.created.rfc3339_millis())
    }));
    members.extend(status.map(|status| format!(",\"status\":\"{}\"", status.name())));
    members.push_str(&format!(",\"break_glass\":{access}"));
    let expires = value.version.as_ref().and_then(|version| version.deletion);
    let source = ValueSource { secret, version: &members, expires, cache: Guidance::NEVER };
    Ok(response(context, &call, reading, &source, json))
}
