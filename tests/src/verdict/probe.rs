//! The ways to try a credential.

use std::time::Instant;

use serde_json::{Value, json};

use super::{Api, Failure, Outcome, Request, Team, acme, text};
use crate::database::{self, Session};

pub(super) enum Probe {
    /// The request succeeds.
    Accepted(Request),
    /// The request returns a token that works.
    Login(Request),
    /// The response has this value at this JSON pointer.
    Shows(Request, &'static str, Value),
    /// Other systems accept it until then, without asking the server.
    Until(Instant),
    /// The user and the password open the database.
    Password(String, String),
    Session(Box<Session>),
    Acme(Box<acme::Client>),
}

impl Probe {
    pub(super) fn token(token: &str) -> Self {
        Self::Accepted(Request::get(token, "auth/token/lookup-self"))
    }

    pub(super) fn wrapped(token: &Value) -> Self {
        Self::Accepted(Request::post(&text(token), "sys/wrapping/unwrap", json!({})))
    }

    /// The certificate in a response of the team's authority.
    pub(super) fn certificate(team: &Team, issued: &Value) -> Self {
        let path = team.path(&format!("~-pki/cert/{}", text(&issued["data"]["serial_number"])));
        Self::Shows(Request::get(&team.admin, path), "/data/revocation_time", json!(0))
    }

    pub(super) fn works(&mut self, api: &mut dyn Api, team: &Team) -> Outcome<bool> {
        Ok(match self {
            Self::Accepted(request) => request.attempt(api)?.is_some(),
            Self::Login(request) => match request.attempt(api)? {
                Some(login) => Self::token(&text(&login["auth"]["client_token"])).works(api, team)?,
                None => false,
            },
            Self::Shows(request, pointer, value) => {
                request.attempt(api)?.is_some_and(|body| body.pointer(pointer) == Some(&*value))
            }
            Self::Until(end) => Instant::now() < *end,
            Self::Password(user, password) => match team.database.as_ref().unwrap().login(user, password) {
                Err(cause) if !database::is_refusal(&cause) => return Err(Failure::Refused(cause)),
                login => login.is_ok(),
            },
            Self::Session(session) => session.query("SELECT 1").is_ok(),
            Self::Acme(client) => match client.advance(api) {
                Err(Failure::Unanswered) => return Err(Failure::Unanswered),
                result => result.is_ok(),
            },
        })
    }
}
