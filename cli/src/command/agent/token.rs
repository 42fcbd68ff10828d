//! Keeps a token alive: renews it, and logs in again before it ends or when it is revoked.

use std::sync::Arc;
use std::sync::mpsc::Receiver;
use std::time::Duration;

use keyward_model::OsEntropy;
use keyward_model::Secret;
use serde_json::{Value, json};

use super::cause;
use super::config::{Block, GROUPS, USERS};
use super::file::{Access, Destination};
use super::method::Method;
use super::state::{Change, Progress, State, Token};
use super::time::{Backoff, jitter, now};
use crate::client::{Client, pause};
use crate::command::watch::is_for_now;
use crate::error::CliError;

const BACKOFF_MIN: Duration = Duration::from_secs(1);
const BACKOFF_MAX: Duration = Duration::from_secs(60);
/// How often the server is asked whether the token is revoked, if nothing suggests it.
const CHECK_EVERY: Duration = Duration::from_secs(60);
/// The least time between two requests about the token.
const ASK_AFTER_MIN: Duration = Duration::from_millis(250);
/// A token that is revoked sooner than this counts as a failed log-in.
const SHORT_LIFE: Duration = Duration::from_secs(10);

/// The block `auto_auth`.
pub(super) struct Auth {
    pub(super) method: Method,
    pub(super) namespace: Option<String>,
    pub(super) sinks: Vec<Destination>,
    backoff: Backoff,
    exit_on_err: bool,
    exit_after_auth: bool,
}

impl Auth {
    pub(super) fn read(mut block: Block, exit_after_auth: bool) -> Result<Self, CliError> {
        let Ok([mut settings]) = <[Block; 1]>::try_from(block.blocks("method")?) else {
            return Err(CliError::Usage("`auto_auth` needs exactly one `method` block".into()));
        };
        let method = Method::read(&mut settings)?;
        settings.refuse(&["wrap_ttl"], "the token would not be wrapped")?;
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
        })
    }
}

fn sink(mut block: Block) -> Result<Destination, CliError> {
    if block.kind()? != "file" {
        return Err(block.wrong("type", "must be `file`"));
    }
    let protections = ["wrap_ttl", "dh_type", "dh_path", "derive_key", "aad", "aad_env_var"];
    block.refuse(&protections, "the file would hold the token in the clear")?;
    let mut config = block.block("config")?;
    let (user, group) = (config.id(&["owner", "uid"], USERS)?, config.id(&["group", "gid"], GROUPS)?);
    let access = Access { mode: config.mode("mode")?, user, group };
    Ok(Destination { path: config.required("path")?.into(), access, creates_folders: false })
}

/// The `ttl` of a look-up, in which 0 is for ever. A token in its last second has 0, too, and gets 1 here.
pub(super) fn seconds_left(data: &Value) -> Option<u64> {
    Some(data["ttl"].as_u64()?.max(u64::from(data["expire_time"].is_string())))
}

/// Logs in, again and again. `doubts` says that the token may be revoked.
pub(super) fn keep(state: &State, mut auth: Auth, client: &Client, doubts: &Receiver<()>) {
    let (mut has_reported, mut ends) = (false, Duration::MAX);
    loop {
        let asked = now();
        let (token, answer) = match log_in(&mut auth.method, client) {
            Ok(done) => done,
            Err(error) if auth.exit_on_err => {
                return state.report(Err(CliError::Local(format!("cannot log in: {}", cause(&error)))));
            }
            Err(error) => {
                if now() >= ends {
                    state.set_token(None);
                }
                let wait = auth.backoff.fail(&OsEntropy);
                tracing::error!("cannot log in, next try in {wait:.1?}: {}", cause(&error));
                pause(wait);
                continue;
            }
        };
        let mut lease = Lease::of(&answer, asked);
        match lease.length {
            Some(length) => tracing::info!("logged in; the token is valid for {length:?}"),
            None => tracing::info!("logged in; the token does not expire"),
        }
        state.with_cache(|cache| cache.admit(&token.secret, &answer, asked));
        state.set_token(Some(Arc::clone(&token)));
        state.changed(Change::All);
        let mut holder = Holder { state, auth: &mut auth, token: &token, has_reported: &mut has_reported };
        if holder.hold(&mut lease, doubts) == End::Revoked {
            tracing::warn!("the server does not accept the token any more; logging in again");
            state.set_token(None);
            state.with_cache(|cache| cache.forget_token(&token.secret));
            if now() - asked < SHORT_LIFE {
                pause(auth.backoff.fail(&OsEntropy));
                continue;
            }
        }
        ends = lease.ends;
        auth.backoff.reset();
    }
}

