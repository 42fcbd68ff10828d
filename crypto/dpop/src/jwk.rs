//! Parser for public JSON Web Keys (RFC 7517), shared by DPoP proofs, JWT logins and ACME.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;

/// The prefix of an uncompressed point (SEC 1, section 2.3.3).
const UNCOMPRESSED: u8 = 4;

/// The decoded members of a public JWK. The caller decides which curves and sizes to accept.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Jwk {
    /// An RSA key (RFC 7518, section 6.3).
    Rsa {
        /// The modulus, big-endian.
        n: Vec<u8>,
        /// The public exponent, big-endian.
        e: Vec<u8>,
    },
    /// An elliptic curve key (RFC 7518, section 6.2).
    Ec {
        /// The name of the curve.
        curve: String,
        /// The x coordinate.
        x: Vec<u8>,
        /// The y coordinate.
        y: Vec<u8>,
    },
    /// An octet key pair (RFC 8037).
    Okp {
        /// The name of the curve.
        curve: String,
        /// The public key.
        x: Vec<u8>,
    },
}

impl Jwk {
    /// Parses a key. `member` looks up a string member of the JSON object, and `decode` decodes base64url.
    ///
    /// Returns `None` if the key type is unknown, or a required member is missing or malformed.
    pub fn parse(member: impl Fn(&str) -> Option<String>, decode: fn(&str) -> Option<Vec<u8>>) -> Option<Self> {
        let bytes = |name| decode(&member(name)?);
        match member("kty")?.as_str() {
            "RSA" => Some(Self::Rsa { n: bytes("n")?, e: bytes("e")? }),
            "EC" => Some(Self::Ec { curve: member("crv")?, x: bytes("x")?, y: bytes("y")? }),
            "OKP" => Some(Self::Okp { curve: member("crv")?, x: bytes("x")? }),
            _ => None,
        }
    }

    /// Returns the name of the curve and the encoded point, or `None` for an RSA key.
    pub fn point(&self) -> Option<(&str, Vec<u8>)> {
        match self {
            Self::Rsa { .. } => None,
            Self::Ec { curve, x, y } => Some((curve, [&[UNCOMPRESSED], &x[..], &y[..]].concat())),
            Self::Okp { curve, x } => Some((curve, x.clone())),
        }
    }

    /// Whether this is the only encoding of the key, so that it has one thumbprint: numbers have no leading zeros, and
    /// coordinates have the length of a known curve.
    pub fn is_canonical(&self) -> bool {
        match self {
            Self::Rsa { n, e } => [n, e].iter().all(|number| number.first().is_some_and(|first| *first != 0)),
            Self::Ec { curve, x, y } => {
                x.len() == y.len() && matches!((curve.as_str(), x.len()), ("P-256", 32) | ("P-384", 48) | ("P-521", 66))
            }
            Self::Okp { curve, x } => curve == "Ed25519" && x.len() == 32,
        }
    }

    /// Returns the JSON that the thumbprint is computed from (RFC 7638). The curve name must need no escaping.
    pub fn canonical_json(&self) -> String {
        let encode = |bytes: &[u8]| URL_SAFE_NO_PAD.encode(bytes);
        match self {
            Self::Rsa { n, e } => format!(r#"{{"e":"{}","kty":"RSA","n":"{}"}}"#, encode(e), encode(n)),
            Self::Ec { curve, x, y } => {
                format!(r#"{{"crv":"{curve}","kty":"EC","x":"{}","y":"{}"}}"#, encode(x), encode(y))
            }
            Self::Okp { curve, x } => format!(r#"{{"crv":"{curve}","kty":"OKP","x":"{}"}}"#, encode(x)),
        }
    }
}
