//! The caller's own second factor.

use keyward_api::mfa::{self, Code, Enrolment, MethodChoice, RecoveryCodes, Status, Verified};
use keyward_api::{Envelope, Hidden};
use serde::de::DeserializeOwned;
use serde_json::Map;

use crate::{Client, Error, Response};

/// The result of a request with a code.
#[derive(Debug)]
pub struct Proved<T> {
    /// The data of the response.
    pub data: T,
    /// The token to use from now on, if the client's is a batch token or could only enrol.
    pub successor: Option<Hidden>,
}

impl Client {
    /// The caller's factors, and when this token last proved one.
    ///
    /// # Errors
    /// As [`Client::get`].
    pub fn mfa_status(&self) -> Result<Status, Error> {
        let response = self.plain().get(mfa::STATUS, &[])?;
        data(&response.ok_or_else(|| Error::NotFound("this server has no second factors".into(), None))?)
    }

    /// Begins an enrolment, in the method with this id or name or in the server's choice.
    ///
    /// # Errors
    /// As [`Client::post`].
    pub fn enrol_mfa(&self, method: Option<&str>) -> Result<Enrolment, Error> {
        data(&self.plain().post(mfa::ENROL, &MethodChoice { method: method.map(str::to_owned) })?)
    }

    /// Completes an enrolment with a code of the new key.
    ///
    /// # Errors
    /// As [`Client::post`].
    pub fn confirm_mfa(&self, code: Hidden) -> Result<Proved<RecoveryCodes>, Error> {
        proved(&self.plain().post(mfa::CONFIRM, &Code { code })?)
    }

    /// Steps up the token with a code or a recovery code.
    ///
    /// # Errors
    /// As [`Client::post`].
    pub fn verify_mfa(&self, code: Hidden) -> Result<Proved<Verified>, Error> {
        proved(&self.plain().post(mfa::VERIFY, &Code { code })?)
    }

    /// Replaces the caller's recovery codes.
    ///
    /// # Errors
    /// As [`Client::post`].
    pub fn replace_recovery_codes(&self) -> Result<RecoveryCodes, Error> {
        data(&self.plain().post(mfa::RECOVERY_CODES, &Map::new())?)
    }

    /// Removes the caller's factor of the method with this id or name, or the only one.
    ///
    /// # Errors
    /// As [`Client::post`].
    pub fn remove_mfa(&self, method: Option<&str>) -> Result<(), Error> {
        self.plain().post(mfa::REMOVE, &MethodChoice { method: method.map(str::to_owned) }).map(drop)
    }
}

fn data<T: DeserializeOwned>(response: &Response) -> Result<T, Error> {
    proved(response).map(|proved| proved.data)
}

fn proved<T: DeserializeOwned>(response: &Response) -> Result<Proved<T>, Error> {
    let Envelope { data, auth, .. } = response.parse::<Envelope<T>>()?;
    let data = data.ok_or_else(|| Error::Unexpected("it holds no data".into()))?;
    Ok(Proved { data, successor: auth.and_then(|auth| auth.client_token).filter(|token| !token.expose().is_empty()) })
}
