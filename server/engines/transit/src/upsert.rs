//! Creates the key that a request to encrypt names, if it does not exist.

use std::cell::RefCell;
use std::sync::Arc;

use keyward_api::error::Code;
use keyward_cedar::Action;
use keyward_core::audit::record::AuditContext;
use keyward_core::error::Refusal;
use keyward_core::pipeline::context::Context;
use keyward_core::tables::mounts;
use keyward_model::Id;
use keyward_model::event::EventKind;
use keyward_policy::Operation;
use keyward_state::Draft;
use keyward_transit_keys::{KeyType, Parameters};

use crate::config::Config;
use crate::endpoints::{CREATE_ACTION, OBJECT};
use crate::key::Key;
use crate::lifecycle::DEFAULT_TYPE;
use crate::rows::{self, KEYS};
use crate::uses::NOT_FOUND;
use crate::{KIND, offload, refusal};

/// Creates the key in a command with an audit record of its own. On a follower the error moves the request to the
/// leader.
pub(crate) async fn create(context: &Context<'_>, name: &str, derived: bool) -> Result<(), Refusal> {
    // The key existed when the request was authorized.
    if context.permit.only_operation() == Some(Operation::Update) {
        return Err(Refusal::Denied);
    }

    let parameters = parameters(context, derived)?;
    let mount = Arc::clone(context.mount()?);
    if Config::find(context.worker, mount.id)?.disable_upsert {
        return Err(Refusal::malformed_as(Code::TRANSIT_KEY_NOT_FOUND, NOT_FOUND));
    }
    context.require_action(name, Action::Write)?;

    let Some(term) = context.worker.app.barrier.node().settled_term() else { return Err(Refusal::NotLeader) };
    let version = offload::generate(context.worker, parameters).await?;
    let mut audit = AuditContext { object: Some(OBJECT), version: Some(1), ..context.audit().borrow().clone() };
    audit.set(EventKind::KeyChanged, CREATE_ACTION, KIND);
    audit.progress.term.get_or_insert(term);
    let worker = context.worker.handle().ok_or(Refusal::internal("the worker is not shared"))?;
    let name = name.to_owned();

    // The endpoint does not write otherwise, so a disconnect would cancel the command halfway.
    let written = context.worker.tasks.run(async move {
        let decide = |draft: &mut Draft<'_>| {
            mounts::ensure_unchanged(draft, &mount)?;
            if KEYS.get(draft, mount.id, &name)?.is_some() || Config::get(draft, mount.id)?.disable_upsert {
                return Ok(());
            }
            let mut key = Key::new(Id::random(draft.entropy()), &name, &version);
            rows::add_version(draft, mount.id, &mut key, &version)
        };
        let audit = RefCell::new(audit);
        worker.write(&audit, decide).await.map(|(_, committed)| committed.is_some())
    });
    if written.await? {
        context.update_audit(|audit| audit.progress.has_effect = true);
        tracing::warn!(
            request.id = %context.request.id,
            "a request to encrypt created its transit key; to refuse unknown names, set disable_upsert in config/keys"
        );
    }

    Ok(())
}

fn parameters(context: &Context<'_>, derived: bool) -> Result<Parameters, Refusal> {
    let convergent = context.params.flag("convergent_encryption")?;
    if convergent && !derived {
        return Err(Refusal::malformed(
            "convergent encryption requires derivation to be enabled, so context is required",
        ));
    }

    let name = context.params.string("type")?.unwrap_or(DEFAULT_TYPE.into());
    match KeyType::parse(&name) {
        Some(key_type) if key_type.supports_associated_data() => {
            Parameters::new(key_type, derived, convergent, 0).map_err(refusal)
        }
        Some(KeyType::EcdsaP256 | KeyType::EcdsaP384 | KeyType::EcdsaP521) => {
            Err(Refusal::malformed(format!("key type {name} not supported for this operation")))
        }
        _ => Err(Refusal::malformed_as(Code::UNKNOWN_KEY_TYPE, format!("unknown key type {name}"))),
    }
}
