//! Parses the store's responses.

use std::collections::BTreeMap;

use http::StatusCode;
use keyward_api::error::{Code, Codes, ignored_parameters};
use keyward_model::{SecretBytes, Timestamp, duration};
use keyward_outbound::Response;
use serde::Deserialize;
use serde_json::value::RawValue;

use super::listing::Page;
use crate::Fault;
use crate::kv::{ChangeResult, Metadata, RequestedVersion, Value, Version};
use crate::pace::{BEHIND, RATE_LIMITED};

/// Maximum number of bytes of the store's error message that are passed on.
const MESSAGE_BYTES_MAX: usize = 500;

/// The envelope of a response. `T` may borrow from the body, so that secrets are not copied.
#[derive(Deserialize)]
pub(super) struct Envelope<T> {
    pub(super) data: Option<T>,
    pub(super) auth: Option<Auth>,
    pub(super) warnings: Option<Vec<String>>,
}

/// The result of a login or a renewal.
#[derive(Deserialize)]
pub(super) struct Auth {
    pub(super) client_token: String,
    pub(super) lease_duration: i64,
    pub(super) renewable: bool,
    /// 0 means no limit.
    #[serde(default)]
    pub(super) num_uses: i64,
}

#[derive(Deserialize)]
struct Read<'a> {
    #[serde(borrow)]
    data: Option<&'a RawValue>,
    #[serde(borrow)]
    metadata: &'a RawValue,
}

/// The metadata of a version in KV version 2.
#[derive(Deserialize)]
struct VersionMetadata {
    created_time: String,
    deletion_time: String,
    destroyed: bool,
    /// Missing in the `versions` map, where the key is the version.
    version: Option<u64>,
}

#[derive(Deserialize)]
struct SecretMetadata {
    current_version: u64,
    oldest_version: u64,
    versions: BTreeMap<u64, VersionMetadata>,
    created_time: String,
    updated_time: String,
    max_versions: u32,
    cas_required: bool,
    delete_version_after: String,
    custom_metadata: Option<BTreeMap<String, String>>,
}

#[derive(Deserialize)]
struct Keys {
    keys: Option<Vec<String>>,
}

/// Parses a JSON body.
pub(super) fn parse<'a, T: Deserialize<'a>>(body: &'a SecretBytes) -> Result<T, Fault> {
    // The parser's message may quote the body.
    serde_json::from_slice(body.expose())
        .map_err(|error| Fault::Protocol(format!("unexpected JSON at byte {}", error.column()).into()))
}

/// Parses a read from KV version 2.
pub(super) fn value(response: &Response, selector: RequestedVersion) -> Result<Value, Fault> {
    if response.status != StatusCode::OK && response.status != StatusCode::NOT_FOUND {
        return Err(to_fault(response));
    }

    // A deleted or destroyed version has the same body, with status 404.
    let found = match parse::<Envelope<Read<'_>>>(&response.body) {
        Ok(Envelope { data: Some(found), .. }) => found,
        _ if response.status == StatusCode::NOT_FOUND => return Err(to_fault(response)),
        Ok(_) => return Err(Fault::Protocol("the response has no version".into())),
        Err(fault) => return Err(fault),
    };
    let version = version_of(found.metadata, selector)?;
    if response.status == StatusCode::NOT_FOUND {
        return Err(deleted_or_destroyed(&version, found.metadata));
    }

    let data = found.data.map_or("null", RawValue::get);
    Ok(Value { data: secret(data), version: Some(version), metadata: Some(found.metadata.get().into()) })
}

/// Parses a read from KV version 1.
pub(super) fn plain_value(response: &Response) -> Result<Value, Fault> {
    let data = envelope(response)?.data;
    let data = data.ok_or_else(|| Fault::Protocol("the response has no value".into()))?;
    Ok(Value { data: secret(data.get()), version: None, metadata: None })
}

