//! `sys/generate-root`: issues a new root token to the holders of a seal's keys.
//!
//! No token is required, since there may be none left. The keys of one seal are the proof; a key file is accepted only
//! if there are no recovery shares. The new token is encoded with a one-time password known only to the initiator.
//! Responses under `sys/generate-root` have no envelope; those under `sys/generate-root-token` are wrapped in `data`.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use keyward_core::error::Refusal;
use keyward_core::identity::token;
use keyward_core::pipeline::context::Context;
use keyward_core::pipeline::endpoint::{Act, Endpoint, Guard, Told};
use keyward_model::Secret;
use keyward_model::event::EventKind;
use keyward_policy::Operation;
use keyward_state::seal::{SealName, Seals};
use keyward_wire::answer::Answer;
use serde_json::{Value, json};

use crate::ceremony::Generating;
use crate::seal_keys;

/// Token prefixes, selected by the length of the one-time password: Keyward's own, and the one that Vault tools
/// require.
const PREFIXES: [&str; 2] = ["s.", "hvs."];

/// The root generation endpoints.
pub const ENDPOINTS: &[Endpoint] = &[
    Endpoint { name: "sys.generate-root.read", at: "generate-root/attempt", changes: false, verbs: READ, ..OPEN },
    Endpoint { name: "sys.generate-root", at: "generate-root/attempt", verbs: BEGIN_OR_CANCEL, ..OPEN },
    Endpoint { name: "sys.generate-root.update", at: "generate-root/update", ..OPEN },
    Endpoint {
        name: "sys.generate-root-token.read",
        at: "generate-root-token/attempt",
        changes: false,
        verbs: READ,
        ..OPEN
    },
    Endpoint { name: "sys.generate-root-token", at: "generate-root-token/attempt", verbs: BEGIN_OR_CANCEL, ..OPEN },
    Endpoint { name: "sys.generate-root-token.update", at: "generate-root-token/update", ..OPEN },
];

const READ: &[Operation] = &[Operation::Read];
const BEGIN_OR_CANCEL: &[Operation] = &[Operation::Update, Operation::Delete];
/// The seal's keys are the proof, so no token is required.
const OPEN: Endpoint = Endpoint {
    guard: Guard::Nothing,
    told: Told::config("root token"),
    act: Act::Later(|context, _| Box::pin(act(context))),
    ..Endpoint::WRITE
};

/// Handles all root generation endpoints.
///
/// # Errors
/// The node is sealed, the operation is unsupported, or the ceremony rejects the request.
async fn act(context: &Context<'_>) -> Result<Answer, Refusal> {
    let app = &context.worker.app;
    if app.barrier.is_sealed() {
        return Err(Refusal::Sealed);
    }
    let path = context.request.path.as_str();
    let told = match (path.ends_with("/attempt"), context.request.operation) {
        (true, Operation::Read) => status(context)?,
        (true, Operation::Update) => begin(context)?,
        (true, Operation::Delete) => {
            app.state::<Generating>().cancel();
            return Ok(Answer::no_content());
        }
        (false, Operation::Update) => update(context).await?,
        _ => return Err(Refusal::UnknownVerb),
    };
    let enveloped = path.starts_with("sys/generate-root-token/");
    Ok(if enveloped { Answer::data(&told) } else { Answer::bare(200, &told) })
}

/// Returns all seals and the name of the one whose keys must be presented.
fn witness(context: &Context<'_>) -> Result<(Seals, SealName), Refusal> {
    let (seals, app) = (Seals::load(context.reader())?, &context.worker.app);
    let chosen = app.state::<Generating>().seal(app.barrier.now()).filter(|name| suffices(&seals, *name));
    let name = chosen.or_else(|| seals.authority()).ok_or(Refusal::Sealed)?;
    Ok((seals, name))
}

fn suffices(seals: &Seals, name: SealName) -> bool {
    seals.has(name) && name != SealName::Previous && !(name == SealName::KeyFile && seals.has(SealName::Recovery))
}

fn status(context: &Context<'_>) -> Result<Value, Refusal> {
    let ((seals, witness), app) = (witness(context)?, &context.worker.app);
    let progress = app.state::<Generating>().progress(app.barrier.now());
    let started = progress.is_some();
    let (nonce, progress) = progress.unwrap_or_default();
    Ok(json!({
        "nonce": nonce,
        "started": started,
        "progress": progress,
        "required": seals.demand(witness)?.threshold,
        "complete": false,
        "encoded_token": "",
        "encoded_root_token": "",
        "pgp_fingerprint": "",
        "otp": "",
        "otp_length": otp_length(PREFIXES[0]),
        "keyward_key": witness.key(),
    }))
}

