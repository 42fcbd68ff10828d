//! Log-ins: from what a method finds out about a caller to a token.
//!
//! A log-in has two halves. The first one, the method's handler, does the slow work and refuses wrong credentials by the state
//! that it can read. It gives a [`Claim`], which runs inside the command that writes the token: it looks again, takes a use of
//! what can be used up, and says who calls. So nothing is used up without a token, and nothing twice.

pub mod lockout;

pub mod causes;

pub mod parsed;

pub mod settings;

pub mod turns;

mod admitted;

use std::any::Any;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use keyward_model::Table;
use keyward_model::event::EventKind;
use keyward_policy::{Ask, Operation, sanitize_policies};
use keyward_state::Draft;
use keyward_wire::answer::Answer;
pub use settings::Settings;

use crate::audit::record;
use crate::audit::record::Principal;
use crate::audit::token_name::SessionName;
use crate::error::Refusal;
use crate::identity::subjects::asserted::Asserted;
use crate::identity::token;
use crate::identity::token::ttl::SECOND;
use crate::identity::token::{Origin, Token, TokenKind, batch};
use crate::pipeline::context::Context;
use crate::pipeline::registry::Registry;
use crate::request::Reply;
use crate::runtime::app::App;
use crate::runtime::copies::Copies;
use crate::runtime::state::NodeState;
use crate::runtime::worker::Worker;
use crate::tables::mounts;
use crate::tables::mounts::Mount;

/// What log-ins share, of all methods and threads.
#[derive(Debug)]
pub struct Logins {
    /// Wrong credentials, counted.
    pub failures: lockout::Failures,
    /// For the hashing of passwords.
    pub turns: Arc<turns::Turns>,
    /// Why the last log-ins were refused.
    pub causes: causes::Causes,
    /// Configurations and roles, parsed.
    pub parsed: parsed::Cache,
    /// What a method read for credentials that were right, by their keyed hash.
    pub proven: Copies<Box<dyn Any + Send + Sync>>,
    /// Whom callers stood for at their last log-in.
    admitted: Copies<admitted::Admitted>,
}

impl Logins {
    /// Drops what a sealed node must not keep.
    pub fn clear(&self) {
        self.causes.clear();
        self.parsed.clear();
        self.proven.clear();
        self.admitted.clear();
    }
}

impl Default for Logins {
    fn default() -> Self {
        let cores = std::thread::available_parallelism().map_or(1, std::num::NonZero::get);
        Self {
            failures: lockout::Failures::default(),
            turns: turns::Turns::new((cores / 2).max(1)),
            causes: causes::Causes::default(),
            parsed: parsed::Cache::default(),
            proven: Copies::default(),
            admitted: Copies::default(),
        }
    }
}

/// The second half of a log-in. It may run several times, and the last time counts.
pub struct Claim<'a>(Box<Confirm<'a>>);

/// Looks again, in the command that makes the token.
type Confirm<'a> = dyn FnMut(&mut Draft<'_>) -> Result<Who, Refusal> + 'a;

/// Who calls, as a log-in method tells.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct Who {
    /// The name that stands for the caller within the mount, for as long as it is the same one: a user's name, a role's id.
    pub alias: String,
    /// How look-ups show the token.
    pub display_name: String,
    /// What the method knows of the caller.
    pub metadata: BTreeMap<String, String>,
    /// What the token may be.
    pub settings: Settings,
    /// What an outside issuer says about the caller, if the method trusts one.
    pub asserted: Option<Asserted>,
    /// Whether the alias gets `metadata`, too. For methods without an outside issuer.
    pub metadata_on_alias: bool,
}

/// What a token of a log-in method may be by now, where it is renewed.
pub type Renew = fn(&mut Draft<'_>, &Mount, &Token, &Context<'_>) -> Result<Settings, Refusal>;

