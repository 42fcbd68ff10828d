//! `login`: exchanges a service account token for a Keyward token.

use std::collections::BTreeMap;

use keyward_core::error::Refusal;
use keyward_core::identity::subjects::asserted::IssuerClaims;
use keyward_core::pipeline::context::Context;
use keyward_core::pipeline::login::{Claim, LoginIdentity, causes};
use keyward_model::text::glob;
use keyward_outbound::CallError;

use super::api::Cluster;
use super::config::{Config, PublicConfig};
use super::role::{AliasSource, Role};
use crate::entries;
use crate::entries::DENIED;
use crate::jose::{Claims, Jwt, Leeway};
use crate::remote::unavailable_or;
use crate::text::{credential, quoted};

/// Maximum number of audiences in a TokenReview. With more, the login fails.
const AUDIENCES_MAX: usize = 32;

/// The service account that a token names.
struct Account {
    namespace: String,
    name: String,
    uid: String,
    /// The Secret that holds a legacy token; empty for a projected one.
    secret: String,
    /// The pod that a projected token is bound to.
    pod: Option<String>,
}

pub(super) async fn login<'a>(context: &'a Context<'a>) -> Result<Claim<'a>, Refusal> {
    let params = context.params;
    let mount = context.mount()?;
    let name = params.text("role")?.to_ascii_lowercase();
    let token = credential(params, "jwt")?;
    if name.is_empty() {
        return Err(Refusal::malformed("missing role"));
    }
    if token.expose().is_empty() {
        return Err(Refusal::malformed("missing jwt"));
    }

    let refuse = |error, cause: &str| causes::reject(context, error, &format!("role {}: {cause}", quoted(&name)));
    let role = entries::find::<Role>(context.worker, mount, &name)?.ok_or_else(|| {
        refuse(Refusal::malformed(format!("invalid role name {}", quoted(&name))), "it does not exist")
    })?;
    entries::check_source(context, &name, &role.token)?;

    let config = entries::config::<Config>(context)?
        .ok_or(Refusal::MalformedAs500("could not load backend configuration".into()))?;
    let account = authenticate(context, &config, &role, token.expose())
        .await
        .map_err(|error| refuse(unavailable_or(&error, DENIED), &error.cause))?;
    if let Some(pod) = &account.pod {
        let keys = context.keys()?;
        context.update_audit(|audit| audit.set_pod(&keys, &format!("{}/{pod}", account.namespace)));
    }

    let alias = match role.alias_name_source {
        AliasSource::Uid => account.uid.clone(),
        AliasSource::Name => format!("{}/{}", account.namespace, account.name),
    };

    let display_name = format!("{}-{}-{}", mount.display_name(), account.namespace, account.name);
    let mut metadata = BTreeMap::from([
        ("service_account_name".to_owned(), account.name),
        ("service_account_namespace".to_owned(), account.namespace),
        ("service_account_secret_name".to_owned(), account.secret),
        ("service_account_uid".to_owned(), account.uid),
    ]);
    let asserted = Some(IssuerClaims { metadata: metadata.clone(), ..IssuerClaims::default() });
    metadata.insert("role".to_owned(), name);

    let who = LoginIdentity {
        alias,
        display_name,
        metadata,
        settings: role.token.clone(),
        asserted,
        source_cluster: config.public.source_cluster.clone(),
        ..LoginIdentity::default()
    };

    Ok(Claim::new(move |draft| {
        // Either may have changed while the API server was asked.
        config.confirm(draft)?;
        role.confirm(draft)?;
        Ok(who.clone())
    }))
}

