//! The OpenID Connect authorization code flow, with PKCE. A client requests `oidc/auth_url`, opens that URL in a
//! browser, and passes the code from the provider's redirect to `oidc/callback`.

use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use keyward_api::error::Code;
use keyward_core::error::Message;
use keyward_core::error::Refusal;
use keyward_core::pipeline::context::Context;
use keyward_core::pipeline::login::{Claim, causes};
use keyward_model::{Secret, SecretBytes};
use keyward_outbound::CallError;
use keyward_wire::response::ApiResponse;
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};
use url::{Url, form_urlencoded};

use super::config::Config;
use super::issuer::{self, Issuer, Keys, Provider};
use super::login::{self, Source};
use super::role::Role;
use super::second_factor::AUTH_TIME_SKEW_S;
use super::state::State;
use crate::entries;
use crate::jose::Claims;
use crate::jose::published::Document;
use crate::remote::bearer;
use crate::text::{credential, quoted};

const NO_CLIENT: &str = "OIDC login is not configured for this mount";

pub(super) async fn auth_url(context: &Context<'_>) -> Result<ApiResponse, Refusal> {
    let config = login::config(context)?;
    if config.public.oidc_client_id.is_empty() {
        return Err(Refusal::malformed(NO_CLIENT));
    }

    let name = login::role_name(context, &config)?;
    let redirect_uri = context.params.text("redirect_uri")?;
    let role = entries::find::<Role>(context.worker, context.mount()?, &name)?;
    let role = role.ok_or_else(|| Refusal::malformed(format!("role {} could not be found", quoted(&name))))?;
    if redirect_uri.is_empty() {
        return Err(Refusal::malformed("missing redirect_uri"));
    }

    // The provider sends the code to this address, and whoever receives it can finish the login.
    if !role.allowed_redirect_uris.iter().flatten().any(|allowed| is_same_redirect(allowed, &redirect_uri)) {
        let cause = format!("role {}: {} is not in allowed_redirect_uris", quoted(&name), quoted(&redirect_uri));
        causes::record(context, &cause);
        // Vault's clients expect an empty URL here.
        let mut response = ApiResponse::data(&json!({ "auth_url": "" }));
        response.warn(cause);
        return Ok(response);
    }

    let advice = "log in with a fallback password; the server's log has the cause";
    let down = Refusal::unavailable_as(
        Code::LOGIN_OUTAGE,
        format!("the OIDC provider is not available; during an outage, {advice}"),
    );
    let document = reachable(context, &config).await.map_err(|error| causes::reject(context, down, &error.cause))?;
    let mut url = document.issuer.provider.as_ref().ok_or(Refusal::malformed(NO_CLIENT))?.authorization.clone();

    let state = State::begin(context, &config.public, name, redirect_uri.into_owned())?;
    let scopes = role.oidc_scopes.iter().flatten().map(String::as_str).filter(|scope| *scope != "openid");
    url.query_pairs_mut()
        .append_pair("client_id", &config.public.oidc_client_id)
        .append_pair("code_challenge", &URL_SAFE_NO_PAD.encode(Sha256::digest(state.verifier.expose())))
        .append_pair("code_challenge_method", "S256")
        .append_pair("nonce", &state.nonce)
        .append_pair("redirect_uri", &state.payload.redirect_uri)
        .append_pair("response_type", "code")
        .append_pair("scope", &std::iter::once("openid").chain(scopes).collect::<Vec<_>>().join(" "))
        .append_pair("state", &state.text);
    if role.max_age > 0 {
        url.query_pairs_mut().append_pair("max_age", &role.max_age.to_string());
    }
    url.query_pairs_mut().extend_pairs(role.second_factor.request_parameters(role.max_age > 0));

    Ok(ApiResponse::data(&json!({ "auth_url": url.as_str() })))
}

pub(super) async fn callback<'a>(context: &'a Context<'a>) -> Result<Claim<'a>, Refusal> {
    let config = login::config(context)?;
    let state = State::resume(context, &config.public)?.ok_or_else(|| {
        let response = Refusal::LoginFailed(Message::new("Vault login failed. Expired or missing OAuth state."));
        causes::reject(context, response, "the state is unknown or has expired, or the client_nonce differs")
    })?;

    // The role comes from the authenticated state, so it is the one whose redirect URIs were checked.
    let name = &state.payload.role;
    let code = credential(context.params, "code")?;
    let role = login::role(context, name)?;
    if code.expose().is_empty() {
        let error = quoted(&context.params.text("error")?);
        return Err(login::refuse(context, name, &format!("the provider sent no code; its error is {error}")));
    }

    let claims = claims(context, &config, &role, &state, code.expose()).await;
    let (claims, source) = claims.map_err(|error| login::fail(context, name, &error))?;
    login::authorize(context, config, name, role, &claims, source)
}

async fn discovered(context: &Context<'_>, config: &Config) -> Result<Arc<Document<Issuer>>, CallError> {
    let Keys::Published(published) = config.keys(context)? else { return Err(NO_CLIENT.into()) };
    published.current().await
}

/// Like [`discovered`], but fails during an outage. The cached document would send the browser to a page that does not
/// load, and the person would wait in vain.
async fn reachable(context: &Context<'_>, config: &Config) -> Result<Arc<Document<Issuer>>, CallError> {
    let document = discovered(context, config).await?;

    // A login still works while only the published keys are down, so the token endpoint decides.
    if let (Keys::Published(published), Some(provider)) = (config.keys(context)?, &document.issuer.provider)
        && !published.is_answering().await
    {
        let empty = Some(("application/x-www-form-urlencoded", SecretBytes::new(Vec::new())));
        let answer = provider.token.send("", None, empty).await.and_then(|reply| provider.token.object(reply));
        if let Some(outage) = answer.err().filter(|error| error.is_outage) {
            return Err(outage);
        }
    }
    Ok(document)
}

