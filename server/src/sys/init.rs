//! `sys/init`, `sys/unseal`, `sys/seal`: from an empty folder to a server that can open its data, and back.

use keyward_cluster::ceremony::Unsealing;
use keyward_cluster::seal_keys::{bad_shape, shape};
use keyward_cluster::unseal::asker;
use keyward_cluster::{founding, seal_keys};
use keyward_core::error::Refusal;
use keyward_core::pipeline::context::Context;
use keyward_core::pipeline::endpoint::{Act, Endpoint, Guard, Runs, SYS_READ, SYS_WRITE};
use keyward_core::pipeline::pep;
use keyward_core::runtime::worker::Worker;
use keyward_crypto::RootKey;
use keyward_model::SecretBytes;
use keyward_model::event::EventKind;
use keyward_node::config::SealKind;
use keyward_node::key_file;
use keyward_policy::Operation;
use keyward_state::seal::{self, NewSeal, OpenError, OpenedKeys, SealName, Seals};
use keyward_wire::answer::Answer;
use serde_json::json;

use super::status;
use crate::boot;

/// What somebody is told who opens a server by shares that has none. WHY: the server does not read the file for whoever asks, or
/// anybody could undo what an operator sealed.
const BY_KEY_FILE: &str = "this server is opened by its key file: give what stands in the file as the key (`keyward operator \
                           unseal` does, on the server's machine), or restart the server; there are no shares";

/// The family.
pub const ENDPOINTS: &[Endpoint] = &[
    Endpoint {
        name: "sys.init.read",
        at: "init",
        guard: Guard::Nothing,
        runs: Runs::ThisNode,
        act: Act::Now(|context, _| {
            let initialised = seal::installation(context.reader())?.is_some();
            Ok(Answer::bare(200, &json!({ "initialized": initialised })))
        }),
        ..SYS_READ
    },
    Endpoint { name: "sys.init", at: "init", act: Act::Later(|context, _| Box::pin(init(context))), ..OWN },
    Endpoint { name: "sys.unseal", at: "unseal", act: Act::Later(|context, _| Box::pin(unseal(context))), ..OWN },
    Endpoint { name: "sys.seal", at: "seal", act: Act::Later(|context, _| Box::pin(seal_now(context))), ..OWN },
];

/// What anybody may do to this node who has its keys. Of whoever seals it a token is demanded there.
const OWN: Endpoint = Endpoint { guard: Guard::Nothing, runs: Runs::ThisNode, ..SYS_WRITE };

async fn init(context: &Context<'_>) -> Result<Answer, Refusal> {
    context.note(|facts| {
        facts.set(EventKind::SysConfig, "administer", "system");
        facts.object = Some("installation");
    });
    let kind = context.worker.app.config.seal.kind;
    if seal::installation(context.reader())?.is_some() {
        return Err(again(context, kind)?);
    }
    // Vault's clients send zeros for the shares that they do not want.
    let recovers =
        kind == SealKind::KeyFile || given(context, "recovery_shares")? || given(context, "recovery_threshold")?;
    let recovery = || if recovers { shape(context, "recovery_shares", "recovery_threshold") } else { Ok(None) };
    let new_seal = match kind {
        SealKind::Shamir => {
            let (shares, threshold) = shape(context, "secret_shares", "secret_threshold")?
                .ok_or_else(|| bad_shape("shares must be at least one"))?;
            NewSeal::Shamir { shares, threshold }
        }
        SealKind::KeyFile => {
            refuse_given(context, &["secret_shares", "secret_threshold"], kind.name())?;
            let key = key_file::ensure(&context.worker.app.config, context.worker.app.barrier.entropy())
                .map_err(|error| Refusal::malformed(error.to_string()))?;
            NewSeal::KeyFile(key)
        }
        SealKind::Passphrase => {
            refuse_given(context, &["secret_shares", "secret_threshold"], kind.name())?;
            let passphrase = context.params.string("passphrase")?.filter(|text| !text.is_empty()).ok_or_else(|| {
                Refusal::malformed("this server is sealed by a passphrase: `passphrase` must be given")
            })?;
            let passphrase = SecretBytes::new(passphrase.as_bytes().to_vec());
            NewSeal::Passphrase(passphrase)
        }
    };
    let recovery = recovery()?;
    founding::claim(&context.worker.app).await?;
    let done = boot::initialise(context.worker, context.request.id, new_seal, recovery, None).await?;
    let mut body = json!({});
    seal_keys::disclose(&mut body, "keys", &done.keys);
    body["root_token"] = done.root_token.expose().as_str().into();
    if !done.recovery_keys.is_empty() {
        seal_keys::disclose(&mut body, "recovery_keys", &done.recovery_keys);
    }
    if kind == SealKind::Shamir {
        context.worker.app.seal(); // Vault's rule: whoever holds the shares shows that they work
    }
    Ok(Answer::bare(200, &body))
}

