//! `login`: exchanges a signed `GetCallerIdentity` for a token.

use std::collections::BTreeMap;

use keyward_aws::{Arn, SignedRequest};
use keyward_core::error::Refusal;
use keyward_core::identity::subjects::asserted::IssuerClaims;
use keyward_core::pipeline::context::Context;
use keyward_core::pipeline::login::{Claim, LoginIdentity, causes};
use keyward_model::Secret;
use keyward_outbound::CallError;
use keyward_wire::fields::{Field, Input};
use keyward_wire::json::Kind;

use super::client::{self, Client};
use super::identity::Identity;
use super::role::Role;
use super::{accounts, no_ec2};
use crate::entries;
use crate::remote::unavailable_or;
use crate::text::{credential, quoted};

pub(super) const FIELDS: &[Field] = &[
    Field::text("role"),
    Field::text("iam_http_request_method"),
    Field::text("iam_request_url"),
    Field::text("iam_request_body"),
    Field::group(OF_EC2),
    Field::text("iam_request_headers").checked_by_handler(),
    Field::text("nonce").harmless("it applies only to the auth type ec2"),
];
const OF_EC2: &[Field] = &[
    Field::text("identity").refused(USE_IAM).checked_by_handler(),
    Field::text("pkcs7").refused(USE_IAM).checked_by_handler(),
    Field::text("signature").refused(USE_IAM).checked_by_handler(),
];
const USE_IAM: &str = "use the auth type iam";

pub(super) async fn login<'a>(context: &'a Context<'a>) -> Result<Claim<'a>, Refusal> {
    let worker = context.worker;
    let mount = context.mount()?;
    let stored = client::find(worker, mount)?;
    let client = Client::or_default(stored.as_deref(), &worker.app);

    // Everything below is decided on the answer of STS, and not on what the request says about its signer.
    let signed = signed_request(context, client)?;
    let caller = client.connection(&worker.app).caller(&signed).await;
    let caller = caller.map_err(|error| {
        let error = CallError::from(error).within("error making upstream request");
        causes::record(context, &error.cause);
        crate::remote::refusal(error)
    })?;
    let arn = Arn::parse(&caller.arn).ok_or_else(|| {
        refuse(context, &format!("error parsing arn {}: only IAM users and roles log in", quoted(&caller.arn)))
    })?;

    let named = context.params.text("role")?;
    let name = if named.is_empty() { arn.name } else { &named }.to_ascii_lowercase();
    let role = entries::find::<Role>(worker, mount, &name)?;
    let role =
        role.ok_or_else(|| refuse(context, &format!("entry for role {} not found", quoted(&name).trim_matches('"'))))?;
    entries::check_source(context, &name, &role.token)?;

    // STS omits the path of an assumed role. IAM is asked for it only if the decision depends on it.
    let mut full_arn = if arn.session.is_none() { Some(caller.arn.clone()) } else { None };
    if full_arn.is_none() && role.needs_path(&arn) && !role.admits(&arn, &caller.id, None) {
        let found = Box::pin(accounts::full_arn(context, mount, client, &arn, &caller.id)).await;
        full_arn = Some(found.map_err(|why| {
            let error = format!("error looking up full ARN of entity {}", arn.canonical());
            causes::reject(context, unavailable_or(&why, Refusal::malformed(error.clone())), &format!("{error}: {why}"))
        })?);
    }
    if !role.admits(&arn, &caller.id, full_arn.as_deref()) {
        return Err(refuse(context, &format!("IAM Principal {:?} does not belong to the role {name:?}", caller.arn)));
    }

    let identity = Identity::of(worker, mount)?;
    let canonical = arn.canonical();
    let alias = match identity.iam_alias.as_str() {
        "unique_id" => &caller.id,
        "full_arn" => &caller.arn,
        "canonical_arn" => &canonical,
        _ => &role.role_id,
    };
    let member = |(key, value): (&str, &str)| (key.to_owned(), value.to_owned());

    // A renewal needs these two, so a token always has them.
    let principal = [("canonical_arn", canonical.as_str()), ("client_user_id", caller.id.as_str())];
    let facts = [("account_id", arn.account), ("auth_type", "iam"), ("client_arn", caller.arn.as_str())]
        .into_iter()
        .chain(principal);
    let mut metadata: BTreeMap<_, _> =
        facts.filter(|(key, _)| identity.iam_metadata.iter().any(|wanted| wanted == key)).map(member).collect();
    let asserted = Some(IssuerClaims { metadata: metadata.clone(), ..IssuerClaims::default() });
    metadata
        .extend(principal.into_iter().chain([("role", name.as_str()), ("role_id", role.role_id.as_str())]).map(member));
    metadata.extend(full_arn.map(|full| ("full_arn".to_owned(), full)));

    let session = arn.session.map(|session| format!("/{session}")).unwrap_or_default();
    let who = LoginIdentity {
        alias: alias.clone(),
        display_name: format!("{}-{}{session}", mount.display_name(), arn.name),
        metadata,
        settings: role.token.clone(),
        asserted,
        ..LoginIdentity::default()
    };

    Ok(Claim::new(move |draft| {
        // Either may have changed while AWS was asked.
        if let Some(client) = &stored {
            client.confirm(draft)?;
        }
        role.confirm(draft)?;
        Ok(who.clone())
    }))
}

/// Makes all checks that need no call.
fn signed_request(context: &Context<'_>, client: &Client) -> Result<SignedRequest, Refusal> {
    let params = context.params;
    if OF_EC2.iter().any(|field| params.is_set(field.name())) {
        return Err(no_ec2());
    }

    let headers = match params.get("iam_request_headers") {
        Some(Input::Json(raw)) if raw.kind() == Kind::Object => Secret::new(raw.text().to_owned()),
        _ => credential(params, "iam_request_headers")?,
    };

    let method = params.text("iam_http_request_method")?.into_owned();
    let url = credential(params, "iam_request_url")?;
    let body = credential(params, "iam_request_body")?;
    if [&method, url.expose(), headers.expose()].iter().any(|part| part.is_empty()) {
        return Err(Refusal::malformed("didn't supply required authentication values"));
    }

    let signed = SignedRequest::parse(&method, url.expose(), body.expose(), headers.expose(), &client.allowed_headers)
        .map_err(|why| refuse(context, &why))?;
    signed.check(&client.server_id, context.worker.app.barrier.now()).map_err(|why| refuse(context, &why))?;
    Ok(signed)
}

/// As in Vault, the caller learns the cause.
fn refuse(context: &Context<'_>, cause: &str) -> Refusal {
    causes::reject(context, Refusal::malformed(cause.to_owned()), cause)
}
