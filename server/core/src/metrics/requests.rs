//! Requests by route, method and status.
//!
//! A route is a family of endpoints. One histogram for each of the 400 endpoints would be too much to scrape.

use std::time::Duration;

use keyward_node::metrics::Counter;

use super::instruments::{Histogram, Milliseconds, Per, label};

/// The status of a request whose client disconnected before the response, as in nginx.
pub const CANCELLED: u16 = 499;

/// The statuses that are counted as themselves, most frequent first. An external store or a query of `sys/health` can
/// choose any other, which counts as the first of its class.
pub const STATUSES: [u16; 27] = [
    200, 204, 403, 404, 400, 201, 202, 300, 304, 307, 401, 405, 409, 410, 412, 413, 415, 421, 422, 429, 431, CANCELLED,
    500, 501, 502, 503, 504,
];

label! {
    /// A family of endpoints.
    RouteFamily {
        Kv2Read = "kv2.read", Kv2Write = "kv2.write", Kv2Other = "kv2.other", Kv1Read = "kv1.read",
        Kv1Other = "kv1.other", NativeRead = "native.read", NativeOther = "native.other", StoreRead = "store.read",
        StoreOther = "store.other", Cubbyhole = "cubbyhole", Credentials = "database.creds",
        Database = "database.other", Login = "login", Token = "token", Auth = "auth", Identity = "identity",
        Grants = "grants", Leases = "leases", Policies = "policies", Rotations = "rotations", Execute = "execute",
        BreakGlass = "break_glass", Transit = "transit", Pki = "pki", Ssh = "ssh", Authzen = "authzen",
        Bulk = "bulk", Events = "events", Sdk = "sdk", Audit = "audit", Reports = "reports", Health = "sys.health",
        Metrics = "sys.metrics", Backup = "sys.backup", Sys = "sys.other", Api = "api", Console = "console",
        Aws = "aws", Unknown = "unknown",
    }
}

label! {
    /// The method of a request.
    HttpMethod {
        Get = "GET", Head = "HEAD", List = "LIST", Scan = "SCAN", Post = "POST", Put = "PUT", Patch = "PATCH",
        Delete = "DELETE", Other = "other",
    }
}

impl HttpMethod {
    /// The label of a method.
    pub fn of(method: &http::Method) -> Self {
        match method.as_str() {
            "GET" => Self::Get,
            "HEAD" => Self::Head,
            "LIST" => Self::List,
            "SCAN" => Self::Scan,
            "POST" => Self::Post,
            "PUT" => Self::Put,
            "PATCH" => Self::Patch,
            "DELETE" => Self::Delete,
            _ => Self::Other,
        }
    }
}

/// The requests that one thread received from clients.
#[derive(Debug, Default)]
pub struct Requests {
    /// Their number, in the order of [`STATUSES`].
    pub counts: Per<RouteFamily, Per<HttpMethod, [Counter; STATUSES.len()]>>,
    /// The time until the head of the response.
    pub durations: Per<RouteFamily, Histogram<Milliseconds>>,
}

impl Requests {
    /// Counts a request.
    pub fn observe(&self, route: RouteFamily, method: HttpMethod, status: u16, took: Duration) {
        let find = |status| STATUSES.iter().position(|known| *known == status);
        let at = find(status).or_else(|| find(status.clamp(200, 599) / 100 * 100));
        self.counts[route][method][at.unwrap_or_default()].increment();
        self.durations[route].observe_time(took);
    }
}
