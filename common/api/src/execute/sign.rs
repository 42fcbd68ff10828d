//! The parameters of a signature. A slot and an egress rule use the same types: a rule fixes those that it sets.

use serde::{Deserialize, Serialize};
use serde_with::skip_serializing_none;

/// How a secret signs a request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "type")]
pub enum Sign {
    /// AWS Signature Version 4.
    #[serde(rename = "aws-v4")]
    AwsV4(AwsV4),
    /// An HMAC in a header.
    #[serde(rename = "hmac")]
    Hmac(Hmac),
}

impl Sign {
    /// The placement that an egress rule must list.
    pub fn placement(&self) -> &'static str {
        match self {
            Self::AwsV4(_) => "sign:aws-v4",
            Self::Hmac(_) => "sign:hmac",
        }
    }
}

/// The scope of an AWS signature. The slot or the rule must give each parameter.
#[skip_serializing_none]
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = AwsSignature))]
pub struct AwsV4 {
    /// The region, such as `eu-west-1`.
    pub region: Option<String>,
    /// The service, such as `s3`.
    pub service: Option<String>,
}

/// The form of an HMAC signature. The slot or the rule must give `header`.
#[skip_serializing_none]
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = HmacSignature))]
pub struct Hmac {
    /// The hash function; SHA-256 by default.
    #[cfg_attr(test, schema(inline))]
    pub algorithm: Option<HmacAlgorithm>,
    /// The header that receives the signature.
    pub header: Option<String>,
    /// The text before the signature, such as `sha256=`. It may contain `{timestamp}`.
    pub prefix: Option<String>,
    /// The encoding of the signature; hexadecimal by default.
    #[cfg_attr(test, schema(inline))]
    pub encoding: Option<SignatureEncoding>,
    /// The signed text, with `{body}`, `{timestamp}`, `{method}`, `{host}`, `{path}`, `{query}`, `{target}` and
    /// `{header:NAME}`; `{body}` by default.
    pub message: Option<String>,
    /// A header that receives the timestamp, in seconds since 1970.
    pub timestamp_header: Option<String>,
    /// How the key is encoded in the secret; by default its text is the key.
    #[cfg_attr(test, schema(inline))]
    pub key_encoding: Option<KeyEncoding>,
}

/// The hash function of an HMAC.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub enum HmacAlgorithm {
    /// SHA-256.
    #[default]
    Sha256,
    /// SHA-384.
    Sha384,
    /// SHA-512.
    Sha512,
}

/// The encoding of a signature.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub enum SignatureEncoding {
    /// Lower-case hexadecimal.
    #[default]
    Hex,
    /// Standard Base64 with padding.
    Base64,
    /// URL-safe Base64 without padding.
    Base64url,
}

/// The encoding of a stored HMAC key.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub enum KeyEncoding {
    /// The text is the key.
    #[default]
    Text,
    /// Hexadecimal.
    Hex,
    /// Standard Base64.
    Base64,
}
