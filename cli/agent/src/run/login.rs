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

use super::supervisor::Event;
use crate::method::Method;
use crate::state::{State, Token};
use crate::token::{self, AutoAuth};
use crate::{daemon, describe};

/// A login that can be repeated.
pub struct Login {
    /// The variable that selects it.
    pub origin: String,
    /// Its first result.
    pub issued: IssuedToken,
    method: Method,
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
    /// Logs in, unless another process has done so and got `issued`. `find` takes the name of a variable without its
    /// prefix. `None` if the variables describe no login.
    ///
    /// # Errors
    /// They are incomplete or contradict each other, or `connect` or the login fails.
    pub fn start(
        find: &dyn Fn(&str) -> Option<Setting>,
        connect: &dyn Fn() -> Result<Client, Error>,
        issued: Option<IssuedToken>,
    ) -> Result<Option<Self>, Error> {
        let Some((mut method, origin)) = Method::from_variables(find)? else { return Ok(None) };
        let client = connect()?.plain();

        let issued = match issued {
            Some(issued) => issued,
            None => {
                let sent_at = now();
                let auth = method.login(&client).map_err(|error| explain(error, &origin))?;
                let Auth { client_token, lease_duration, renewable, num_uses, .. } = auth;
                let token = client_token.ok_or_else(|| Error::Unexpected("it holds no token".into()))?;
                IssuedToken { token, lease_duration, renewable, num_uses, sent_at }
            }
        };
        Ok(Some(Self { origin, issued, method, client: client.with_patience(None) }))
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
        let Self { origin, issued, method, client } = self;
        let IssuedToken { token: mut current, lease_duration, renewable, num_uses, sent_at } = issued;
        let first =
            Auth { client_token: Some(current.clone()), lease_duration, renewable, num_uses, ..Auth::default() };
        let auth = AutoAuth::after(method, (first, sent_at), has_proxy);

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
                    Err(error) => Err(explain(error.clone(), &origin)),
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
