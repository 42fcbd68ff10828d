//! Serves one of Keyward's own routes by its declaration in [`keyward_api::routes`].

use keyward_api::route::{Declaration, Method, Opaque, Route, WithQuery};
use keyward_api::{Coercion, Null, ParseError};
use keyward_model::{Secret, SecretBytes};
use keyward_policy::Operation;
use keyward_wire::fields::{Field, Params, unknown_parameter};
use keyward_wire::response::{ApiResponse, ResponseBody};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::error::Refusal;
use crate::pipeline::context::Context;
use crate::pipeline::endpoint::Endpoint;
use crate::request::{Request, input};
use crate::rows::encode;

impl Endpoint {
    /// The same with the path and the method of a route, whose first segment is the mount.
    #[must_use]
    pub const fn serving<In, Out, const N: usize>(self, route: &'static Route<In, Out, N>) -> Self {
        self.serving_below(1, route)
    }

    /// Like [`Self::serving`], for a mount of this many segments.
    #[must_use]
    pub const fn serving_below<In, Out, const N: usize>(
        self,
        segments: usize,
        route: &'static Route<In, Out, N>,
    ) -> Self {
        let route = &route.declaration;
        let verbs: &[Operation] = match route.method {
            Method::Get => &[Operation::Read],
            Method::List => &[Operation::List],
            Method::Put | Method::Post => &[Operation::Update],
            Method::Patch => &[Operation::Patch],
            Method::Delete => &[Operation::Delete],
        };

        // The handler's `input` checks the parameters, and a handler without input need not call it.
        let has_no_input = size_of::<In>() == 0 && route.request_media_type.is_none();
        let fields = if has_no_input && route.is_among_vaults { &[Field::NO_OTHERS] } else { Field::OPEN };
        Self { route: Some(route), pattern: route.path_below(segments), verbs, fields, ..self }
    }
}

impl Context<'_> {
    /// Reads the input of the route that the handler serves.
    ///
    /// # Errors
    /// The input is not the route's message.
    pub fn input<In: DeserializeOwned, Out, const N: usize>(&self, route: &Route<In, Out, N>) -> Result<In, Refusal> {
        read_input(self.request, self.params, route)
    }

    /// Like [`Self::input`], for a route among Vault's paths whose body is an upload.
    ///
    /// # Errors
    /// As [`Self::input`].
    pub fn query_of_upload<Query: DeserializeOwned, Out>(
        &self,
        route: &Route<WithQuery<Query, Opaque>, Out>,
    ) -> Result<Query, Refusal> {
        read_message(self.request, self.params, &route.declaration)
    }

    /// Like [`Self::input`], for a route with both a query and a body.
    ///
    /// # Errors
    /// As [`Self::input`].
    pub fn input_with_query<Query: DeserializeOwned, Body: DeserializeOwned, Out, const N: usize>(
        &self,
        route: &Route<WithQuery<Query, Body>, Out, N>,
    ) -> Result<WithQuery<Query, Body>, Refusal> {
        let query = input::query(&self.request.query)?;
        Ok(WithQuery { query, body: read_message(self.request, self.params, &route.declaration)? })
    }
}

/// Like [`Context::input`], before there is a context.
///
/// # Errors
/// The input is not the route's message.
pub fn read_input<In: DeserializeOwned, Out, const N: usize>(
    request: &Request,
    params: &Params<'_>,
    route: &Route<In, Out, N>,
) -> Result<In, Refusal> {
    // A condition that was put into the query by mistake must not be dropped silently.
    if !route.declaration.is_among_vaults && route.declaration.method.has_body() {
        input::Query::read(&request.query, &[])?;
    }
    read_message(request, params, &route.declaration)
}

fn read_message<In: DeserializeOwned>(
    request: &Request,
    params: &Params<'_>,
    route: &Declaration,
) -> Result<In, Refusal> {
    let source = Source::of(request, params, route)?;
    let text = if size_of::<In>() == 0 { source.expect_nothing(route)? } else { source.text.expose() };
    keyward_api::parse_coerced(text, source.null, source.coercion).map_err(|error| refusal(route, error))
}

/// The input of a request as a JSON object, and the way to read it.
struct Source {
    text: Secret<String>,
    null: Null,
    coercion: Option<&'static Coercion>,
}

/// The message of a route without input.
#[derive(serde::Deserialize)]
#[serde(deny_unknown_fields)]
struct NoInput {}

impl Source {
    fn of(request: &Request, params: &Params<'_>, route: &Declaration) -> Result<Self, Refusal> {
        let (text, coercion) = match params.body() {
            _ if !route.is_among_vaults && !route.method.has_body() => {
                (input::query_as_json(&request.query)?, Some(&input::QUERY_COERCION))
            }
            body if !route.is_among_vaults => (input::object(body)?.text().to_owned(), None),
            Some(body) => (body.raw().text().to_owned(), route.is_loose.then_some(&VAULTS_COERCION)),
            // The values of a query or a form are all strings.
            None => (params.to_json(), Some(&VAULTS_COERCION)),
        };
        Ok(Self { text: Secret::new(text), null: route.null, coercion })
    }

    /// Refuses any member, and returns the JSON of `()`.
    fn expect_nothing(&self, route: &Declaration) -> Result<&'static str, Refusal> {
        let NoInput {} = keyward_api::parse_text(self.text.expose(), self.null).map_err(|it| refusal(route, it))?;
        Ok("null")
    }
}

static VAULTS_COERCION: Coercion = keyward_wire::fields::COERCION;

fn refusal(route: &Declaration, error: ParseError) -> Refusal {
    match error.known_fields() {
        Some(known) if route.is_among_vaults => Refusal::malformed(unknown_parameter(known)),
        _ => error.into(),
    }
}

/// The response of a route.
///
/// # Errors
/// None in practice: plain data always serializes.
pub fn respond<In, Out: Serialize, const N: usize>(
    route: &Route<In, Out, N>,
    message: &Out,
) -> Result<ApiResponse, Refusal> {
    Ok(response(&route.declaration, &encode(message)?))
}

fn response(route: &Declaration, message: &SecretBytes) -> ApiResponse {
    let mut response = match route.status {
        204 => ApiResponse::no_content(),
        _ if route.repeats_data => ApiResponse::injected(&serde_json::from_slice(message.expose()).unwrap_or_default()),
        _ if route.has_envelope => ApiResponse::json(message.expose().clone()),
        _ => ApiResponse::new(200, ResponseBody::Bare([message.expose().as_slice(), b"\n"].concat())),
    };
    response.status = route.status;
    response
}