/// What a second initialisation is told: as with Vault, first what is wrong with the shares that it asks for.
fn again(context: &Context<'_>, kind: SealKind) -> Result<Refusal, Refusal> {
    let asked = shape(context, "secret_shares", "secret_threshold")?;
    Ok(match asked {
        None if kind == SealKind::Shamir => bad_shape("shares must be at least one"),
        _ => Refusal::malformed("Vault is already initialized"),
    })
}

/// Whether a number is given that is not 0.
fn given(context: &Context<'_>, field: &str) -> Result<bool, Refusal> {
    Ok(context.params.int(field)?.unwrap_or(0) != 0)
}

fn refuse_given(context: &Context<'_>, fields: &[&str; 2], kind: &str) -> Result<(), Refusal> {
    if given(context, fields[0])? || given(context, fields[1])? {
        let instead = match kind {
            "keyfile" => {
                "\nfor shares that open this server if its key file is lost, give recovery_shares and recovery_threshold; for one \
                 that people open, start it with seal.kind = \"shamir\""
            }
            _ => "",
        };
        let [shares, threshold] = fields;
        return Err(Refusal::malformed(format!(
            "parameters {shares},{threshold} not applicable to seal type {kind}{instead}"
        )));
    }
    Ok(())
}

async fn unseal(context: &Context<'_>) -> Result<Answer, Refusal> {
    context.note(|facts| facts.set(EventKind::SysUnseal, "administer", "system"));
    let app = &context.worker.app;
    let migrates = context.params.bool("migrate")?.unwrap_or(false);
    if context.params.bool("reset")?.unwrap_or(false) {
        if !app.barrier.is_sealed() {
            return Err(Refusal::malformed("vault is unsealed"));
        }
        app.state::<Unsealing>().reset();
        return Ok(Answer::bare(200, &status::seal_status(context.worker)?));
    }
    let seals = Seals::load(context.reader())?;
    let key_file = seals.key_file_of(app.cluster.node()).filter(|_| seals.names() == [SealName::KeyFile]);
    let given = context.params.string("key")?.filter(|key| !key.is_empty()).ok_or_else(|| match key_file {
        Some(_) if app.barrier.is_sealed() => Refusal::malformed(BY_KEY_FILE),
        _ => Refusal::malformed("'key' must be specified in request body as JSON, or 'reset' set to true"),
    })?;
    if migrates {
        return Err(Refusal::malformed("can't perform a seal migration, no migration seal found"));
    }
    if !seals.has(SealName::Passphrase) {
        seal_keys::decoded(&given)?;
    }
    if seals.names().is_empty() {
        return Err(Refusal::malformed("Vault is not initialized"));
    }
    if app.barrier.is_sealed() {
        unseal_with(context, &seals, &given).await?;
    }
    Ok(Answer::bare(200, &status::seal_status(context.worker)?))
}

/// Takes a share or a passphrase, and unseals if that was the last that was needed. One at a time, so that keys in place,
/// which may have been rotated, are never overwritten. Nobody queues: each would have the whole state read once more.
async fn unseal_with(context: &Context<'_>, seals: &Seals, given: &str) -> Result<(), Refusal> {
    let app = &context.worker.app;
    let Ok(_turn) = app.rotating.try_lock() else {
        return Err(Refusal::Unavailable("the keys are being opened or changed by somebody else; try again".into()));
    };
    if !app.barrier.is_sealed() {
        return Ok(());
    }
    let Some(root) = root_key(context, seals, given).await? else { return Ok(()) };
    let keys = open(context, root).await?;
    context.record_first().await?;
    app.barrier.unseal(keys, &app.store)?;
    app.state::<Unsealing>().reset();
    tracing::info!("people unsealed this node");
    app.cluster.hold.clear();
    keep_hold(context.worker).await;
    Ok(())
}

