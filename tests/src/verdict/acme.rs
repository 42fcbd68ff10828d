//! As much of an ACME client as shows whether a binding key or an account works.

use aws_lc_rs::hmac;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use rcgen::{KeyPair, PKCS_ED25519, SigningKey as _};
use serde_json::{Value, json};

use super::{Api, Failure, Outcome, Request, text};

pub(super) struct Client {
    mount: String,
    /// The response to `new-eab`.
    binding: Value,
    key: KeyPair,
    account: Option<String>,
}

/// The address that requests name in their signatures. Nothing connects to it.
pub(super) fn url(path: &str) -> String {
    format!("http://127.0.0.1/v1/{path}")
}

impl Client {
    pub(super) fn new(api: &mut dyn Api, token: &str, mount: String) -> Outcome<Self> {
        let binding = Request::post(token, format!("{mount}/acme/new-eab"), json!({})).send(api)?["data"].take();
        Ok(Self { mount, binding, key: KeyPair::generate_for(&PKCS_ED25519).unwrap(), account: None })
    }

    /// Registers the account, or orders a certificate if that is done.
    pub(super) fn advance(&mut self, api: &mut dyn Api) -> Outcome {
        if let Some(account) = &self.account {
            let order = json!({ "identifiers": [{ "type": "dns", "value": "web.test" }] });
            return self.post(api, "new-order", json!({ "kid": account }), &order).map(drop);
        }
        let jwk = json!({ "kty": "OKP", "crv": "Ed25519", "x": URL_SAFE_NO_PAD.encode(self.key.public_key_raw()) });
        let key = hmac::Key::new(hmac::HMAC_SHA256, &URL_SAFE_NO_PAD.decode(text(&self.binding["key"])).unwrap());
        let address = url(&format!("{}/acme/new-account", self.mount));
        let header = json!({ "alg": "HS256", "kid": self.binding["id"], "url": address });
        let binding = signed(&header, &jwk, |input| hmac::sign(&key, input).as_ref().to_vec());
        let account =
            self.post(api, "new-account", json!({ "jwk": jwk }), &json!({ "externalAccountBinding": binding }))?;
        self.account = Some(text(&account["orders"]).replace("/orders", ""));
        Ok(())
    }

    fn post(&self, api: &mut dyn Api, route: &str, mut header: Value, payload: &Value) -> Outcome<Value> {
        let path = format!("{}/acme/{route}", self.mount);
        header["alg"] = json!("EdDSA");
        header["url"] = json!(url(&path));
        // A nonce does not outlast its leader, and that refusal says nothing about the key.
        for _ in 0..3 {
            let nonce = api.send(&Request::get("", format!("{}/acme/new-nonce", self.mount)));
            header["nonce"] = json!(nonce.ok_or(Failure::Unanswered)?.header("replay-nonce"));
            let body = signed(&header, payload, |input| self.key.sign(input).unwrap());
            match Request::post("", &path, body).with("Content-Type", "application/jose+json").send(api) {
                Err(Failure::Refused(cause)) if cause.contains("badNonce") => {}
                result => return result,
            }
        }
        Err(Failure::Unanswered)
    }
}

fn signed(header: &Value, payload: &Value, sign: impl FnOnce(&[u8]) -> Vec<u8>) -> Value {
    let protected = URL_SAFE_NO_PAD.encode(header.to_string());
    let payload = URL_SAFE_NO_PAD.encode(payload.to_string());
    let signature = URL_SAFE_NO_PAD.encode(sign(format!("{protected}.{payload}").as_bytes()));
    json!({ "protected": protected, "payload": payload, "signature": signature })
}
