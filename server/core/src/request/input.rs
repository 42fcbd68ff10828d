//! Strict input parsing for the native APIs: JSON bodies without unknown members, and queries without duplicate
//! parameters.

use std::borrow::Cow;

use keyward_api::grant_requests::RequestedDestination;
use keyward_api::{Coercion, Null, ParseError};
use keyward_cedar::{Action, is_purpose};
use keyward_model::{SecretBytes, SecretUri, Timestamp};
use keyward_policy::Destination;
use keyward_wire::duration;
use keyward_wire::json::{Kind, Object, Raw};
use percent_encoding::percent_decode_str;
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::error::{Problem, Refusal};

/// The most entries on a page.
pub const PAGE_MAX: usize = 1000;
/// The message for another size.
pub const INVALID_LIMIT: &str = "`limit` must be a number from 1 to 1000";
/// The message for a cursor that no page gave.
pub const INVALID_AFTER: &str = "`after` must be the `next` value of the previous page";
/// More parameters than any query takes.
const QUERY_PARAMETERS_MAX: usize = 64;
/// The highest version number.
const VERSION_MAX: u64 = 4_294_967_295;
pub(crate) const INVALID_PURPOSE: &str =
    "`purpose` must be 2 to 64 characters of a-z, 0-9 and -, and begin with a letter";

/// An `INVALID_FIELD` error with a message that names the field.
pub fn invalid(text: &'static str) -> Refusal {
    Refusal::explained(Problem::INVALID_FIELD, text)
}

/// The action that a request means if it names none: the one that gets a value.
pub fn default_action(uri: &SecretUri) -> Action {
    if uri.is_resource() { Action::IssueLease } else { Action::Read }
}

/// Reads a request body as a message of [`keyward_api`].
///
/// # Errors
/// It is not a `T`, or has both `mount` and `uri`.
pub fn message<T: DeserializeOwned>(body: Option<&Object<'_>>, null: Null) -> Result<T, Refusal> {
    Ok(keyward_api::parse_text(object(body)?.text(), null)?)
}

impl From<ParseError> for Refusal {
    fn from(error: ParseError) -> Self {
        if error.is_unknown_field() {
            Self::Problem(Problem::UNKNOWN_FIELD)
        } else {
            Self::Described(Problem::INVALID_FIELD, error.to_string().into())
        }
    }
}

pub(crate) fn object<'a>(body: Option<&'a Object<'a>>) -> Result<Raw<'a>, Refusal> {
    let Some(body) = body else { return Ok(Raw::trusted("{}")) };
    if body.get("uri").is_some() && body.get("mount").is_some() {
        return Err(Refusal::Problem(Problem::DOUBLE_MOUNT_SOURCE));
    }
    Ok(body.raw())
}

/// A JSON object that has been checked for unknown members.
#[derive(Clone, Copy)]
pub struct Members<'a>(Raw<'a>);

impl<'a> Members<'a> {
    /// Checks a request body against the `known` members.
    ///
    /// # Errors
    /// An unknown member, or both `mount` and `uri` (which already names a mount).
    pub fn of(body: Option<&'a Object<'a>>, known: &[&str]) -> Result<Self, Refusal> {
        let object = object(body)?;
        let unknown = object.members().any(|(name, _)| !known.contains(&name.as_ref()));
        if unknown { Err(Refusal::Problem(Problem::UNKNOWN_FIELD)) } else { Ok(Self(object)) }
    }

    /// Returns a member as raw JSON.
    pub fn get(self, name: &str) -> Option<Raw<'a>> {
        self.0.get(name)
    }

    /// Returns a string member, or `None` if it is absent.
    ///
    /// # Errors
    /// Fails with `message` if it is not a string.
    pub fn text(self, name: &str, message: &'static str) -> Result<Option<Cow<'a, str>>, Refusal> {
        self.get(name).map(|raw| raw.string().ok_or_else(|| invalid(message))).transpose()
    }
}

/// Parses the parameter `name`: a time, a date, or a duration before now.
///
/// # Errors
/// It is none of these.
pub fn time_or_age(name: &str, text: &str, now: Timestamp) -> Result<Timestamp, Refusal> {
    let time = Timestamp::parse_rfc3339(text).or_else(|| Timestamp::parse_rfc3339(&format!("{text}T00:00:00Z")));
    time.or_else(|| nanoseconds(text).map(|nanos| Timestamp(now.0.saturating_sub(nanos)))).ok_or_else(|| {
        Refusal::malformed(format!(
            "`{name}` must be a duration like 30d or 12h, a date like 2026-01-31, or a time like 2026-01-31T08:00:00Z"
        ))
    })
}

/// Parses a duration with a unit. A bare number would be seconds, where people mean days or a year.
pub fn nanoseconds(text: &str) -> Option<i64> {
    duration::parse(text).ok().filter(|nanos| *nanos > 0 && text.ends_with(char::is_alphabetic))
}

