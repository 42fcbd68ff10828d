//! A decoded and normalised API request.
//!
//! Checks run in the same order as in Vault, because that decides which error a client sees when several apply. This
//! module does no lookups.

pub mod access;
pub mod arn;
pub mod authzen;
pub mod consultation;
pub mod error_response;
pub mod evidence;
pub mod idempotency_key;
pub mod input;
pub(crate) mod lending;
mod progress;
pub mod staleness;
mod strict;
pub mod ticket;
pub mod upload;
use std::borrow::Cow;
use std::cell::{Cell, OnceCell, RefCell};
use std::net::IpAddr;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::{HeaderMap, HeaderName, HeaderValue, Method, Uri, header};
use keyward_api::error::Code;
use keyward_api::outcome::{Accepted, FORCE_HEADER, UnknownKind};
use keyward_model::{Id, Timestamp};
use keyward_node::limits::{BodyReservation, ReadMemory};
use keyward_node::tls::client::ClientCertificate;
use keyward_policy::Operation;
use keyward_state::Watch;
use keyward_wire::fields::{Check, Params, parse_bool};
use keyward_wire::json::{Limits, Object};
use keyward_wire::response::ApiResponse;
use keyward_wire::{duration, gotext, media_type, path};
use percent_encoding::{NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};

pub use self::progress::Progress;
pub use self::strict::is_strict_object;
use crate::error::{Problem, Refusal};
use crate::metrics::RouteFamily;
use crate::request::consultation::Consultation;
use crate::request::evidence::DpopContext;
use crate::request::idempotency_key::IdempotencyKey;
use crate::request::staleness::Staleness;
use crate::request::ticket::CheckedTicket;
use crate::request::upload::Upload;

/// The path of the metrics endpoint.
const METRICS: &str = "sys/metrics";
/// The alias that Prometheus scrapes, and the query that selects its format.
const PROMETHEUS_PATH: &str = "/metrics";
const PROMETHEUS_QUERY: &str = "format=prometheus";
/// Vault Enterprise reads and recovers from a snapshot. To ignore that would read or overwrite the current value.
const NO_SNAPSHOTS: &str = "Keyward does not support loaded snapshots; use `keyward operator restore`";

// Every request looks for these headers. A name that is given as text would be parsed each time.
static TOKEN: HeaderName = HeaderName::from_static("x-vault-token");
static WRAP_TTL: HeaderName = HeaderName::from_static("x-vault-wrap-ttl");
static MFA: HeaderName = HeaderName::from_static("x-vault-mfa");
static IDEMPOTENCY_KEY: HeaderName = HeaderName::from_static("idempotency-key");
static GRANT: HeaderName = HeaderName::from_static(GRANT_HEADER);
static FORCE: HeaderName = HeaderName::from_static(FORCE_HEADER);
static RECOVER: HeaderName = HeaderName::from_static("x-vault-recover-snapshot-id");
/// The header that names a namespace.
pub static NAMESPACE: HeaderName = HeaderName::from_static("x-vault-namespace");

/// Paths below `sys/` that apply to the whole server, not to a namespace.
const SERVER_WIDE_PATHS: [&str; 13] = [
    "raw",
    "generate-recovery-token",
    "init",
    "seal",
    "step-down",
    "unseal",
    "health",
    "rekey",
    "rekey-recovery-key",
    "storage",
    "generate-root",
    "metrics",
    "in-flight-req",
];

/// Folders whose items are also read and deleted with a trailing slash, which is how listings show mounts.
const SLASH_OPTIONAL_BELOW: [&str; 6] =
    ["mounts/", "auth/", "audit/", "policies/acl/", "policies/password/", "policy/"];
/// Paths that end in a name, which may contain `//` as URIs do. A redirect would address another name.
const VERBATIM_BELOW: [&str; 2] = ["/v1/identity/entity/name/", "/v1/identity/group/name/"];

/// The API that a request uses.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Api {
    /// The Vault API.
    Vault,
    /// The native API: `/v1/secrets…`, `/v1/grants…`, `/v1/policies…`, `/v1/bulk`, `/v1/events`. Path and query are not
    /// normalised, and the body is parsed strictly.
    Native,
    /// A Vault path requested by a [router](crate::pipeline::router). Errors are problem documents.
    Translated,
}

