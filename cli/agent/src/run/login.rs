//! Logs in with the variables of the libraries, and passes the token to the agent's loop.

use std::sync::Arc;
use std::sync::mpsc::{Receiver, SyncSender};
use std::time::Duration;

use keyward_api::Hidden;
use keyward_api::auth::Auth;
use keyward_api::error::Code;
use keyward_model::Secret;
use keyward_sdk::time::now;
use keyward_sdk::{Client, Error, Setting};
use serde::{Deserialize, Serialize};

use super::offline::{OfflineCopy, outage};
use super::supervisor::Event;
use crate::method::Method;
use crate::state::{State, Token};
use crate::token::{self, AutoAuth};
use crate::{daemon, describe};

/// A login that can be repeated.
pub struct Login {
    /// The variable that selects it.
    pub origin: String,
    /// Its first result; `None` until the server has answered.
    pub issued: Option<IssuedToken>,
    method: Method,
    /// A refused login deletes its values.
    copy: Option<OfflineCopy>,
    /// Without a token.
    client: Client,
}

/// The result of a login.
#[derive(Clone, Serialize, Deserialize)]
pub struct IssuedToken {
    /// The token.
    pub token: Hidden,
    lease_duration: Option<u64>,
    renewable: Option<bool>,
    num_uses: Option<i64>,
    sent_at: Duration,
}

impl Login {
    /// Reads the variables, and sends nothing. `find` takes the name of a variable without its prefix. `None` if the
    /// variables describe no login.
    ///
    /// # Errors
    /// They are incomplete or contradict each other, or `connect` fails.
    pub fn prepare(
        find: &dyn Fn(&str) -> Option<Setting>,
        connect: &dyn Fn() -> Result<Client, Error>,
        copy: Option<OfflineCopy>,
    ) -> Result<Option<Self>, Error> {
        let Some((method, origin)) = Method::from_variables(find)? else { return Ok(None) };
        Ok(Some(Self { origin, issued: None, method, copy, client: connect()?.plain() }))
    }

    /// Whether the variables describe a login, or a part of one.
    pub fn is_described(find: &dyn Fn(&str) -> Option<Setting>) -> bool {
        !matches!(Method::from_variables(find), Ok(None))
    }

    /// Logs in.
    ///
    /// # Errors
    /// The login fails.
    pub fn start(mut self) -> Result<Self, Error> {
        let Some(copy) = self.copy.clone().filter(OfflineCopy::is_usable) else {
            return self.send().map(|()| self);
        };
        let client = self.client.plain();
        copy.unless_down(&client, move || self.send_to_any_node().map(|()| self))
    }

    /// The copy is only for the time in which no node can serve. After each failure, the client moves to the next one.
    fn send_to_any_node(&mut self) -> Result<(), Error> {
        let nodes = self.client.addresses().len();
        for _ in 1..nodes {
            match self.send() {
                Err(error) if outage::is_outage(&error) && self.client.has_healthy_node(outage::HEALTH_TIMEOUT) => {}
                result => return result,
            }
        }
        self.send()
    }

    fn send(&mut self) -> Result<(), Error> {
        let sent_at = now();
        let auth = self.method.login(&self.client).map_err(|error| {
            if let Some(copy) = &self.copy {
                copy.follow_login(&error);
            }
            explain(error, &self.origin)
        })?;

        let Auth { client_token, lease_duration, renewable, num_uses, .. } = auth;
        let token = client_token.ok_or_else(|| Error::Unexpected("it holds no token".into()))?;
        self.issued = Some(IssuedToken { token, lease_duration, renewable, num_uses, sent_at });
        Ok(())
    }

    /// Keeps a valid token in `state`, and passes each later one to `adopt`.
    pub(super) fn keep(
        self,
        state: &Arc<State>,
        token_checks: Receiver<()>,
        has_proxy: bool,
        supervisor: SyncSender<Event>,
        adopt: impl Fn(&Secret<String>) -> Result<(), Error> + Send + 'static,
    ) {
        let Self { origin, issued, method, copy, client } = self;
        let client = client.with_patience(None);
        let mut current = issued.as_ref().map(|issued| issued.token.clone()).unwrap_or_default();
        let first = issued.map(|IssuedToken { token, lease_duration, renewable, num_uses, sent_at }| {
            (Auth { client_token: Some(token), lease_duration, renewable, num_uses, ..Auth::default() }, sent_at)
        });
        let auth = AutoAuth::after(method, first, has_proxy);

        daemon::spawn(state, move |state| {
            let mut warning = None;
            token::run(state, auth, &client, &token_checks, &mut |result: Result<&Token, &Error>| {
                let adopted = match result {
                    Ok(token) if token.secret.expose() == current.expose() => Ok(()),
                    Ok(token) => {
                        current = Hidden::new(token.secret.expose().as_str());
                        state.usage.versions_changed();
                        adopt(&token.secret)
                    }
                    // The offline start has named this outage.
                    Err(error) if current.expose().is_empty() && error.is_transient() => return,
                    Err(error) => {
                        if let Some(copy) = &copy {
                            copy.follow_login(error);
                        }
                        Err(explain(error.clone(), &origin))
                    }
                };

                let failure = adopted.err().map(|error| format!("cannot log in again: {}", describe::line(&error)));
                if failure != warning {
                    supervisor.send(Event::Warning(failure.as_deref().unwrap_or("logged in again").into())).ok();
                    warning = failure;
                }
            });
        });
    }
}

/// The usual advice for a refusal is about a token, and a login has none.
fn explain(error: Error, origin: &str) -> Error {
    let why = if let Error::Refused(refusal) = &error { refusal.login_hint() } else { None };
    let cause = match &error {
        Error::Refused(refusal) if refusal.is(Code::WRONG_SECRET_ID) => {
            "the role id or the secret id is wrong, expired or used up".to_owned()
        }
        Error::Refused(refusal) if refusal.status == 403 && why.is_some() => format!("`{}` is refused", refusal.path),
        Error::Refused(refusal) if refusal.status == 403 => {
            format!("`{}` is refused: the machine is blocked or locked out, or the mount is wrong", refusal.path)
        }
        Error::Refused(_) if !error.is_transient() => describe::line(&error),
        _ => return error,
    };

    // It is a part of the message, because a supervisor reports only that.
    let why = why.map(|hint| format!("; {hint}")).unwrap_or_default();
    Error::NotFound(format!("the login with {origin} failed: {cause}{why}"), None)
}
