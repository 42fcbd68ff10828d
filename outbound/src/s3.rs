//! A bucket of an S3-compatible store. `rusty-s3` signs the requests, and the [`Service`] sends them.
//!
//! Every call blocks: use a bucket on a thread that runs no asynchronous tasks.

mod credentials;
mod transfer;

use std::io;
use std::sync::Arc;
use std::time::Duration;

use backon::Retryable as _;
use http::{HeaderMap, Method, StatusCode};
use keyward_model::{Clock, SecretBytes};
use rusty_s3::actions::ListObjectsV2;
use rusty_s3::{S3Action, UrlStyle};
use tokio::runtime::{self, Runtime};
use tokio::time::Instant;
use url::{Position, Url};

pub use self::credentials::Credentials;
pub use self::transfer::{PART_BYTES, Upload};
use crate::{Address, Outage, Request, Response, Service};

/// Time for one request with all its attempts, and the lifetime of its signature.
const REQUEST_MAX: Duration = Duration::from_secs(300);
/// Pauses before the second and the third attempt of a request.
const RETRY_PAUSES: [Duration; 2] = [Duration::from_millis(200), Duration::from_secs(1)];
/// Maximum number of pages in a listing, with up to 1,000 objects each.
const PAGES_MAX: usize = 100;

/// The connection settings of a store.
#[derive(Debug)]
pub struct Access {
    /// The URL of the store. Without one, the store is Amazon S3.
    pub endpoint: Option<String>,
    /// The region that requests are signed for.
    pub region: String,
    /// Certificate authorities in PEM that are trusted in addition to the system's.
    pub authorities: Option<String>,
    /// The access key.
    pub credentials: Credentials,
}

/// One bucket.
pub struct Bucket {
    urls: rusty_s3::Bucket,
    credentials: rusty_s3::Credentials,
    clock: Arc<dyn Clock>,
    // The connections of the service are dropped before their runtime.
    service: Service,
    runtime: Runtime,
}

impl Bucket {
    /// Prepares requests to the bucket `name`. Nothing is sent yet.
    ///
    /// # Errors
    /// The endpoint is not allowed, or the authorities cannot be read.
    pub fn new(name: &str, access: Access, clock: Arc<dyn Clock>) -> io::Result<Self> {
        let unusable = |reason| io::Error::other(format!("the S3 endpoint cannot be used: {reason}"));
        let urls = urls(name, access.endpoint.as_deref(), &access.region).map_err(unusable)?;
        let address = Address::parse(&urls.base_url()[..Position::BeforePath], false).map_err(unusable)?;
        let service =
            Service::new(vec![address], access.authorities.as_deref(), Arc::clone(&clock)).map_err(unusable)?;
        let runtime = runtime::Builder::new_current_thread().enable_all().build()?;
        Ok(Self { urls, credentials: access.credentials.0, clock, service, runtime })
    }

    /// Lists key and size in bytes of each object whose key is `prefix` followed by text without a slash.
    ///
    /// # Errors
    /// The store is unavailable or rejects the request.
    pub fn list(&self, prefix: &str) -> io::Result<Vec<(String, u64)>> {
        let mut action = self.urls.list_objects_v2(Some(&self.credentials));
        action.with_prefix(prefix);
        action.with_delimiter("/");
        let mut objects = Vec::new();
        for _ in 0..PAGES_MAX {
            let response = self.send(&action, HeaderMap::new(), None)?;
            let page = ListObjectsV2::parse_response(text(&response)).map_err(|_| unexpected(&response))?;
            objects.extend(page.contents.into_iter().map(|object| (object.key, object.size.unwrap_or(0))));
            let Some(token) = page.next_continuation_token else { return Ok(objects) };
            action.with_continuation_token(token);
        }
        Err(io::Error::other(format!("the listing has more than {PAGES_MAX} pages: remove old objects")))
    }

    /// Deletes an object, if it exists.
    ///
    /// # Errors
    /// The store is unavailable or rejects the request.
    pub fn delete(&self, key: &str) -> io::Result<()> {
        self.send(&self.urls.delete_object(Some(&self.credentials), key), HeaderMap::new(), None).map(drop)
    }