impl Api {
    /// Returns the channel name for audit records.
    pub fn channel(self) -> &'static str {
        match self {
            Self::Vault => "vault",
            Self::Native | Self::Translated => "native",
        }
    }
}

/// Segments after `/v1/secrets/` that address a KV v2 mount named `secrets`. No environment has such a name.
pub const KV2_SEGMENTS: [&str; 9] =
    ["data", "metadata", "detailed-metadata", "config", "delete", "undelete", "destroy", "subkeys", "aliases"];

/// Returns whether a raw request target belongs to the native API. No mount can have these names, except `secrets`.
pub fn is_native(target: &str) -> bool {
    let Some(path) = target.strip_prefix("/v1/") else { return authzen::Target::of(target).is_some() };
    let (first, below) = path::split_once(path, b'/').map_or((path, None), |(first, below)| (first, Some(below)));
    match first {
        "secrets" => below.is_none_or(|below| !KV2_SEGMENTS.contains(&below.split('/').next().unwrap_or_default())),
        "grants" | "leases" | "policies" | "rotations" | "events" | "execute" | "break-glass" | "sdk" => true,
        "bulk" => below.is_none(),
        _ => false,
    }
}

/// What a step inherits from the request that takes it. No client can set this.
#[derive(Clone, Copy, Default, Debug)]
pub struct Parent {
    /// The name of that request's endpoint.
    pub endpoint: &'static str,
    /// Whether that endpoint is essential, so that its steps must work whenever it does.
    pub is_essential: bool,
    /// Whether that request has the approval for the memberships that the step gives.
    pub is_approved: bool,
}

