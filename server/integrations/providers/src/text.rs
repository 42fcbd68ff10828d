//! Encodings of text files, and JSON that holds secrets.

use keyward_model::SecretBytes;
use serde::Serialize;

/// Encodes `text` with the encoding and byte order mark of the file `original`.
pub(crate) fn encode_like(original: &[u8], text: &str) -> SecretBytes {
    let unit: fn(u16) -> [u8; 2] = match original {
        [0xff, 0xfe, ..] => u16::to_le_bytes,
        [0xfe, 0xff, ..] => u16::to_be_bytes,
        [0xef, 0xbb, 0xbf, ..] => return SecretBytes::new([&original[..3], text.as_bytes()].concat()),
        _ => return SecretBytes::new(text.as_bytes().to_vec()),
    };
    let mut out = SecretBytes::new(Vec::with_capacity(2 + 2 * text.len()));
    out.expose_mut().extend([0xfeff].into_iter().chain(text.encode_utf16()).flat_map(unit));
    out
}

/// Serialises an object of strings.
pub(crate) fn to_json(object: &impl Serialize) -> SecretBytes {
    let mut json = SecretBytes::new(Vec::new());
    serde_json::to_writer(&mut json, object).ok(); // writing strings to memory cannot fail
    json
}
