//! Cookies. Each is encrypted with a key that all nodes have, and contains its name and its expiry.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use http::{HeaderValue, StatusCode, header};
use keyward_model::Secret;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::call::Failure;
use crate::context::Context;

/// Browsers silently drop a longer cookie.
const COOKIE_BYTES_MAX: usize = 4000;
/// Browsers accept a cookie with this prefix only over HTTPS, and not from another host of the domain.
const HOST_PREFIX: &str = "__Host-";

/// A kind of cookie.
pub(crate) struct Cookie {
    pub(crate) name: &'static str,
    /// `Strict`, or `Lax` if it must arrive with a redirect from another site.
    pub(crate) same_site: &'static str,
}

impl Cookie {
    /// The content, if the browser sent an authentic cookie that has not expired.
    pub(crate) fn read<T: DeserializeOwned>(&self, context: &Context) -> Option<T> {
        let sealed = URL_SAFE_NO_PAD.decode(self.find(context)?).ok()?;
        let plaintext = context.server.open_cookie(&sealed)?;
        let (name, expiry, content): (String, i64, T) = serde_json::from_slice(plaintext.expose()).ok()?;
        (name == self.name && context.now().seconds() < expiry).then_some(content)
    }

    /// Sets the cookie, until the browser closes or for `seconds` at most.
    pub(crate) fn set(&self, context: &Context, content: &impl Serialize, seconds: i64) -> Result<(), Failure> {
        self.write(context, content, seconds, "")
    }

    /// Sets a cookie that outlasts a restart of the browser. It must hold no credential.
    pub(crate) fn set_lasting(&self, context: &Context, content: &impl Serialize, seconds: i64) -> Result<(), Failure> {
        self.write(context, content, seconds, &format!("; Max-Age={seconds}"))
    }

    fn write(&self, context: &Context, content: &impl Serialize, seconds: i64, more: &str) -> Result<(), Failure> {
        let expiry = context.now().plus_seconds(seconds).seconds();
        let plaintext = Secret::new(serde_json::to_vec(&(self.name, expiry, content)).unwrap_or_default());
        let sealed = context.server.seal_cookie(plaintext.expose());
        let sealed = sealed.ok_or_else(|| Failure::new(StatusCode::SERVICE_UNAVAILABLE, "The server is sealed."))?;
        let value = URL_SAFE_NO_PAD.encode(sealed);
        if value.len() > COOKIE_BYTES_MAX {
            return Err(Failure::invalid("The token or text is too long for a cookie."));
        }
        self.send(context, is_https(context), &value, more);
        Ok(())
    }

    pub(crate) fn clear(&self, context: &Context) {
        for is_secure in [true, false] {
            if self.find_named(context, is_secure).is_some() {
                self.send(context, is_secure, "", "; Max-Age=0");
            }
        }
    }

    fn send(&self, context: &Context, is_secure: bool, value: &str, more: &str) {
        let (prefix, secure) = if is_secure { (HOST_PREFIX, "; Secure") } else { ("", "") };
        let text =
            format!("{prefix}{}={value}; Path=/; HttpOnly; SameSite={}{secure}{more}", self.name, self.same_site);
        if let Ok(value) = HeaderValue::try_from(text) {
            context.push_set_cookie(value);
        }
    }

    fn find<'a>(&self, context: &'a Context) -> Option<&'a str> {
        // Over HTTPS, a cookie without the prefix may have been set by another host.
        self.find_named(context, true).or_else(|| self.find_named(context, false).filter(|_| !is_https(context)))
    }

    fn find_named<'a>(&self, context: &'a Context, is_secure: bool) -> Option<&'a str> {
        let prefix = if is_secure { HOST_PREFIX } else { "" };
        pairs(context).find_map(|pair| pair.strip_prefix(prefix)?.strip_prefix(self.name)?.strip_prefix('='))
    }
}

fn pairs(context: &Context) -> impl Iterator<Item = &str> {
    let headers = context.headers.get_all(header::COOKIE).iter();
    // Other applications on this host may have set cookies that are not text.
    let pairs = headers.flat_map(|value| value.as_bytes().split(|byte| *byte == b';'));
    pairs.filter_map(|pair| str::from_utf8(pair).ok()).map(str::trim)
}

/// Whether the browser uses HTTPS. A proxy may end TLS, so the listener does not tell.
fn is_https(context: &Context) -> bool {
    match context.header("origin") {
        "" => {
            pairs(context).any(|pair| pair.strip_prefix(HOST_PREFIX).is_some_and(|name| name.starts_with("keyward-")))
        }
        origin => !origin.starts_with("http://"),
    }
}
