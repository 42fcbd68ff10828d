//! One request of a browser: its parameters, its session, and its way to the API.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use http::{HeaderMap, HeaderValue, Method, StatusCode};
use keyward_api::error::GUARD_HEADER;
use keyward_api::outcome::{Accepted, FORCE_HEADER};
use keyward_api::questions::ExplainRequest;
use keyward_api::route;
use keyward_api::routes::policies::EXPLAIN_DECISION;
use keyward_model::text::pasted;
use keyward_model::{Secret, Timestamp};
use parking_lot::Mutex;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use crate::Server;
use crate::call::{Call, Failure};
use crate::harm::ACCEPT;
use crate::session::Session;
use crate::view::Link;

/// Maximum number of parameters in a query and a form together.
const PARAMETERS_MAX: usize = 10_000;

/// The input of a handler.
pub(crate) struct Context {
    pub(crate) server: Arc<dyn Server>,
    /// `None` only on a public route.
    pub(crate) session: Option<Session>,
    pub(crate) method: Method,
    /// The escaped path below `/ui/`.
    pub(crate) path: String,
    pub(crate) headers: HeaderMap,
    parameters: Vec<(String, Secret<String>)>,
    /// The API has rejected the token of the session.
    session_ended: Arc<AtomicBool>,
    set_cookies: Mutex<Vec<HeaderValue>>,
    /// The warnings from the headers of the API's responses.
    warnings: Arc<Mutex<Vec<String>>>,
}

impl Context {
    pub(crate) fn new(server: Arc<dyn Server>, method: Method, path: String, headers: HeaderMap) -> Self {
        let mut context = Self {
            server,
            session: None,
            method,
            path,
            headers,
            parameters: Vec::new(),
            session_ended: Arc::default(),
            set_cookies: Mutex::default(),
            warnings: Arc::default(),
        };
        context.session = Session::read(&context);
        context
    }

    /// The context of one of several forms that a request carries as parameters.
    pub(crate) fn of_part(&self, encoded: &str) -> Result<Self, Failure> {
        let mut part = Self {
            session: self.session.clone(),
            session_ended: Arc::clone(&self.session_ended),
            warnings: Arc::clone(&self.warnings),
            ..Self::new(Arc::clone(&self.server), self.method.clone(), self.path.clone(), self.headers.clone())
        };
        part.read_parameters(encoded.as_bytes()).map(|()| part)
    }

    /// Adds the parameters of a query or a form.
    pub(crate) fn read_parameters(&mut self, encoded: &[u8]) -> Result<(), Failure> {
        for (name, value) in form_urlencoded::parse(encoded) {
            if self.parameters.len() == PARAMETERS_MAX {
                return Err(Failure::invalid(format!("A form has at most {PARAMETERS_MAX} fields.")));
            }
            self.parameters.push((name.into_owned(), Secret::new(value.into_owned())));
        }
        Ok(())
    }

