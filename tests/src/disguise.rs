//! Finds leaked values in any common form: plain, encoded, escaped or reversed.

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD_NO_PAD, URL_SAFE_NO_PAD};

/// Returns the named encodings of `value`. It should have at least 16 bytes, to avoid chance matches.
pub fn forms(value: &[u8]) -> Vec<(&'static str, Vec<u8>)> {
    let mut forms = all_forms(value);
    forms.sort_by(|left, right| left.1.cmp(&right.1));
    forms.dedup_by(|left, right| left.1 == right.1);
    forms
}

/// Returns the encoding of `value` with this name.
pub fn form(value: &[u8], name: &str) -> Vec<u8> {
    let found = all_forms(value).into_iter().find(|(known, _)| *known == name);
    found.unwrap_or_else(|| panic!("there is no form `{name}`")).1
}

fn all_forms(value: &[u8]) -> Vec<(&'static str, Vec<u8>)> {
    let mut forms = vec![
        ("plain", value.to_vec()),
        ("reversed", value.iter().rev().copied().collect()),
        ("hex", hex::encode(value).into_bytes()),
        ("upper-case hex", hex::encode_upper(value).into_bytes()),
        ("spaced hex", value.iter().map(|byte| format!("{byte:02x}")).collect::<Vec<_>>().join(" ").into_bytes()),
        ("percent-encoded", value.iter().map(|byte| format!("%{byte:02X}")).collect::<String>().into_bytes()),
        ("as a list of numbers", value.iter().map(u8::to_string).collect::<Vec<_>>().join(",").into_bytes()),
        ("as a debugged list", value.iter().map(u8::to_string).collect::<Vec<_>>().join(", ").into_bytes()),
        ("UTF-16", value.iter().flat_map(|byte| [*byte, 0]).collect()),
    ];
    if let Ok(text) = std::str::from_utf8(value) {
        let quoted = serde_json::Value::from(text).to_string();
        forms.push(("escaped for JSON", quoted.trim_matches('"').as_bytes().to_vec()));
        let twice = serde_json::Value::from(quoted).to_string();
        forms.push(("escaped twice", twice.trim_matches(['"', '\\']).as_bytes().to_vec()));
        let codes: String = text.encode_utf16().map(|unit| format!("\\u{unit:04x}")).collect();
        forms.push(("as escapes", codes.into_bytes()));
        forms.push(("escaped by Rust", text.escape_debug().to_string().into_bytes()));
    }
    for before in 0..3_usize {
        // Preceding bytes shift a value's base64, so omit the characters that depend on its neighbours.
        let mut shifted = vec![0; before];
        shifted.extend_from_slice(value);
        let (skip, keep) = ([0, 2, 3][before], shifted.len() / 3 * 4);
        for (name, engine) in [("base64", &STANDARD_NO_PAD), ("base64url", &URL_SAFE_NO_PAD)] {
            let text = engine.encode(&shifted);
            forms.push((name, text.as_bytes()[skip..keep].to_vec()));
        }
    }
    forms
}

/// Searches for many values in all their encodings at once.
pub struct Finder {
    needles: Vec<(String, &'static str, Vec<u8>)>,
    /// Needles by the hash of their first eight bytes.
    by_start: Vec<Vec<usize>>,
    /// Whether a hash has needles. Unoptimised code reads this much faster than `by_start`.
    is_used: Vec<bool>,
}

impl Finder {
    /// Creates a finder for these named values.
    pub fn new<'a>(values: impl IntoIterator<Item = (&'a str, &'a [u8])>) -> Self {
        let hashes = HASHES as usize;
        let mut finder = Self { needles: Vec::new(), by_start: vec![Vec::new(); hashes], is_used: vec![false; hashes] };
        for (name, value) in values {
            for (form, bytes) in forms(value) {
                let start = bytes.first_chunk().unwrap_or_else(|| panic!("{name}: too short to be looked for"));
                let hash = (u64::from_be_bytes(*start) % HASHES) as usize;
                finder.by_start[hash].push(finder.needles.len());
                finder.is_used[hash] = true;
                finder.needles.push((name.to_owned(), form, bytes));
            }
        }
        finder
    }

    /// Returns the name and encoding of each value found in `hay`.
    pub fn find(&self, hay: &[u8]) -> Vec<String> {
        let mut found = std::collections::BTreeSet::new();
        for (number, chunk) in hay.chunks(CHUNK).enumerate() {
            if chunk == &ZEROES[..chunk.len()] {
                continue; // preallocated files are mostly zeroes
            }
            // The window holds the eight bytes before `next`. This loop calls no function for most bytes.
            let (first, is_used) = (number * CHUNK, self.is_used.as_slice());
            let (mut window, mut next, end) = (0_u64, first, hay.len().min(first + chunk.len() + 7));
            while next < end {
                window = window << 8 | hay[next] as u64;
                next += 1;
                let hash = (window % HASHES) as usize;
                if !is_used[hash] || next < first + 8 {
                    continue;
                }
                for index in &self.by_start[hash] {
                    let (name, form, bytes) = &self.needles[*index];
                    if hay[next - 8..].starts_with(bytes) {
                        found.insert(format!("{name} ({form})"));
                    }
                }
            }
        }
        found.into_iter().collect()
    }
}

const CHUNK: usize = 4096;
const ZEROES: [u8; CHUNK] = [0; CHUNK];
/// A prime, so that the remainder depends on all eight bytes.
const HASHES: u64 = 65_521;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_encoded_values() {
        let value = b"canary-\"quoted\"-0123456789";
        let text = std::str::from_utf8(value).unwrap();
        let doubly = serde_json::to_string(&serde_json::to_string(text).unwrap()).unwrap();
        let hays = [
            STANDARD_NO_PAD.encode([b"x", &value[..]].concat()),
            STANDARD_NO_PAD.encode([b"xy", &value[..], b"z"].concat()),
            URL_SAFE_NO_PAD.encode([&value[..], b"zzz"].concat()),
            hex::encode([b"..", &value[..]].concat()),
            format!("{text:?}"),
            format!("{:?}", &value[..]),
            doubly,
        ];
        let finder = Finder::new([("it", &value[..])]);
        for hay in hays {
            let far = [&[0; 4090][..], hay.as_bytes(), &[0; 5000]].concat();
            assert!(!finder.find(&far).is_empty(), "{hay}");
        }
        assert!(finder.find(b"canary-quoted-0123456789").is_empty());
    }
}
