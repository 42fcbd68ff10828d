//! Conditions of rules that a caller can meet by repeating a request: a second factor, and a ticket.

use crate::error::{Code, Codes};

/// The header that names the ticket of a request.
pub const TICKET_HEADER: &str = "keyward-ticket";
/// The header with the purpose of a request whose body states none.
pub const PURPOSE_HEADER: &str = "keyward-purpose";
/// The header that names the emergency access under which a secret is read.
pub const BREAK_GLASS_HEADER: &str = "keyward-break-glass";
/// Longest ticket URL, in bytes. A longer one counts as not verified.
pub const TICKET_BYTES_MAX: usize = 512;
/// Longest ticket id, in bytes. A longer one counts as not verified.
pub const TICKET_ID_BYTES_MAX: usize = 64;

/// The start of the message of `STEP_UP_REQUIRED` on Vault's paths.
pub const STEP_UP_TEXT: &str = "permission denied: a recent second factor is required";
/// The start of the message of `TICKET_UNVERIFIED` on Vault's paths.
pub const TICKET_TEXT: &str = "permission denied: a verified ticket is required";

/// The hint for a valid token whose entity may make no request. Vault's paths have only `permission denied` in the body.
pub const ENTITY_DISABLED: &str = "the token's entity is disabled or deleted";

/// A condition that a refused request must meet.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Missing {
    /// A second factor, or a more recent one.
    SecondFactor,
    /// A verified ticket.
    Ticket,
}

impl Missing {
    /// The condition that an error asks for.
    pub fn of(codes: &Codes) -> Option<Self> {
        match codes.known()? {
            Code::STEP_UP_REQUIRED => Some(Self::SecondFactor),
            Code::TICKET_UNVERIFIED => Some(Self::Ticket),
            _ => None,
        }
    }
}

/// A well-formed ticket: an id such as `INC-1842`, or a URL. It has only visible ASCII characters.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Ticket(Box<str>);

impl Ticket {
    /// The message for a text that is no ticket.
    pub const EXPECTED: &str = "a ticket is an id with a digit, such as INC-1842, or an http or https URL of at most 512 \
                                bytes with a path and without a user name";

    /// Parses a ticket. White space around it is ignored.
    pub fn parse(text: &str) -> Option<Self> {
        let text = text.trim();
        if text.len() > TICKET_BYTES_MAX {
            return None;
        }
        let is_valid = match split_url(text) {
            Some((host, rest)) => is_host(host) && is_resource(rest),
            None => is_id(text),
        };
        is_valid.then(|| Self(text.into()))
    }

    /// The ticket as it was given.
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// The ticket, if it is a URL.
    pub fn url(&self) -> Option<&str> {
        split_url(&self.0).map(|_| &*self.0)
    }

    /// The id. Of a URL it is the last segment of the path, or the whole URL if that is no id.
    pub fn id(&self) -> &str {
        let last = split_url(&self.0).and_then(|(_, rest)| path(rest).trim_end_matches('/').rsplit('/').next());
        last.filter(|last| is_id(last)).unwrap_or(&self.0)
    }
}

/// Returns the host of a URL, and what follows its slash.
fn split_url(text: &str) -> Option<(&str, &str)> {
    let rest = text.strip_prefix("https://").or_else(|| text.strip_prefix("http://"))?;
    Some(rest.split_once('/').unwrap_or((rest, "")))
}

fn path(resource: &str) -> &str {
    resource.split(['?', '#']).next().unwrap_or_default()
}

fn is_host(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|b| b.is_ascii_alphanumeric() || b"-._:[]".contains(&b))
}

/// A `..` segment would lead out of an allowed prefix.
fn is_resource(text: &str) -> bool {
    let is_parent = |segment: &str| segment.to_ascii_lowercase().replace("%2e", ".") == "..";
    !text.is_empty()
        && text.bytes().all(|b| b.is_ascii_graphic() && !b"\"<>\\^`{|}".contains(&b))
        && !path(text).split('/').any(is_parent)
}

fn is_id(text: &str) -> bool {
    text.len() <= TICKET_ID_BYTES_MAX
        && text.starts_with(|first: char| first.is_ascii_alphanumeric() || first == '#')
        && text.bytes().all(|b| b.is_ascii_alphanumeric() || b"-_.#/".contains(&b))
        && text.bytes().any(|b| b.is_ascii_digit())
        && !text.contains("..")
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn tickets_are_ids_or_urls() {
        for (text, id) in [
            ("INC-1842", "INC-1842"),
            (" 1842\r\n", "1842"),
            ("team/app#7", "team/app#7"),
            ("https://tracker.example.com/INC-1842", "INC-1842"),
            ("https://tracker.example.com:8443/browse/INC-1842/?tab=1#c2", "INC-1842"),
            ("http://tracker/show?id=7", "http://tracker/show?id=7"),
        ] {
            let ticket = Ticket::parse(text).unwrap();
            assert_eq!((ticket.as_str(), ticket.id()), (text.trim(), id));
            assert_eq!(ticket.url().is_some(), text.starts_with("http"));
        }
        let long_id = "1".repeat(65);
        let long_url = format!("https://t/{}", "1".repeat(503));
        let urls = ["https://t", "https:///1", "https://a@t/1", "https://t/a/%2E./1", "https://t/<1|a>", "ftp://t/1"];
        let ids = ["", "none", "INC 1", "-1", "1\u{1b}[2J", "INC\u{202e}1", "a/../1", &long_id, &long_url];
        for text in urls.into_iter().chain(ids) {
            assert_eq!(Ticket::parse(text), None, "{text}");
        }
    }

    #[test]
    fn a_missing_condition_is_recognised_on_both_apis() {
        let problem = |code: &str| json!({ "type": format!("urn:keyward:error:{code}"), "code": code });
        let vault = |text: &str| json!({ "errors": [format!("1 error occurred:\n\t* {text}: more\n\n")] });
        for (body, missing) in [
            (problem("STEP_UP_REQUIRED"), Some(Missing::SecondFactor)),
            (problem("TICKET_UNVERIFIED"), Some(Missing::Ticket)),
            (problem("ACCESS_DENIED"), None),
            (vault(STEP_UP_TEXT), Some(Missing::SecondFactor)),
            (vault(TICKET_TEXT), Some(Missing::Ticket)),
            (vault("permission denied"), None),
        ] {
            assert_eq!(Missing::of(&Codes::read(403, &http::HeaderMap::new(), &body)), missing, "{body}");
        }
    }
}
