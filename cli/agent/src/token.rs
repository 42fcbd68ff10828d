//! Maintains the token of the agent or of `run`: renews it, and logs in again before it expires or when it is revoked.

use std::ops::ControlFlow;
use std::sync::Arc;
use std::sync::mpsc::Receiver;
use std::time::Duration;

use keyward_api::Hidden;
use keyward_api::auth::Auth;
use keyward_api::renewal::RenewAfter;
use keyward_model::OsEntropy;
use keyward_sdk::renewal::{Ended, Observer, Renewer};
use keyward_sdk::time::{Backoff, jitter, now, pause};
use keyward_sdk::{Client, Error};

use super::config::{Block, GROUPS, USERS};
use super::describe;
use super::file::{Access, Destination};
use super::method::{Method, look_up};
use super::state::{Change, Progress, State, Token};

const BACKOFF_MIN: Duration = Duration::from_secs(1);
const BACKOFF_MAX: Duration = Duration::from_secs(60);
/// Shorter, because a program whose leases have ended with its token fails until the next login.
const RUN_BACKOFF_MAX: Duration = Duration::from_secs(10);
/// Interval of routine checks for revocation.
const CHECK_EVERY: Duration = Duration::from_secs(60);
/// Minimum interval between requests about the token.
const REQUEST_INTERVAL_MIN: Duration = Duration::from_millis(250);
/// A token that is revoked sooner than this counts as a failed login.
const EARLY_REVOCATION: Duration = Duration::from_secs(10);

/// Learns of each new token, and of each failed login, before the other components do.
pub(super) type OnLogin<'a> = &'a mut dyn FnMut(Result<&Token, &Error>);

/// The block `auto_auth`.
pub(super) struct AutoAuth {
    pub(super) method: Method,
    pub(super) namespace: Option<String>,
    pub(super) sinks: Vec<Destination>,
    /// The token of an earlier agent, which is tried before the first login.
    pub(super) inherited: Option<Hidden>,
    backoff: Backoff,
    exit_on_err: bool,
    exit_after_auth: bool,
    /// A login that was made before the loop began, and when it was sent.
    first: Option<(Auth, Duration)>,
    /// Whether a token without an event stream is checked for revocation every minute.
    checks_routinely: bool,
}

impl AutoAuth {
    /// Continues the login of `run`, or makes its first one.
    pub(super) fn after(method: Method, first: Option<(Auth, Duration)>, checks_routinely: bool) -> Self {
        Self {
            method,
            namespace: None,
            sinks: Vec::new(),
            backoff: Backoff::new(BACKOFF_MIN, RUN_BACKOFF_MAX),
            exit_on_err: false,
            exit_after_auth: false,
            inherited: None,
            first,
            checks_routinely,
        }
    }

    pub(super) fn read(mut block: Block, exit_after_auth: bool) -> Result<Self, Error> {
        let Ok([mut settings]) = <[Block; 1]>::try_from(block.blocks("method")?) else {
            return Err(Error::Invalid("`auto_auth` needs exactly one `method` block".into()));
        };

        let method = Method::read(&mut settings)?;
        settings.reject_unsupported(&["wrap_ttl"], "the token would not be wrapped")?;
        let min = settings.duration("min_backoff")?.unwrap_or(BACKOFF_MIN);
        let max = settings.duration("max_backoff")?.unwrap_or(BACKOFF_MAX.max(min));

        let mut sinks = block.blocks("sink")?;
        for mut listed in block.blocks("sinks")? {
            if listed.has("sink") { sinks.extend(listed.blocks("sink")?) } else { sinks.push(listed) }
        }

        Ok(Self {
            method,
            namespace: settings.text("namespace")?,
            sinks: sinks.into_iter().map(sink).collect::<Result<_, _>>()?,
            backoff: Backoff::new(min, max),
            exit_on_err: settings.flag("exit_on_err")?.unwrap_or(false),
            exit_after_auth,
            inherited: None,
            first: None,
            checks_routinely: true,
        })
    }
}

fn sink(mut block: Block) -> Result<Destination, Error> {
    if block.kind()? != "file" {
        return Err(block.invalid("type", "must be `file`"));
    }
    let protections = ["wrap_ttl", "dh_type", "dh_path", "derive_key", "aad", "aad_env_var"];
    block.reject_unsupported(&protections, "the file would hold the token in the clear")?;
    let mut config = block.block("config")?;
    let user = config.id(&["owner", "uid"], USERS)?;
    let group = config.id(&["group", "gid"], GROUPS)?;
    let access = Access { mode: config.mode("mode")?, user, group };
    Ok(Destination { path: config.required("path")?.into(), access, create_dirs: false })
}