fn log_in(method: &mut Method, client: &Client) -> Result<(Arc<Token>, Value), CliError> {
    // A new client reads the certificates again.
    let client = client.at(client.target().address.clone())?;
    let answer = method.log_in(&client)?;
    let secret = answer["client_token"].as_str().filter(|token| !token.is_empty());
    let secret = Secret::new(secret.ok_or_else(|| CliError::Unexpected("it holds no token".into()))?.to_owned());
    let is_counted = answer["num_uses"].as_i64().is_some_and(|uses| uses != 0);
    Ok((Arc::new(Token { client: client.with_token(&secret)?, secret, is_counted }), answer))
}

/// How long a token is valid.
struct Lease {
    /// `None` is for ever.
    length: Option<Duration>,
    /// When it is renewed or replaced: after half to two thirds of its length.
    due: Duration,
    ends: Duration,
    is_renewable: bool,
}

impl Lease {
    fn of(auth: &Value, asked: Duration) -> Self {
        let length = auth["lease_duration"].as_u64().filter(|seconds| *seconds > 0).map(Duration::from_secs);
        let due = length.map_or(Duration::MAX, |length| asked.saturating_add(jitter(length / 3 * 2, &OsEntropy)));
        let ends = asked.saturating_add(length.unwrap_or(Duration::MAX));
        Self { length, due, ends, is_renewable: auth["renewable"] == true }
    }
}

#[derive(PartialEq, Eq)]
enum End {
    /// It serves until the next one is there.
    Replaceable,
    Revoked,
}

struct Holder<'a> {
    state: &'a State,
    auth: &'a mut Auth,
    token: &'a Token,
    has_reported: &'a mut bool,
}

impl Holder<'_> {
    /// Renews and checks the token until another one is needed.
    fn hold(&mut self, lease: &mut Lease, doubts: &Receiver<()>) -> End {
        let (mut renewals, mut sinks) = (self.auth.backoff.clone(), self.auth.backoff.clone());
        renewals.reset();
        loop {
            let check_after = if self.write_sinks() { jitter(CHECK_EVERY, &OsEntropy) } else { sinks.fail(&OsEntropy) };
            pause(ASK_AFTER_MIN);
            let is_doubted = doubts.recv_timeout(lease.due.saturating_sub(now()).min(check_after)).is_ok();
            let asked = now();
            if self.auth.method.has_other_token(&self.token.secret) || (asked >= lease.due && !lease.is_renewable) {
                return End::Replaceable;
            }
            if asked < lease.due {
                let look_up = || self.token.client.get("auth/token/lookup-self", &[]);
                if (is_doubted || !self.token.is_counted) && look_up().is_err_and(|error| is_revoked(&error)) {
                    return End::Revoked;
                }
                continue;
            }
            match self.token.client.put("auth/token/renew-self", &json!({})) {
                Ok(answer) => {
                    let renewed = Lease::of(&answer.body["auth"], asked);
                    if renewed.length.is_none() {
                        return End::Replaceable;
                    }
                    tracing::debug!("renewed the token");
                    self.state.with_cache(|cache| cache.admit(&self.token.secret, &answer.body["auth"], asked));
                    // A shorter lease has met the token's greatest lifetime.
                    *lease = Lease { is_renewable: renewed.is_renewable && renewed.length >= lease.length, ..renewed };
                    renewals.reset();
                }
                Err(error) if is_revoked(&error) => return End::Revoked,
                Err(error) if is_for_now(&error) => {
                    let wait = renewals.fail(&OsEntropy).min(lease.length.unwrap_or(Duration::MAX) / 10);
                    tracing::warn!("cannot renew the token, next try in {wait:.1?}: {}", cause(&error));
                    lease.due = now() + wait;
                }
                Err(error) => {
                    tracing::warn!("cannot renew the token; logging in again: {}", cause(&error));
                    return End::Replaceable;
                }
            }
        }
    }

    /// Whether all sinks have the token now.
    fn write_sinks(&mut self) -> bool {
        let mut is_done = true;
        for sink in &self.auth.sinks {
            match sink.write(self.token.secret.expose().as_bytes()) {
                Ok(true) => tracing::info!("wrote the token to {}", sink.path.display()),
                Ok(false) => {}
                Err(error) => {
                    is_done = false;
                    tracing::error!("{}", cause(&error));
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

fn is_revoked(error: &CliError) -> bool {
    matches!(error, CliError::Refused(refusal) if refusal.is_about_token())
}
