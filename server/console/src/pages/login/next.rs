//! The page to open after a login.

use http::Method;

use crate::PREFIX;
use crate::view::Link;

/// Maximum length of the address of that page. It must fit into a cookie; a longer one loses its query.
const NEXT_BYTES_MAX: usize = 1500;

/// Reads the parameter `next`. The link is built anew from the name of a route, so it cannot leave the console.
pub(super) fn parse(text: &str) -> Link {
    let (page, query) = text.split_once('?').unwrap_or((text, ""));
    let is_own = ["login", "session", "step-up", "unseal"].iter().any(|own| page.starts_with(own));
    let is_route = |(method, path): &(Method, String)| method == Method::GET && path.strip_prefix(PREFIX) == Some(page);
    if page.is_empty() || page.contains('/') || is_own || !crate::paths().iter().any(is_route) {
        return Link::to("./");
    }
    let link =
        form_urlencoded::parse(query.as_bytes()).fold(Link::to(page), |link, (name, value)| link.with(&name, value));
    if link.to_string().len() > NEXT_BYTES_MAX { Link::to(page) } else { link }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_page_keeps_its_query() {
        assert_eq!(parse("account?path=kv/a%20b%26c&v=2").to_string(), "account?path=kv/a%20b%26c&v=2");
        assert_eq!(parse("account?a=\"\r\n#").to_string(), "account?a=%22%0D%0A%23");
        assert_eq!(parse(&format!("account?a={}", "x".repeat(NEXT_BYTES_MAX))), Link::to("account"));
    }

    #[test]
    fn anything_else_is_the_first_page() {
        let outside = ["//example.com", "https://example.com", "\\\\example.com", "javascript:1", "../v1/sys/health"];
        let inside = ["", "?a=1", " account", "nothing", "logout", "login?next=login", "vault/auth/{*callback}"];
        for text in outside.into_iter().chain(inside) {
            assert_eq!(parse(text), Link::to("./"), "{text}");
        }
    }
}
