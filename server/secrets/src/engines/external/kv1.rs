//! KV version 1 endpoints, served by the mount's provider.

use keyward_core::authorization::secret::{Change, Read};
use keyward_core::error::Refusal;
use keyward_core::pipeline::context::Context;
use keyward_core::pipeline::endpoint::{Act, Endpoint, Told};
use keyward_model::event::EventKind;
use keyward_policy::Operation;
use keyward_wire::answer::Answer;

use super::told;
use crate::engines::kv1::{list, with_lease};
use crate::store::{SecretStore, canonical};

/// The KV version 1 endpoints of an external mount.
pub const ENDPOINTS: &[Endpoint] = &[
    Endpoint {
        name: "store.kv1.read",
        at: "**",
        told: Told::secret(EventKind::SecretPermit, "read", "kv1"),
        act: Act::Later(|context, path| Box::pin(read(context, path))),
        ..Endpoint::READ
    },
    Endpoint {
        name: "store.kv1.list",
        at: "**",
        verbs: &[Operation::List],
        told: Told::secret(EventKind::Listed, "list", "kv1"),
        act: Act::Later(|context, _| Box::pin(list(context))),
        ..Endpoint::READ
    },
    Endpoint {
        name: "store.kv1.write",
        at: "**",
        told: Told::secret(EventKind::VersionCreated, "write", "kv1"),
        looks: true,
        act: Act::Later(|context, path| Box::pin(write(context, path))),
        ..Endpoint::WRITE
    },
    Endpoint {
        name: "store.kv1.delete",
        at: "**",
        verbs: &[Operation::Delete],
        told: Told::secret(EventKind::SecretDeleted, "delete", "kv1"),
        act: Act::Later(|context, path| Box::pin(delete(context, path))),
        ..Endpoint::WRITE
    },
];

async fn read(context: &Context<'_>, path: &str) -> Result<Answer, Refusal> {
    canonical(path)?;
    with_lease(context, SecretStore::read(&context.authorization::<Read>()?).await?.data.expose())
}

async fn write(context: &Context<'_>, path: &str) -> Result<Answer, Refusal> {
    if path.is_empty() {
        return Err(Refusal::malformed("missing path"));
    }
    let authorization = context.authorization::<Change>()?;
    canonical(path)?;
    Ok(context.remember(told(SecretStore::send(&authorization).await?)).await)
}

async fn delete(context: &Context<'_>, path: &str) -> Result<Answer, Refusal> {
    if canonical(path).is_err() {
        return Ok(Answer::no_content());
    }
    Ok(context.remember(told(SecretStore::send(&context.authorization::<Change>()?).await?)).await)
}
