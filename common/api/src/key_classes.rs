//! Corrections of which keys count as credentials.

use serde::{Deserialize, Serialize};

/// The class of all keys with one name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub enum KeyClass {
    /// Its values are credentials.
    Credential,
    /// Its values are settings, unless they contain a password or a private key.
    Setting,
    /// The built-in rules decide.
    Automatic,
}

impl KeyClass {
    /// Its name in the API.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Credential => "credential",
            Self::Setting => "setting",
            Self::Automatic => "automatic",
        }
    }
}

/// A correction to make.
#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct KeyClassRequest {
    /// The name of a key, in upper or lower case, without a path or a pattern.
    pub name: String,
    /// Its class in every secret of the tenant.
    pub class: KeyClass,
}

/// The corrections of the tenant.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct KeyCorrections {
    /// One for each name that the built-in rules do not decide.
    pub corrections: Vec<KeyCorrection>,
}

/// A correction in force.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct KeyCorrection {
    /// The name of the key, in upper case.
    pub name: String,
    /// Its class.
    pub class: KeyClass,
    /// The display name of the token that made the correction.
    pub set_by: String,
    /// The time of the correction.
    #[cfg_attr(test, schema(format = DateTime))]
    pub set_at: String,
}
