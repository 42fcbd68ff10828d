//! Decodes the policy text parameter, which may be base64.

use base64::Engine as _;
use base64::alphabet;
use base64::engine::{GeneralPurpose, GeneralPurposeConfig};

use keyward_core::error::Refusal;

/// Standard base64, tolerating trailing bits as other tools do.
const LENIENT_BASE64: GeneralPurpose =
    GeneralPurpose::new(&alphabet::STANDARD, GeneralPurposeConfig::new().with_decode_allow_trailing_bits(true));

/// Returns the policy text. Input that is valid base64, ignoring line breaks, is decoded.
///
/// # Errors
/// Fails if the decoded bytes are not UTF-8.
pub(super) fn decoded(given: &str) -> Result<String, Refusal> {
    let dense: Vec<u8> = given.bytes().filter(|byte| !matches!(byte, b'\r' | b'\n')).collect();
    let Ok(bytes) = LENIENT_BASE64.decode(dense) else { return Ok(given.to_owned()) };
    String::from_utf8(bytes).map_err(|error| {
        let good = error.as_bytes().utf8_chunks().next().map_or("", |chunk| chunk.valid());
        // If the invalid byte also causes a syntax error, report that instead.
        let text = String::from_utf8_lossy(error.as_bytes());
        keyward_policy::parse_strict(&text)
            .map_or_else(|error| Refusal::malformed(error.to_string()), |_| invalid_utf8_error(good))
    })
}

/// Returns the error for an invalid byte after the valid prefix `good`.
fn invalid_utf8_error(good: &str) -> Refusal {
    let line = 1 + good.matches('\n').count();
    let column = 1 + good.rsplit('\n').next().map_or(0, |last| last.chars().count());
    Refusal::malformed(format!("failed to parse policy: At {line}:{column}: illegal UTF-8 encoding"))
}

#[cfg(test)]
mod tests {
    use base64::engine::general_purpose::STANDARD;

    use super::*;

    #[test]
    fn decodes_base64_leniently() {
        for (given, text) in [
            ("IyBvaw==", "# ok"),
            ("Iy\nBv\r\naw==\n", "# ok"),
            ("IyB=", "# "),
            ("\n\n", ""),
            ("IyBvaw", "IyBvaw"),
            ("Iy Bvaw==", "Iy Bvaw=="),
            ("# plain", "# plain"),
        ] {
            assert_eq!(decoded(given), Ok(text.to_owned()), "{given:?}");
        }
    }

    #[test]
    fn rejects_invalid_utf8_with_position() {
        for (bytes, why) in [
            (&b"\xff\xfe\0"[..], "At 1:1: illegal char"),
            (b"# ok\n\xff", "At 2:1: illegal char"),
            (b"i\xb7\x1d", "At 1:2: illegal char"),
            (b"# \xff\n", "At 1:3: illegal UTF-8 encoding"),
            (b"path \"a\" {} # ok\n# \xff", "At 2:3: illegal UTF-8 encoding"),
            (b"path \"a\xff\" {}", "At 1:8: illegal UTF-8 encoding"),
        ] {
            let expected = Refusal::malformed(format!("failed to parse policy: {why}"));
            assert_eq!(decoded(&STANDARD.encode(bytes)), Err(expected), "{bytes:?}");
        }
    }
}