/// Exchanges a code for an ID token, validates it (OpenID Connect Core, 3.1.3.7), and returns its claims plus those
/// from the UserInfo endpoint.
async fn claims(
    context: &Context<'_>,
    config: &Config,
    role: &Role,
    state: &State,
    code: &str,
) -> Result<(Claims, Source), CallError> {
    let document = discovered(context, config).await?;
    let provider = document.issuer.provider.as_ref().ok_or(NO_CLIENT)?;
    let client = &config.public.oidc_client_id;
    let tokens = exchange(provider, config, state, code).await?;
    let id_token = tokens["id_token"].as_str().ok_or("the provider's response has no id_token")?;

    let mut claims = issuer::verify(context, config, id_token).await?;
    claims.time("exp")?.ok_or("the ID token has no claim \"exp\"")?;
    claims.text("sub")?.ok_or("the ID token has no claim \"sub\"")?;
    claims.check_audience(std::slice::from_ref(client))?;

    // A token for several clients must have been issued to this one.
    if claims.get("azp").is_some() || claims.texts("aud")?.is_some_and(|audiences| audiences.len() > 1) {
        claims.check("azp", client)?;
    }

    // The nonce ties the ID token to this state, so the code of another login is of no use.
    if claims.text("nonce")? != Some(&state.nonce) {
        return Err("the nonce of the ID token does not match this login".into());
    }

    let earliest = state.payload.begun_s - role.max_age - AUTH_TIME_SKEW_S;
    if role.max_age > 0 && claims.time("auth_time")?.is_none_or(|at| at < earliest) {
        return Err("claim \"auth_time\" is missing or older than max_age".into());
    }

    // A group that the provider left out may deny something.
    if claims.get(&role.groups_claim).is_some()
        && let Some(cause) = login::omission(&claims, &role.groups_claim)
    {
        return Err(format!("the list of groups is incomplete{cause}").into());
    }

    let mut source = if provider.userinfo.is_some() { Source::IdTokenOnly } else { Source::Provider };
    if let (Some(userinfo), Some(access_token)) = (&provider.userinfo, tokens["access_token"].as_str()) {
        match userinfo.get("", Some(&bearer(access_token))).await {
            Ok(mut more) if more.get("sub") == claims.get("sub") => {
                // Only the ID token describes this authentication.
                if !role.second_factor.is_empty()
                    && let Value::Object(more) = &mut more
                {
                    more.retain(|name, _| !["amr", "acr", "auth_time"].contains(&name.as_str()));
                }

                // The ID token's address is the one that counts, and the flag of another does not verify it.
                let addresses = claims.named("email").and_then(Value::as_str).zip(more["email"].as_str());
                if addresses.is_some_and(|(own, other)| !own.eq_ignore_ascii_case(other))
                    && let Some(flag) = more.get_mut("email_verified")
                {
                    *flag = Value::Bool(false);
                }

                claims.add_missing(more);
                source = Source::Provider;
            }
            Ok(_) => return Err("the UserInfo endpoint returned a different subject than the ID token".into()),
            // Some providers reject their own access tokens here. The login still fails if the role needs one of these
            // claims.
            Err(error) => tracing::warn!(%error, "continuing login without the claims of the UserInfo endpoint"),
        }
    }

    Ok((claims, source))
}

/// Redeems a code. Sends the client credentials in the header, then in the form if the provider rejects that.
async fn exchange(provider: &Provider, config: &Config, state: &State, code: &str) -> Result<Value, CallError> {
    let client = [("client_id", &config.public.oidc_client_id), ("client_secret", config.client_secret.expose())];
    let form = |more: &[(&str, &String)]| {
        let form = form_urlencoded::Serializer::new(String::new())
            .append_pair("grant_type", "authorization_code")
            .append_pair("code", code)
            .append_pair("code_verifier", state.verifier.expose())
            .append_pair("redirect_uri", &state.payload.redirect_uri)
            .extend_pairs(more)
            .finish();
        Some(("application/x-www-form-urlencoded", SecretBytes::new(form.into_bytes())))
    };

    let pair = Secret::new(
        client.map(|(_, text)| String::from_iter(form_urlencoded::byte_serialize(text.as_bytes()))).join(":"),
    );
    let basic = Secret::new(format!("Basic {}", STANDARD.encode(pair.expose())));
    let mut reply = provider.token.send("", Some(&basic), form(&[])).await?;

    // `invalid_grant` is about the code, so another form of the credentials would not help.
    if matches!(reply.status.as_u16(), 400 | 401) && reply.body["error"] != "invalid_grant" {
        reply = provider.token.send("", None, form(&client)).await?;
    }
    provider.token.object(reply)
}

/// Redirect URIs match exactly, except for the port of one on loopback (RFC 8252, 7.3).
fn is_same_redirect(allowed: &str, requested: &str) -> bool {
    let without_port = |text: &str| {
        // Accept only normalised URLs: the provider may parse other forms differently.
        let mut url = Url::parse(text).ok().filter(|url| url.as_str() == text)?;
        url.set_port(None).ok()?;
        matches!(url.host_str(), Some("localhost" | "127.0.0.1" | "[::1]")).then_some(url)
    };
    allowed == requested || without_port(allowed).is_some_and(|allowed| Some(allowed) == without_port(requested))
}
