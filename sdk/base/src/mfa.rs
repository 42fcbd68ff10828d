//! The caller's own second factor.

use keyward_api::mfa::{Code, Enrolment, MethodChoice, RecoveryCodes, Status, Verified};
use keyward_api::route::Route;
use keyward_api::routes::mfa::{
    CONFIRM_MFA, ENROL_MFA, GET_MFA_STATUS, REMOVE_MFA, REPLACE_RECOVERY_CODES, VERIFY_MFA,
};
use keyward_api::{Envelope, Hidden};
use serde::de::{DeserializeOwned, IgnoredAny};

use crate::{Client, Error, Reply};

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
        let status = self.plain().find(&GET_MFA_STATUS.with(&()))?;
        status.ok_or_else(|| Error::NotFound("this server has no second factors".into(), None))
    }

    /// Begins an enrolment, in the method with this id or name or in the server's choice.
    ///
    /// # Errors
    /// As [`Client::post`].
    pub fn enrol_mfa(&self, method: Option<&str>) -> Result<Enrolment, Error> {
        self.plain().call(&ENROL_MFA.with(&MethodChoice { method: method.map(str::to_owned) }))
    }

    /// Completes an enrolment with a code of the new key.
    ///
    /// # Errors
    /// As [`Client::post`].
    pub fn confirm_mfa(&self, code: Hidden) -> Result<Proved<RecoveryCodes>, Error> {
        self.prove(&CONFIRM_MFA, code)
    }

    /// Steps up the token with a code or a recovery code.
    ///
    /// # Errors
    /// As [`Client::post`].
    pub fn verify_mfa(&self, code: Hidden) -> Result<Proved<Verified>, Error> {
        self.prove(&VERIFY_MFA, code)
    }

    /// Replaces the caller's recovery codes.
    ///
    /// # Errors
    /// As [`Client::post`].
    pub fn replace_recovery_codes(&self) -> Result<RecoveryCodes, Error> {
        self.plain().call(&REPLACE_RECOVERY_CODES.with(&()))
    }

    /// Removes the caller's factor of the method with this id or name, or the only one.
    ///
    /// # Errors
    /// As [`Client::post`].
    pub fn remove_mfa(&self, method: Option<&str>) -> Result<(), Error> {
        self.plain().call(&REMOVE_MFA.with(&MethodChoice { method: method.map(str::to_owned) }))
    }

    fn prove<T: DeserializeOwned>(&self, route: &Route<Code, T>, code: Hidden) -> Result<Proved<T>, Error> {
        let Reply { message, response } = self.plain().call_for_reply(&route.with(&Code { code }))?;
        let successor = response.parse::<Envelope<IgnoredAny>>()?.auth.and_then(|auth| auth.client_token);
        Ok(Proved { data: message, successor: successor.filter(|token| !token.expose().is_empty()) })
    }
}
