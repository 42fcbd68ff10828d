//! Key pairs: their generation, their public JWK (RFC 7517), and signatures (RFC 7515).

use std::sync::{Arc, OnceLock};

use aws_lc_rs::encoding::AsDer as _;
use aws_lc_rs::rand::SystemRandom;
use aws_lc_rs::rsa::{KeyPairComponents, KeySize, PublicKeyComponents};
use aws_lc_rs::signature::{
    self as lc, EcdsaKeyPair, EcdsaSigningAlgorithm, Ed25519KeyPair, KeyPair as _, RsaEncoding, RsaKeyPair,
};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use keyward_api::Hidden;
use keyward_api::import::content::Jwk;
use keyward_core::error::Refusal;
use keyward_core::runtime::app::App;
use keyward_core::runtime::shared_limit::Permits;
use keyward_core::runtime::state::{FromApp, NodeState};
use keyward_model::{Id, SecretBytes};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use x509_parser::prelude::FromDer as _;
use x509_parser::public_key::RSAPublicKey;

pub(super) const ALGORITHMS: [&str; 7] = ["RS256", "RS384", "RS512", "ES256", "ES384", "ES512", "EdDSA"];

/// A private key with its public JWK.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Pair {
    pub(super) public: Value,
    /// PKCS #8 in base64url.
    private: Hidden,
    #[serde(skip)]
    parsed: OnceLock<Option<Arc<PrivateKey>>>,
}

enum PrivateKey {
    Rsa(RsaKeyPair),
    Ecdsa(EcdsaKeyPair),
    Ed25519(Ed25519KeyPair),
}

/// One key is generated at a time, since RSA takes a core for a noticeable time.
struct Generations(Permits);

impl Pair {
    /// Generates a pair for one of [`ALGORITHMS`], on a blocking thread.
    pub(super) async fn generate(app: &App, algorithm: &str) -> Result<Self, Refusal> {
        let id = Id::random(app.barrier.entropy()).to_uuid();
        let algorithm = algorithm.to_owned();
        let permit = app.state::<Generations>().0.acquire().await;
        let generated = tokio::task::spawn_blocking(move || {
            let _permit = permit;
            let key = match curve(&algorithm) {
                Some((_, curve)) => PrivateKey::Ecdsa(EcdsaKeyPair::generate(curve).ok()?),
                None if algorithm == "EdDSA" => PrivateKey::Ed25519(Ed25519KeyPair::generate().ok()?),
                None => PrivateKey::Rsa(RsaKeyPair::generate(KeySize::Rsa2048).ok()?),
            };
            Self::new(&key, &algorithm, &id)
        });
        generated.await.ok().flatten().ok_or_else(|| Refusal::internal("a signing key could not be generated"))
    }

    /// Reads a private JWK.
    pub(super) fn from_jwk(jwk: &Jwk, algorithm: &str) -> Option<Self> {
        let members = ["n", "e", "d", "p", "q", "dp", "dq", "qi", "x", "y"].map(|name| jwk.get(name).and_then(decode));
        let [n, e, d, p, q, dp, dq, qi, x, y] =
            members.each_ref().map(|member| member.as_ref().map(|bytes| bytes.expose().as_slice()));
        let key = match curve(algorithm) {
            Some((_, curve)) => {
                let point = [&[4_u8][..], x?, y?].concat();
                PrivateKey::Ecdsa(EcdsaKeyPair::from_private_key_and_public_key(curve, d?, &point).ok()?)
            }
            None if algorithm == "EdDSA" => PrivateKey::Ed25519(Ed25519KeyPair::from_seed_and_public_key(d?, x?).ok()?),
            None => {
                let public_key = PublicKeyComponents { n: n?, e: e? };
                let parts = KeyPairComponents { public_key, d: d?, p: p?, q: q?, dP: dp?, dQ: dq?, qInv: qi? };
                PrivateKey::Rsa(RsaKeyPair::from_components(&parts).ok()?)
            }
        };
        Self::new(&key, algorithm, jwk.get("kid")?.expose())
    }

