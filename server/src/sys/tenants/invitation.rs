//! The first administrator's token of a tenant. It is wrapped, so that its receiver notices if another has taken it.

use keyward_core::error::Refusal;
use keyward_core::identity::token;
use keyward_core::identity::token::reaper::REAP_ROWS_MAX;
use keyward_core::pipeline::wrapping::{self, WrapParams};
use keyward_core::request::Request;
use keyward_core::tables::mounts;
use keyward_model::Table;
use keyward_state::Draft;
use keyward_wire::fields::Params;
use keyward_wire::response::ResponseBody;
use serde_json::Value;

use crate::sys::initialise::FIRST_MOUNTS;

/// The default and the maximum of `wrap_ttl`.
const INVITATION_TTL_S: i64 = 86_400;
const INVITATION_TTL_MAX_S: i64 = 30 * 86_400;

/// The requested lifetime of the wrapping token.
pub(super) fn ttl_s(params: &Params<'_>) -> Result<i64, Refusal> {
    match params.duration("wrap_ttl")?.unwrap_or(INVITATION_TTL_S) {
        ttl_s @ 1..=INVITATION_TTL_MAX_S => Ok(ttl_s),
        _ => Err(Refusal::malformed(format!("`wrap_ttl` must be from 1 to {INVITATION_TTL_MAX_S} seconds"))),
    }
}

/// Creates a root token of the draft's tenant, and returns the `wrap_info` of the token that wraps it.
pub(super) fn issue(draft: &mut Draft<'_>, request: &Request, ttl_s: i64) -> Result<Value, Refusal> {
    let text = token::generate_in(draft);
    #[expect(clippy::disallowed_methods, reason = "the tenant has no mount, and so no secret")]
    token::put_root_token(draft, &text, false)?;
    let key = token::key_of(draft.keyring(), text.expose());
    let (root, _) = token::get(draft, &key)?.ok_or_else(|| Refusal::internal("a new token is missing"))?;
    let mut response = root.auth_response(text.expose(), 0, &[]);
    if let ResponseBody::Envelope(envelope) = &mut response.form {
        envelope.injected = false;
    }
    let mut body =
        String::from_utf8(response.body(request.id)).map_err(|_| Refusal::internal("a response is not UTF-8"))?;
    body.truncate(body.trim_end().len());
    let (path, wrapped_accessor) = (request.path.clone(), Some(root.accessor.clone()));
    wrapping::store(draft, &WrapParams { status: 200, body, path, ttl_nanos: ttl_s * 1_000_000_000, wrapped_accessor })
}

/// Revokes all tokens of the draft's tenant, if it is still empty. The operator must not get a token for a tenant's data,
/// and an administrator who loses a token notices the new one.
pub(super) fn revoke_earlier(draft: &mut Draft<'_>) -> Result<(), Refusal> {
    let in_use = || {
        Refusal::malformed(
            "this tenant is in use, and the operator cannot give out its tokens: ask its administrator, or the holders \
             of the key shares (`keyward operator generate-root -tenant`)",
        )
    };
    if mounts::current(draft)?.iter().any(|mount| !FIRST_MOUNTS.contains(&mount.path.as_str())) {
        return Err(in_use());
    }
    // Rules, entities and issuers need no mount.
    for table in [Table::Entries, Table::Subjects, Table::PolicySets, Table::Works] {
        if !draft.keys_below(table, &[], None, 1)?.is_empty() {
            return Err(in_use());
        }
    }
    let mut left = REAP_ROWS_MAX;
    while let Some(key) = draft.keys_below(Table::Tokens, &[], None, 1)?.pop() {
        if !token::revoke_some(draft, &key, &mut left)? {
            return Err(in_use());
        }
    }
    Ok(())
}