/// Parses a secret's metadata.
pub(super) fn metadata(response: &Response) -> Result<Metadata, Fault> {
    let raw_data = envelope(response)?.data;
    let raw_data = raw_data.ok_or_else(|| Fault::Protocol("the response has no metadata".into()))?;
    let reported: SecretMetadata = parse_metadata(raw_data)?;
    let versions = reported.versions.into_iter().map(|(number, reported)| version(number, &reported));

    Ok(Metadata {
        current: reported.current_version,
        oldest: reported.oldest_version,
        versions: versions.collect::<Result<_, _>>()?,
        created: timestamp(&reported.created_time)?,
        updated: timestamp(&reported.updated_time)?,
        max_versions: reported.max_versions,
        cas_required: reported.cas_required,
        delete_version_after: seconds(&reported.delete_version_after)
            .ok_or_else(|| Fault::Protocol("the response has an invalid duration".into()))?,
        custom: reported.custom_metadata.unwrap_or_default(),
        raw_json: raw_data.get().into(),
    })
}

/// Returns the response's `data` unchanged.
pub(super) fn raw_data(response: &Response) -> Result<Box<str>, Fault> {
    let data_json = envelope(response)?.data;
    data_json.map(|data_json| data_json.get().into()).ok_or_else(|| Fault::Protocol("the response has no data".into()))
}

/// Parses the response to a change that creates no version.
pub(super) fn warnings_only(response: &Response) -> Result<ChangeResult, Fault> {
    if response.status == StatusCode::NO_CONTENT {
        return Ok(ChangeResult::default());
    }
    let warnings = envelope(response)?.warnings.unwrap_or_default();
    Ok(ChangeResult { warnings, ..ChangeResult::default() })
}

/// Parses one page of a listing. An empty page has the status 404, or 200 if it has warnings.
pub(super) fn page(response: &Response) -> Result<Page, Fault> {
    let body = match succeeded(response) {
        Err(Fault::Absent) => return Ok(Page::default()),
        body => body?,
    };
    let Envelope { data, warnings, .. } = parse::<Envelope<Keys>>(body)?;
    let names = data.and_then(|data| data.keys).or_else(|| warnings.as_ref().map(|_| Vec::new()));
    let mut names = names.ok_or_else(|| Fault::Protocol("the response has no list".into()))?;
    names.sort_unstable();
    let ignores_limit = |warning: &String| ignored_parameters(warning).contains(&"limit");
    Ok(Page { names, is_unpaged: warnings.iter().flatten().any(ignores_limit) })
}

/// Parses the response to a change of a secret.
pub(super) fn changed(response: &Response) -> Result<ChangeResult, Fault> {
    if response.status == StatusCode::NO_CONTENT {
        return Ok(ChangeResult::default());
    }

    if response.status == StatusCode::NOT_FOUND {
        // A patch of a deleted or destroyed version returns its metadata directly in `data`.
        if let Ok(Envelope { data: Some(raw_data), .. }) = parse::<Envelope<&RawValue>>(&response.body) {
            return Err(deleted_or_destroyed(&version_of(raw_data, RequestedVersion::Current)?, raw_data));
        }
    }

    let Envelope { data, warnings, .. } = envelope(response)?;
    let version = data.map(|raw_data| version_of(raw_data, RequestedVersion::Current)).transpose()?;
    Ok(ChangeResult {
        version: version.map(|version| version.number),
        raw_json: data.map(|raw_data| raw_data.get().into()),
        warnings: warnings.unwrap_or_default(),
    })
}

/// Returns the body if the status is 200, and the store's error otherwise.
pub(super) fn succeeded(response: &Response) -> Result<&SecretBytes, Fault> {
    if response.status == StatusCode::OK { Ok(&response.body) } else { Err(to_fault(response)) }
}

/// The body of a successful response, with its `data` unparsed.
fn envelope(response: &Response) -> Result<Envelope<&RawValue>, Fault> {
    parse(succeeded(response)?)
}

/// Whether the store rejects the token itself: it has expired, or may not be used from this address. A denial by policy
/// has a different message.
pub(super) fn is_invalid_token(response: &Response) -> bool {
    response.status == StatusCode::FORBIDDEN
        && codes(response).is_any(&[Code::INVALID_TOKEN, Code::CALLER_REJECTED, Code::ENTITY_DISABLED])
}

