//! One version of a key: its material, generation and HMAC.

mod encrypt;
pub(crate) mod export;
mod import;
pub(crate) mod sign;

use std::fmt;
use std::sync::{Arc, OnceLock};

use aws_lc_rs::aead::LessSafeKey;
use aws_lc_rs::hkdf;
use aws_lc_rs::signature::{EcdsaKeyPair, Ed25519KeyPair};
use keyward_model::{Entropy, SecretBytes, Timestamp};
use serde::{Deserialize, Serialize};
use subtle::ConstantTimeEq;
use zeroize::{Zeroize, ZeroizeOnDrop};

use crate::error::{KeyError, Result};
use crate::key_type::{Curve, Family, HMAC_KEY_SIZES};
use crate::text::{self, BASE64};
use crate::{HashAlgorithm, Kdf, KeyType, Parameters, Versioned, decode_base64, ecdsa, rsa_key};

/// The scheme of convergent encryption that new versions use.
pub(crate) const CONVERGENT_VERSION: u8 = 3;

/// One version of a key. It serializes with any serde format, for an encrypted row; keep the value to save parsing.
///
/// An empty `context` or `associated_data` is the same as none. Keys that are not derived ignore the context.
#[derive(Clone, Serialize, Deserialize)]
pub struct KeyVersion {
    pub(crate) parameters: Parameters,
    pub(crate) created: Timestamp,
    pub(crate) material: Material,
    /// Empty in a key of type `hmac`, and in versions from before Vault had HMACs.
    #[serde(with = "serde_bytes")]
    pub(crate) hmac_key: Vec<u8>,
    /// 0 unless the key is convergent.
    pub(crate) convergent_version: u8,
    /// Set in the convergent versions that Keyward generates. Vault computes the nonce from the plaintext alone, and
    /// its versions keep doing so, since their stored ciphertexts must still compare equal.
    pub(crate) nonce_covers_associated_data: bool,
    /// DER certificates that Vault stored with the version.
    pub(crate) certificates: Vec<Vec<u8>>,
    #[serde(skip)]
    parsed: Arc<Parsed>,
}

/// | family | `private` | `public` |
/// |---|---|---|
/// | AEAD, HMAC | the key | empty |
/// | Ed25519 | seed and public key | 32 bytes |
/// | ECDSA | the scalar | uncompressed point |
/// | RSA | PKCS #8 | SubjectPublicKeyInfo |
///
/// `private` is empty if only a public key was imported.
#[derive(Clone, Serialize, Deserialize, Zeroize, ZeroizeOnDrop)]
pub(crate) struct Material {
    #[serde(with = "serde_bytes")]
    pub(crate) private: Vec<u8>,
    #[serde(with = "serde_bytes")]
    pub(crate) public: Vec<u8>,
}

/// The material as the libraries hold it, prepared at first use.
#[derive(Default)]
struct Parsed {
    aead: OnceLock<Result<LessSafeKey>>,
    ecdsa: OnceLock<Result<EcdsaKeyPair>>,
    ed25519: OnceLock<Result<Ed25519KeyPair>>,
    rsa: OnceLock<Result<rsa_key::Private>>,
}

impl Material {
    /// A key of an AEAD or of type `hmac`.
    pub(crate) fn symmetric(key_type: KeyType, key: &[u8]) -> Result<Self> {
        let valid = match key_type.family() {
            Family::Aead { key_bytes } => key.len() == key_bytes,
            _ => HMAC_KEY_SIZES.contains(&key.len()),
        };
        if !valid {
            return Err(KeyError::failed(format!("invalid key size {} bytes for key type {key_type}", key.len())));
        }
        Ok(Self { private: key.to_vec(), public: Vec::new() })
    }

    pub(crate) fn ed25519(seed: &[u8]) -> Result<Self> {
        let key = ed25519_dalek::SigningKey::try_from(seed)
            .map_err(|_| KeyError::failed("the Ed25519 private key does not have 32 bytes"))?;
        Ok(Self { private: key.to_keypair_bytes().to_vec(), public: key.verifying_key().to_bytes().to_vec() })
    }

    pub(crate) fn ed25519_public(public: &[u8]) -> Result<Self> {
        ed25519_dalek::VerifyingKey::try_from(public)
            .map_err(|_| KeyError::failed("the Ed25519 public key is not a point on the curve"))?;
        Ok(Self { private: Vec::new(), public: public.to_vec() })
    }
}

impl KeyVersion {
    /// Generates a version. RSA and ECDSA keys take their randomness from AWS-LC, which accepts no other source.
    pub fn generate(parameters: Parameters, now: Timestamp, entropy: &dyn Entropy) -> Result<Self> {
        let key_type = parameters.key_type;
        let material = match key_type.family() {
            Family::Aead { key_bytes } => Material::symmetric(key_type, random(key_bytes, entropy).expose())?,
            Family::Hmac if !HMAC_KEY_SIZES.contains(&parameters.key_size) => {
                return Err(KeyError::failed("invalid key size for HMAC key, must be between 32 and 512 bytes"));
            }
            Family::Hmac => Material::symmetric(key_type, random(parameters.key_size, entropy).expose())?,
            Family::Ed25519 => Material::ed25519(random(32, entropy).expose())?,
            Family::Ecdsa(curve) => ecdsa::generate(curve)?,
            Family::Rsa { bits } => rsa_key::generate(bits)?,
        };
        let mut version = Self::with_new_hmac_key(parameters, material, now, entropy);
        version.nonce_covers_associated_data = parameters.convergent;
        Ok(version)
    }