    /// Signs and sends a request, and retries it after a failure that may be temporary.
    fn send<'a, A: S3Action<'a>>(&self, action: &A, headers: HeaderMap, body: Option<Vec<u8>>) -> io::Result<Response> {
        let now = jiff::Timestamp::from_second(self.clock.now().seconds()).map_err(io::Error::other)?;
        let path = action.sign_with_time(REQUEST_MAX, &now)[Position::BeforePath..].to_owned();
        let method = Method::from_bytes(A::METHOD.to_str().as_bytes()).map_err(io::Error::other)?;
        let mut request = Request::new(method, path, headers, Instant::now() + REQUEST_MAX, PART_BYTES);
        if let Some(body) = body {
            // Some stores require the length of an empty body, too.
            request.headers_mut().insert(http::header::CONTENT_LENGTH, body.len().into());
            request = request.with_body(SecretBytes::new(body));
        }
        let attempt = || async {
            let response = self.service.send_now(&request).await.map_err(Failure::Outage)?;
            if response.status.is_success() { Ok(response) } else { Err(Failure::Status(response)) }
        };
        let outcome = self.runtime.block_on(attempt.retry(RETRY_PAUSES.into_iter()).when(Failure::is_temporary));
        let host = &self.urls.base_url()[Position::BeforeHost..Position::BeforePath];
        outcome.map_err(|failure| match failure {
            Failure::Status(response) => unexpected(&response),
            Failure::Outage(Outage::Redirect) => {
                io::Error::other(format!("{host} redirects: check the region of the bucket"))
            }
            Failure::Outage(outage) => {
                io::Error::other(format!("the store {host} is not available: {}", outage.text()))
            }
        })
    }
}

/// A failed attempt to send a request.
enum Failure {
    /// The response has an error status.
    Status(Response),
    /// There is no usable response.
    Outage(Outage),
}

impl Failure {
    fn is_temporary(&self) -> bool {
        match self {
            Self::Status(response) => matches!(response.status.as_u16(), 408 | 429 | 500 | 502..=504),
            Self::Outage(outage) => outage.is_transient(),
        }
    }
}

fn urls(name: &str, endpoint: Option<&str>, region: &str) -> Result<rusty_s3::Bucket, &'static str> {
    if region.is_empty() || !region.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte)) {
        return Err("a region consists of letters, digits and `-`");
    }
    // Amazon's wildcard certificate does not cover a bucket name with dots.
    let style = if endpoint.is_some() || name.contains('.') { UrlStyle::Path } else { UrlStyle::VirtualHost };
    let endpoint = endpoint.map_or_else(|| format!("https://s3.{region}.amazonaws.com"), str::to_owned);
    Address::parse(&endpoint, false)?;
    let endpoint = Url::parse(&endpoint).map_err(|_| "it is not a URL")?;
    rusty_s3::Bucket::new(endpoint, style, name.to_owned(), region.to_owned()).map_err(|_| "the bucket name is invalid")
}

fn text(response: &Response) -> &str {
    std::str::from_utf8(response.body.expose()).unwrap_or_default()
}

/// Reports only the error code of a response: the rest of it may repeat the signature and the session token.
fn unexpected(response: &Response) -> io::Error {
    let code = text(response).split_once("<Code>").and_then(|(_, rest)| rest.split_once("</Code>"));
    let is_code = |code: &&str| code.len() <= 64 && code.bytes().all(|byte| byte.is_ascii_alphanumeric());
    let code = code.map(|(code, _)| code).filter(is_code).unwrap_or("in another protocol than S3");
    let advice = match code {
        "NoSuchBucket" => ": create the bucket",
        "InvalidAccessKeyId" | "SignatureDoesNotMatch" | "ExpiredToken" => ": check the credentials",
        "AccessDenied" => ": check the permissions of the access key, and the clock of this machine",
        "AuthorizationQueryParametersError" => ": check the region",
        _ if response.status == StatusCode::INSUFFICIENT_STORAGE => ": the store is full",
        _ => "",
    };
    io::Error::other(format!("the store answered {} {code}{advice}", response.status.as_u16()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bucket_url_depends_on_endpoint_and_name() {
        let url = |name, endpoint, region| urls(name, endpoint, region).map(|urls| urls.base_url().to_string());
        assert_eq!(url("b", None, "eu-west-1").unwrap(), "https://b.s3.eu-west-1.amazonaws.com/");
        assert_eq!(url("a.b", None, "eu-west-1").unwrap(), "https://s3.eu-west-1.amazonaws.com/a.b/");
        assert_eq!(url("b", Some("https://s3.example:9000"), "auto").unwrap(), "https://s3.example:9000/b/");
        assert!(url("b", Some("http://s3.example"), "auto").unwrap_err().contains("use https"));
        assert!(url("b", None, "other.example/").unwrap_err().contains("region"));
    }
}
