//! A connection for several operations. Referrals are counted and never followed.

use std::collections::BTreeMap;

use tokio::io::{AsyncRead, AsyncWrite};

use super::ber::{BOOLEAN, ENUMERATED, INTEGER, OCTET_STRING, Reader, SEQUENCE, SET, element, integer};
use super::search::{encode, parse_filter, search_request};
use super::{
    BIND_REQUEST, BIND_RESPONSE, Entry, FIRST_CHOICE, MESSAGE_BYTES_MAX, Password, SEARCH_DONE, SEARCH_ENTRY,
    SEARCH_REFERENCE, SIZE_LIMIT_EXCEEDED, SUCCESS, UNBIND_REQUEST, operation, receive, result_code, send,
};
use crate::Failure;

const MODIFY_REQUEST: u8 = 0x66;
const MODIFY_RESPONSE: u8 = 0x67;
const REPLACE: u8 = 2;
const CONTROLS: u8 = 0xa0;
/// RFC 2696.
const PAGED_RESULTS: &[u8] = b"1.2.840.113556.1.4.319";
/// Login names in FreeIPA and MIT Kerberos. The other attributes of Kerberos are withheld.
const KERBEROS_NAMES: &[&str] = &["krbPrincipalName", "krbCanonicalName", "krbPrincipalAliases"];

/// An open connection. After a [`Failure`] or a cancelled operation it is unusable.
pub struct Session<S> {
    stream: S,
    last_id: u32,
    /// Active Directory's reason for refusing the last bind, unless that is a wrong name or password.
    pub bind_cause: Option<&'static str>,
}

/// An encoded filter from an administrator, which may test any attribute.
pub struct Filter(Vec<u8>);

/// A search of a [`Session`].
pub struct Query<'a> {
    /// The entry at which it starts.
    pub base: &'a str,
    /// Whether the entries below the base count.
    pub is_subtree: bool,
    /// `derefAliases` of RFC 4511, 4.5.1.
    pub dereference: u8,
    /// The condition.
    pub filter: &'a Filter,
    /// The attributes to return.
    pub attributes: &'a [&'a str],
    /// The entries of one page; 0 for no paging.
    pub page_size: u32,
    /// More entries give [`SIZE_LIMIT_EXCEEDED`], and leave the session unusable.
    pub entries_max: usize,
}

/// The result of a [`Query`].
#[derive(Default)]
pub struct SearchResult {
    /// The directory's result code.
    pub code: u32,
    /// The entries that were found.
    pub entries: Vec<Entry>,
    /// The number of references to other servers.
    pub references: usize,
}

impl Filter {
    /// Parses the text form (RFC 4515).
    ///
    /// # Errors
    /// A sentence that says what is wrong.
    pub fn parse(text: &str) -> Result<Self, &'static str> {
        encode(parse_filter(text.trim())?).map(Self)
    }
}

impl Entry {
    /// The values of an attribute, whose name may be in any case.
    pub fn values(&self, name: &str) -> &[Vec<u8>] {
        let found = self.attributes.iter().find(|(known, _)| known.eq_ignore_ascii_case(name));
        found.map(|(_, values)| values.as_slice()).unwrap_or_default()
    }