    pub(crate) fn new(mut parameters: Parameters, material: Material, created: Timestamp) -> Self {
        if parameters.key_type == KeyType::Hmac {
            parameters.key_size = material.private.len();
        }
        Self {
            parameters,
            created,
            material,
            hmac_key: Vec::new(),
            convergent_version: if parameters.convergent { CONVERGENT_VERSION } else { 0 },
            nonce_covers_associated_data: false,
            certificates: Vec::new(),
            parsed: Arc::default(),
        }
    }

    fn with_new_hmac_key(parameters: Parameters, material: Material, now: Timestamp, entropy: &dyn Entropy) -> Self {
        let mut version = Self::new(parameters, material, now);
        if parameters.key_type != KeyType::Hmac {
            version.hmac_key = vec![0; 32];
            entropy.fill(&mut version.hmac_key);
        }
        version
    }

    /// The key's parameters. After the import of an `hmac` key they hold its size.
    pub fn parameters(&self) -> Parameters {
        self.parameters
    }

    /// The time of generation or import.
    pub fn created(&self) -> Timestamp {
        self.created
    }

    /// The scheme of a convergent key. Version 1 neither encrypts nor decrypts here, 2 only decrypts, 3 does both.
    pub fn convergent_version(&self) -> Option<u8> {
        self.parameters.convergent.then_some(self.convergent_version)
    }

    /// False if only a public key was imported.
    pub fn has_private_key(&self) -> bool {
        !self.material.private.is_empty()
    }

    /// Whether both versions hold the same key, or the same public key.
    pub fn is_same_key(&self, other: &Self) -> bool {
        let ours = &self.material;
        let theirs = &other.material;
        self.parameters == other.parameters
            && ours.public == theirs.public
            && (!ours.public.is_empty() || bool::from(ours.private.ct_eq(&theirs.private)))
    }

    /// Returns `vault:v<version>:<HMAC>`. Keys of every type have an HMAC key.
    pub fn hmac(&self, version: u32, algorithm: HashAlgorithm, input: &[u8]) -> Result<String> {
        Ok(text::versioned(version, &algorithm.hmac(self.hmac_key()?, input)?, &BASE64))
    }

    /// Compares an HMAC in constant time.
    pub fn verify_hmac(&self, hmac: Versioned<'_>, algorithm: HashAlgorithm, input: &[u8]) -> Result<bool> {
        let given = decode_base64(hmac.encoded)
            .map_err(|error| KeyError::invalid(format!("unable to decode verification HMAC as base64: {error}")))?;
        Ok(algorithm.hmac(self.hmac_key()?, input)?.ct_eq(&given).into())
    }

    pub(crate) fn hmac_key(&self) -> Result<&[u8]> {
        match self.parameters.key_type {
            KeyType::Hmac => Ok(&self.material.private),
            _ if self.hmac_key.is_empty() => Err(KeyError::invalid("no HMAC key exists for that key version")),
            _ => Ok(&self.hmac_key),
        }
    }

    /// Derives `length` bytes from the key and the context.
    fn derive(&self, kdf: Kdf, context: &[u8], length: usize) -> Result<SecretBytes> {
        if context.is_empty() {
            return Err(KeyError::invalid(crate::error::MISSING_CONTEXT));
        }

        let key = &self.material.private;
        match kdf {
            Kdf::HkdfSha256 => {
                let mut derived = SecretBytes::new(vec![0; length]);
                hkdf::Salt::new(hkdf::HKDF_SHA256, &[])
                    .extract(key)
                    .expand(&[context], Length(length))
                    .and_then(|output| output.fill(derived.expose_mut()))
                    .map_err(|_| KeyError::invalid("could not derive a key from this context"))?;
                Ok(derived)
            }
            Kdf::HmacSha256Counter if length == 32 => {
                let input = [&0_u32.to_be_bytes(), context, &256_u32.to_be_bytes()].concat();
                HashAlgorithm::Sha256.hmac(key, &input).map(SecretBytes::new)
            }
            Kdf::HmacSha256Counter => Err(KeyError::failed(
                "the key's derivation function, hmac-sha256-counter, does not support this operation: create a new key",
            )),
        }
    }

    fn ecdsa(&self, curve: Curve) -> Result<&EcdsaKeyPair> {
        once(&self.parsed.ecdsa, || ecdsa::parse(curve, &self.material))
    }

    fn rsa(&self) -> Result<&rsa_key::Private> {
        once(&self.parsed.rsa, || rsa_key::Private::parse(&self.material.private))
    }
}

impl Drop for KeyVersion {
    fn drop(&mut self) {
        self.hmac_key.zeroize();
    }
}

impl fmt::Debug for KeyVersion {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("KeyVersion").field("parameters", &self.parameters).finish_non_exhaustive()
    }
}

/// The output length of HKDF.
struct Length(usize);

impl hkdf::KeyType for Length {
    fn len(&self) -> usize {
        self.0
    }
}

fn once<T>(cell: &OnceLock<Result<T>>, parse: impl FnOnce() -> Result<T>) -> Result<&T> {
    cell.get_or_init(parse).as_ref().map_err(Clone::clone)
}

fn random(length: usize, entropy: &dyn Entropy) -> SecretBytes {
    let mut bytes = SecretBytes::new(vec![0; length]);
    entropy.fill(bytes.expose_mut());
    bytes
}