/// The root key that `given` unlocks; `None` while shares are missing. Unless `with` names the seal, `given` is tried as a key
/// file and as the passphrase, and then counts as a share.
async fn root_key(context: &Context<'_>, seals: &Seals, given: &str) -> Result<Option<RootKey>, Refusal> {
    let app = &context.worker.app;
    let wrong = || Refusal::malformed(format!("unable to retrieve stored keys: {}", seal_keys::WRONG));
    let name = match seal_keys::named(context, "with")? {
        Some(name) => name,
        None => {
            let length = seal_keys::decoded(given).map_or(0, |key| key.expose().len());
            for (name, fits) in [(SealName::KeyFile, length == 32), (SealName::Passphrase, true)] {
                if fits
                    && seals.has(name)
                    && let Some(root) = seal_keys::unlock(seals, name, vec![seal_keys::parse(given, name)?]).await?
                {
                    return Ok(Some(root));
                }
            }
            let shares = app.state::<Unsealing>().seal().filter(|name| seals.has(*name)).or_else(|| seals.of_shares());
            if seals.has(SealName::Passphrase) {
                // A mistyped passphrase must not count as a share.
                shares.filter(|_| matches!(length, 32 | 33)).ok_or_else(wrong)?
            } else {
                shares.ok_or(Refusal::malformed(BY_KEY_FILE))?
            }
        }
    };
    let (threshold, key) = (seals.demand(name)?.threshold, seal_keys::parse(given, name)?);
    let Some(keys) = app.state::<Unsealing>().add(name, key, threshold, app.barrier.entropy()) else { return Ok(None) };
    seal_keys::unlock(seals, name, keys).await?.map(Some).ok_or_else(wrong)
}

/// The keys that the root key opens. Reads the whole state once, so it runs beside the event loop.
async fn open(context: &Context<'_>, root: RootKey) -> Result<OpenedKeys, Refusal> {
    let store = context.worker.app.store.clone();
    let open = move || seal::open_with(&store.reader().map_err(|_| OpenError::Unreadable)?, root);
    seal_keys::blocking(open).await?.map_err(|error| match error {
        OpenError::Tampered => {
            tracing::error!("{error}");
            Refusal::Unavailable(error.to_string().into())
        }
        other => Refusal::malformed(other.to_string()),
    })
}

/// Needs update and sudo on `sys/seal`; when sealed already, nothing is left to protect.
async fn seal_now(context: &Context<'_>) -> Result<Answer, Refusal> {
    context.note(|facts| facts.set(EventKind::SysSeal, "administer", "system"));
    let worker = context.worker;
    if worker.app.barrier.is_sealed() {
        let may_open = || {
            Refusal::Unavailable("this node asks others to unseal it: stop it, or seal it when it is unsealed".into())
        };
        return if asker::may_ask(worker) { Err(may_open()) } else { Ok(Answer::no_content()) };
    }
    pep::demand_operator(context)?;
    context.record_first().await?;
    // Before the keys go: nobody gives them back meanwhile, nor after a crash.
    worker.app.cluster.hold.set();
    let kept = keep_hold(worker).await;
    worker.app.seal();
    tracing::warn!("an operator sealed this node: it serves nothing until `keyward operator unseal`");
    if kept || !worker.app.config.seal.peer_unseal {
        return Ok(Answer::no_content());
    }
    Err(Refusal::Unavailable(
        "this node is sealed; that people sealed it could not be kept, so another node may unseal it after a restart"
            .into(),
    ))
}

/// Writes down whether people sealed this node; whether that is kept. What they did is done, whatever the disk says.
async fn keep_hold(worker: &Worker) -> bool {
    let app = std::sync::Arc::clone(&worker.app);
    let kept = tokio::task::spawn_blocking(move || app.cluster.hold.keep()).await;
    let kept = kept.map_err(std::io::Error::other).flatten();
    if let Err(error) = &kept {
        tracing::error!(error = %error, "whether this node was sealed by hand could not be kept for its next start");
    }
    kept.is_ok()
}
