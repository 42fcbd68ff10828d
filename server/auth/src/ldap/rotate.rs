//! `config/rotate-root`: replaces `bindpass` with a password that only this server knows.
//!
//! The new password is stored before the directory gets it, and binds try both, so an interruption loses neither.

use keyward_api::Hidden;
use keyward_connectors::ldap::{Password, SUCCESS};
use keyward_core::error::Refusal;
use keyward_core::pipeline::context::Context;
use keyward_core::runtime::pause;
use keyward_core::runtime::state::NodeState;
use keyward_core::tables::password_policies;
use keyward_model::SecretBytes;
use keyward_state::Draft;
use keyward_wire::response::ApiResponse;

use super::config::{Config, or};
use super::directory::{self, Connection, Fault, describe};
use crate::entries::{self, CONFIG};
use crate::text::random_alphanumeric;

const PASSWORD_CHARS: usize = 64;

/// Held during a rotation, so that a slow one cannot overwrite the password of a later one.
#[derive(Default)]
struct RotationLock(tokio::sync::Mutex<()>);

pub(super) async fn rotate(context: &Context<'_>) -> Result<ApiResponse, Refusal> {
    let worker = context.worker;
    let mount = context.mount()?;
    context.check_idempotency()?;
    pause::ensure_resumed(worker)?;

    let lock = worker.app.state::<RotationLock>().0.try_lock();
    let _lock = lock.map_err(|_| Refusal::unavailable("another rotation is running; try again"))?;

    let config = Config::find(worker, mount)?.filter(|config| config.has_service_account());
    let config = config.ok_or(Refusal::malformed("auth is not using authenticated search, no root to rotate"))?;
    let public = &config.public;
    let password = match public.password_policy.as_str() {
        "" => Hidden::new(random_alphanumeric(worker.app.barrier.entropy(), PASSWORD_CHARS)),
        policy => Hidden(password_policies::generate(worker, policy)?),
    };

    let (attribute, value) = match or(&public.schema, "openldap") {
        "openldap" => ("userPassword", password.expose().as_bytes().to_vec()),
        "ad" => {
            let units = ["\"", password.expose(), "\""].into_iter().flat_map(str::encode_utf16);
            ("unicodePwd", units.flat_map(u16::to_le_bytes).collect())
        }
        _ => return Err(Refusal::malformed("a rotation needs the schema openldap or ad")),
    };
    let value = SecretBytes::new(value);

    let change = async |connection: &mut Connection<'_>| -> Result<(), Fault> {
        // Active Directory accepts a former password for a while, so that of an interrupted rotation goes first.
        let pending = config.next_bindpass.as_ref().and_then(|next| Password::new(next.expose().as_bytes()));
        let current = if let Some(pending) = &pending
            && connection.bind(Some((public.binddn.as_str(), pending))).await? == SUCCESS
        {
            config.next_bindpass.clone()
        } else {
            connection.bind_service().await?
        };

        let prepare = |draft: &mut Draft<'_>| {
            config.confirm(draft)?;
            let mut stored = Config::get(draft, mount)?;
            stored.bindpass = current.clone();
            stored.next_bindpass = Some(password.clone());
            entries::put(draft, mount.id, CONFIG, &stored)
        };
        context.write_step(prepare).await?;

        let mut code = connection.replace(&public.binddn, attribute, value.expose()).await?;
        if code == SUCCESS {
            // Only a bind proves the change: Active Directory accepts `userPassword` as an ordinary attribute.
            let new = Password::new(password.expose().as_bytes());
            code = connection.bind(new.as_ref().map(|new| (public.binddn.as_str(), new))).await?;
        }

        if code == SUCCESS { Ok(()) } else { Err(Fault::Setup(format!("{}; check schema", describe(code)))) }
    };

    let urls = or(&public.rotation_url, &public.url);
    if let Err(fault) = directory::run(&worker.app, (&**config, urls), &mut Vec::new(), change).await {
        let text = format!("the password of binddn was not rotated: {}", fault.cause()?).into();
        return Err(if matches!(fault, Fault::Outage(_)) {
            Refusal::Unavailable(text)
        } else {
            Refusal::Malformed(text)
        });
    }

    let finish = |draft: &mut Draft<'_>| {
        let mut stored = Config::get(draft, mount)?;
        if stored.public.binddn != public.binddn {
            return Err(Refusal::malformed(
                "binddn changed during the rotation; reset the password of the former account",
            ));
        }

        stored.bindpass = Some(password.clone());
        stored.next_bindpass = None;
        entries::put(draft, mount.id, CONFIG, &stored)
    };
    context.write_no_content(finish).await
}

impl NodeState for RotationLock {}
