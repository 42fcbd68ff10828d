//! What a proof says, and the checks that it has to pass, in their order (RFC 9449, section 4.3).

use aws_lc_rs::constant_time::verify_slices_are_equal;
use keyward_model::Timestamp;

use crate::object::Object;
use crate::public_key::{Algorithm, PublicKey};
use crate::url::Url;
use crate::{decoded, hashed};

/// The longest proof.
const BYTES_MAX: usize = 4096;
/// Octets of a proof's id.
const ID_BYTES: std::ops::RangeInclusive<usize> = 8..=128;
/// How far the moment in a proof may lie behind the server's clock, and ahead of it. The nonce says how old the proof can be at
/// most; this only finds clocks that are wrong.
const PAST_S: i64 = 300;
const FUTURE_S: i64 = 60;

/// What a proof has to be for.
#[derive(Clone, Copy)]
pub struct Expected<'a> {
    /// The request's method.
    pub method: &'a str,
    /// Where the client sent the request.
    pub url: &'a Url,
    /// The access token that came with it.
    pub token: &'a str,
    /// The thumbprint of the key that the token is bound to, if it is.
    pub jkt: Option<&'a str>,
}

/// What a proof proved: the sender holds the key with this thumbprint.
#[derive(Clone, PartialEq, Eq)]
pub struct Proof {
    /// BASE64URL(SHA-256) of the public key (RFC 7638).
    pub jkt: String,
    /// The proof's id, which its key may use once.
    pub jti: String,
    /// The nonce that the server gave. Whether it did, and when, is for the server to say.
    pub nonce: String,
    /// The second in which the client made it, by its own clock.
    pub iat: i64,
}

/// The first check that a proof did not pass.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Failure {
    /// There is not exactly one, or it is over 4096 octets.
    Field,
    /// It is not three parts in base64url, the first two of them JSON objects without doubles.
    Form,
    /// Its type is not `dpop+jwt`.
    Type,
    /// It is signed by an algorithm that is not accepted, or wants something understood that is not.
    Algorithm,
    /// It has no public key that fits the algorithm, or a private one.
    Key,
    /// The signature is not the key's.
    Signature,
    /// A claim is missing or of another type, or the proof has ended or not begun.
    Claims,
    /// It is for another method.
    Method,
    /// It is for another address.
    Address,
    /// It is for another access token.
    Token,
    /// It has no nonce.
    NoNonce,
    /// Its moment is too far from the server's clock.
    Moment,
    /// The access token is bound to another key.
    OtherKey,
}

impl Failure {
    /// Every failure, in the order of the checks.
    pub const ALL: [Self; 13] = [
        Self::Field,
        Self::Form,
        Self::Type,
        Self::Algorithm,
        Self::Key,
        Self::Signature,
        Self::Claims,
        Self::Method,
        Self::Address,
        Self::Token,
        Self::NoNonce,
        Self::Moment,
        Self::OtherKey,
    ];

    /// The name of the check, for those who run the server. A caller is not told it.
    pub const fn step(self) -> &'static str {
        match self {
            Self::Field => "field",
            Self::Form => "form",
            Self::Type => "typ",
            Self::Algorithm => "alg",
            Self::Key => "jwk",
            Self::Signature => "signature",
            Self::Claims => "claims",
            Self::Method => "htm",
            Self::Address => "htu",
            Self::Token => "ath",
            Self::NoNonce => "nonce",
            Self::Moment => "iat",
            Self::OtherKey => "jkt",
        }
    }
}

/// Checks a proof: the value of the one `DPoP` field of a request. What is cheap comes before the signature.
///
/// A proof that passes may still be an old one: the caller looks at its nonce, and remembers `jkt` and `jti`.
///
/// # Errors
/// The first check that it does not pass.
pub fn verify(proof: &[u8], expected: &Expected<'_>, now: Timestamp) -> Result<Proof, Failure> {
    if proof.len() > BYTES_MAX {
        return Err(Failure::Field);
    }
    let text = std::str::from_utf8(proof).map_err(|_| Failure::Form)?;
    let (signed, signature) = text.rsplit_once('.').ok_or(Failure::Form)?;
    let (header, payload) = signed.split_once('.').ok_or(Failure::Form)?;
    let part = |text: &str| decoded(text).filter(|part| !part.is_empty()).ok_or(Failure::Form);
    let (header, payload, signature) = (part(header)?, part(payload)?, part(signature)?);
    let header = Object::read(&header).ok_or(Failure::Form)?;
    let claims = Object::read(&payload).ok_or(Failure::Form)?;
    if header.text("typ").as_deref() != Some("dpop+jwt") {
        return Err(Failure::Type);
    }
    let algorithm = header.text("alg").and_then(|name| Algorithm::named(&name)).ok_or(Failure::Algorithm)?;
    if header.has("crit") || (header.has("b64") && header.get("b64") != Some(true)) {
        return Err(Failure::Algorithm);
    }
    let jwk = header.get::<Object<'_>>("jwk").ok_or(Failure::Key)?;
    let key = PublicKey::read(&jwk, algorithm).ok_or(Failure::Key)?;
    if !key.signed(signed.as_bytes(), &signature) {
        return Err(Failure::Signature);
    }
    let said = Claims::read(&claims, now).ok_or(Failure::Claims)?;
    if said.htm != expected.method {
        return Err(Failure::Method);
    }
    if Url::parse(&said.htu).as_ref() != Some(expected.url) {
        return Err(Failure::Address);
    }
    verify_slices_are_equal(said.ath.as_bytes(), hashed(expected.token).as_bytes()).map_err(|_| Failure::Token)?;
    let nonce = said.nonce.ok_or(Failure::NoNonce)?;
    let second = now.seconds();
    if said.iat < second.saturating_sub(PAST_S) || said.iat > second.saturating_add(FUTURE_S) {
        return Err(Failure::Moment);
    }
    if expected.jkt.is_some_and(|jkt| jkt != key.thumbprint) {
        return Err(Failure::OtherKey);
    }
    Ok(Proof { jkt: key.thumbprint, jti: said.jti, nonce, iat: said.iat })
}

/// The claims of a proof, with their types.
struct Claims {
    jti: String,
    htm: String,
    htu: String,
    ath: String,
    iat: i64,
    nonce: Option<String>,
}

impl Claims {
    fn read(claims: &Object<'_>, now: Timestamp) -> Option<Self> {
        let nonce = if claims.has("nonce") { Some(claims.text("nonce")?) } else { None };
        // A moment with a fraction is one, too (RFC 7519, section 2).
        let at = |name| if claims.has(name) { claims.get::<f64>(name).map(Some) } else { Some(None) };
        let now_s = now.0 as f64 / 1e9;
        if at("exp")?.is_some_and(|end| end <= now_s) || at("nbf")?.is_some_and(|begin| begin > now_s) {
            return None;
        }
        Some(Self {
            jti: claims.text("jti").filter(|id| ID_BYTES.contains(&id.len()))?,
            htm: claims.text("htm")?,
            htu: claims.text("htu")?,
            ath: claims.text("ath")?,
            iat: claims.get("iat")?,
            nonce,
        })
    }
}

/// Without key, id and nonce: they are a caller's.
impl std::fmt::Debug for Proof {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Proof").field("iat", &self.iat).finish_non_exhaustive()
    }
}

/// Without the token.
impl std::fmt::Debug for Expected<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Expected").field("method", &self.method).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests;
