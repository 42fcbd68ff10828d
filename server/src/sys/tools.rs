//! `sys/tools/random` and `sys/tools/hash`.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use keyward_core::error::Refusal;
use keyward_core::pipeline::context::Context;
use keyward_core::pipeline::endpoint::{Endpoint, Handler, SYS_QUERY};
use keyward_wire::fields::Field;
use keyward_wire::gotext;
use keyward_wire::response::ApiResponse;
use serde_json::json;
use sha2::Digest as _;

/// Accepted entropy sources. All of them use the operating system's generator.
const SOURCES: [&str; 3] = ["platform", "seal", "all"];
/// Default number of random bytes.
const RANDOM_BYTES: i64 = 32;
/// Maximum number of random bytes per request.
const RANDOM_BYTES_MAX: i64 = 131_072;
const RANDOM: [Field; 4] =
    [Field::captured("source"), Field::captured("urlbytes"), Field::int("bytes"), Field::text("format")];
const HASH: [Field; 4] =
    [Field::captured("urlalgorithm"), Field::text("algorithm"), Field::text("format"), Field::text("input")];

/// Tool endpoints.
pub const ENDPOINTS: &[Endpoint] = &[
    Endpoint { name: "sys.tools.random", pattern: "tools/random", handler: Handler::Sync(random), ..SYS_QUERY },
    Endpoint {
        name: "sys.tools.random.below",
        pattern: "tools/random/**",
        handler: Handler::Sync(random),
        ..SYS_QUERY
    },
    Endpoint { name: "sys.tools.hash", pattern: "tools/hash", handler: Handler::Sync(hash), ..SYS_QUERY },
    Endpoint { name: "sys.tools.hash.below", pattern: "tools/hash/**", handler: Handler::Sync(hash), ..SYS_QUERY },
];

fn random(context: &Context<'_>, below: &str) -> Result<ApiResponse, Refusal> {
    context.params.check(&RANDOM)?;
    let (source, count) = match below.split_once('/') {
        Some((source, count)) => (source, count),
        None if SOURCES.contains(&below) => (below, ""),
        None => ("platform", below),
    };
    let bytes = match count {
        // An empty segment, or one that starts with a hyphen, is not a count.
        "" => context.params.int("bytes")?.unwrap_or(RANDOM_BYTES),
        text if text.starts_with('-') => context.params.int("bytes")?.unwrap_or(RANDOM_BYTES),
        text => text.parse().map_err(|_| {
            let text = gotext::quote(text);
            Refusal::malformed(format!(
                "error parsing url-set byte count: strconv.Atoi: parsing {text}: invalid syntax"
            ))
        })?,
    };
    if bytes < 1 {
        return Err(Refusal::malformed("'bytes' cannot be less than 1"));
    }
    if bytes > RANDOM_BYTES_MAX {
        return Err(Refusal::malformed("'bytes' should be less than 131072"));
    }
    let format = Format::read(context, "base64", gotext::quote)?;
    if !SOURCES.contains(&source) {
        let source = gotext::quote(source);
        return Err(Refusal::malformed(format!(
            "unsupported entropy source {source}; must be \"platform\" or \"seal\", or \"all\""
        )));
    }
    let mut out = vec![0; usize::try_from(bytes).unwrap_or_default()];
    context.worker.app.barrier.entropy().fill(&mut out);
    let mut response = ApiResponse::data(&json!({ "random_bytes": format.encode(&out) }));
    if source == "seal" {
        response.warn("no seal/entropy augmentation available, using platform entropy source".into());
    }
    Ok(context.with_parameter_warnings(response, &RANDOM))
}

fn hash(context: &Context<'_>, below: &str) -> Result<ApiResponse, Refusal> {
    context.params.check(&HASH)?;
    let given = context.params.string("algorithm")?;
    let algorithm = match (below, given.as_deref()) {
        ("", given) => given.unwrap_or("sha2-256"),
        (path, _) => path,
    };
    let input = context.params.string("input")?.unwrap_or_default().replace(['\r', '\n'], "");
    let input = STANDARD.decode(input.as_bytes()).map_err(|error| {
        let at = match error {
            base64::DecodeError::InvalidByte(at, _) | base64::DecodeError::InvalidLastSymbol(at, _) => at,
            // Offset of the incomplete four-character group.
            base64::DecodeError::InvalidLength(at) => at / 4 * 4,
            base64::DecodeError::InvalidPadding => input.len() / 4 * 4,
        };
        Refusal::malformed(format!("unable to decode input as base64: illegal base64 data at input byte {at}"))
    })?;
    let format = Format::read(context, "hex", str::to_owned)?;
    let sum = match algorithm {
        "sha2-224" => sha2::Sha224::digest(&input).to_vec(),
        "sha2-256" => sha2::Sha256::digest(&input).to_vec(),
        "sha2-384" => sha2::Sha384::digest(&input).to_vec(),
        "sha2-512" => sha2::Sha512::digest(&input).to_vec(),
        "sha3-224" => sha3::Sha3_224::digest(&input).to_vec(),
        "sha3-256" => sha3::Sha3_256::digest(&input).to_vec(),
        "sha3-384" => sha3::Sha3_384::digest(&input).to_vec(),
        "sha3-512" => sha3::Sha3_512::digest(&input).to_vec(),
        other => return Err(Refusal::malformed(format!("unsupported algorithm {other}"))),
    };
    Ok(context.with_parameter_warnings(ApiResponse::data(&json!({ "sum": format.encode(&sum) })), &HASH))
}

/// Output encoding.
#[derive(Clone, Copy)]
enum Format {
    Hex,
    Base64,
}

impl Format {
    /// Reads the `format` parameter, or uses `default`. `show` formats an invalid value for the error message.
    fn read(context: &Context<'_>, default: &str, show: impl Fn(&str) -> String) -> Result<Self, Refusal> {
        match context.params.string("format")?.as_deref().unwrap_or(default) {
            "hex" => Ok(Self::Hex),
            "base64" => Ok(Self::Base64),
            other => Err(Refusal::malformed(format!(
                "unsupported encoding format {}; must be \"hex\" or \"base64\"",
                show(other)
            ))),
        }
    }

    fn encode(self, bytes: &[u8]) -> String {
        match self {
            Self::Hex => hex::encode(bytes),
            Self::Base64 => STANDARD.encode(bytes),
        }
    }
}
