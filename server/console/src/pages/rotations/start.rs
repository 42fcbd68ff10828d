//! The start of a rotation.

use askama::Template;
use keyward_api::Hidden;
use keyward_api::rotations::{Canary, Hooks, NewValue, StartRequest, State, Ticket};
use keyward_api::routes::rotations as routes;
use keyward_api::schedules::ScheduleAddress;

use crate::call::Failure;
use crate::context::Context;
use crate::pages::secret::place::SecretAddress;
use crate::reply::{Outcome, Page, Reply};
use crate::view::{Command, Link};

#[derive(Template)]
#[template(path = "rotations/new.html")]
struct Form<'a> {
    path: &'a str,
    keys: &'a str,
    hooks: Hooks,
}

pub(super) async fn form(context: &Context) -> Outcome {
    let path = context.param("path");
    let keys = context.param("keys");
    let hooks = usual_hooks(context, path, keys).await.unwrap_or_default();
    let command = Command::new("rotate start -generate").arg(if path.is_empty() { "MOUNT/NAME" } else { path });
    Ok(Page::new("Start a rotation", &Form { path, keys, hooks })?
        .below("Rotations", Link::to("rotations"))
        .command(command)
        .reply())
}

/// The hooks that usually apply a key. The server also calls them if the form names none.
async fn usual_hooks(context: &Context, path: &str, key: &str) -> Option<Hooks> {
    if key.is_empty() {
        return None;
    }
    let uri = SecretAddress::find(context, path).await.ok()?.uri()?;
    if !context.may_try("read_metadata", Some(&uri)).await {
        return None;
    }
    let call = routes::GET_SCHEDULE.with(&ScheduleAddress { uri: format!("{uri}#{key}") });
    context.call(call).await.ok()?.usual_hooks
}

pub(super) async fn start(context: &Context) -> Outcome {
    let seconds = |name: &str| {
        let parsed = context.given(name).map(|seconds| seconds.parse::<u32>()).transpose();
        parsed.map_err(|_| Failure::invalid("A duration is a number of seconds."))
    };

    let keys = context.typed("keys").split(',').map(str::trim).filter(|key| !key.is_empty());
    let hooks = Hooks { apply: context.given("apply"), revoke: context.given("revoke") };
    let request = StartRequest {
        path: Some(context.typed("path").trim_start_matches('/').to_owned()),
        keys: keys.map(str::to_owned).collect(),
        // Browsers send the line ends of a text area as CRLF.
        value: Some(context.param("value"))
            .filter(|value| !value.is_empty())
            .map(|value| NewValue::Text(Hidden::new(value.replace("\r\n", "\n")))),
        canary: seconds("canary")?.map(|min_seconds| Canary { min_seconds, ..Canary::default() }),
        overlap_seconds: seconds("overlap")?,
        hooks: match context.given("no_hook") {
            Some(_) => Some(Hooks::default()),
            None => Some(hooks).filter(|hooks| *hooks != Hooks::default()),
        },
        auto_promote: context.given("auto_promote").map(|_| true),
        reason: context.given("reason"),
        ticket: context.given("ticket").map(|id| Ticket { id }),
        ..StartRequest::default()
    };
    let rotation = context.call(routes::START_ROTATION.with(&request)).await?;

    // The page of the rotation shows why it failed.
    let has_failed = matches!(rotation.state, State::Failed | State::RollingBack | State::RolledBack);
    let notice = if has_failed { "" } else { "The rotation has started." };
    Ok(Reply::done(Link::to("rotation").with("id", &rotation.id).with("copies", "true"), notice))
}
