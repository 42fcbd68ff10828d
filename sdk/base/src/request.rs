//! Requests, as an interceptor sees them.

use keyward_api::route::Method;
use reqwest::Url;
use serde_json::Value;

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
