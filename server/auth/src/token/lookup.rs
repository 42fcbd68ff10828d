//! Token lookup.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use keyward_api::error::Code;
use keyward_core::error::Refusal;
use keyward_core::identity::sender::Binding;
use keyward_core::identity::token;
use keyward_core::identity::token::{Session, Token};
use keyward_core::pipeline::context::Context;
use keyward_core::rows::{RowWalk, decode};
use keyward_model::event::EventKind;
use keyward_model::{Id, Table, Timestamp};
use keyward_state::draft::open;
use keyward_wire::go_json;
use keyward_wire::response::ApiResponse;
use serde::Deserialize;
use serde_json::{Value, json};

use super::{by_accessor, token_parameter};
use crate::namespace;

/// The part of a [`Token`] that the list of accessors needs. The rest takes longer to decode than to skip.
#[derive(Deserialize)]
struct ListedToken {
    accessor: String,
    expires: Option<Timestamp>,
    uses: i64,
}

/// Looks up the token in the parameters, or the caller's own if none is given.
pub(super) fn lookup(context: &Context<'_>) -> Result<ApiResponse, Refusal> {
    let Some(given) = token_parameter(context)? else { return lookup_self(context) };
    let key = token::key_of(&*context.keys()?, given.expose());
    let own = context.session()?;
    // A token can look itself up on its last use, when other requests no longer find it.
    let session = if own.key == key { Some(own.clone()) } else { context.worker.session(given.expose())? };
    let session = session.ok_or(Refusal::forbidden_as(Code::TOKEN_NOT_FOUND, "bad token"))?;
    lookup_response(context, &session, given.expose())
}

/// Looks up the caller's own token, ignoring any `token` parameter.
pub(super) fn lookup_self(context: &Context<'_>) -> Result<ApiResponse, Refusal> {
    lookup_response(context, context.session()?, context.request.token().unwrap_or_default())
}

/// Looks up a token by accessor. The response omits the token ID.
pub(super) fn lookup_accessor(context: &Context<'_>) -> Result<ApiResponse, Refusal> {
    let own = context.session()?;
    // As in `lookup`, a token can look itself up on its last use.
    let given = context.params.string("accessor")?.filter(|given| !given.is_empty()); // a batch token has none
    let is_own = given.is_some_and(|given| given == own.token.accessor);
    let found = if is_own { Some(Arc::clone(own)) } else { by_accessor(context)? };
    let session = found.ok_or(Refusal::MalformedList("invalid accessor".into()))?;
    lookup_response(context, &session, "")
}

/// The accessors of all tokens, in order.
pub(super) async fn accessors(context: &Context<'_>) -> Result<ApiResponse, Refusal> {
    context.update_audit(|audit| audit.set(EventKind::Listed, "list", "token"));
    let now = context.worker.app.barrier.effective_now();

    // Sorting at the end would hold up other requests.
    let mut accessors = BTreeSet::new();
    let mut tokens = RowWalk::<ListedToken>::new(context.worker, Table::Tokens, &[], |keys, row| {
        decode(open(keys, Table::Tokens, &row)?.body.expose())
    });
    while let Some(token) = tokens.next().await? {
        if token.expires.is_none_or(|end| now < end) && token.uses >= 0 {
            accessors.insert(token.accessor);
        }
    }

    if accessors.is_empty() {
        return Err(Refusal::Absent);
    }

    let encoding =
        tokio::task::spawn_blocking(move || go_json::ordered_to_vec(&BTreeMap::from([("keys", accessors)]), 0));
    encoding.await.map(ApiResponse::json).map_err(Refusal::internal)
}

fn lookup_response(context: &Context<'_>, session: &Session, token_id: &str) -> Result<ApiResponse, Refusal> {
    context.update_audit(|audit| audit.set(EventKind::TokenRead, "read", "token"));
    let mut data = describe(&session.token, token_id, context.worker.app.barrier.effective_now());
    if !context.worker.app.tenant().is_default() {
        data["namespace_path"] = namespace::path(context.worker.app.tenant()).into();
    }

    if let Some(identity) = context.worker.identity(session)?.filter(|identity| !identity.policies.is_empty()) {
        data["identity_policies"] = json!(identity.policies);
    }

    Ok(ApiResponse::data(&data))
}

/// Builds the data of a lookup response.
fn describe(token: &Token, token_id: &str, now: Timestamp) -> Value {
    let mut data = json!({
        "accessor": token.accessor,
        "creation_time": token.created.seconds(),
        "creation_ttl": token.creation_ttl_s,
        "display_name": token.display_name,
        "entity_id": token.entity.map_or_else(String::new, Id::to_uuid),
        "expire_time": token.expires.map(Timestamp::rfc3339),
        "explicit_max_ttl": token.explicit_max_ttl_s,
        "id": token_id,
        "meta": token.meta,
        "num_uses": token.uses,
        "orphan": token.orphan,
        "path": token.path,
        "policies": token.policies,
        "renewable": token.renewable,
        "ttl": token.ttl_left_s(now),
        "type": token.kind.name(),
    });

    if let Some(issued) = token.issued {
        data["issue_time"] = issued.rfc3339().into();
    }

    if let Some(renewed) = token.renewed {
        data["last_renewal"] = renewed.rfc3339().into();
        data["last_renewal_time"] = renewed.seconds().into();
    }

    if !token.bound_cidrs.is_empty() {
        data["bound_cidrs"] = json!(token.bound_cidrs);
    }
    if let Some(role) = &token.role {
        data["role"] = json!(role);
    }
    if let Some(at) = token.mfa_at {
        data["mfa_at"] = at.rfc3339().into();
    }
    if let Some(cluster) = &token.source_cluster {
        data["source_cluster"] = json!(cluster);
    }
    if let Some(scopes) = token.scopes {
        data["scopes"] = json!(scopes);
    }

    match &token.binding {
        Some(Binding::Key(jkt)) => data["bound_jkt"] = json!(jkt),
        Some(Binding::Certificate(x5t)) => data["bound_x5t"] = json!(x5t),
        None => {}
    }

    if token.period_s > 0 {
        data["period"] = token.period_s.into();
    }

    data
}

#[cfg(test)]
mod tests {
    use keyward_core::identity::token::TokenKind;
    use keyward_model::SeededEntropy;

    use super::*;

    #[test]
    fn optional_fields_appear_only_when_set() {
        let created = Timestamp(1_700_000_000_123_456_789);
        let policies = vec!["root".into()];
        let mut token = Token::new(TokenKind::Service, "auth/token/root", policies, created, &SeededEntropy::new(1));
        let root = describe(&token, "t", created);
        assert_eq!((&root["ttl"], &root["expire_time"], &root["meta"]), (&json!(0), &Value::Null, &Value::Null));
        assert_eq!(root["renewable"], json!(false));
        for absent in ["issue_time", "last_renewal", "last_renewal_time", "period"] {
            assert!(root.get(absent).is_none(), "{absent}");
        }
        token.issued = Some(created);
        token.renewed = Some(created.plus_seconds(5));
        token.expires = Some(created.plus_seconds(60));
        token.period_s = 60;
        let child = describe(&token, "", created.plus_seconds(10));
        assert_eq!(child["ttl"], json!(50));
        assert_eq!(child["issue_time"], json!("2023-11-14T22:13:20.123456789Z"));
        assert_eq!(child["last_renewal_time"], json!(1_700_000_005));
        assert_eq!(child["period"], json!(60));
    }
}