/// Whether a version can have this number.
pub fn is_version(number: u64) -> bool {
    (1..=VERSION_MAX).contains(&number)
}

/// Parses a version number: digits only, no leading zero.
///
/// # Errors
/// `INVALID_VERSION`.
pub fn version(text: &str) -> Result<u64, Refusal> {
    let digits = !text.is_empty() && !text.starts_with('0') && text.bytes().all(|b| b.is_ascii_digit());
    let number = digits.then(|| text.parse::<u64>().ok()).flatten().filter(|number| *number <= VERSION_MAX);
    number.ok_or(Refusal::Problem(Problem::INVALID_VERSION))
}

/// Validates an alias name.
///
/// # Errors
/// `INVALID_ALIAS`.
pub fn alias(name: &str) -> Result<String, Refusal> {
    if keyward_kv::is_alias(name) { Ok(name.to_owned()) } else { Err(Refusal::Problem(Problem::INVALID_ALIAS)) }
}

/// Parses the declared `purpose`: 2 to 64 characters of `a-z 0-9 -`, starting with a letter.
///
/// # Errors
/// The purpose is malformed.
pub fn purpose(body: Members<'_>) -> Result<Option<String>, Refusal> {
    purpose_in(body.0)
}

/// Like [`purpose`], for an object whose members are checked elsewhere.
///
/// # Errors
/// The purpose is malformed.
pub fn purpose_in(object: Raw<'_>) -> Result<Option<String>, Refusal> {
    Members(object).text("purpose", INVALID_PURPOSE)?.map(|text| check_purpose(text.into_owned())).transpose()
}

/// Checks the `purpose` of a message.
///
/// # Errors
/// The purpose is malformed.
pub fn check_purpose(text: String) -> Result<String, Refusal> {
    if is_purpose(&text) { Ok(text) } else { Err(invalid(INVALID_PURPOSE)) }
}

/// Checks `destination`, which only the action `use` has.
///
/// # Errors
/// It is malformed, or the action is another one.
pub fn destination(given: Option<&RequestedDestination>, action: Action) -> Result<Option<Destination>, Refusal> {
    const MESSAGE: &str =
        "`destination` must be an object with `connector` (http, sql, ldap or ssh), `host` and `port`";
    let Some(given) = given else { return Ok(None) };
    if action != Action::Use {
        return Err(invalid("only the action \"use\" has a `destination`"));
    }
    Destination::parse(&given.connector, &given.host, given.port).map(Some).ok_or_else(|| invalid(MESSAGE))
}

/// Reads a query as a message of [`keyward_api`].
///
/// # Errors
/// As [`Query::read`], or it is not a `T`.
pub fn query<T: DeserializeOwned>(sent: &str) -> Result<T, Refusal> {
    Ok(keyward_api::parse_coerced(&query_as_json(sent)?, Null::Invalid, Some(&QUERY_COERCION))?)
}

pub(crate) fn query_as_json(sent: &str) -> Result<String, Refusal> {
    let members = Query::split(sent, &|_| true)?.0.into_iter().map(|(name, value)| (name, Value::String(value)));
    Ok(Value::Object(members.collect()).to_string())
}

/// The values of a query are all strings, and each type has one spelling there.
pub(crate) static QUERY_COERCION: Coercion = Coercion {
    boolean: |json| Raw::trusted(json).string()?.parse().ok(),
    integer: |json| Raw::trusted(json).string()?.parse().ok(),
    text: |json| Raw::trusted(json).string().map(Cow::into_owned),
    texts: |json| Some(Raw::trusted(json).string()?.split(',').map(str::to_owned).collect()),
    pairs: |_| None,
};

/// The size of a page, which is [`PAGE_MAX`] unless the request gives one.
///
/// # Errors
/// It is not from 1 to [`PAGE_MAX`].
pub fn page_size(limit: Option<usize>) -> Result<usize, Refusal> {
    Some(limit.unwrap_or(PAGE_MAX)).filter(|limit| (1..=PAGE_MAX).contains(limit)).ok_or_else(|| invalid(INVALID_LIMIT))
}

/// The parameters of a query.
pub struct Query(Vec<(String, String)>);

impl Query {
    /// Parses a raw query string. Names and values are percent-decoded once; `+` stays a plus.
    ///
    /// # Errors
    /// A parameter is not in `known`, is duplicated or has no `=`; an escape is invalid; or `mount` is given with a
    /// URI, which already names one.
    pub fn read(sent: &str, known: &[&str]) -> Result<Self, Refusal> {
        Self::split(sent, &|name| known.contains(&name))
    }

