//! `sys/key-classes`: lists and changes the corrections.
//!
//! A correction says that a key of some name holds a credential, or only a setting, in every secret of the tenant. It
//! overrides the built-in rules of the `Classifier`.

use keyward_api::key_classes::{self as api, KeyCorrection, KeyCorrections};
use keyward_api::routes::secrets::{LIST_KEY_CLASSES, SET_KEY_CLASS};
use keyward_core::error::Refusal;
use keyward_core::pipeline::context::Context;
use keyward_core::pipeline::declared::respond;
use keyward_core::pipeline::endpoint::{AuditSpec, Effect, Endpoint, Handler, Safeguard};
use keyward_core::rows::works;
use keyward_state::Draft;
use keyward_wire::response::ApiResponse;

use super::{CORRECTIONS, Classifier, Correction, KeyClass};

/// The most corrected names. They share one row.
const NAMES_MAX: usize = 1000;
const NAME_BYTES_MAX: usize = 128;

/// The endpoints below `sys/`.
pub static ENDPOINTS: &[Endpoint] = &[
    Endpoint {
        name: "sys.key-classes.read",
        audit: AuditSpec::system("key class"),
        handler: Handler::Sync(read),
        ..Endpoint::READ.serving(&LIST_KEY_CLASSES)
    },
    Endpoint {
        name: "sys.key-classes.write",
        effect: Effect::Widens(Safeguard::Policy),
        audit: AuditSpec::config("key class"),
        handler: Handler::Async(|context, _| Box::pin(write(context))),
        ..Endpoint::WRITE.serving(&SET_KEY_CLASS)
    },
];

fn read(context: &Context<'_>, _: &str) -> Result<ApiResponse, Refusal> {
    let describe = |(name, correction): (String, Correction)| {
        let class = match correction.class {
            KeyClass::Credential => api::KeyClass::Credential,
            KeyClass::Setting => api::KeyClass::Setting,
            KeyClass::Automatic => return None,
        };
        let set_at = correction.set_at.rounded_to_second().rfc3339();
        Some(KeyCorrection { name, class, set_by: correction.set_by, set_at })
    };
    let corrections: Vec<_> = Classifier::load(context.worker)?.0.into_iter().filter_map(describe).collect();
    respond(&LIST_KEY_CLASSES, &KeyCorrections { corrections })
}

async fn write(context: &Context<'_>) -> Result<ApiResponse, Refusal> {
    let request = context.input(&SET_KEY_CLASS)?;
    let name = request.name.trim().to_uppercase();
    if !(1..=NAME_BYTES_MAX).contains(&name.len()) || name.contains(|it: char| it.is_control() || "/#=*,".contains(it))
    {
        return Err(Refusal::malformed(format!(
            "give the name of one key, like LOG_LEVEL, of at most {NAME_BYTES_MAX} bytes and without a path, value or \
             pattern: it applies in every secret"
        )));
    }

    let class = match request.class {
        api::KeyClass::Credential => KeyClass::Credential,
        api::KeyClass::Setting => KeyClass::Setting,
        api::KeyClass::Automatic => KeyClass::Automatic,
    };
    context.name_object(&format!("sys/key-classes/{name}/{}", request.class.name()), "");

    let session = context.session()?;
    let origins = context.worker.origins(session)?;
    let decide = |draft: &mut Draft<'_>| {
        let mut all = Classifier::read(draft)?;
        let correction = Correction {
            class,
            was_credential: class == KeyClass::Credential || all.0.get(&name).is_some_and(|it| it.was_credential),
            set_by: session.token.display_name.clone(),
            set_at: draft.now(),
            origins: origins.clone(),
            token_created: session.token.created,
        };
        all.0.insert(name.clone(), correction);

        // A name that was a credential is kept after a reset, for `Classifier::without`.
        all.0.retain(|_, it| it.class != KeyClass::Automatic || it.was_credential);

        if all.0.len() > NAMES_MAX {
            return Err(Refusal::malformed(format!("at most {NAMES_MAX} names can be corrected: reset some settings")));
        }
        CORRECTIONS.put(draft, works::KEY_CLASSES, &all)
    };
    context.write(decide).await.map(|()| ApiResponse::no_content())
}
