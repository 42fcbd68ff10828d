//! The declaration of one of Keyward's own routes. The endpoint, the clients and the OpenAPI document all follow from it.

mod call;
mod parameter;

use std::marker::PhantomData;

pub use self::call::{Call, EncodedRequest, Input, WithQuery};
pub use self::parameter::{Parameter, ParameterType};
use crate::Null;

/// A route that takes an `In`, returns an `Out`, and has `N` wildcards in its path.
///
/// `In` is the body of a `POST`, `PUT` or `PATCH`, and otherwise the query. `()` stands for no input or no response.
pub struct Route<In, Out, const N: usize = 0> {
    /// The part that does not depend on the types.
    pub declaration: Declaration,
    messages: PhantomData<fn(In) -> Out>,
}

/// A route without its types, so that code for all routes is compiled once.
#[derive(Clone, Copy, Debug)]
pub struct Declaration {
    /// The method.
    pub method: Method,
    /// The path below `/v1/`, or from the root if it begins with a slash. `*` stands for one segment, and `**` for several.
    pub path: &'static str,
    /// One for each wildcard.
    pub wildcards: &'static [Parameter],
    /// The request headers that it reads, apart from those that all routes read.
    pub headers: &'static [Parameter],
    /// The status of a success.
    pub status: u16,
    /// Whether it lies among Vault's paths, and so has Vault's form of errors.
    pub is_among_vaults: bool,
    /// Whether the response is the `data` of Vault's envelope.
    pub has_envelope: bool,
    /// Whether the envelope also has the members of its `data`, as many of Vault's routes below `sys/` do.
    pub repeats_data: bool,
    /// Whether the members of the body are coerced as Vault does, so that `keyward write PATH count=3` works.
    pub is_loose: bool,
    /// The meaning of null in the body.
    pub null: Null,
    /// Whether it can change something.
    pub changes: bool,
    /// Whether a request may lack its body.
    pub has_optional_body: bool,
    /// The media type of a body that is not JSON.
    pub request_media_type: Option<&'static str>,
    /// The media type of a response that is not JSON.
    pub response_media_type: Option<&'static str>,
    /// The description of the response.
    pub returns: &'static str,
    /// Further statuses of a success, with their descriptions.
    pub other_statuses: &'static [(u16, &'static str)],
    /// The headers of a success.
    pub response_headers: &'static [Parameter],
}

/// The method of a route.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Method {
    /// Read.
    Get,
    /// `GET …?list=true`, which unlike `LIST` passes through any proxy.
    List,
    /// Write.
    Put,
    /// Write, for endpoints documented with `POST`.
    Post,
    /// RFC 7396 merge patch.
    Patch,
    /// Delete.
    Delete,
}

impl Method {
    /// Returns the name for error messages: the HTTP method, or `LIST`.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Get => "GET",
            Self::List => "LIST",
            Self::Put => "PUT",
            Self::Post => "POST",
            Self::Patch => "PATCH",
            Self::Delete => "DELETE",
        }
    }

    /// Returns the content type of the request body.
    pub const fn content_type(self) -> &'static str {
        match self {
            Self::Patch => "application/merge-patch+json",
            Self::Get | Self::List | Self::Put | Self::Post | Self::Delete => "application/json",
        }
    }

    /// Whether a request has its input in the body.
    pub const fn has_body(self) -> bool {
        matches!(self, Self::Put | Self::Post | Self::Patch)
    }

    /// The method in the request line.
    pub const fn http(self) -> http::Method {
        match self {
            Self::Get | Self::List => http::Method::GET,
            Self::Put => http::Method::PUT,
            Self::Post => http::Method::POST,
            Self::Patch => http::Method::PATCH,
            Self::Delete => http::Method::DELETE,
        }
    }
}

/// A body that is not JSON. The route gives its media type.
#[derive(Clone, Copy, Debug)]
pub enum Opaque {}

/// The beginnings of Vault's paths. A leading `**` is a mount.
const VAULTS_PREFIXES: [&str; 5] = ["sys/", "auth/", "identity/", "audit/", "**/"];

impl<In, Out, const N: usize> Route<In, Out, N> {
    const fn new(method: Method, path: &'static str) -> Self {
        assert!(count_wildcards(path) == N, "the route's type must give the number of its wildcards");
        Self { declaration: Declaration::new(method, path, size_of::<Out>() > 0), messages: PhantomData }
    }

