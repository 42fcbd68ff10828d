//! Seeds for ACME's signed requests, keys and identifiers.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde_json::json;

pub(crate) fn corpus() -> Vec<Vec<u8>> {
    let key = json!({ "kty": "RSA", "e": "AQAB", "n": URL_SAFE_NO_PAD.encode([0xc5_u8; 256]) });
    let header = URL_SAFE_NO_PAD.encode(json!({ "alg": "RS256", "jwk": key }).to_string());
    let request = json!({ "protected": header, "payload": "e30", "signature": "AAAA" });
    let order =
        json!({ "identifiers": [{ "type": "dns", "value": "*.xn--caf-dma.test" }, { "type": "ip", "value": "::1" }] });
    [key, request, order].map(|seed| seed.to_string().into_bytes()).into()
}