/// Returns why the failed change with this response may have been done, unless the store certainly refused it. A proxy
/// can send any 5xx status after it passed the request on, and the store can fail after it wrote.
pub(super) fn unknown_outcome(response: &Response) -> Option<&'static str> {
    let is_refusal = |codes: Codes| {
        codes.had_no_effect() || codes.is_any(&[Code::NAMESPACE_LOCKED, Code::MALFORMED_JSON, Code::PAYLOAD_TOO_LARGE])
    };
    match response.status.as_u16() {
        200..300 => Some("its response cannot be read"),
        300..500 => None,
        _ if is_refusal(codes(response)) => None,
        502 | 504 => Some("its proxy or load balancer got no response from it"),
        503 => Some("it or its proxy reports that it is not available"),
        _ => Some("it has an internal error"),
    }
}

/// Converts an error response.
pub(super) fn to_fault(response: &Response) -> Fault {
    let message = errors(response).join("; ");
    let codes = codes(response);
    match response.status.as_u16() {
        400 if codes.is(Code::CAS_MISMATCH) => Fault::CasMismatch,
        400 if codes.is(Code::MOUNT_UPGRADING) => Fault::Unavailable("its mount is being upgraded"),
        400 => Fault::Invalid(truncate_message(&message)),
        // HashiCorp Vault responds with 500 to JSON that it rejects.
        500 if codes.is_any(&[Code::MALFORMED_JSON, Code::PAYLOAD_TOO_LARGE]) => {
            Fault::Invalid(truncate_message(&message))
        }
        403 | 404 if codes.is(Code::TENANT_HEADER_MISMATCH) => Fault::Unavailable("it has no namespace of that name"),
        403 => Fault::DENIED,
        404 if codes.is(Code::NO_ROUTE) && !codes.is(Code::UNSUPPORTED_PATH) => {
            Fault::Unavailable("it has no mount of that name")
        }
        404 if is_other_engine(response) => Fault::Protocol("the KV version of its mount has changed".into()),
        // A 404 with a message is not about the secret, and must not pass for its absence.
        404 if message.is_empty() => Fault::Absent,
        405 => Fault::Unsupported("its version does not support this"),
        413 => Fault::Invalid("it exceeds the store's size limit".into()),
        412 => BEHIND,
        429 => RATE_LIMITED,
        503 if codes.is(Code::SEALED) => Fault::Unavailable("it is sealed"),
        503 if codes.is(Code::NAMESPACE_LOCKED) => Fault::Unavailable("its namespace is locked"),
        500 | 503 if codes.is_any(&[Code::NO_LEADER, Code::LEADERSHIP_LOST]) => {
            Fault::Unavailable("it is a standby, and no node is active")
        }
        502 | 504 => Fault::Unavailable("its proxy or load balancer cannot reach it"),
        503 => Fault::Unavailable("it reports that it is not available"),
        500.. => Fault::Unavailable("it has an internal error"),
        status => Fault::Protocol(format!("its status is {status}").into()),
    }
}

/// Reads only `errors` from the body, which may also hold secrets.
fn codes(response: &Response) -> Codes {
    Codes::read(response.status.as_u16(), &response.headers, &serde_json::json!({ "errors": errors(response) }))
}

fn errors(response: &Response) -> Vec<String> {
    #[derive(Deserialize)]
    struct Errors {
        errors: Vec<String>,
    }
    serde_json::from_slice(response.body.expose()).map_or_else(|_| Vec::new(), |message: Errors| message.errors)
}

/// KV version 2 responds to an unknown path with a warning that names its own paths.
fn is_other_engine(response: &Response) -> bool {
    parse::<Envelope<&RawValue>>(&response.body)
        .is_ok_and(|message| message.data.is_none() && message.warnings.is_some_and(|warnings| !warnings.is_empty()))
}

fn truncate_message(message: &str) -> Box<str> {
    message[..message.floor_char_boundary(MESSAGE_BYTES_MAX)].trim().into()
}

fn secret(text: &str) -> SecretBytes {
    SecretBytes::new(text.as_bytes().to_vec())
}

fn parse_metadata<'a, T: Deserialize<'a>>(text: &'a RawValue) -> Result<T, Fault> {
    serde_json::from_str(text.get()).map_err(|_| Fault::Protocol("the secret's metadata is incomplete".into()))
}