    /// A `GET`.
    pub const fn get(path: &'static str) -> Self {
        Self::new(Method::Get, path)
    }

    /// A listing in Vault's manner.
    pub const fn list(path: &'static str) -> Self {
        Self::new(Method::List, path)
    }

    /// A `POST` that can change something.
    pub const fn post(path: &'static str) -> Self {
        Self::new(Method::Post, path)
    }

    /// A `POST` that changes nothing, such as a search.
    pub const fn ask(path: &'static str) -> Self {
        let mut route = Self::post(path);
        route.declaration.changes = false;
        route
    }

    /// A `PUT`.
    pub const fn put(path: &'static str) -> Self {
        Self::new(Method::Put, path)
    }

    /// A merge patch.
    pub const fn patch(path: &'static str) -> Self {
        Self::new(Method::Patch, path)
    }

    /// A `DELETE`.
    pub const fn delete(path: &'static str) -> Self {
        Self::new(Method::Delete, path)
    }

    /// Names the wildcards, in the order of the path.
    pub const fn wildcards(mut self, wildcards: &'static [Parameter; N]) -> Self {
        self.declaration.wildcards = wildcards;
        self
    }

    /// See [`Declaration::headers`]. A route that changes something has `Idempotency-Key` anyway.
    pub const fn headers(mut self, headers: &'static [Parameter]) -> Self {
        self.declaration.headers = headers;
        self
    }

    /// Sets the status of a success, which is otherwise 200, or 204 without a response.
    pub const fn status(mut self, status: u16) -> Self {
        self.declaration.status = status;
        self
    }

    /// For a route among Vault's paths whose response has no envelope.
    pub const fn without_envelope(mut self) -> Self {
        self.declaration.has_envelope = false;
        self
    }

    /// See [`Declaration::repeats_data`].
    pub const fn repeating_data(mut self) -> Self {
        self.declaration.repeats_data = true;
        self
    }

    /// Refuses members of another type, and gives null this meaning. The native API has [`Null::Invalid`] by default.
    pub const fn strict(mut self, null: Null) -> Self {
        self.declaration.is_loose = false;
        self.declaration.null = null;
        self
    }

    /// Gives null this meaning, and still coerces members of another type.
    pub const fn with_null(mut self, null: Null) -> Self {
        self.declaration.null = null;
        self
    }

    /// See [`Declaration::has_optional_body`].
    pub const fn optional_body(mut self) -> Self {
        self.declaration.has_optional_body = true;
        self
    }

    /// Gives the media type of an [`Opaque`] request.
    pub const fn takes_media(mut self, media_type: &'static str) -> Self {
        self.declaration.request_media_type = Some(media_type);
        self
    }

    /// Gives the media type of an [`Opaque`] response.
    pub const fn returns_media(mut self, media_type: &'static str) -> Self {
        self.declaration.response_media_type = Some(media_type);
        self.declaration.has_envelope = false;
        self.status(200)
    }

    /// Describes the response.
    pub const fn returns(mut self, description: &'static str) -> Self {
        self.declaration.returns = description;
        self
    }

    /// See [`Declaration::other_statuses`]. They have the same response, except that 204 and 304 have none.
    pub const fn other_statuses(mut self, statuses: &'static [(u16, &'static str)]) -> Self {
        self.declaration.other_statuses = statuses;
        self
    }

    /// See [`Declaration::response_headers`].
    pub const fn response_headers(mut self, headers: &'static [Parameter]) -> Self {
        self.declaration.response_headers = headers;
        self
    }

    /// The texts of the wildcards, if `path` is this route's. Like the declared one, it lies below `/v1/`.
    pub fn captures<'a>(&self, path: &'a str) -> Option<[&'a str; N]> {
        let mut found = [""; N];
        capture(self.declaration.path, path, &mut found).then_some(found)
    }
}

impl<In, Out, const N: usize> Clone for Route<In, Out, N> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<In, Out, const N: usize> Copy for Route<In, Out, N> {}