/// A request: its operation, path and parameters.
pub struct Request {
    /// The API that it uses.
    pub api: Api,
    /// A random id, included in the response and the audit record.
    pub id: Id,
    /// When it arrived.
    pub received: Timestamp,
    /// The operation. POST and PUT are `Update` here; the existence check decides whether it is `Create`.
    pub operation: Operation,
    /// HEAD: respond as to GET, without the body.
    pub head: bool,
    /// Decoded path below `/v1/`, without a leading slash; ends in `/` for a list or scan. Raw on the native API.
    /// It never has a segment `.` or `..`.
    pub path: String,
    /// The path of the native API had such a segment. It is refused after authentication, so that the audit names the caller.
    pub(crate) is_relative: bool,
    /// The raw query. On the Vault API, empty for methods whose parameters are in the body.
    pub query: String,
    /// It came with a query, although its parameters are in the body.
    pub(crate) has_ignored_query: bool,
    /// The query flag, `list` or `scan`, that selected the operation. It is not a parameter.
    list_flag: Option<&'static str>,
    /// The body, not parsed. Empty where the verb has none.
    pub body: Bytes,
    /// The streamed body, for endpoints without a size limit.
    pub upload: Option<Rc<Upload>>,
    /// The body is a form, not JSON.
    pub form: bool,
    /// Limits for a JSON body.
    pub json: Limits,
    /// Headers as received.
    pub headers: HeaderMap,
    /// The inputs for DPoP verification.
    pub dpop: Option<Rc<DpopContext>>,
    /// The client certificate of its connection.
    pub certificate: Option<Rc<ClientCertificate>>,
    /// The client's original method, if a router made this request.
    pub via: Option<Method>,
    /// Empty unless it is a step of another request.
    pub parent: Parent,
    /// The client's address.
    pub source: IpAddr,
    /// The index of its listener in the configuration; 0 if another node forwarded it.
    pub listener: usize,
    /// `X-Vault-Wrap-TTL`, if it asks for wrapping.
    pub wrap_ttl: Option<Duration>,
    /// The `Idempotency-Key` header.
    pub idempotency_key: Option<IdempotencyKey>,
    /// Whether it presents a grant.
    pub presents_grant: bool,
    /// Whether it is a batch that only does what clients otherwise do on Vault's paths. It is decided as those are.
    pub stands_for_vault: Cell<bool>,
    /// The region of the read replica that forwarded it to this node.
    forwarding_region: OnceCell<Rc<str>>,
    /// Its ticket, once the caller is authenticated and the ticket is checked.
    pub(crate) ticket: OnceCell<Rc<CheckedTicket>>,
    /// Its questions for the remote decision point, from the first one on.
    consultation: OnceCell<Arc<Consultation>>,
    /// The name and family of the endpoint that it was last routed to.
    pub endpoint: Cell<Option<(&'static str, RouteFamily)>>,
    /// Whether a read replica handles it on a state that may be out of date.
    pub staleness: Staleness,
    /// Whether the node was sealed on its way in. It then has no tenant and no read point, also after an unseal.
    pub was_sealed: Cell<bool>,
    /// The memory of its response, if it is a read.
    pub read_memory: RefCell<ReadMemory>,
    /// The changes since the read that its write rests on. The write is refused if it would replace one.
    pub watch: RefCell<Option<Watch>>,
    /// The body's reservation in the memory budget for bodies.
    reservation: Cell<Option<BodyReservation>>,
}

/// An early response, decided from the method and target alone.
#[derive(Debug)]
pub enum EarlyResponse {
    /// A path with unprintable characters: 400 without body.
    Unprintable,
    /// A malformed percent escape: not a valid HTTP request.
    BadEscape,
    /// Not below `/v1/`: 404 without text.
    NotApi,
    /// The path is not canonical: redirect to this one.
    Redirect(String),
    /// An error response.
    Refused(Refusal),
}

impl From<Refusal> for EarlyResponse {
    fn from(refusal: Refusal) -> Self {
        Self::Refused(refusal)
    }
}

/// The part of a request that is known before its body: method, path, query.
pub struct Head {
    api: Api,
    operation: Operation,
    head: bool,
    path: String,
    query: String,
    has_ignored_query: bool,
    list_flag: Option<&'static str>,
    has_body: bool,
    patch: bool,
    json: Limits,
}

impl Head {
    /// Parses the method and target.
    ///
    /// # Errors
    /// [`EarlyResponse`], in the order of Vault's checks.
    pub fn read(method: &Method, uri: &Uri) -> Result<Self, EarlyResponse> {
        let raw = uri.path();
        if is_native(raw) {
            return Self::read_native(method, uri);
        }

        let decoded = if path::is_plain(raw) { Cow::Borrowed(raw) } else { decode(raw)? };
        let scraped = decoded == PROMETHEUS_PATH;
        let redirect = |clean: String| {
            let query = uri.query().map(|q| format!("?{q}")).unwrap_or_default();
            EarlyResponse::Redirect(format!("{clean}{query}"))
        };
        let below = match decoded.strip_prefix("/v1/") {
            Some(below) => below,
            None if scraped => METRICS,
            // A client joined an address that ends with a slash to a path that starts with one.
            None => {
                return Err(canonical_path(raw)
                    .filter(|path| path.starts_with("/v1/"))
                    .map_or(EarlyResponse::NotApi, redirect));
            }
        };

        let (list, scan) = match (*method == Method::GET).then(|| uri.query()).flatten() {
            Some(query) => (flag(query, "list")?, flag(query, "scan")?),
            None => (false, false),
        };
        if list && scan {
            return Err(Refusal::MalformedSilent.into());
        }
        let list = list && !is_status(below);
        let scan = scan && !is_status(below);

        if let Some(clean) = canonical_path(raw).filter(|_| !VERBATIM_BELOW.iter().any(|at| raw.starts_with(at))) {
            return Err(redirect(clean));
        }

        let mut head = false;
        let (operation, has_body) = match method.as_str() {
            "GET" if list => (Operation::List, false),
            "GET" if scan => (Operation::Scan, false),
            "GET" => (Operation::Read, false),
            "HEAD" => {
                head = true;
                (Operation::Read, false)
            }
            "LIST" => (Operation::List, false),
            "SCAN" => (Operation::Scan, false),
            "POST" | "PUT" => (Operation::Update, true),
            "PATCH" => (Operation::Patch, true),
            "DELETE" => (Operation::Delete, false),
            _ => return Err(Refusal::UnknownVerb.into()),
        };

        let mut path = below.to_owned();
        // Removed here, so that policies, quotas and the audit see one path for each item.
        if matches!(operation, Operation::Read | Operation::Delete) && has_optional_slash(below) {
            path.pop();
        }
        if matches!(operation, Operation::List | Operation::Scan) && !path.ends_with('/') {
            path.push('/');
        }

        if uri.query().is_some_and(names_snapshot) {
            return Err(Refusal::malformed(NO_SNAPSHOTS).into());
        }
        let query = match (has_body, scraped) {
            (true, _) => String::new(),
            (false, true) => PROMETHEUS_QUERY.to_owned(),
            // `vault path-help` sends this. A read in its place could issue a credential.
            (false, false) if operation == Operation::Read && uri.query() == Some("help=1") => {
                path = "sys/internal/specs/openapi".to_owned();
                format!("help_for={}", utf8_percent_encode(below, NON_ALPHANUMERIC))
            }
            (false, false) => uri.query().unwrap_or_default().to_owned(),
        };

        let list_flag = if list { Some("list") } else { scan.then_some("scan") };
        let patch = operation == Operation::Patch;
        let json = Limits::DEFAULT;
        let has_ignored_query = has_body && uri.query().is_some_and(|query| !query.is_empty());
        Ok(Self { api: Api::Vault, operation, head, path, query, has_ignored_query, list_flag, has_body, patch, json })
    }