    fn new(key: &PrivateKey, algorithm: &str, id: &str) -> Option<Self> {
        let (mut public, private) = match key {
            PrivateKey::Rsa(key) => {
                let (_, numbers) = RSAPublicKey::from_der(key.public_key().as_ref()).ok()?;
                let [n, e] = [numbers.modulus, numbers.exponent]
                    .map(|number| encode(number.strip_prefix(&[0_u8]).unwrap_or(number)));
                (json!({ "kty": "RSA", "n": n, "e": e }), encode(key.as_der().ok()?.as_ref()))
            }
            PrivateKey::Ecdsa(key) => {
                let point: &[u8] = key.public_key().as_ref();
                let (x, y) = point.get(1..)?.split_at(point.len() / 2);
                let public = json!({ "kty": "EC", "crv": curve(algorithm)?.0, "x": encode(x), "y": encode(y) });
                (public, encode(key.to_pkcs8v1().ok()?.as_ref()))
            }
            PrivateKey::Ed25519(key) => {
                let public = json!({ "kty": "OKP", "crv": "Ed25519", "x": encode(key.public_key().as_ref()) });
                (public, encode(key.to_pkcs8().ok()?.as_ref()))
            }
        };

        public["use"] = "sig".into();
        public["alg"] = algorithm.into();
        public["kid"] = id.into();
        Some(Self { public, private: Hidden::new(private), parsed: OnceLock::new() })
    }

    /// Returns a token in compact form; `None` if the stored key is damaged.
    pub(super) fn sign(&self, claims: &Value) -> Option<String> {
        let algorithm = self.public["alg"].as_str()?;
        let key = self.parsed.get_or_init(|| self.parse(algorithm).map(Arc::new)).as_deref()?;
        let header = json!({ "alg": algorithm, "kid": self.public["kid"] });
        let signed = [&header, claims].map(|part| encode(part.to_string().as_bytes())).join(".");
        let signature = match key {
            PrivateKey::Rsa(key) => {
                let padding: &'static dyn RsaEncoding = match algorithm {
                    "RS384" => &lc::RSA_PKCS1_SHA384,
                    "RS512" => &lc::RSA_PKCS1_SHA512,
                    _ => &lc::RSA_PKCS1_SHA256,
                };
                let mut signature = vec![0; key.public_modulus_len()];
                key.sign(padding, &SystemRandom::new(), signed.as_bytes(), &mut signature).ok()?;
                encode(&signature)
            }
            PrivateKey::Ecdsa(key) => encode(key.sign(&SystemRandom::new(), signed.as_bytes()).ok()?.as_ref()),
            PrivateKey::Ed25519(key) => encode(key.try_sign(signed.as_bytes()).ok()?.as_ref()),
        };
        Some(format!("{signed}.{signature}"))
    }

    fn parse(&self, algorithm: &str) -> Option<PrivateKey> {
        let der = decode(&self.private)?;
        match curve(algorithm) {
            Some((_, curve)) => EcdsaKeyPair::from_pkcs8(curve, der.expose()).ok().map(PrivateKey::Ecdsa),
            None if algorithm == "EdDSA" => Ed25519KeyPair::from_pkcs8(der.expose()).ok().map(PrivateKey::Ed25519),
            None => RsaKeyPair::from_pkcs8(der.expose()).ok().map(PrivateKey::Rsa),
        }
    }
}

impl FromApp for Generations {
    fn from_app(app: &App) -> Self {
        Self(Permits::new(app, "identity token keys", 1))
    }
}

impl NodeState for Generations {}

fn curve(algorithm: &str) -> Option<(&'static str, &'static EcdsaSigningAlgorithm)> {
    match algorithm {
        "ES256" => Some(("P-256", &lc::ECDSA_P256_SHA256_FIXED_SIGNING)),
        "ES384" => Some(("P-384", &lc::ECDSA_P384_SHA384_FIXED_SIGNING)),
        "ES512" => Some(("P-521", &lc::ECDSA_P521_SHA512_FIXED_SIGNING)),
        _ => None,
    }
}

fn encode(bytes: &[u8]) -> String {
    URL_SAFE_NO_PAD.encode(bytes)
}

fn decode(text: &Hidden) -> Option<SecretBytes> {
    URL_SAFE_NO_PAD.decode(text.expose()).ok().map(SecretBytes::new)
}
