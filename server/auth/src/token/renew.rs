//! Token renewal.

use keyward_core::error::Refusal;
use keyward_core::identity::token;
use keyward_core::identity::token::ttl::{SECOND, TtlLimits};
use keyward_core::identity::token::{Token, ttl};
use keyward_core::pipeline::context::Context;
use keyward_core::pipeline::endpoint::Engine;
use keyward_core::pipeline::login;
use keyward_core::rows::Rows;
use keyward_model::Id;
use keyward_model::event::EventKind;
use keyward_wire::fields::Field;
use keyward_wire::gotext;
use keyward_wire::response::ApiResponse;

use super::{by_accessor, refuse_batch, roles, token_parameter};
use crate::logins::not_renewed;

const BATCH: &str = "batch tokens cannot be renewed";
pub(super) const INCREMENT: Field = Field::duration("increment");

/// The errors for a token that does not exist or is not renewable.
struct RenewErrors {
    unknown: Refusal,
    not_renewable: Refusal,
}

/// Renews the token in the parameters.
pub(super) async fn renew(context: &Context<'_>) -> Result<ApiResponse, Refusal> {
    let given = token_parameter(context)?.ok_or(Refusal::malformed("missing token ID"))?;
    refuse_batch(context, given.expose(), BATCH)?;
    let key = token::key_of(&*context.keys()?, given.expose());
    if context.worker.session_by_key(&key)?.is_none() {
        return Err(Refusal::malformed("token not found"));
    }
    extend(context, &key, given.expose(), &RenewErrors::by_token()).await
}

/// Renews the caller's own token, ignoring any `token` parameter.
pub(super) async fn renew_self(context: &Context<'_>) -> Result<ApiResponse, Refusal> {
    if context.session()?.token.external.is_some() {
        return Err(Refusal::malformed("an access token or an SVID cannot be renewed: get a new one from its issuer"));
    }
    let own = context.request.token().unwrap_or_default();
    refuse_batch(context, own, BATCH)?;
    extend(context, &context.session()?.key, own, &RenewErrors::by_token()).await
}

/// Renews a token by accessor. The response omits the token ID.
pub(super) async fn renew_accessor(context: &Context<'_>) -> Result<ApiResponse, Refusal> {
    let errors = RenewErrors {
        unknown: Refusal::MalformedList("invalid accessor".into()),
        not_renewable: Refusal::MalformedList("invalid request".into()),
    };
    let session = by_accessor(context)?.ok_or_else(|| errors.unknown.clone())?;
    extend(context, &session.key, "", &errors).await
}

impl RenewErrors {
    fn by_token() -> Self {
        Self { unknown: Refusal::malformed("token not found"), not_renewable: Refusal::NOT_RENEWABLE }
    }
}

async fn extend(
    context: &Context<'_>,
    key: &[u8; 32],
    token_id: &str,
    errors: &RenewErrors,
) -> Result<ApiResponse, Refusal> {
    let increment = context.params.duration("increment")?.unwrap_or(0).saturating_mul(SECOND);
    let mount = context.mount()?;
    context.update_audit(|audit| audit.set(EventKind::TokenRenewed, "renew", "token"));
    refresh_login(context, key, token_id).await?;

    let (token, warning) = context
        .write(|draft| {
            let now = draft.now();
            let Some((mut token, parent)) = token::get(draft, key)? else { return Err(errors.unknown.clone()) };
            if token.uses < 0 || token.is_expired(now) {
                return Err(errors.unknown.clone()); // a token on its last use counts as revoked
            }

            if !token.renewable {
                return Err(errors.not_renewable.clone());
            }

            // The user or role of a login decides as it is now, so its removal ends the renewals.
            let (bounds, default_ttl_s) = match login::renewal_settings(draft, context, &token)? {
                Some((settings, method)) => (settings.bounds(&method), settings.ttl_s),
                None => (bounds(&token, mount.default_lease(), mount.max_lease()), token.ttl_s),
            };

            // The explicit max TTL set at creation applies for the token's whole life.
            let bounds = TtlLimits { explicit_max: token.explicit_max_ttl_s.saturating_mul(SECOND), ..bounds };
            let bounds = apply_role_bounds(draft, mount.id, &token, bounds)?;

            let requested = if increment > 0 { increment } else { default_ttl_s.saturating_mul(SECOND) };
            let issued = token.issued.unwrap_or(token.created);
            let granted = ttl::grant(&bounds, requested, issued, now)
                .ok_or(Refusal::MalformedList("past the max TTL, cannot renew".into()))?;

            token.ttl_s = ttl::seconds(granted.ttl);
            token.expires = Some(ttl::end(granted.ttl, bounds.explicit_max, issued, now));
            token.renewed = Some(now);
            token::put(draft, key, &token, &parent)?;
            Ok((token, granted.warning))
        })
        .await?;

    let response = context.worker.auth_response(context.session()?, &token, token_id, token.ttl_s)?;
    Ok(response.and_warn(Vec::from_iter(warning)))
}

/// Lets the auth method of a token ask another system, which it cannot do within a command.
async fn refresh_login(context: &Context<'_>, key: &[u8; 32], token_id: &str) -> Result<(), Refusal> {
    let tables = context.worker.tables()?;
    for mount in tables.mounts.iter() {
        if let Some(refresh) = Engine::of(mount).and_then(|engine| engine.refresh)
            && let Some(session) = context.worker.session_by_key(key)?
            && session.token.login.as_ref().is_some_and(|login| login.mount == mount.id)
        {
            refresh(context, mount, &session.token, token_id).await?;
        }
    }
    Ok(())
}

/// Returns the stricter of the token's own bounds and the current bounds of its role, if it has one.
pub(super) fn apply_role_bounds(
    state: &mut impl Rows,
    mount: Id,
    token: &Token,
    own: TtlLimits,
) -> Result<TtlLimits, Refusal> {
    let Some(name) = &token.role else { return Ok(own) };
    let role = roles::get(state, mount, name)?.ok_or_else(|| {
        not_renewed(&format!("original token role {} could not be found, not renewing", gotext::quote(name)))
    })?;
    let explicit_max = role.explicit_max(own.explicit_max, drop);
    let period = role.period(own.period, drop);
    Ok(TtlLimits { explicit_max, period, ..own })
}

pub(super) fn bounds(token: &Token, default_s: i64, max_s: i64) -> TtlLimits {
    TtlLimits {
        default: default_s.saturating_mul(SECOND),
        max: max_s.saturating_mul(SECOND),
        explicit_max: token.explicit_max_ttl_s.saturating_mul(SECOND),
        period: token.period_s.saturating_mul(SECOND),
    }
}
