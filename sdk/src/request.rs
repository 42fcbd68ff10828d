//! Requests, as an interceptor sees them.

use reqwest::Url;
use serde_json::Value;

/// What is done to a path.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Method {
    /// Read.
    Get,
    /// `GET …?list=true`, as every proxy lets it pass.
    List,
    /// Write.
    Put,
    /// Write, where the API's documents say so.
    Post,
    /// RFC 7396 merge patch.
    Patch,
    /// Delete.
    Delete,
}

impl Method {
    /// The word for errors: the HTTP method, or `LIST`.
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

    /// The type of a body.
    pub const fn media(self) -> &'static str {
        match self {
            Self::Patch => "application/merge-patch+json",
            Self::Get | Self::List | Self::Put | Self::Post | Self::Delete => "application/json",
        }
    }
}

/// A request that is about to be sent.
pub struct Request<'a> {
    /// The method.
    pub method: Method,
    /// The path below `/v1/`.
    pub path: &'a str,
    /// The complete URL.
    pub url: &'a Url,
    /// The JSON body, if there is one.
    pub body: Option<&'a Value>,
    /// Whether the body is a backup file instead.
    pub is_upload: bool,
}
