//! The parameters of a signature, as a rule fixes them and as a slot gives them.

use serde::{Deserialize, Serialize};

/// The parameters of a signature. A slot may leave out those that its rule has, and cannot change them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Signing {
    /// The kind of signature. A rule needs none: its placement names it.
    #[serde(rename = "type", skip_serializing_if = "Option::is_none")]
    pub kind: Option<SigningType>,
    /// `aws-v4`: the region.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub region: Option<String>,
    /// `aws-v4`: the service, such as `s3`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub service: Option<String>,
    /// `hmac`: the hash function.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub algorithm: Option<HmacAlgorithm>,
    /// `hmac`: the header that gets the signature.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub header: Option<String>,
    /// `hmac`: the text before the signature in that header.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub prefix: Option<String>,
    /// `hmac`: the encoding of the signature.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub encoding: Option<SignatureEncoding>,
    /// `hmac`: a template of the signed text.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub message: Option<String>,
    /// `hmac`: a header that gets the time of the signature.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub timestamp_header: Option<String>,
}

/// A kind of signature.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum SigningType {
    /// AWS Signature Version 4.
    AwsV4,
    /// An HMAC in a header.
    Hmac,
}

/// The hash function of an HMAC.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum HmacAlgorithm {
    /// SHA-256.
    #[default]
    Sha256,
    /// SHA-384.
    Sha384,
    /// SHA-512.
    Sha512,
}

/// The encoding of an HMAC.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum SignatureEncoding {
    /// Hexadecimal, in lower case.
    #[default]
    Hex,
    /// Base64 with padding.
    Base64,
    /// Base64 for URLs, without padding.
    Base64url,
}