/// Those who log in by a method, for who asks what they may do.
#[derive(Clone, Copy)]
pub struct Holders {
    /// What one of them is called: `user`, `role`.
    pub noun: &'static str,
    /// The names of all at a mount, in order.
    pub names: fn(&Worker, &Mount) -> Result<Vec<String>, Refusal>,
    /// The one of this name.
    pub find: fn(&Worker, &Mount, &str) -> Result<Option<Holder>, Refusal>,
}

/// A user or a role.
#[derive(Clone, Debug)]
pub struct Holder {
    /// The name that stands for it within the mount, as in [`Who`].
    pub alias: String,
    /// The metadata that all of its tokens have.
    pub metadata: BTreeMap<String, String>,
    /// What its tokens may be.
    pub settings: Settings,
}

/// A log-in is refused no earlier than this after it began. WHY: a client that guesses waits for each answer, so it cannot keep
/// the server busy with refusals; and the time tells nothing.
pub const REFUSED_MIN: Duration = Duration::from_millis(250);
/// Longest name of a user or a role, in bytes.
const NAME_BYTES_MAX: usize = 512;

/// Whether a user or a role can have this name: letters, digits and `_`, and within it also `-` and `.`.
pub fn is_name(text: &str) -> bool {
    let is_word = |c: char| c.is_ascii_alphanumeric() || c == '_';
    text.len() <= NAME_BYTES_MAX
        && text.starts_with(is_word)
        && text.ends_with(is_word)
        && text.chars().all(|c| is_word(c) || c == '-' || c == '.')
}

/// The one form of the name of a user or a role that a path has: lower case.
///
/// WHY it asks the policy: that judged the path as it came, and a rule about `role/web` must hold for `role/Web`, too.
///
/// # Errors
/// [`Refusal::Denied`]: the caller may not do this to the name in its one form.
pub fn one_name(context: &Context<'_>, given: &str) -> Result<String, Refusal> {
    let name = given.to_ascii_lowercase();
    if name == given {
        return Ok(name);
    }
    let (session, rest) = (context.session()?, context.rest());
    let mount = context.request.path.strip_suffix(rest).unwrap_or_default();
    let path = format!("{mount}{}", rest.replacen(given, &name, 1));
    let exists = context.permit.route().endpoint.exists;
    let operation = match (context.request.operation, exists) {
        (Operation::Update, Some(exists)) if !exists(context.worker, session, context.mount()?, &name)? => {
            Operation::Create
        }
        (operation, _) => operation,
    };
    let wrap_ttl = context.request.wrap_ttl;
    let ask = Ask { operation, path: &path, parameters: Some(context.params), wrap_ttl };
    if context.worker.rights(session)?.decide(&ask).allowed { Ok(name) } else { Err(Refusal::Denied) }
}