fn version_of(reported: &RawValue, selector: RequestedVersion) -> Result<Version, Fault> {
    let reported: VersionMetadata = parse_metadata(reported)?;
    let number = reported.version.filter(|number| *number > 0);
    let number = number.ok_or_else(|| Fault::Protocol("the response has no version number".into()))?;
    if let RequestedVersion::Version(requested) = selector
        && requested != number
    {
        return Err(Fault::Protocol(format!("it returned version {number} instead of version {requested}").into()));
    }
    version(number, &reported)
}

fn version(number: u64, reported: &VersionMetadata) -> Result<Version, Fault> {
    let deletion = (!reported.deletion_time.is_empty()).then(|| timestamp(&reported.deletion_time)).transpose()?;
    Ok(Version { number, created: timestamp(&reported.created_time)?, deletion, destroyed: reported.destroyed })
}

fn deleted_or_destroyed(version: &Version, raw_data: &RawValue) -> Fault {
    let raw_data = Some(raw_data.get().into());
    if version.destroyed { Fault::Destroyed(raw_data) } else { Fault::Deleted(raw_data) }
}

fn timestamp(text: &str) -> Result<Timestamp, Fault> {
    Timestamp::parse_expiry(text).ok_or_else(|| Fault::Protocol("the response has an invalid timestamp".into()))
}