/// Runs the login and renewal loop. A message on `token_checks` means that the token may be revoked.
pub(super) fn run(
    state: &State,
    mut auth: AutoAuth,
    client: &Client,
    token_checks: &Receiver<()>,
    on_login: OnLogin<'_>,
) {
    let mut has_reported = false;
    let mut expires_at = Duration::MAX;
    loop {
        let sent_at = auth.first.as_ref().map_or_else(now, |(_, sent_at)| *sent_at);
        let result = match auth.first.take() {
            Some((issued, _)) => token_of(client, issued),
            None => login(&mut auth, client),
        };
        on_login(result.as_ref().map(|(token, _)| &**token));

        let (token, issued) = match result {
            Ok(done) => done,
            Err(error) if auth.exit_on_err => {
                return state.report(Err(Error::Local(format!("cannot log in: {}", state.cause(&error)))));
            }
            Err(error) => {
                // The old token stays in use for as long as it is valid.
                if now() >= expires_at {
                    state.set_token(None);
                }
                let wait = auth.backoff.fail(&OsEntropy);
                tracing::error!("cannot log in, next try in {wait:.1?}: {}", state.cause(&error));
                pause(wait);
                continue;
            }
        };

        let renewer = Renewer {
            after: RenewAfter::TwoThirds,
            jitter: true,
            backoff: auth.backoff.clone(),
            stops_at_max_ttl: true,
        };
        let mut lease = renewer.lease(&issued, sent_at);
        match lease.ttl {
            Some(length) => tracing::info!("logged in; the token is valid for {length:?}"),
            None => tracing::info!("logged in; the token does not expire"),
        }

        state.with_cache(|cache| cache.admit(&token.secret, issued.limits(), sent_at));
        state.set_token(Some(Arc::clone(&token)));
        state.notify_change(Change::All);

        let sink_backoff = auth.backoff.clone();
        let mut observer = TokenObserver {
            state,
            auth: &mut auth,
            token: &token,
            token_checks,
            sink_backoff,
            has_reported: &mut has_reported,
        };
        let ended = renewer.run(&token.client, &mut lease, &mut observer);
        if let Ended::Failed(error) = &ended {
            tracing::warn!("cannot renew the token; logging in again: {}", state.cause(error));
        }

        if matches!(ended, Ended::Revoked) {
            tracing::warn!("the server does not accept the token any more; logging in again");
            state.set_token(None);
            state.with_cache(|cache| cache.remove_token(&token.secret));
            if now() - sent_at < EARLY_REVOCATION {
                pause(auth.backoff.fail(&OsEntropy));
                continue;
            }
        }

        expires_at = lease.expires_at;
        auth.backoff.reset();
    }
}

/// Whether either API has rejected the token itself.
pub fn has_token_ended(error: &Error) -> bool {
    error.is_invalid_token() || matches!(error, Error::Refused(refusal) if refusal.status == 401)
}

fn login(auth: &mut AutoAuth, client: &Client) -> Result<(Arc<Token>, Auth), Error> {
    // A new client reads the certificates again.
    let client = client.reconnect()?;

    if let Some(token) = auth.inherited.take()
        && !auth.method.is_token_file()
    {
        match look_up(&client, token.clone().0) {
            Ok(found) if found.num_uses.unwrap_or(0) == 0 => return token_of(&client, found),
            // An outage is no reason to give up the token's leases.
            Err(error) if error.is_transient() => {
                auth.inherited = Some(token);
                return Err(error);
            }
            _ => tracing::warn!("the token in `cache.persist` has ended or has limited uses: its leases are replaced"),
        }
    }
    token_of(&client, auth.method.login(&client)?)
}

fn token_of(client: &Client, mut issued: Auth) -> Result<(Arc<Token>, Auth), Error> {
    let secret = issued.client_token.take().filter(|token| !token.expose().is_empty());
    let Hidden(secret) = secret.ok_or_else(|| Error::Unexpected("it holds no token".into()))?;
    let has_use_limit = issued.num_uses.is_some_and(|uses| uses != 0);
    Ok((
        Arc::new(Token { client: client.with_token(&secret)?, secret, has_use_limit, listening: false.into() }),
        issued,
    ))
}

/// Writes the sinks and checks the token between its renewals.
struct TokenObserver<'a> {
    state: &'a State,
    auth: &'a mut AutoAuth,
    token: &'a Token,
    token_checks: &'a Receiver<()>,
    sink_backoff: Backoff,
    has_reported: &'a mut bool,
}

impl Observer for TokenObserver<'_> {
    fn wait(&mut self, due: Duration) -> ControlFlow<Ended> {
        let check_after =
            if self.write_sinks() { jitter(CHECK_EVERY, &OsEntropy) } else { self.sink_backoff.fail(&OsEntropy) };
        pause(REQUEST_INTERVAL_MIN);

        let check_requested = self.token_checks.recv_timeout(due.saturating_sub(now()).min(check_after)).is_ok();
        if self.auth.method.has_other_token(&self.token.secret) {
            return ControlFlow::Break(Ended::Replace);
        }

        // A check would spend one of limited uses, and an event stream reports a revocation by itself.
        let needs_routine_check =
            self.auth.checks_routinely && !(self.token.has_use_limit || self.token.is_listening());
        let must_check = now() < due && (check_requested || needs_routine_check);
        if must_check && self.token.client.lookup_self().is_err_and(|error| error.is_invalid_token()) {
            return ControlFlow::Break(Ended::Revoked);
        }
        ControlFlow::Continue(())
    }

    fn renewed(&mut self, auth: &Auth, sent_at: Duration) {
        tracing::debug!("renewed the token");
        self.state.with_cache(|cache| cache.admit(&self.token.secret, auth.limits(), sent_at));
    }

    fn retrying(&mut self, error: &Error, delay: Duration) {
        tracing::warn!("cannot renew the token, next try in {delay:.1?}: {}", self.state.cause(error));
    }
}

impl TokenObserver<'_> {
    /// Writes the token to the sinks. Returns whether all writes succeeded.
    fn write_sinks(&mut self) -> bool {
        let mut is_done = true;
        for sink in &self.auth.sinks {
            match sink.write(self.token.secret.expose().as_bytes()) {
                Ok(true) => tracing::info!("wrote the token to {}", sink.path.display()),
                Ok(false) => {}
                Err(error) => {
                    is_done = false;
                    tracing::error!("{}", describe::line(&error));
                    if self.auth.exit_after_auth || self.auth.exit_on_err {
                        self.state.report(Err(error));
                    }
                }
            }
        }

        if is_done && !std::mem::replace(self.has_reported, true) {
            self.state.report(Ok(Progress::SinksWritten));
        }
        is_done
    }
}