    /// The native API has no list flags, redirects or normalisation: path and query are passed on unchanged.
    fn read_native(method: &Method, uri: &Uri) -> Result<Self, EarlyResponse> {
        if *method == Method::PATCH || (*method == Method::PUT && !takes_put(uri.path())) {
            return Err(Refusal::UnknownVerb.into());
        }
        let path = uri.path().strip_prefix("/v1/").map_or_else(|| authzen::path(uri.path()), str::to_owned);
        Self::with_native_path(method, uri, path)
    }

    /// Parses a request for a router, which interprets the path itself.
    ///
    /// # Errors
    /// The method is unknown.
    pub fn routed(method: &Method, uri: &Uri) -> Result<Self, EarlyResponse> {
        Self::with_native_path(method, uri, uri.path().trim_start_matches('/').to_owned())
    }

    fn with_native_path(method: &Method, uri: &Uri, path: String) -> Result<Self, EarlyResponse> {
        let (operation, has_body) = match method.as_str() {
            "GET" | "HEAD" => (Operation::Read, false),
            "POST" | "PUT" => (Operation::Update, true),
            "PATCH" => (Operation::Patch, true),
            "DELETE" => (Operation::Delete, false),
            _ => return Err(Refusal::UnknownVerb.into()),
        };
        Ok(Self {
            api: Api::Native,
            operation,
            head: *method == Method::HEAD,
            path,
            query: uri.query().unwrap_or_default().to_owned(),
            has_ignored_query: false,
            list_flag: None,
            has_body,
            patch: false,
            json: Limits::DEFAULT,
        })
    }

    /// Sets the limit on strings in a JSON body.
    pub fn with_strings_max(mut self, strings_max: u64) -> Self {
        self.json.strings_max = strings_max;
        self
    }

    /// The decoded path below `/v1/`.
    pub fn path(&self) -> &str {
        &self.path
    }

    /// Returns the operation.
    pub fn operation(&self) -> Operation {
        self.operation
    }

    /// Builds the request, with the checks that Vault makes before it looks at the token.
    ///
    /// # Errors
    /// The first error in this order: namespace, content type of a patch, body, headers, relative path.
    pub fn with_body(
        self,
        id: Id,
        received: Timestamp,
        headers: HeaderMap,
        body: Bytes,
        source: IpAddr,
    ) -> Result<Request, Refusal> {
        if self.api == Api::Vault
            && is_server_wide(&self.path)
            && named_tenant(&headers).is_some_and(|name| name != "default")
        {
            return Err(Refusal::malformed_as(Code::CLUSTER_ONLY, "operation unavailable in namespaces"));
        }
        if self.patch {
            check_patch_type(&headers)?;
        }

        let body = if self.has_body { body } else { Bytes::new() };
        let form = is_form(&headers, &body);
        let mut request = Request {
            api: self.api,
            id,
            received,
            operation: self.operation,
            head: self.head,
            path: self.path,
            is_relative: false,
            query: self.query,
            has_ignored_query: self.has_ignored_query,
            list_flag: self.list_flag,
            body,
            upload: None,
            form,
            json: self.json,
            headers,
            dpop: None,
            certificate: None,
            listener: 0,
            parent: Parent::default(),
            via: None,
            source,
            wrap_ttl: None,
            idempotency_key: None,
            presents_grant: false,
            stands_for_vault: Cell::new(false),
            forwarding_region: OnceCell::new(),
            ticket: OnceCell::new(),
            consultation: OnceCell::new(),
            endpoint: Cell::new(None),
            staleness: Staleness::default(),
            was_sealed: Cell::new(false),
            read_memory: RefCell::default(),
            watch: RefCell::default(),
            reservation: Cell::new(None),
        };

        if let Err(refusal) = request.read_headers() {
            // Errors in the body are reported first.
            return Err(request.parameters().err().unwrap_or(refusal));
        }

        let is_dots = |segment: &str| segment == "." || segment == "..";
        if !path::is_plain(&request.path) && request.path.split('/').any(is_dots) {
            if request.api == Api::Vault {
                return Err(Refusal::malformed("relative paths not supported"));
            }
            // The native API refuses the path after authentication, so that the audit record names the caller.
            let escape = |it: &str| if is_dots(it) { it.replace('.', "%2E") } else { it.to_owned() };
            request.path = request.path.split('/').map(escape).collect::<Vec<_>>().join("/");
            request.is_relative = true;
        }

        Ok(request)
    }
}

/// Without path and query, since some clients put tokens there.
impl std::fmt::Debug for Head {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Head").field("api", &self.api).field("operation", &self.operation).finish_non_exhaustive()
    }
}