    /// All values of a parameter of the query or the form, exactly as sent.
    pub(crate) fn params<'a>(&'a self, name: &str) -> Vec<&'a str> {
        self.parameters.iter().filter(|(key, _)| key == name).map(|(_, value)| value.expose().as_str()).collect()
    }

    /// The names and values of all parameters, exactly as sent.
    pub(crate) fn all_params(&self) -> impl Iterator<Item = (&str, &str)> {
        self.parameters.iter().map(|(name, value)| (name.as_str(), value.expose().as_str()))
    }

    /// A parameter exactly as sent; empty if it is absent.
    pub(crate) fn param(&self, name: &str) -> &str {
        self.parameters.iter().find(|(key, _)| key == name).map_or("", |(_, value)| value.expose())
    }

    /// A parameter that a person typed or pasted, without the space around it.
    pub(crate) fn typed(&self, name: &str) -> &str {
        pasted(self.param(name))
    }

    /// Like [`Self::typed`]; `None` if it is empty.
    pub(crate) fn given(&self, name: &str) -> Option<String> {
        Some(self.typed(name).to_owned()).filter(|text| !text.is_empty())
    }

    /// Whether a parameter is there and not empty, as that of a ticked box.
    pub(crate) fn has(&self, name: &str) -> bool {
        !self.param(name).is_empty()
    }

    /// The harm that the person has seen in a review or a refusal, and accepts.
    pub(crate) fn accepted(&self) -> Result<Accepted, Failure> {
        self.accepted_in(ACCEPT)
    }

    /// The harm that this parameter lists.
    pub(crate) fn accepted_in(&self, name: &str) -> Result<Accepted, Failure> {
        self.param(name).parse().map_err(|_| Failure::invalid("The form accepts harm of an unknown kind."))
    }

    /// A request header; empty if it is absent or not text.
    pub(crate) fn header(&self, name: &str) -> &str {
        self.headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default()
    }

    /// The link to this page with one parameter replaced, as for the next page of a list. Only for GET routes.
    pub(crate) fn link_with(&self, name: &str, value: &str) -> Link {
        let others = self.parameters.iter().filter(|(key, _)| key != name);
        others.fold(Link::to(&self.path), |link, (key, value)| link.with(key, value.expose())).with(name, value)
    }

    /// The link to the next page of this list, which begins after `last`.
    pub(crate) fn next_page(&self, last: Option<impl AsRef<str>>) -> Option<Link> {
        last.map(|last| self.link_with("after", last.as_ref()))
    }

    /// The tenant of the session; empty for `default`.
    pub(crate) fn tenant(&self) -> &str {
        self.session.as_ref().map_or("", |session| &session.tenant)
    }

    pub(crate) fn now(&self) -> Timestamp {
        self.server.now()
    }

    /// Returns 128 random bits in hexadecimal.
    pub(crate) fn random_text(&self) -> String {
        let mut bytes = [0; 16];
        self.server.random(&mut bytes);
        hex::encode(bytes)
    }

    /// Calls one of Keyward's own routes as the person of the session.
    pub(crate) async fn call<Out: DeserializeOwned>(&self, call: route::Call<Out>) -> Result<Out, Failure> {
        Ok(call.read(&self.send(Call::to_route(&call.request)).await?)?)
    }

    /// Like [`Self::call`], with another token or with none.
    pub(crate) async fn call_as<Out: DeserializeOwned>(
        &self,
        token: Option<&str>,
        call: route::Call<Out>,
    ) -> Result<Out, Failure> {
        Ok(call.read(&self.send_as(token, Call::to_route(&call.request)).await?)?)
    }

    /// Calls the API as the person of the session, and returns the body of the response; null if it has none.
    pub(crate) async fn send(&self, call: Call) -> Result<Value, Failure> {
        Ok(serde_json::from_slice(&self.send_raw(call).await?).unwrap_or_default())
    }

    /// Like [`Self::send`], but returns the body as it came. A change accepts only [`Self::accepted`].
    pub(crate) async fn send_raw(&self, call: Call) -> Result<Bytes, Failure> {
        let token = self.session.as_ref().map(Session::token);
        let mut call = call.in_tenant(self.tenant())?;
        let accepted = if call.changes { self.accepted()? } else { Accepted::NONE };
        if call.changes {
            call = call.header(GUARD_HEADER, if accepted.is_all() { "false" } else { "true" })?;
        }
        if !accepted.is_none() {
            call = call.header(FORCE_HEADER, &accepted.to_string())?;
        }

        // A route that refuses what the header accepts has the parameter `force` in its place.
        let spare = (!accepted.is_none()).then(|| call.clone());
        let mut result = self.exchange(token, call).await;
        let harm = result.as_ref().err().and_then(Failure::found_harm);
        if harm.is_some_and(|harm| harm.findings.iter().all(|finding| accepted.accepts(finding)))
            && let Some(forced) = spare.and_then(|call| call.with_force(&accepted))
        {
            result = Box::pin(self.exchange(token, forced)).await;
        }
        if let Err(failure) = &mut result {
            failure.harm.earlier = accepted;
        }

        if token.is_some() && result.as_ref().is_err_and(Failure::is_invalid_token) {
            self.session_ended.store(true, Ordering::Relaxed);
        }
        result
    }

    /// Calls the API with another token, or with none.
    pub(crate) async fn send_as(&self, token: Option<&str>, call: Call) -> Result<Value, Failure> {
        Ok(serde_json::from_slice(&self.exchange(token, call).await?).unwrap_or_default())
    }

    async fn exchange(&self, token: Option<&str>, call: Call) -> Result<Bytes, Failure> {
        // Any site can make a browser follow a link.
        if call.changes && self.method != Method::POST {
            return Err(Failure::new(StatusCode::METHOD_NOT_ALLOWED, "Opening a page cannot change anything."));
        }
        let response = self.server.send(call.into_request(token)?).await;
        if response.status().is_success() {
            let warnings = keyward_api::warnings::from_headers(response.headers());
            self.warnings.lock().extend_from_slice(&warnings);
            // Pages find the warnings in one place, however they came.
            if response.body().is_empty() && !warnings.is_empty() {
                return Ok(json!({ "warnings": warnings }).to_string().into());
            }
            return Ok(response.into_body());
        }

        let body = serde_json::from_slice(response.body()).unwrap_or_default();
        let mut failure = Failure::from_response(response.status(), response.headers(), body);
        let decision = response.headers().get("keyward-decision").and_then(|id| id.to_str().ok());
        if let Some(id) = decision
            && token.is_none()
        {
            failure.hint = format!("An administrator sees why on the page Why denied, with the decision {id}.");
        }

        let advice = keyward_api::denial::Advice::from_headers(response.headers());
        let advice = advice.unwrap_or_default();
        if let Some(lacks) = advice.lacks {
            failure.hint = format!("It {}.", lacks.hint());
        }
        if let Some(command) = advice.command {
            failure.message.push_str(&format!(". An administrator can allow it: {command}"));
        }
        Err(failure)
    }

    /// Calls the native API, and decodes the body of the response.
    pub(crate) async fn decode<T: DeserializeOwned>(&self, call: Call) -> Result<T, Failure> {
        Ok(keyward_api::parse(&self.send(call).await?)?)
    }

    /// Calls Vault's API, and decodes the `data` of the response.
    pub(crate) async fn data<T: DeserializeOwned>(&self, call: Call) -> Result<T, Failure> {
        Ok(keyward_api::parse(&self.send(call).await?["data"])?)
    }

    /// Whether the person has each capability on each path of a policy. Asking first spares the audit log a denial. All are
    /// true if the person may not ask; the call itself decides in any case.
    pub(crate) async fn permits<const N: usize>(&self, wanted: [(&str, &str); N]) -> [bool; N] {
        self.permits_each(&wanted).await.try_into().unwrap_or([true; N])
    }

    /// Like [`Self::permits`], for one path.
    pub(crate) async fn may(&self, capability: &str, path: &str) -> bool {
        self.permits([(capability, path)]).await == [true]
    }

    /// The lookup of the session's token.
    pub(crate) async fn own_token(&self) -> Result<Value, Failure> {
        self.data(Call::get("auth/token/lookup-self")).await
    }

    /// The mounts in which the person has a right, by path. `table` is `secret` or `auth`.
    pub(crate) async fn visible_mounts(&self, table: &str) -> Result<Value, Failure> {
        Ok(self.send(Call::get("sys/internal/ui/mounts")).await?["data"][table].clone())
    }

    /// Like [`Self::permits`], for any number of paths.
    pub(crate) async fn permits_each(&self, wanted: &[(&str, &str)]) -> Vec<bool> {
        let paths: Vec<_> = wanted.iter().map(|(_, path)| *path).collect();
        let Ok(body) = self.send(Call::ask("sys/capabilities-self").body(json!({ "paths": paths }))).await else {
            return vec![true; wanted.len()];
        };
        let has = |held: &Vec<Value>, capability: &str| held.iter().any(|one| one == capability || one == "root");
        let held = |path: &str| body["data"][path].as_array();
        wanted.iter().map(|(capability, path)| held(path).is_none_or(|held| has(held, capability))).collect()
    }

    /// Whether to offer an action that no capability shows. It is false only if nothing permits the action, not even
    /// with a purpose, a ticket or a second factor.
    pub(crate) async fn may_try(&self, action: &str, uri: Option<&str>) -> bool {
        let Some(uri) = uri else { return true };
        let question =
            ExplainRequest { uri: Some(uri.into()), action: Some(action.into()), ..ExplainRequest::default() };
        let Ok(answer) = self.call(EXPLAIN_DECISION.with(&question)).await else { return true };

        // Both lists are absent if the person is not told the reasons.
        answer.decision == "allow"
            || answer.near_misses.is_none_or(|rules| !rules.is_empty())
            || answer.determining.is_none_or(|rules| !rules.is_empty())
            || answer.acl.iter().flat_map(|acl| &acl.policies).any(|policy| policy.effect == "conditions")
    }

    pub(crate) fn has_session_ended(&self) -> bool {
        self.session_ended.load(Ordering::Relaxed)
    }

    /// Appends the API's warnings to a notice, unless it has them.
    pub(crate) fn with_warnings(&self, mut notice: String) -> String {
        for warning in self.warnings.lock().iter() {
            if !notice.contains(warning) {
                notice.push_str(&format!(" Warning: {warning}"));
            }
        }
        crate::view::prose_text(notice)
    }

    pub(crate) fn push_set_cookie(&self, value: HeaderValue) {
        self.set_cookies.lock().push(value);
    }

    pub(crate) fn take_set_cookies(&self) -> Vec<HeaderValue> {
        std::mem::take(&mut self.set_cookies.lock())
    }
}