impl Declaration {
    const fn new(method: Method, path: &'static str, has_response: bool) -> Self {
        let mut is_among_vaults = false;
        let mut index = 0;
        while index < VAULTS_PREFIXES.len() {
            is_among_vaults |= starts_with(path, VAULTS_PREFIXES[index]);
            index += 1;
        }

        Self {
            method,
            path,
            wildcards: &[],
            headers: &[],
            status: if has_response { 200 } else { 204 },
            is_among_vaults,
            has_envelope: is_among_vaults,
            repeats_data: false,
            is_loose: is_among_vaults,
            null: if is_among_vaults { Null::Absent } else { Null::Invalid },
            changes: !matches!(method, Method::Get | Method::List),
            has_optional_body: false,
            request_media_type: None,
            response_media_type: None,
            returns: "",
            other_statuses: &[],
            response_headers: &[],
        }
    }

    /// The path below its first `segments` segments, which is the pattern of an endpoint within its mount.
    pub const fn path_below(&self, mut segments: usize) -> &'static str {
        let bytes = self.path.as_bytes();
        let mut start = 0;
        while segments > 0 && start < bytes.len() {
            if bytes[start] == b'/' {
                segments -= 1;
            }
            start += 1;
        }
        self.path.split_at(start).1
    }

    /// Whether `path` is this route's, as for [`Route::captures`].
    pub fn matches(&self, path: &str) -> bool {
        capture(self.path, path, &mut vec![""; self.wildcards.len()])
    }

    /// The path from the root with the names of its wildcards, as in OpenAPI.
    pub fn template(&self) -> String {
        let path = self.fill(&mut |index, _| format!("{{{}}}", self.wildcards[index].name));
        if path.starts_with('/') { path } else { format!("/v1/{path}") }
    }

    /// The path with each wildcard replaced. `text` gets its index, and whether it stands for one segment.
    pub fn fill(&self, text: &mut dyn FnMut(usize, bool) -> String) -> String {
        let mut indexes = 0..;
        let segments = self.path.split('/').map(|segment| match segment {
            "*" | "**" => text(indexes.next().unwrap_or_default(), segment == "*"),
            _ => segment.to_owned(),
        });
        segments.collect::<Vec<_>>().join("/")
    }
}

const fn starts_with(text: &str, prefix: &str) -> bool {
    let mut index = 0;
    while index < prefix.len() && index < text.len() && text.as_bytes()[index] == prefix.as_bytes()[index] {
        index += 1;
    }
    index == prefix.len()
}

const fn count_wildcards(path: &str) -> usize {
    let bytes = path.as_bytes();
    let mut count = 0;
    let mut index = 0;
    while index < bytes.len() {
        if bytes[index] == b'*' && (index == 0 || bytes[index - 1] != b'*') {
            count += 1;
        }
        index += 1;
    }
    count
}

/// A wildcard matches no empty text. `**` takes as much as the rest of the pattern leaves.
fn capture<'a>(pattern: &str, path: &'a str, found: &mut [&'a str]) -> bool {
    let Some((before, after)) = pattern.split_once('*') else { return pattern == path };
    let (Some(rest), Some((first, others))) = (path.strip_prefix(before), found.split_first_mut()) else {
        return false;
    };

    let mut take = |pattern: &str, end: usize| {
        *first = &rest[..end];
        end > 0 && capture(pattern, &rest[end..], others)
    };
    match after.strip_prefix('*') {
        Some(after) => take(after, rest.len()) || rest.rmatch_indices('/').any(|(end, _)| take(after, end)),
        None => take(after, rest.find('/').unwrap_or(rest.len())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wildcards_capture_their_segments() {
        let alias: Route<(), (), 2> = Route::get("secrets/*/aliases/*");
        assert_eq!(alias.captures("secrets/7/aliases/current"), Some(["7", "current"]));
        for path in ["secrets/7/aliases/", "secrets//aliases/a", "secrets/7/aliases/a/b", "secrets/7/8/aliases/a"] {
            assert_eq!(alias.captures(path), None, "{path}");
        }

        let store: Route<(), (), 1> = Route::get("sys/mounts/**/store");
        assert_eq!(store.captures("sys/mounts/a/store/store"), Some(["a/store"]));
        assert_eq!(store.captures("sys/mounts/store"), None);
    }

    #[test]
    fn the_path_gives_the_pattern_and_the_form_of_the_response() {
        let invite = Route::<(), u8, 1>::post("sys/people/*/invite").declaration;
        assert_eq!((invite.path_below(1), invite.has_envelope, invite.status), ("people/*/invite", true, 200));
        let grants = Route::<(), ()>::delete("grants").declaration;
        assert_eq!((grants.path_below(1), grants.has_envelope, grants.status), ("", false, 204));
    }
}