/// Without path, query, headers and body: any of them may hold a secret.
impl std::fmt::Debug for Request {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Request")
            .field("id", &self.id)
            .field("api", &self.api)
            .field("operation", &self.operation)
            .finish_non_exhaustive()
    }
}

/// Like [`HeaderMap::get`]. Each request looks for a dozen headers that few have, and comparing its names is faster than
/// hashing theirs.
pub fn first_header<'a>(headers: &'a HeaderMap, name: &HeaderName) -> Option<&'a HeaderValue> {
    headers.iter().find(|(present, _)| *present == name).map(|(_, value)| value)
}

/// The token that `headers` present: `X-Vault-Token`, else the one in `Authorization`. An empty one is none.
pub fn token(headers: &HeaderMap) -> Option<&str> {
    if let Some(value) = first_header(headers, &TOKEN) {
        let token = value.to_str().unwrap_or("\u{1}"); // bytes that no token has: presented, but wrong
        if !token.is_empty() {
            return Some(token);
        }
    }

    let mut values = headers.get_all(header::AUTHORIZATION).iter();
    let token = values.find_map(|value| {
        let value = value.to_str().ok()?;
        value.strip_prefix("Bearer ").or_else(|| dpop_token(value)).or_else(|| access_token(value))
    });
    token.map(str::trim).filter(|token| !token.is_empty())
}

/// Whether a token has the form of a JWT. In base64, `{` begins with `e`, and no token of Keyward has that form.
pub fn is_jwt(text: &str) -> bool {
    text.starts_with('e') && text.matches('.').count() == 2
}

/// Vault knows only `Bearer`, but OAuth clients repeat their issuer's `token_type`, which may be `bearer`.
fn access_token(value: &str) -> Option<&str> {
    let (scheme, token) = value.split_once(' ')?;
    (scheme.eq_ignore_ascii_case("Bearer") && is_jwt(token.trim())).then_some(token)
}

/// Returns the token of an `Authorization` value with the `DPoP` scheme.
pub(crate) fn dpop_token(value: &str) -> Option<&str> {
    let (scheme, token) = value.split_once(' ')?;
    scheme.eq_ignore_ascii_case("DPoP").then_some(token)
}

impl Request {
    /// Whether the client asks one of Vault's paths to refuse known harm. Vault's clients never do.
    pub fn is_guarded(&self) -> bool {
        self.headers.get(keyward_api::error::GUARD_HEADER).is_some_and(|value| value == "true")
    }

    /// The harm that a request to one of Vault's paths accepts: all of it for Vault's clients, and otherwise what
    /// `Keyward-Force` lists.
    pub fn accepted(&self) -> Accepted {
        if self.is_guarded() { listed_harm(&self.headers).unwrap_or_default() } else { Accepted::ALL }
    }

    /// The harm that the headers of a request to one of Keyward's own routes accept.
    pub fn accepted_by_header(&self) -> Accepted {
        let is_forced = self.headers.get(keyward_api::error::GUARD_HEADER).is_some_and(|value| value == "false");
        if is_forced { Accepted::ALL } else { listed_harm(&self.headers).unwrap_or_default() }
    }