fn otp_length(prefix: &str) -> usize {
    prefix.len() + token::RANDOM_CHARS
}

/// Starts a generation with the caller's one-time password, or with a generated one that is returned only once.
fn begin(context: &Context<'_>) -> Result<Value, Refusal> {
    let app = &context.worker.app;
    let given = context.params.string("otp")?.filter(|otp| !otp.is_empty());
    if given.is_none() && context.params.string("pgp_key")?.is_some_and(|key| !key.is_empty()) {
        return Err(Refusal::malformed(
            "a root token is not encrypted to a PGP key here: leave pgp_key out, and read the token with the one-time password",
        ));
    }
    let entropy = app.barrier.entropy();
    let (otp, shown) = match given {
        Some(otp) if PREFIXES.iter().all(|prefix| otp_length(prefix) != otp.len()) => {
            return Err(Refusal::malformed(format!(
                "OTP string has incorrect length: {} characters are needed",
                otp_length(PREFIXES[0])
            )));
        }
        Some(otp) => (Secret::new(otp.into_owned()), String::new()),
        None => {
            let otp = token::random_text(otp_length(PREFIXES[0]), entropy);
            let shown = otp.expose().clone();
            (otp, shown)
        }
    };
    let (seals, usual) = witness(context)?;
    let with = seal_keys::named(context, "with")?.unwrap_or(usual);
    seals.demand(with)?;
    if !suffices(&seals, with) {
        return Err(Refusal::malformed(format!("the seal `{with}` is not enough for a root token: use `{usual}`")));
    }
    app.state::<Generating>().begin(with, otp, app.barrier.now(), entropy)?;
    let mut told = status(context)?;
    told["otp"] = shown.into();
    Ok(told)
}

/// Accepts a share, passphrase or key. Returns the token once the threshold is reached.
async fn update(context: &Context<'_>) -> Result<Value, Refusal> {
    let ((seals, witness), app) = (witness(context)?, &context.worker.app);
    let key = seal_keys::given(context, witness)?;
    let nonce = context.params.string("nonce")?.unwrap_or_default();
    let Ok(_turn) = app.state::<Generating>().proving.try_lock() else {
        return Err(Refusal::Unavailable("another key is being verified; try again".into()));
    };
    // Keys and shares cannot be guessed. Rate limiting them would only let an attacker use up the key holders'
    // attempts.
    if witness == SealName::Passphrase {
        app.state::<Generating>().pass(context.request.source)?;
    }
    let Some(keys) = app.state::<Generating>().add(&nonce, key, seals.demand(witness)?.threshold, app.barrier.now())?
    else {
        return status(context);
    };
    if seal_keys::unlock(&seals, witness, keys).await?.is_none() {
        return Err(Refusal::malformed(format!(
            "root generation aborted: unable to authenticate: unable to retrieve stored keys: {}",
            seal_keys::WRONG
        )));
    }
    let otp = app.state::<Generating>().finish(&nonce, app.barrier.now())?;
    let encoded = issue(context, &otp).await?;
    let mut told = status(context)?;
    told["nonce"] = nonce.into();
    told["started"] = true.into();
    told["required"] = seals.demand(witness)?.threshold.into();
    told["progress"] = told["required"].clone();
    told["complete"] = true.into();
    told["encoded_token"] = encoded.as_str().into();
    told["encoded_root_token"] = encoded.into();
    told["otp_length"] = 0.into();
    Ok(told)
}

/// Issues a root token and returns it XORed with the one-time password, in base64.
async fn issue(context: &Context<'_>, otp: &Secret<String>) -> Result<String, Refusal> {
    let prefix = PREFIXES.into_iter().find(|prefix| otp_length(prefix) == otp.expose().len()).unwrap_or(PREFIXES[0]);
    let token = token::fresh_as(prefix, context.worker.app.barrier.entropy());
    context.note(|facts| {
        facts.set(EventKind::TokenIssued, "create", "token");
        facts.object = Some("root token");
    });
    context.write(|draft| token::put_root_token(draft, &token, false)).await?;
    let bytes = token.expose().bytes().zip(otp.expose().bytes());
    Ok(STANDARD_NO_PAD.encode(bytes.map(|(of_token, of_otp)| of_token ^ of_otp).collect::<Vec<_>>()))
}