/// Authenticates a token for a role. All local checks run before the API server is contacted.
async fn authenticate(context: &Context<'_>, config: &Config, role: &Role, token: &str) -> Result<Account, CallError> {
    let cluster = config.cluster(context)?;
    let is_local = config.public.local_validation;
    let claims = claims(&cluster, &config.public, &Jwt::parse(token)?).await?;

    if claims.time("exp")?.is_some() {
        // A token with `exp` alone is valid until then.
        claims.check_times(context.worker.app.barrier.now(), Leeway { not_before: i64::MAX, ..Leeway::default() })?;
    } else if is_local {
        return Err(
            "the token never expires, and local validation cannot see a revocation; use a projected token".into()
        );
    }

    if !role.audience.is_empty() {
        claims.check_audience(std::slice::from_ref(&role.audience))?;
    }

    let account = Account::of(&claims)?;
    let Account { namespace, name, uid, .. } = &account;
    if !role.names.iter().any(|pattern| glob(pattern, name)) {
        return Err(format!("the service account {} is not in bound_service_account_names", quoted(name)).into());
    }

    let unlisted = || format!("the namespace {} is not in bound_service_account_namespaces", quoted(namespace));
    let is_listed = role.namespaces.iter().any(|pattern| glob(pattern, namespace));
    let wanted_labels = if is_listed { None } else { Some(role.labels().ok_or_else(unlisted)?) };

    if !is_local {
        let audiences = match role.audience.as_str() {
            "" => claims.texts("aud")?.unwrap_or_default(),
            audience => vec![audience],
        };
        if audiences.len() > AUDIENCES_MAX {
            return Err(format!("the token names more than {AUDIENCES_MAX} audiences").into());
        }
        let audiences: Vec<String> = audiences.into_iter().map(str::to_owned).collect();

        // Free the claims before waiting: they are unauthenticated, and parsed they can take a hundred times their
        // size.
        drop(claims);

        let user = cluster.review(token, &audiences).await?;

        // The role was checked against claims that may be unverified, so the review must name the same account.
        if user["username"] != format!("system:serviceaccount:{namespace}:{name}") || user["uid"] != *uid {
            return Err(format!(
                "the API server reports a different user for the token: {}",
                quoted(&user["username"])
            )
            .into());
        }
    }

    // Only now, so that a caller who is not authenticated cannot have namespaces read with the reviewer's token.
    if let Some(wanted) = wanted_labels {
        let labels = cluster.labels(namespace).await?;
        if let Some([label, value]) = wanted.iter().find(|[label, value]| labels[label] != *value) {
            return Err(format!("{}, and lacks the label {label}={value}", unlisted()).into());
        }
    }

    Ok(account)
}

/// The claims, verified unless a TokenReview follows.
async fn claims(cluster: &Cluster, config: &PublicConfig, token: &Jwt<'_>) -> Result<Claims, CallError> {
    let claims = match &cluster.keys {
        Some(keys) => keys.verify(token)?,
        None if config.local_validation => {
            let (claims, document) = cluster.published.verify(token).await?;
            if config.issuer.is_empty() {
                claims.check("iss", &document.issuer)?;
            }
            claims
        }
        None => token.unverified_claims()?,
    };
    if config.local_validation || !config.disable_iss_validation {
        claims.check("iss", &config.issuer)?;
    }
    Ok(claims)
}

impl Account {
    fn of(claims: &Claims) -> Result<Self, String> {
        let text = |projected: &str, legacy: &str| {
            let found = claims.text(projected)?.or(claims.text(legacy)?).filter(|text| !text.is_empty());
            found
                .map(str::to_owned)
                .ok_or_else(|| format!("the token is not of a service account: it lacks {projected}"))
        };
        Ok(Self {
            namespace: text("/kubernetes.io/namespace", "kubernetes.io/serviceaccount/namespace")?,
            name: text("/kubernetes.io/serviceaccount/name", "kubernetes.io/serviceaccount/service-account.name")?,
            uid: text("/kubernetes.io/serviceaccount/uid", "kubernetes.io/serviceaccount/service-account.uid")?,
            pod: claims.text("/kubernetes.io/pod/name").ok().flatten().map(str::to_owned),
            secret: claims.text("kubernetes.io/serviceaccount/secret.name")?.unwrap_or_default().to_owned(),
        })
    }
}