    /// The harm that `Keyward-Force` lists, for a check that Vault's clients get too.
    pub(crate) fn accepted_by_list(&self) -> Accepted {
        listed_harm(&self.headers).unwrap_or_default()
    }

    /// Whether the client is one of Keyward's, also if it accepts known harm. Only Vault's clients need Vault's result.
    pub fn is_from_keyward(&self) -> bool {
        self.headers.contains_key(keyward_api::error::GUARD_HEADER)
    }

    /// Holds the body's memory reservation for the lifetime of the request.
    #[inline]
    pub fn with_reservation(self, reservation: BodyReservation) -> Self {
        self.reservation.set(Some(reservation));
        self
    }

    /// Attaches a streamed body; the parameters are then in `query`.
    pub fn with_upload(self, upload: Upload, query: &str) -> Self {
        Self { upload: Some(Rc::new(upload)), query: query.to_owned(), form: false, ..self }
    }

    /// Marks the request as made by a router, which received the method `via`.
    pub fn via_router(self, via: Method) -> Self {
        let api = if self.api == Api::Vault { Api::Translated } else { self.api };
        Self { api, via: Some(via), ..self }
    }

    fn read_headers(&mut self) -> Result<(), Refusal> {
        if self.api == Api::Vault && first_header(&self.headers, &MFA).is_some() {
            check_mfa(&self.headers)?;
        }

        if self.operation == Operation::Update && first_header(&self.headers, &RECOVER).is_some_and(|id| !id.is_empty())
        {
            return Err(Refusal::malformed(NO_SNAPSHOTS));
        }

        self.wrap_ttl = wrap_ttl(&self.headers)?;
        if first_header(&self.headers, &IDEMPOTENCY_KEY).is_some() {
            self.idempotency_key = idempotency_key(&self.headers)?;
        }
        if first_header(&self.headers, &FORCE).is_some() {
            listed_harm(&self.headers).map_err(|unknown| {
                Refusal::Described(Problem::INVALID_FIELD, format!("`Keyward-Force` is invalid: {unknown}").into())
            })?;
        }
        self.presents_grant = first_header(&self.headers, &GRANT).is_some();
        Ok(())
    }

    /// Clones the request without its body, for work that continues after the response.
    pub fn without_body(&self) -> Self {
        Self {
            path: self.path.clone(),
            query: self.query.clone(),
            body: Bytes::new(),
            upload: None,
            json: self.json,
            headers: self.headers.clone(),
            dpop: None,
            certificate: self.certificate.clone(),
            via: None,
            idempotency_key: None,
            stands_for_vault: self.stands_for_vault.clone(),
            forwarding_region: self.forwarding_region.clone(),
            ticket: self.ticket.clone(),
            consultation: self.consultation.get().map_or_else(OnceCell::new, |own| Arc::new(own.renewed()).into()),
            endpoint: self.endpoint.clone(),
            staleness: self.staleness.clone(),
            was_sealed: Cell::new(false),
            read_memory: RefCell::default(),
            watch: RefCell::default(),
            reservation: Cell::new(None),
            ..*self
        }
    }

    /// The channel that rules see.
    pub fn rule_channel(&self) -> &'static str {
        if self.stands_for_vault.get() { Api::Vault.channel() } else { self.api.channel() }
    }

    /// Notes the region in the member row of the node that forwarded it, which is `None` for a voter.
    pub fn set_forwarding_region(&self, region: Option<&str>) {
        if let Some(region) = region {
            self.forwarding_region.get_or_init(|| region.into());
        }
    }

    /// The region of the read replica that forwarded it, if one did.
    pub fn forwarding_region(&self) -> Option<&str> {
        self.forwarding_region.get().map(|region| &**region)
    }

    /// The tenant that its `X-Vault-Namespace` names.
    pub fn namespace(&self) -> Option<&str> {
        named_tenant(&self.headers)
    }

    /// Its questions for the remote decision point.
    pub fn consultation(&self) -> &Arc<Consultation> {
        self.consultation.get_or_init(Arc::default)
    }

    /// Checks that no decision about it lacks the answer of the remote decision point.
    ///
    /// # Errors
    /// [`Refusal::NoDecision`].
    pub fn check_answered(&self) -> Result<(), Refusal> {
        self.consultation.get().map_or(Ok(()), |consultation| consultation.check_answered())
    }

    /// The token that the request presents.
    pub fn token(&self) -> Option<&str> {
        token(&self.headers)
    }

    /// The parameters: members of the body for verbs that have one, else the query.
    ///
    /// # Errors
    /// The body is malformed or over the limits of a body's content.
    pub fn parameters(&self) -> Result<Params<'_>, Refusal> {
        if self.api == Api::Native {
            return Ok(Params::from_body(strict::body(self)?, Check::Handler));
        }
        if self.form {
            return Params::from_form(&self.body, Check::Handler)
                .map_err(|error| Refusal::malformed(error.to_string()));
        }
        if matches!(self.operation, Operation::Update | Operation::Patch) && self.upload.is_none() {
            let object = Object::parse(&self.body, &self.json)?;
            return Ok(Params::from_body(object, Check::Handler));
        }

        let mut params = Params::from_query(&self.query, Check::Handler);
        if let Some(flag) = self.list_flag {
            params.remove(flag);
        }
        Ok(params)
    }
}