/// Parses a duration that Go printed (`3h0m0.5s`) into whole seconds. The empty text is zero.
fn seconds(text: &str) -> Option<i64> {
    let unsigned = text.strip_prefix('-').unwrap_or(text);
    if unsigned.is_empty() {
        return Some(0);
    }

    // Go parses these forms but never prints them.
    if unsigned == "0"
        || unsigned.starts_with(['+', '.'])
        || ["h.", "m.", "s.", "\u{3bc}"].iter().any(|form| unsigned.contains(form))
    {
        return None;
    }

    duration::parse_go(text).ok().map(|nanos| nanos / duration::SECOND)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn response(status: u16, body: &str) -> Response {
        Response {
            status: StatusCode::from_u16(status).unwrap(),
            headers: http::HeaderMap::new(),
            body: SecretBytes::new(body.as_bytes().to_vec()),
        }
    }

    const VERSION: &str = r#"{"created_time":"2026-11-25T10:00:00Z","custom_metadata":null,"deletion_time":"","destroyed":false,"version":3}"#;

    fn read(metadata: &str, data: &str) -> String {
        format!(r#"{{"request_id":"x","data":{{"data":{data},"metadata":{metadata}}},"warnings":null,"auth":null}}"#)
    }

    #[test]
    fn values_keep_their_text() {
        let text = r#"{"n":1.0,"big":123456789012345678901234567890,"e":1E5,"s":"\u003ca\u003e"}"#;
        let found = value(&response(200, &read(VERSION, text)), RequestedVersion::Version(3)).unwrap();
        assert_eq!(found.data.expose(), text.as_bytes());
        assert_eq!(found.metadata.as_deref(), Some(VERSION));
        assert_eq!(found.version.unwrap().number, 3);
    }

    #[test]
    fn rejects_response_for_other_version() {
        for selector in [RequestedVersion::Version(2), RequestedVersion::Version(4)] {
            for (status, data) in [(200, "{}"), (404, "null")] {
                let found = value(&response(status, &read(VERSION, data)), selector);
                assert!(matches!(found, Err(Fault::Protocol(_))), "{found:?}");
            }
        }
        let without = VERSION.replace(r#","version":3"#, "");
        assert!(matches!(
            value(&response(200, &read(&without, "{}")), RequestedVersion::Current),
            Err(Fault::Protocol(_))
        ));
    }

    #[test]
    fn distinguishes_causes_of_404() {
        let deleted = VERSION.replace(r#""deletion_time":"""#, r#""deletion_time":"2026-11-25T11:00:00.5Z""#);
        let destroyed = VERSION.replace("false", "true");
        for (body, fault) in [
            (read(&deleted, "null"), Fault::Deleted(Some(deleted.as_str().into()))),
            (read(&destroyed, "null"), Fault::Destroyed(Some(destroyed.as_str().into()))),
            (r#"{"errors":[]}"#.to_owned(), Fault::Absent),
            (
                r#"{"errors":["no handler for route \"x/data/a\". route entry not found."]}"#.to_owned(),
                Fault::Unavailable("it has no mount of that name"),
            ),
        ] {
            assert_eq!(value(&response(404, &body), RequestedVersion::Current).unwrap_err(), fault);
        }
        // The response to a patch has no `metadata` wrapper.
        let flat = format!(r#"{{"data":{deleted}}}"#);
        assert_eq!(changed(&response(404, &flat)), Err(Fault::Deleted(Some(deleted.into()))));
        assert_eq!(changed(&response(404, "")), Err(Fault::Absent));
    }

    #[test]
    fn maps_error_responses_to_faults() {
        let error = |text: &str| serde_json::json!({ "errors": [text] }).to_string();
        for (status, text, fault) in [
            (400, "check-and-set parameter did not match the current version", Fault::CasMismatch),
            (
                400,
                "check-and-set parameter required for this call",
                Fault::Invalid("check-and-set parameter required for this call".into()),
            ),
            (403, "1 error occurred:\n\t* permission denied\n\n", Fault::Forbidden("its policies do not allow this")),
            (503, "Vault is sealed", Fault::Unavailable("it is sealed")),
            (
                500,
                "local node not active but active cluster node not found",
                Fault::Unavailable("it is a standby, and no node is active"),
            ),
            (500, "1 error occurred:\n\t* internal error\n\n", Fault::Unavailable("it has an internal error")),
            (429, "rate limit quota exceeded", Fault::Unavailable("its rate limit is exceeded")),
        ] {
            assert_eq!(to_fault(&response(status, &error(text))), fault, "{text}");
        }
        assert_eq!(to_fault(&response(418, "short and stout")), Fault::Protocol("its status is 418".into()));
        for (text, dead) in [
            ("permission denied", true),
            ("2 errors occurred:\n\t* permission denied\n\t* invalid token\n\n", true),
            ("1 error occurred:\n\t* permission denied\n\n", false),
        ] {
            assert_eq!(is_invalid_token(&response(403, &error(text))), dead, "{text}");
        }
    }

    #[test]
    fn errors_do_not_quote_invalid_bodies() {
        for body in ["", "hunter2", "{\"data\":{\"data\":\"hunter2\"}}", "[]", "{\"data\":null}"] {
            let fault = value(&response(200, body), RequestedVersion::Current).unwrap_err();
            assert!(matches!(fault, Fault::Protocol(_)) && !fault.to_string().contains("hunter2"), "{fault}");
        }
    }

    #[test]
    fn parses_all_metadata_fields() {
        let raw_data = r#"{"cas_required":true,"created_time":"2026-11-25T10:00:00Z","current_version":11,"custom_metadata":{"owner":"ann"},"delete_version_after":"3h25m19s","max_versions":0,"oldest_version":9,"updated_time":"2026-11-25T12:00:00Z","versions":{"10":{"created_time":"2026-11-25T10:00:00Z","deletion_time":"","destroyed":true},"11":{"created_time":"2026-11-25T12:00:00Z","deletion_time":"2026-11-25T15:25:19Z","destroyed":false},"9":{"created_time":"2026-11-25T10:00:00Z","deletion_time":"","destroyed":false}}}"#;
        let found = metadata(&response(200, &format!(r#"{{"data":{raw_data}}}"#))).unwrap();
        assert_eq!(found.versions.iter().map(|version| version.number).collect::<Vec<_>>(), [9, 10, 11]);
        assert_eq!((found.current, found.oldest, found.delete_version_after), (11, 9, 12_319));
        assert_eq!((&*found.raw_json, found.custom["owner"].as_str()), (raw_data, "ann"));
    }

    #[test]
    fn parses_go_durations() {
        for (text, found) in [
            ("0s", Some(0)),
            ("3h25m19s", Some(12_319)),
            ("1.5s", Some(1)),
            ("300ms", Some(0)),
            ("1h0m0.25s", Some(3_600)),
            ("-1s", Some(-1)),
            ("", Some(0)),
            ("+1s", None),
            ("5", None),
            ("5x", None),
        ] {
            assert_eq!(seconds(text), found, "{text}");
        }
    }
}
