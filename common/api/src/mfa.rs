//! Second factors: Vault's login MFA, and the routes below `sys/mfa/` by which a person manages her own.
//!
//! A login that needs a second factor ends in one of three ways:
//!
//! - With the header [`HEADER`] (`METHOD:CODE`), it returns a token as usual.
//! - Without it, `auth.client_token` is empty and `auth.mfa_requirement` is a [`Requirement`]. Send a [`Validate`].
//! - If the person has no factor yet, the token's metadata has [`ENROLMENT_METADATA`], and the token can only enrol.
//!
//! A recovery code is accepted wherever a code is, except to confirm a new key.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::Hidden;

/// The header that carries a code with a login: the id or name of a method, a colon, and the code.
pub const HEADER: &str = "X-Vault-MFA";
/// The key in `auth.metadata` of a token that can only enrol. Its value is the id of the method to enrol in.
pub const ENROLMENT_METADATA: &str = "mfa_enrolment_required";
/// The start of the message of `MFA_CODE_WRONG`.
pub const WRONG_CODE: &str = "the code is wrong or was already used";
/// The start of the message of `MFA_LOCKED`.
pub const LOCKED: &str = "too many wrong codes";
/// Part of the message for a person who has no second factor.
pub const NOT_ENROLLED: &str = "no second factor is set up";

/// `POST` a [`Validate`], without a token. Returns the `auth` of the login.
pub const VALIDATE: &str = "sys/mfa/validate";

/// The `auth.mfa_requirement` of a login that waits for a second factor.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct Requirement {
    /// Identifies the login to [`VALIDATE`].
    pub mfa_request_id: Option<Hidden>,
    /// By the name of the enforcement. All must be met.
    pub mfa_constraints: BTreeMap<String, Constraint>,
}

/// The methods of one login enforcement.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct Constraint {
    /// One of these is enough.
    pub any: Vec<Method>,
}

/// A method in a [`Constraint`].
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct Method {
    /// `totp`; Vault has others.
    #[serde(rename = "type")]
    pub kind: String,
    /// Its id.
    pub id: String,
    /// Its name; may be empty.
    pub name: String,
    /// Whether the person types a code.
    pub uses_passcode: bool,
}

/// The body of [`VALIDATE`].
#[derive(Debug, Serialize)]
pub struct Validate {
    /// From the [`Requirement`].
    pub mfa_request_id: Hidden,
    /// One code for each method, by its id or name.
    pub mfa_payload: BTreeMap<String, Vec<Hidden>>,
}

/// The method in which to enrol, or whose factor to remove.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = MfaMethodChoice))]
#[serde(deny_unknown_fields)]
pub struct MethodChoice {
    /// The id or name of a method. Without it the server chooses, if there is an obvious one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub method: Option<String>,
}

/// A code of an authenticator app, or a recovery code.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = MfaCode))]
#[serde(deny_unknown_fields)]
pub struct Code {
    /// The code. Spaces and hyphens are ignored.
    #[cfg_attr(test, schema(value_type = String, format = Password))]
    pub code: Hidden,
}

/// The second factors of an entity.
#[derive(Debug, Default, Deserialize, Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = MfaStatus))]
pub struct Status {
    /// The caller's entity; empty if the token has none, and so cannot have a second factor.
    pub entity_id: String,
    /// The confirmed factors.
    pub factors: Vec<Factor>,
    /// The number of unused recovery codes.
    pub recovery_codes_left: u64,
    /// When this token last proved a second factor, in RFC 3339.
    pub mfa_at: Option<String>,
    /// Until when codes are refused, in RFC 3339.
    pub locked_until: Option<String>,
    /// Whether this token can only enrol.
    pub enrolment_required: bool,
    /// Whether every login of the entity needs a second factor. It is null for a token without an entity.
    pub asked_at_login: Option<bool>,
}

/// A confirmed factor.
#[derive(Debug, Default, Deserialize, Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = MfaFactor))]
pub struct Factor {
    /// The id of its method.
    pub method_id: String,
    /// The name of its method; may be empty.
    pub method_name: String,
    /// When it was set up, in RFC 3339.
    pub created_at: String,
}

/// A new key, which counts once it is confirmed.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = MfaEnrolment))]
pub struct Enrolment {
    /// The id of the method.
    pub method_id: String,
    /// The `otpauth://` URL, for a QR code.
    #[cfg_attr(test, schema(value_type = String, format = Password))]
    pub url: Hidden,
    /// The key in base 32, for typing.
    #[cfg_attr(test, schema(value_type = String, format = Password))]
    pub secret: Hidden,
    /// Until when it can be confirmed, in RFC 3339.
    pub expires_at: String,
}

/// New recovery codes.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = MfaRecoveryCodes))]
pub struct RecoveryCodes {
    /// Each works once. They replace all earlier ones, and are not shown again.
    #[cfg_attr(test, schema(value_type = Vec<String>))]
    pub recovery_codes: Vec<Hidden>,
    /// After a confirmation: whether every login of the entity needs a second factor.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schema(nullable = false))]
    pub asked_at_login: Option<bool>,
}

/// The enforcement that requires a second factor of a person or group.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = MfaEnforcement))]
pub struct Enforcement {
    /// Its path. Deleting that ends the requirement.
    pub path: String,
}

/// An accepted code.
#[derive(Debug, Default, Deserialize, Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = MfaVerified))]
pub struct Verified {
    /// The time of the proof, in RFC 3339.
    pub mfa_at: String,
    /// Whether the code was a recovery code.
    pub used_recovery_code: bool,
    /// The number of unused recovery codes.
    pub recovery_codes_left: u64,
}