/// Whether a route of the native API is declared with `PUT` at this path. Only such a request pays for the search.
fn takes_put(path: &str) -> bool {
    let Some(path) = path.strip_prefix("/v1/") else { return false };
    keyward_api::routes::all()
        .any(|route| route.method == keyward_api::route::Method::Put && !route.is_among_vaults && route.matches(path))
}

fn decode(raw: &str) -> Result<Cow<'_, str>, EarlyResponse> {
    if has_broken_escape(raw) {
        return Err(EarlyResponse::BadEscape);
    }
    let decoded = percent_decode_str(raw).decode_utf8().map_err(|_| Refusal::malformed("the path is not UTF-8"))?;
    if decoded.chars().all(gotext::is_printable) { Ok(decoded) } else { Err(EarlyResponse::Unprintable) }
}

/// Returns whether a `%` is not followed by two hex digits. Accepting it would give another path a second spelling.
fn has_broken_escape(raw: &str) -> bool {
    raw.split('%')
        .skip(1)
        .any(|rest| !rest.as_bytes().get(..2).is_some_and(|hex| hex.iter().all(u8::is_ascii_hexdigit)))
}

/// Returns whether a decoded path is that of an item in [`SLASH_OPTIONAL_BELOW`], followed by one slash.
fn has_optional_slash(path: &str) -> bool {
    let Some(path) = path.strip_prefix("sys/").and_then(|path| path.strip_suffix('/')) else { return false };
    !path.ends_with('/') && SLASH_OPTIONAL_BELOW.iter().any(|folder| path.starts_with(folder))
}

/// Returns whether this is a node status path, where `GET` is a read even if the query asks for a list.
fn is_status(path: &str) -> bool {
    matches!(path, "sys/health" | "sys/seal-status" | "sys/leader")
}

/// Returns the canonical form of a path that has empty, `.` or `..` segments, or is a folder without its slash; `None`
/// if it is already canonical.
fn canonical_path(raw: &str) -> Option<String> {
    if matches!(raw, "/v1/sys" | "/v1/sys/audit-hash" | "/v1/sys/config/state" | "/v1/sys/pprof") {
        return Some(format!("{raw}/"));
    }

    let inner = raw.strip_prefix('/').unwrap_or(raw);
    let inner = inner.strip_suffix('/').unwrap_or(inner);
    if path::is_plain(raw) || !inner.split('/').any(|segment| matches!(segment, "" | "." | "..")) {
        return None;
    }

    let mut out = path::clean(raw);
    if raw.ends_with('/') && !out.ends_with('/') {
        out.push('/');
    }
    Some(out)
}

fn names_snapshot(query: &str) -> bool {
    let mut pairs = query.split('&').filter_map(|pair| pair.split_once('='));
    pairs.any(|(name, id)| matches!(name, "read_snapshot_id" | "recover_snapshot_id") && !id.is_empty())
}

/// The first value of a flag in a query, by the rule of Go's `ParseBool`; absent or empty is false.
fn flag(query: &str, name: &str) -> Result<bool, Refusal> {
    let value = query
        .split('&')
        .filter(|pair| !pair.contains(';'))
        .map(|pair| pair.split_once('=').unwrap_or((pair, "")))
        .find(|(n, _)| *n == name)
        .map_or("", |(_, value)| value);
    if value.is_empty() { Ok(false) } else { parse_bool(value).ok_or(Refusal::MalformedSilent) }
}