impl<'a> Claim<'a> {
    /// The second half, as a closure.
    pub fn new(confirm: impl FnMut(&mut Draft<'_>) -> Result<Who, Refusal> + 'a) -> Self {
        Self(Box::new(confirm))
    }
}

/// A log-in: the method finds out who calls, then its token is made.
///
/// # Errors
/// What the method refuses, or the token cannot be written.
pub(super) async fn run(context: &Context<'_>, find_out: Reply<'_, Claim<'_>>) -> Result<Answer, Refusal> {
    let method = context.mount()?.engine.map_or("", |engine| engine.kind);
    context.note(|facts| {
        facts.set(EventKind::AuthSuccess, "login", method);
        facts.login = Some(record::Login { method, principal: None });
    });
    let earliest = tokio::time::sleep(REFUSED_MIN);
    match find_out.await {
        Ok(claim) => {
            let issued = issue(context, claim).await;
            if issued.as_ref().is_err_and(Refusal::is_denial) {
                earliest.await;
            }
            issued
        }
        Err(refusal) => {
            earliest.await;
            Err(refusal)
        }
    }
}

/// Says in the record of a log-in who calls.
fn note_caller(context: &Context<'_>, principal: Principal) {
    context.note(|facts| {
        if let Some(login) = &mut facts.login {
            login.principal = Some(principal);
        }
    });
}

/// Makes the token of a log-in, in the command that confirms it.
async fn issue(context: &Context<'_>, mut claim: Claim<'_>) -> Result<Answer, Refusal> {
    let (mount, format) = (context.mount()?, context.worker.tables()?.format);
    let subjects = context.worker.app.barrier.generations().of(Table::Subjects);
    let (token, text, admitted, warning) = context
        .write(|draft| {
            let who = (claim.0)(draft)?;
            let admitted = admitted::identify(context, draft, &who, subjects)?;
            let settings = &who.settings;
            let policies = sanitize_policies(&settings.policies, !settings.no_default_policy);
            if policies.iter().any(|name| name == "root") {
                return Err(Refusal::malformed("auth methods cannot create root tokens"));
            }
            let mut token = Token {
                display_name: who.display_name,
                meta: Some(who.metadata),
                explicit_max_ttl_s: settings.explicit_max_ttl_s,
                period_s: settings.period_s,
                uses: settings.uses,
                uses_made: settings.uses,
                bound_cidrs: settings.networks(context.request.source),
                login: Some(Origin { mount: mount.id, alias: who.alias }),
                entity: Some(admitted.entity),
                renewable: true,
                ..Token::new(TokenKind::Service, &context.request.path, policies, draft.now(), draft.entropy())
            };
            let warning = token.begin(&settings.bounds(mount), settings.ttl_s.saturating_mul(SECOND), draft.now())?;
            let text = match settings.kind.on(mount.token_type.as_deref()) {
                settings::Kind::Batch => batch::issue_in(format, draft, &mut token, b"")?,
                settings::Kind::Default | settings::Kind::Service => {
                    let text = token::fresh(draft.entropy());
                    let key = token::key_of(draft.keyring(), text.expose());
                    token::put_new(draft, &key, &token, &mount.id.0)?; // it ends with the method
                    text
                }
            };
            let name = if token.accessor.is_empty() { text.expose() } else { &token.accessor };
            note_caller(context, Principal::Entity(admitted.entity));
            let x5t = context.request.certificate.as_ref().map(|certificate| certificate.thumbprint().to_owned());
            context.note(|facts| facts.token = Some(Arc::new(SessionName { x5t, ..SessionName::of(name) })));
            Ok((token, text, admitted, warning))
        })
        .await?;
    let mut answer = token.shown(text.expose(), token.creation_ttl_s, &admitted.policies);
    if let Some(warning) = warning {
        answer.warn(warning);
    }
    Ok(answer)
}

/// What a token may be that a log-in made, by its user or role as that is now, and the mount of the method. `None` for a token
/// that no log-in made.
///
/// # Errors
/// The method refuses to renew it, or its policies would be others.
pub fn renewal(
    draft: &mut Draft<'_>,
    context: &Context<'_>,
    token: &Token,
) -> Result<Option<(Settings, Mount)>, Refusal> {
    let Some(login) = &token.login else { return Ok(None) };
    let opened = draft.get(Table::Mounts, &mounts::key_of(login.mount))?;
    let mount = opened.map(|opened| mounts::decode(opened.body.expose())).transpose()?;
    let mount = mount.ok_or(Refusal::MalformedList("failed to renew entry: the method is disabled".into()))?;
    mount.serving()?;
    let engine = Registry::of(&context.worker.app).engine(&mount.kind).and_then(|engine| engine.renew);
    let Some(renew) = engine else { return Err(Refusal::malformed("lease is not renewable")) };
    let settings = renew(draft, &mount, token, context)?;
    if sanitize_policies(&settings.policies, !settings.no_default_policy) != token.policies {
        return Err(Refusal::Unnamed("failed to renew entry: policies have changed, not renewing".into()));
    }
    Ok(Some((settings, mount)))
}

impl std::fmt::Debug for Claim<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Claim(…)")
    }
}

impl NodeState for Logins {
    fn new(_: &App) -> Self {
        Self::default()
    }

    fn on_seal(&self) {
        self.clear();
    }
}