    /// Those of [`Entry::values`] that are text and not empty.
    pub fn texts(&self, name: &str) -> Vec<&str> {
        self.values(name)
            .iter()
            .filter_map(|value| str::from_utf8(value).ok())
            .filter(|text| !text.is_empty())
            .collect()
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> Session<S> {
    /// Takes a connection on which at most StartTLS was sent.
    pub fn new(stream: S) -> Self {
        Self { stream, last_id: 1, bind_cause: None }
    }

    /// Binds with a name and a password, or anonymously, and returns the result code.
    ///
    /// # Errors
    /// The connection broke, or the response is invalid.
    pub async fn bind(&mut self, account: Option<(&str, &Password<'_>)>) -> Result<u32, Failure> {
        let (name, password) = account.map(|(name, password)| (name, password.0)).unwrap_or_default();
        let name = element(OCTET_STRING, &[name.as_bytes()]);
        let id = self.send(&element(BIND_REQUEST, &[&integer(3), &name, &element(FIRST_CHOICE, &[password])])).await?;
        let message = receive(&mut self.stream).await?;
        self.bind_cause = bind_cause(&message, id);
        result_code(&message, id, BIND_RESPONSE)
    }

    /// Replaces the values of an attribute, and returns the result code.
    ///
    /// # Errors
    /// The connection broke, or the response is invalid.
    pub async fn replace(&mut self, dn: &str, attribute: &str, value: &[u8]) -> Result<u32, Failure> {
        let values = element(SET, &[&element(OCTET_STRING, &[value])]);
        let attribute = element(SEQUENCE, &[&element(OCTET_STRING, &[attribute.as_bytes()]), &values]);
        let changes = element(SEQUENCE, &[&element(SEQUENCE, &[&element(ENUMERATED, &[&[REPLACE]]), &attribute])]);
        let id = self.send(&element(MODIFY_REQUEST, &[&element(OCTET_STRING, &[dn.as_bytes()]), &changes])).await?;
        result_code(&receive(&mut self.stream).await?, id, MODIFY_RESPONSE)
    }

    /// Searches, and reads all pages.
    ///
    /// # Errors
    /// The connection broke, or a response is invalid.
    pub async fn search(&mut self, query: &Query<'_>) -> Result<SearchResult, Failure> {
        let mut found = SearchResult::default();
        let mut bytes = 0;
        let mut id = self.send(&query.encode(&[])).await?;
        loop {
            let message = receive(&mut self.stream).await?;
            bytes += message.len();
            match operation(&message, id).ok_or(Failure::Protocol)? {
                (SEARCH_ENTRY, content) => {
                    found.entries.push(Entry::read(content, KERBEROS_NAMES).ok_or(Failure::Protocol)?)
                }
                (SEARCH_REFERENCE, _) => found.references += 1,
                _ => {
                    found.code = result_code(&message, id, SEARCH_DONE)?;
                    let cookie = page_cookie(&message).ok_or(Failure::Protocol)?;
                    if found.code != SUCCESS || cookie.is_empty() {
                        return Ok(found);
                    }
                    id = self.send(&query.encode(cookie)).await?;
                }
            }

            // The bytes of all pages count, so that endless references or empty pages end the search too.
            if found.entries.len() > query.entries_max || bytes > MESSAGE_BYTES_MAX {
                return Ok(SearchResult { code: SIZE_LIMIT_EXCEEDED, ..found });
            }
        }
    }

    /// Runs an unpaged query at each base. All requests are sent before a response is read, so they must be few.
    ///
    /// # Errors
    /// The connection broke, or a response is invalid or has too many entries.
    pub async fn search_each(&mut self, query: &Query<'_>, bases: &[String]) -> Result<Vec<SearchResult>, Failure> {
        let mut pending = BTreeMap::new();
        let mut results = Vec::new();
        for base in bases {
            pending.insert(self.send(&Query { base, ..*query }.encode(&[])).await?, results.len());
            results.push(SearchResult::default());
        }

        while !pending.is_empty() {
            let message = receive(&mut self.stream).await?;
            let id = Reader(&message).read(INTEGER).and_then(|id| id.number()).ok_or(Failure::Protocol)?;
            let found = &mut results[*pending.get(&id).ok_or(Failure::Protocol)?];
            match operation(&message, id).ok_or(Failure::Protocol)? {
                (SEARCH_ENTRY, content) if found.entries.len() < query.entries_max => {
                    found.entries.push(Entry::read(content, KERBEROS_NAMES).ok_or(Failure::Protocol)?);
                }
                (SEARCH_REFERENCE, _) => found.references += 1,
                _ => {
                    found.code = result_code(&message, id, SEARCH_DONE)?;
                    pending.remove(&id);
                }
            }
        }

        Ok(results)
    }

    /// Tells the directory that the session ends.
    pub async fn close(mut self) {
        self.send(&element(UNBIND_REQUEST, &[])).await.ok();
    }

    async fn send(&mut self, operation: &[u8]) -> Result<u32, Failure> {
        self.last_id += 1;
        send(&mut self.stream, self.last_id, operation).await?;
        Ok(self.last_id)
    }
}

impl Query<'_> {
    fn encode(&self, cookie: &[u8]) -> Vec<u8> {
        let scope = if self.is_subtree { 2 } else { 0 };
        let mut request = search_request(self.base, scope, self.dereference, 0, &self.filter.0, self.attributes);
        if self.page_size > 0 {
            let page = element(SEQUENCE, &[&integer(self.page_size), &element(OCTET_STRING, &[cookie])]);
            let control =
                element(SEQUENCE, &[&element(OCTET_STRING, &[PAGED_RESULTS]), &element(OCTET_STRING, &[&page])]);
            request.extend_from_slice(&element(CONTROLS, &[&control]));
        }

        request
    }
}

/// Translates the Windows error number in a bind's response. The message itself may repeat a password.
pub(super) fn bind_cause(message: &[u8], id: u32) -> Option<&'static str> {
    let (_, mut result) = operation(message, id)?;
    result.read(ENUMERATED)?;
    result.read(OCTET_STRING)?;

    match result.text()?.split(", ").find_map(|part| part.strip_prefix("data "))? {
        "530" => Some("the account may not log in at this time"),
        "531" => Some("the account may not log in from this computer"),
        "532" => Some("the password has expired"),
        "533" => Some("the account is disabled"),
        "701" => Some("the account has expired"),
        "773" => Some("the password must be changed"),
        "775" => Some("the account is locked"),
        _ => None,
    }
}

/// The cookie of the next page, which is empty after the last; `None` if the controls are malformed.
pub(super) fn page_cookie(message: &[u8]) -> Option<&[u8]> {
    let mut message = Reader(message);
    message.read(INTEGER)?;
    message.read_any()?;

    let mut controls = if message.0.is_empty() { message } else { message.read(CONTROLS)? };
    while !controls.0.is_empty() {
        let mut control = controls.read(SEQUENCE)?;
        if control.read(OCTET_STRING)?.0 == PAGED_RESULTS {
            // The criticality of a control is optional (RFC 4511, 4.1.11).
            if control.0.first() == Some(&BOOLEAN) {
                control.read_any()?;
            }
            let mut page = control.read(OCTET_STRING)?.read(SEQUENCE)?;
            page.read(INTEGER)?;
            return Some(page.read(OCTET_STRING)?.0);
        }
    }

    Some(&[])
}