fn content_type(headers: &HeaderMap) -> Option<&str> {
    headers.get(header::CONTENT_TYPE).and_then(|value| value.to_str().ok())
}

fn check_patch_type(headers: &HeaderMap) -> Result<(), Refusal> {
    let kind = media_type::read(content_type(headers).unwrap_or_default()).map_err(Refusal::malformed)?;
    if kind == "application/merge-patch+json" { Ok(()) } else { Err(Refusal::MediaType(kind)) }
}

/// A body is a form iff its type says so and it does not look like JSON.
fn is_form(headers: &HeaderMap, body: &[u8]) -> bool {
    let Some(value) = content_type(headers) else { return false };
    let kind = path::split_once(value, b';').map_or(value, |(kind, _)| kind);
    kind.trim().eq_ignore_ascii_case("application/x-www-form-urlencoded")
        && !body.iter().take(512).find(|b| !b.is_ascii_whitespace()).is_some_and(|b| matches!(b, b'{' | b'['))
}

fn wrap_ttl(headers: &HeaderMap) -> Result<Option<Duration>, Refusal> {
    let Some(value) = first_header(headers, &WRAP_TTL) else { return Ok(None) };
    let value = value.to_str().unwrap_or("?");
    if value.is_empty() {
        return Ok(None);
    }

    let nanos = duration::parse(value)
        .map_err(|why| Refusal::malformed(format!("error parsing X-Vault-Wrap-TTL header: {why}")))?;
    match u64::try_from(nanos) {
        Ok(0) => Ok(None),
        Ok(nanos) => Ok(Some(Duration::from_nanos(nanos))),
        Err(_) => {
            Err(Refusal::malformed("error parsing X-Vault-Wrap-TTL header: requested wrap ttl cannot be negative"))
        }
    }
}

/// The tenant that `X-Vault-Namespace` names. The root namespace is `default`.
pub fn named_tenant(headers: &HeaderMap) -> Option<&str> {
    Some(match namespace(headers)?.trim_matches('/') {
        "" | "root" => "default",
        name => name,
    })
}

/// `X-Vault-Namespace`, unless it is empty.
pub(super) fn namespace(headers: &HeaderMap) -> Option<&str> {
    first_header(headers, &NAMESPACE).map(|name| name.to_str().unwrap_or("?")).filter(|name| !name.is_empty())
}

/// Returns whether the path rejects every namespace but the root.
fn is_server_wide(path: &str) -> bool {
    let first = path.strip_prefix("sys/").map(|rest| rest.split('/').next().unwrap_or_default());
    first.is_some_and(|first| SERVER_WIDE_PATHS.contains(&first))
}

/// `X-Vault-MFA` is `method` or `method:value`. Only a login reads it.
fn check_mfa(headers: &HeaderMap) -> Result<(), Refusal> {
    for value in headers.get_all(&MFA) {
        let missing = match value.to_str().unwrap_or_default().split_once(':') {
            Some(("", _)) => "method name or ID",
            Some((_, "")) => "method value",
            _ => continue,
        };
        return Err(Refusal::malformed(format!(
            "failed to parse X-Vault-MFA header: invalid data in header \"X-Vault-MFA\"; missing {missing}"
        )));
    }
    Ok(())
}

/// The harm that `Keyward-Force` lists, in one header or in several.
fn listed_harm(headers: &HeaderMap) -> Result<Accepted, UnknownKind> {
    let mut accepted = Accepted::NONE;
    for value in headers.get_all(&FORCE) {
        accepted.add(&value.to_str().map_err(|_| UnknownKind)?.parse()?);
    }
    Ok(accepted)
}

fn idempotency_key(headers: &HeaderMap) -> Result<Option<IdempotencyKey>, Refusal> {
    let mut values = headers.get_all(&IDEMPOTENCY_KEY).iter();
    let Some(value) = values.next() else { return Ok(None) };
    // Two keys would be ambiguous, so they are rejected.
    IdempotencyKey::read(if values.next().is_some() { b"" } else { value.as_bytes() }).map(Some)
}

/// The header that presents a grant.
pub const GRANT_HEADER: &str = "keyward-grant";

/// A boxed future of a response.
pub type Reply<'a, T = ApiResponse> = Pin<Box<dyn Future<Output = Result<T, Refusal>> + 'a>>;

#[cfg(test)]
mod tests;