    fn split(sent: &str, is_known: &dyn Fn(&str) -> bool) -> Result<Self, Refusal> {
        let mut pairs: Vec<(String, String)> = Vec::new();
        for pair in sent.split('&').filter(|_| !sent.is_empty()) {
            let (name, value) = pair.split_once('=').ok_or(Refusal::Problem(Problem::AMBIGUOUS_QUERY))?;
            let name = decoded(name)?;
            let value = decoded(value)?;
            if pairs.len() == QUERY_PARAMETERS_MAX {
                return Err(Refusal::Problem(Problem::UNKNOWN_FIELD));
            }
            if pairs.iter().any(|(known, _)| *known == name) {
                return Err(Refusal::Problem(Problem::AMBIGUOUS_QUERY));
            }
            if !is_known(&name) && name != "mount" {
                return Err(Refusal::Problem(Problem::UNKNOWN_FIELD));
            }
            pairs.push((name, value));
        }

        let query = Self(pairs);
        match query.get("mount") {
            Some(_) if query.get("prefix").or_else(|| query.get("uri")).is_some() => {
                Err(Refusal::Problem(Problem::DOUBLE_MOUNT_SOURCE))
            }
            Some(_) if !is_known("mount") => Err(Refusal::Problem(Problem::UNKNOWN_FIELD)),
            _ => Ok(query),
        }
    }

    /// The value of a parameter.
    pub fn get(&self, name: &str) -> Option<&str> {
        self.0.iter().find(|(known, _)| known == name).map(|(_, value)| value.as_str())
    }

    /// The size of a page, if the query gives one.
    ///
    /// # Errors
    /// It is not a number from 1 to [`PAGE_MAX`].
    pub fn limit(&self) -> Result<Option<usize>, Refusal> {
        let limit = |text: &str| text.parse().ok().filter(|limit| (1..=PAGE_MAX).contains(limit));
        self.get("limit").map(|text| limit(text).ok_or_else(|| invalid(INVALID_LIMIT))).transpose()
    }
}

fn decoded(sent: &str) -> Result<String, Refusal> {
    let mut rest = sent;
    while let Some((_, after)) = rest.split_once('%') {
        let digits = after.get(..2).is_some_and(|digits| digits.bytes().all(|b| b.is_ascii_hexdigit()));
        if !digits {
            return Err(Refusal::Problem(Problem::ILLEGAL_ENCODING));
        }
        rest = after.get(2..).unwrap_or_default();
    }
    let text = percent_decode_str(sent).decode_utf8().map_err(|_| Refusal::Problem(Problem::ILLEGAL_ENCODING))?;
    Ok(text.into_owned())
}

/// Converts a native API value to an object: a string becomes `{"value": …}`.
pub fn whole_value(value: Raw<'_>) -> SecretBytes {
    let text = value.text().as_bytes();
    SecretBytes::new(if value.kind() == Kind::Object { text.to_vec() } else { [b"{\"value\":", text, b"}"].concat() })
}

/// Converts a version number to the signed type of Vault's API.
pub fn signed(number: u64) -> i64 {
    i64::try_from(number).unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn queries_name_each_parameter_once() {
        let known = ["a", "b"];
        let query = Query::read("a=x%20y&b=1+1", &known).unwrap();
        assert_eq!((query.get("a"), query.get("b"), query.get("c")), (Some("x y"), Some("1+1"), None));
        assert!(Query::read("", &known).is_ok());
        for (sent, problem) in [
            ("a", Problem::AMBIGUOUS_QUERY),
            ("a=1&a=1", Problem::AMBIGUOUS_QUERY),
            ("a=1&", Problem::AMBIGUOUS_QUERY),
            ("c=1", Problem::UNKNOWN_FIELD),
            ("a=1&mount=m", Problem::UNKNOWN_FIELD),
            ("a=%2", Problem::ILLEGAL_ENCODING),
            ("a=%ff", Problem::ILLEGAL_ENCODING),
        ] {
            assert_eq!(Query::read(sent, &known).err(), Some(Refusal::Problem(problem)), "{sent}");
        }
    }

    #[test]
    fn a_uri_is_decoded_once_and_names_the_mount() {
        let read = |sent| Query::read(sent, &["prefix", "uri"]);
        let query = read("uri=keyward%2Bkv2://secret/a%2520b").unwrap();
        assert_eq!(query.get("uri"), Some("keyward+kv2://secret/a%20b"));
        for (sent, problem) in [
            ("uri=a&uri=a", Problem::AMBIGUOUS_QUERY),
            ("uri=a&mount=secret", Problem::DOUBLE_MOUNT_SOURCE),
            ("mount=secret&prefix=a", Problem::DOUBLE_MOUNT_SOURCE),
        ] {
            assert_eq!(read(sent).err(), Some(Refusal::Problem(problem)), "{sent}");
        }
    }

    #[test]
    fn versions_are_plain_numbers() {
        assert_eq!(version("4294967295"), Ok(4_294_967_295));
        for text in ["", "0", "01", "+1", "-1", "1e1", "4294967296", "99999999999999999999999"] {
            assert_eq!(version(text), Err(Refusal::Problem(Problem::INVALID_VERSION)), "{text}");
        }
    }
}
