//! `sys/notifications`: the channels. A change after which a receiver may miss notifications needs an approval.

use keyward_api::routes::notifications as routes;
use keyward_approvals::changes::{self, Change};
use keyward_core::error::Refusal;
use keyward_core::pipeline::context::Context;
use keyward_core::pipeline::credential;
use keyward_core::pipeline::endpoint::{AuditSpec, Effect, Endpoint, Handler, RunsOn, Safeguard};
use keyward_notifications::manage::{self, Weakening};
use keyward_state::Draft;

/// The endpoints below `sys/`.
pub static ENDPOINTS: &[Endpoint] = &[
    Endpoint {
        name: "sys.notifications.status",
        handler: Handler::Sync(|context, _| manage::read_all(context)),
        ..READ.serving(&routes::GET_NOTIFICATION_STATUS)
    },
    Endpoint {
        name: "sys.notifications.list",
        handler: Handler::Sync(|context, _| manage::list(context)),
        ..READ.serving(&routes::LIST_CHANNELS)
    },
    Endpoint {
        name: "sys.notifications.read",
        handler: Handler::Sync(manage::read),
        ..READ.serving(&routes::GET_CHANNEL)
    },
    Endpoint {
        name: "sys.notifications.write",
        credential: Some(&credential::SIGNING_KEY),
        handler: Handler::Async(|context, name| Box::pin(manage::write(context, name, gate))),
        ..WRITE.serving(&routes::SET_CHANNEL)
    },
    Endpoint {
        name: "sys.notifications.delete",
        handler: Handler::Async(|context, name| Box::pin(manage::delete(context, name, gate))),
        ..WRITE.serving(&routes::DELETE_CHANNEL)
    },
    Endpoint {
        name: "sys.notifications.rotate-key",
        credential: Some(&credential::SIGNING_KEY),
        verb: "rotate_key",
        handler: Handler::Async(|context, name| Box::pin(manage::rotate_key(context, name, gate))),
        ..WRITE.serving(&routes::ROTATE_CHANNEL_KEY)
    },
    Endpoint {
        name: "sys.notifications.test",
        effect: Effect::Neutral,
        verb: "test",
        handler: Handler::Async(|context, name| Box::pin(manage::test(context, name))),
        ..WRITE.serving(&routes::TEST_CHANNEL)
    },
];

const OBJECT: &str = "notification channel";
// Only the leader knows how the last call ended.
const READ: Endpoint = Endpoint { runs_on: RunsOn::Leader, audit: AuditSpec::system(OBJECT), ..Endpoint::READ };
const WRITE: Endpoint =
    Endpoint { effect: Effect::Widens(Safeguard::Approval), audit: AuditSpec::config(OBJECT), ..Endpoint::WRITE };

fn gate(context: &Context<'_>, draft: &mut Draft<'_>, weakening: &Weakening<'_>) -> Result<(), Refusal> {
    let Weakening { name, before, after } = *weakening;
    let verb = if after.is_some() { "change" } else { "delete" };
    let change = Change::new(OBJECT, format!("{verb} the notification channel \"{name}\""));
    changes::gate(draft, context.authorizer()?, &change.with_texts(before, after.unwrap_or_default()))
}
