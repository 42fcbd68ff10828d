//! Credentials for a caller. The lease of temporary ones records who has them, and cannot extend or end them.

use std::future::ready;
use std::time::Duration;

use keyward_core::authorization::lease::Requester;
use keyward_core::error::Refusal;
use keyward_core::pipeline::context::Context;
use keyward_leases::{Backend, Created, NewLease, RenewError, Terms};
use keyward_model::SecretBytes;
use keyward_wire::fields::Field;
use keyward_wire::response::ApiResponse;
use serde_json::{Value, json};

use crate::config::Root;
use crate::role::{ROLES, Role};
use crate::sts::{KeyRequest, Options, TTL_MIN_S, to_json};
use crate::{TYPE, user};

/// More than the calls for one key take, with all fallbacks.
const CREATION_MAX: Duration = Duration::from_secs(120);
pub(crate) const FIELDS: &[Field] = &[
    Field::captured("name"),
    Field::text("mfa_code"),
    Field::text("role_arn"),
    Field::text("role_session_name"),
    Field::duration("ttl"),
];

/// The backend of the leases of temporary credentials. Their data is the expiry that STS gave.
pub static BACKEND: Backend = Backend {
    name: TYPE,
    limits: |_, _| Err(RenewError::NotRenewable.for_vault()),
    renew: |_, _, _| Box::pin(ready(Err(RenewError::NotRenewable.for_vault()))),
    revoke: |_, _| Box::pin(ready(Ok(()))),
    valid_until: Some(|lease| lease.data().unwrap_or(lease.issued)),
};

/// Gets credentials of a role of the request's mount for the native API: their lease, and a JSON object. `ttl_s` can
/// only shorten the role's default, because a policy's limits on the parameter `ttl` do not see it.
///
/// # Errors
/// Those of [`check_role`](crate::check_role); STS or a write fails.
pub async fn issue(
    context: &Context<'_>,
    name: &str,
    ttl_s: i64,
    requester: Option<Requester>,
) -> Result<(Terms, SecretBytes), Refusal> {
    let mount = context.mount()?;
    let role = Role::without_parameters(context.worker, mount, name)?;
    let path = format!("creds/{name}");
    if role.creates_user(&path) {
        return Box::pin(user::create(context, &path, (name, &**role), ttl_s, requester)).await;
    }
    let ttl_s = ttl_s.min(role.limits(mount).default_s);
    Box::pin(create(context, &path, (name, &**role), Options::default(), ttl_s, requester)).await
}

/// The handler of `creds/<role>` and `sts/<role>`.
pub(crate) async fn creds(context: &Context<'_>, name: &str) -> Result<ApiResponse, Refusal> {
    let params = context.params;
    let text = |field: &str| params.text(field).map(String::from);
    let options =
        Options { role_arn: text("role_arn")?, session_name: text("role_session_name")?, mfa_code: text("mfa_code")? };
    let role = ROLES.parsed(context.worker, context.mount()?.id, name)?;
    let role = role.ok_or_else(|| Refusal::malformed(format!("Role {name:?} not found")))?;
    let ttl_s = params.duration("ttl")?.unwrap_or(0);
    let path = context.relative_path();

    let (terms, mut data) = if role.creates_user(path) {
        let (mut terms, data) = Box::pin(user::create(context, path, (name, &**role), 0, None)).await?;
        if ttl_s > 0 {
            terms.warning = Some("`ttl` has no effect on an iam_user: config/lease sets its TTL".into());
        }
        (terms, data)
    } else {
        Box::pin(create(context, path, (name, &**role), options, ttl_s, None)).await?
    };
    Ok(terms.add_to(ApiResponse::json(std::mem::take(data.expose_mut()))))
}

async fn create(
    context: &Context<'_>,
    path: &str,
    (name, role): (&str, &Role),
    options: Options,
    ttl_s: i64,
    requester: Option<Requester>,
) -> Result<(Terms, SecretBytes), Refusal> {
    let worker = context.worker;
    let mount = context.mount()?;
    let limits = role.limits(mount);
    let ttl_s = limits.max_s.min(if ttl_s > 0 { ttl_s } else { limits.default_s });
    if ttl_s < TTL_MIN_S {
        return Err(Refusal::malformed(format!(
            "the TTL would be {ttl_s} seconds, but STS has a minimum field value of {TTL_MIN_S}"
        )));
    }

    let root = Root::find(worker, mount)?;
    let request =
        KeyRequest::new(context, Root::or_default(root.as_deref(), &worker.app), (name, role), options).await?;
    let lease = NewLease {
        backend: &BACKEND,
        mount,
        path,
        system: "sts",
        role: name,
        requester,
        limits,
        ttl_s,
        renewable: false,
        timeout: CREATION_MAX,
        data: Value::Null,
    };
    let mut pending = keyward_leases::begin(context, lease, |_| Ok(())).await?;

    // A batch token or an approval may end earlier than the caller asked.
    let granted_s = pending.lease().ttl_s(pending.lease().issued);
    let key = match request.send(granted_s).await {
        Ok(key) => key,
        Err(refusal) => {
            // A key that nobody has received needs no record.
            keyward_leases::abandon(context, pending, Created::No).await;
            return Err(refusal);
        }
    };
    pending.set_data(json!(key.expires));

    let mut terms = keyward_leases::activate(context, pending).await?;
    if granted_s < TTL_MIN_S {
        terms.warning = Some(format!("the credentials outlast their lease: they work until {}", key.expires.rfc3339()));
    }
    keyward_usage::count_account(context, mount, name);
    Ok((terms, to_json(&key, worker.app.barrier.now())))
}
