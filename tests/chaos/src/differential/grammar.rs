//! Draws sequences of calls from a grammar. tests/compat/calls.toml describes its format.

use std::collections::BTreeMap;

use aws_lc_rs::signature::{Ed25519KeyPair, KeyPair as _};
use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use keyward_tests::replay::Step;
use keyward_tests::suite::SeededRng;
use serde::Deserialize;
use serde_json::Value;

/// A word that is nested deeper contains itself.
const DEPTH_MAX: usize = 20;
/// The DER of an Ed25519 public key, up to the key (RFC 8410).
const PUBLIC_KEY_PREFIX: &[u8] = b"\x30\x2a\x30\x05\x06\x03\x2b\x65\x70\x03\x21\x00";

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Grammar {
    setup: Vec<String>,
    length: usize,
    words: BTreeMap<String, Vec<String>>,
}

/// The choices for one call.
struct Draw<'a> {
    words: &'a BTreeMap<String, Vec<String>>,
    rng: &'a mut SeededRng,
    /// The values of the words that begin with a capital.
    fixed: BTreeMap<String, String>,
}

impl Grammar {
    /// The calls of the setup, and then `length` random ones.
    pub(super) fn sequence(&self, seed: u64) -> Result<Vec<Step>, String> {
        let mut rng = SeededRng::seeded(seed);
        let key = Ed25519KeyPair::from_seed_unchecked(&[7; 32]).unwrap();
        let der = STANDARD.encode([PUBLIC_KEY_PREFIX, key.public_key().as_ref()].concat());
        let pem = format!(r"-----BEGIN PUBLIC KEY-----\n{der}\n-----END PUBLIC KEY-----\n");
        let lines = self.setup.iter().map(String::as_str).chain(std::iter::repeat_n("<call>", self.length));
        let draw = |line| {
            let fixed = BTreeMap::from([("Issuer_key".to_owned(), pem.clone())]);
            let line = Draw { words: &self.words, rng: &mut rng, fixed }.expand(line, 0)?;
            step(&line, &key).map_err(|why| format!("{why}: {line}"))
        };
        lines.map(draw).collect()
    }
}

impl Draw<'_> {
    fn expand(&mut self, text: &str, depth: usize) -> Result<String, String> {
        if depth > DEPTH_MAX {
            return Err(format!("a word contains itself: {text}"));
        }
        let (mut out, mut rest) = (String::new(), text);
        while let Some((before, after)) = rest.split_once('<') {
            let (word, after) = after.split_once('>').ok_or_else(|| format!("a `>` is missing: {text}"))?;
            let (name, counts) = match (word.strip_suffix('*'), word.strip_suffix('+')) {
                (Some(name), _) => (name, &[0, 1, 1, 2, 3][..]),
                (_, Some(name)) => (name, &[1, 2, 2, 3, 4][..]),
                _ => (word, &[1][..]),
            };
            let values = (0..*self.pick(counts)).map(|_| self.word(name, depth)).collect::<Result<Vec<_>, _>>()?;
            out.extend([before, &values.join(", ")]);
            rest = after;
        }
        Ok(out + rest)
    }

    fn word(&mut self, name: &str, depth: usize) -> Result<String, String> {
        if let Some(value) = self.fixed.get(name) {
            return Ok(value.clone());
        }
        let choices = self.words.get(&name.to_lowercase()).filter(|choices| !choices.is_empty());
        let choice = self.pick(choices.ok_or_else(|| format!("the grammar has no word `{name}`"))?);
        let value = self.expand(choice, depth + 1)?;
        if name.starts_with(char::is_uppercase) {
            self.fixed.insert(name.to_owned(), value.clone());
        }
        Ok(value)
    }

    fn pick<'c, T>(&mut self, choices: &'c [T]) -> &'c T {
        &choices[self.rng.below(choices.len() as u64) as usize]
    }
}

/// Reads `CALLER[,wrap] METHOD PATH [BODY] [| VARIABLE=PLACE …]`.
fn step(line: &str, key: &Ed25519KeyPair) -> Result<Step, String> {
    let (call, captures) = line.split_once(" | ").unwrap_or((line, ""));
    let mut parts = call.splitn(4, ' ');
    let [caller, method, path, body] = [(); 4].map(|()| parts.next().unwrap_or_default());
    if path.is_empty() {
        return Err("expected a caller, a method and a path".into());
    }
    let mut step = Step { method: method.into(), path: path.into(), raw_path: true, ..Step::default() };
    let caller = caller.strip_suffix(",wrap").map_or(caller, |caller| {
        step.headers.insert("X-Vault-Wrap-TTL".into(), "10m".into());
        caller
    });
    step.token = match caller {
        "root" => None,
        "none" => Some(String::new()),
        variable => Some(format!("${{{variable}}}")),
    };
    if method == "PATCH" {
        step.headers.insert("Content-Type".into(), "application/merge-patch+json".into());
    }
    if !body.is_empty() {
        // A list of no members leaves its comma behind.
        let mut body: Value = serde_json::from_str(&body.replace(", }", "}")).map_err(|error| error.to_string())?;
        if let Some(claims) = body.get_mut("jwt").filter(|claims| claims.is_object()) {
            *claims = signed(claims, key).into();
        }
        step.body = Some(body);
    }
    for capture in captures.split_whitespace() {
        let (name, place) = capture.split_once('=').ok_or("expected `VARIABLE=PLACE`")?;
        step.capture.insert(name.into(), place.into());
    }
    Ok(step)
}

fn signed(claims: &Value, key: &Ed25519KeyPair) -> String {
    let text = [r#"{"alg":"EdDSA"}"#, &claims.to_string()].map(|part| URL_SAFE_NO_PAD.encode(part)).join(".");
    format!("{text}.{}", URL_SAFE_NO_PAD.encode(key.sign(text.as_bytes())))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_built_in_grammar_gives_valid_calls_that_depend_only_on_the_seed() {
        let grammar: Grammar = toml::from_str(include_str!("../../../compat/calls.toml")).unwrap();
        let texts: Vec<_> = (0..30).map(|seed| format!("{:?}", grammar.sequence(seed).unwrap())).collect();
        assert_eq!(texts[3], format!("{:?}", grammar.sequence(3).unwrap()));
        assert_ne!(texts[3], texts[4]);
    }
}
