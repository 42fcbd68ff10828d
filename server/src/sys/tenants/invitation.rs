//! The first administrator's token of a tenant. It is wrapped, so that its receiver notices if another has taken it.
//!
//! The invitation is the single-use wrapping token around that root token. Another one can be issued only while the
//! tenant is still empty.

use keyward_api::tenants::Invitation;
use keyward_core::error::Refusal;
use keyward_core::identity::{origins, token};
use keyward_core::pipeline::context::Context;
use keyward_core::pipeline::credential::{Credential, Ending, UnusedCredential};
use keyward_core::pipeline::wrapping::{self, WrapParams};
use keyward_core::runtime::worker::Worker;
use keyward_core::tables::mounts;
use keyward_model::Table;
use keyward_state::Draft;
use keyward_state::draft::open;
use keyward_state::error::storage;
use keyward_state::tenant::directory::{self, Record};
use keyward_wire::duration;
use keyward_wire::response::ResponseBody;

use crate::sys::initialise::{FIRST_MOUNTS, put_first_rows};

/// The default and the maximum of `wrap_ttl`.
const INVITATION_TTL_S: i64 = 86_400;
const INVITATION_TTL_MAX_S: i64 = 30 * 86_400;

/// A tenant with more rows than this in one table is in use.
const CLEARED_ROWS: usize = 256;
/// The wrapped responses of a tenant among which its invitation is looked for. One that nobody has entered has no other.
const SEARCHED_ROWS: usize = 16;

pub(super) const CREDENTIAL: Credential =
    Credential::new("tenant invitation", Ending::Block(|worker| Box::pin(unused(worker))));

/// The requested lifetime of the wrapping token.
pub(super) fn ttl_s(wrap_ttl: Option<&str>) -> Result<i64, Refusal> {
    match wrap_ttl.map_or(Ok(INVITATION_TTL_S), |text| duration::parse(text).map(|nanos| nanos / 1_000_000_000)) {
        Ok(ttl_s @ 1..=INVITATION_TTL_MAX_S) => Ok(ttl_s),
        _ => Err(Refusal::malformed(format!("`wrap_ttl` must be from 1 to {INVITATION_TTL_MAX_S} seconds"))),
    }
}

/// Creates a root token of the draft's tenant, and returns the token that wraps it.
pub(super) fn issue(draft: &mut Draft<'_>, context: &Context<'_>, ttl_s: i64) -> Result<Invitation, Refusal> {
    let request = context.request;
    let lineage = context.worker.lineage(context.session()?)?;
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

    let path = request.path.clone();
    let wrapped_accessor = Some(root.accessor.clone());
    let ttl_nanos = ttl_s * 1_000_000_000;
    let wrapped = WrapParams { status: 200, body, path, ttl_nanos, wrapped_accessor, origin: None };
    keyward_api::parse(&wrapping::store(draft, &wrapped, lineage)?).map_err(Refusal::internal)
}

/// Loads no tenant.
async fn unused(worker: &Worker) -> Result<Vec<UnusedCredential>, Refusal> {
    let mut found = Vec::new();
    if !worker.app.tenant().is_default() {
        return Ok(found);
    }

    super::each(worker, |record, keys, reader| {
        for wrapped in reader.scan(Table::Wrapped, None, SEARCHED_ROWS).map_err(storage)? {
            let Some(row) = reader.row(Table::Tokens, &wrapped.key).map_err(storage)? else { continue };
            let token = token::decode(&open(keys, Table::Tokens, &row)?)?;
            if let Some(expires) = token.expires
                && origins::is_tenant_invitation(&token)
            {
                let name = format!("sys/tenants/{}", record.tenant.name());
                found.push(UnusedCredential { name, origins: token.lineage.clone(), created: token.created, expires });
            }
        }
        Ok(())
    })
    .await?;
    Ok(found)
}

/// Replaces a tenant that is still empty by one with the same settings and a new id and key. Nothing that an earlier
/// holder made, such as a batch token, works afterwards. The operator must not get a token for a tenant's data.
pub(super) fn renew(draft: &mut Draft<'_>, earlier: &Record) -> Result<Record, Refusal> {
    if !(draft.in_tenant(earlier, clear_if_empty)? && directory::remove(draft, earlier.tenant)?) {
        return Err(Refusal::malformed(
            "this tenant is in use, and the operator cannot give out its tokens: ask its administrator, or the holders \
             of the key shares (`keyward operator generate-root -tenant`)",
        ));
    }

    let mut record = Record::generate(draft, earlier.tenant.name())
        .ok_or_else(|| Refusal::internal("a tenant has an invalid name"))?;
    record.settings = earlier.settings.clone();
    directory::put(draft, &record)?;
    draft.in_tenant(&record, |draft| put_first_rows(draft, false))?;
    Ok(record)
}

/// Removes the rows that a tenant has before it stores anything. Returns `false` if it has mounts or policies of its own.
fn clear_if_empty(draft: &mut Draft<'_>) -> Result<bool, Refusal> {
    if mounts::current(draft)?.iter().any(|mount| !FIRST_MOUNTS.contains(&mount.path.as_str()))
        || draft.keys_below(Table::Policies, &[], None, 2)?.len() > 1
    {
        return Ok(false);
    }
    for table in [Table::Mounts, Table::Policies, Table::Tokens, Table::Accessors, Table::Wrapped, Table::Repeats] {
        for key in draft.keys_below(table, &[], None, CLEARED_ROWS)? {
            draft.remove(table, &key)?;
        }
    }
    Ok(true)
}
