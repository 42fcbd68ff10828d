//! The claims by which a role accepts that the issuer has checked a second factor: `amr` (RFC 8176) and `acr`.

use keyward_core::error::Refusal;
use keyward_model::Timestamp;
use keyward_wire::fields::Params;
use serde::{Deserialize, Serialize};

use crate::jose::Claims;

/// Allowed skew of the provider's clock for `auth_time`, in seconds.
pub(super) const AUTH_TIME_SKEW_S: i64 = 60;

keyward_wire::settings! {
    /// The values that a role trusts. Fields are named after the API parameters.
    #[derive(Serialize, Deserialize)]
    pub(crate) struct TrustedClaims {
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        pub(crate) mfa_amr: Vec<String>,
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        pub(crate) mfa_acr: Vec<String>,
    }
}

impl TrustedClaims {
    /// Applies the given parameters.
    pub(crate) fn update(&mut self, params: &Params<'_>) -> Result<(), Refusal> {
        self.apply(params)?;
        self.check()
    }

    /// Drops empty values, and refuses those that could never match or are no second factor.
    pub(crate) fn check(&mut self) -> Result<(), Refusal> {
        for (name, values) in [("mfa_amr", &mut self.mfa_amr), ("mfa_acr", &mut self.mfa_acr)] {
            values.retain(|value| !value.is_empty());
            if values.iter().any(|value| value.contains(|c: char| c.is_whitespace() || c == '"')) {
                return Err(Refusal::malformed(format!("{name} is a list with commas, without spaces or quotes")));
            }
        }

        if self.mfa_amr.iter().any(|method| method == "pwd") {
            return Err(Refusal::malformed(
                "mfa_amr cannot have \"pwd\": one of its values is enough, and a password is no second factor",
            ));
        }

        Ok(())
    }

    /// Whether the role trusts no claim.
    pub(super) fn is_empty(&self) -> bool {
        self.mfa_amr.is_empty() && self.mfa_acr.is_empty()
    }

    /// The parameters of an authorization request that ask for the claims (OpenID Connect Core, 3.1.2.1 and 5.5.1).
    /// `max_age` makes the provider send `auth_time` anyway.
    pub(super) fn request_parameters(&self, has_max_age: bool) -> impl Iterator<Item = (&'static str, String)> {
        let mut parameters = Vec::new();
        if !self.mfa_acr.is_empty() {
            parameters.push(("acr_values", self.mfa_acr.join(" ")));
        }
        if !self.is_empty() && !has_max_age {
            parameters.push(("claims", r#"{"id_token":{"auth_time":{"essential":true}}}"#.to_owned()));
        }
        parameters.into_iter()
    }

    /// When the person proved a second factor, according to the signed `claims`; `None` if they name none.
    ///
    /// The issuer's session may be days old, so neither `iat` nor the time of this login can stand in for `auth_time`.
    ///
    /// # Errors
    /// The claims name a second factor without a usable time.
    pub(crate) fn proved_at(&self, claims: &Claims, now: Timestamp) -> Result<Option<Timestamp>, &'static str> {
        let has_any = |claim: &str, trusted: &[String]| {
            let found = || claims.texts(claim).ok().flatten().unwrap_or_default();
            !trusted.is_empty() && found().iter().any(|value| trusted.iter().any(|trusted| trusted == value))
        };
        if !has_any("amr", &self.mfa_amr) && !has_any("acr", &self.mfa_acr) {
            return Ok(None);
        }

        match claims.time("auth_time") {
            Ok(Some(at_s)) if at_s > now.seconds() + AUTH_TIME_SKEW_S => {
                Err("claim \"auth_time\" is in the future; compare the clocks")
            }
            Ok(Some(at_s @ 1..)) => Ok(Some(Timestamp(0).plus_seconds(at_s).min(now))),
            _ => {
                Err("claim \"auth_time\" is missing or not a time; set max_age on the role, or have the issuer send it")
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use base64::Engine as _;
    use base64::engine::general_purpose::URL_SAFE_NO_PAD;
    use keyward_wire::fields::Check;
    use serde_json::{Value, json};

    use super::*;
    use crate::jose::Jwt;

    fn trusted(query: &str) -> Result<TrustedClaims, Refusal> {
        let mut trusted = TrustedClaims::default();
        trusted.update(&Params::from_query(query, Check::Handler)).map(|()| trusted)
    }

    fn claims(claims: &Value) -> Claims {
        let [header, payload] = [&json!({"alg": "RS256"}), claims].map(|part| URL_SAFE_NO_PAD.encode(part.to_string()));
        Jwt::parse(&format!("{header}.{payload}.AA")).unwrap().unverified_claims().unwrap()
    }

    #[test]
    fn second_factor_needs_a_trusted_value_and_dates_from_auth_time() {
        let both = "mfa_amr=mfa,hwk&mfa_acr=gold";
        for (query, token, expected) in [
            (both, json!({"amr": ["pwd", "mfa"], "auth_time": 400, "iat": 1000}), Ok(Some(400))),
            (both, json!({"amr": "hwk", "auth_time": 400}), Ok(Some(400))),
            (both, json!({"amr": 7, "acr": "gold", "auth_time": 400}), Ok(Some(400))),
            (both, json!({"acr": "gold", "auth_time": 1060}), Ok(Some(1000))),
            (both, json!({"amr": ["pwd", "MFA", "gold"], "acr": "mfa", "auth_time": 400}), Ok(None)),
            (both, json!({"auth_time": 400}), Ok(None)),
            ("mfa_amr=,", json!({"amr": ["mfa", ""], "acr": "gold", "auth_time": 400}), Ok(None)),
            (both, json!({"acr": "gold", "auth_time": 1061}), Err(())),
            (both, json!({"acr": "gold", "auth_time": 1e300}), Err(())),
            (both, json!({"acr": "gold", "auth_time": 0}), Err(())),
            (both, json!({"acr": "gold", "auth_time": "400"}), Err(())),
            (both, json!({"acr": "gold", "iat": 1000}), Err(())),
        ] {
            let at = trusted(query).unwrap().proved_at(&claims(&token), Timestamp(0).plus_seconds(1000));
            assert_eq!(at.map(|at| at.map(Timestamp::seconds)).map_err(drop), expected, "{query}: {token}");
        }
    }

    #[test]
    fn rejects_a_password_and_values_that_cannot_match() {
        for query in ["mfa_amr=pwd,otp", "mfa_amr=mfa%20otp", "mfa_acr=%22gold"] {
            assert!(trusted(query).is_err(), "{query}");
        }
    }
}
