//! Resolves the hashed names in audit records: `audit/resolve` and Vault's `sys/audit-hash/…`.
//!
//! Records identify secrets and tokens by hash. A caller of these endpoints can work out who read what, so every lookup
//! is itself audited, with the reference that was looked up.

mod devices;

use std::collections::{BTreeMap, BTreeSet};

use keyward_audit::search::LOOK_UP;
use keyward_core::audit::record::Facts;
use keyward_core::audit::references;
use keyward_core::audit::token_name::SessionName;
use keyward_core::authorization::secret::OperatorAuthorization;
use keyward_core::error::Refusal;
use keyward_core::identity::token;
use keyward_core::pipeline::context::Context;
use keyward_core::pipeline::endpoint::{Act, Endpoint, Engine, SYS_QUERY, SYS_READ, Told};
use keyward_core::tables::engine::Stands;
use keyward_core::tables::mounts::Mount;
use keyward_crypto::References;
use keyward_model::Table;
use keyward_model::event::{EventKind, EventOutcome};
use keyward_policy::Operation;
use keyward_secrets::store::{KV2, SecretStore};
use keyward_state::draft::open;
use keyward_state::error::storage;
use keyward_state::tenant::Tenant;
use keyward_wire::answer::Answer;
use keyward_wire::fields::Field;
use serde_json::{Value, json};

/// Maximum number of references and tokens per request.
const NAMES_MAX: usize = 256;
/// Rows scanned before yielding to other requests.
const PIECE_ROWS: usize = 256;
/// Accepted audit device names: the paths shown by `keyward audit list`, and the name most Vault installations use.
const DEVICES: [&str; 3] = ["audit", "stream", "file"];

const FIELDS: [Field; 5] =
    [Field::text("uri"), Field::text("accessor"), Field::text("ref"), Field::texts("refs"), Field::texts("tokens")];
const HASHED: [Field; 2] = [Field::captured("path"), Field::text("input")];

/// Audit endpoints under `sys/`.
pub const ENDPOINTS: &[Endpoint] = &[
    Endpoint { name: "sys.audit-hash", at: "audit-hash/**", act: Act::Now(hash), ..SYS_QUERY },
    Endpoint { name: "sys.audit", at: "audit", act: Act::Now(devices::list), ..SYS_READ },
    Endpoint { name: "sys.audit.enable", at: "audit/**", act: Act::Now(devices::enable), ..SYS_QUERY },
    Endpoint {
        name: "sys.audit.disable",
        at: "audit/**",
        verbs: &[Operation::Delete],
        act: Act::Now(devices::disable),
        ..SYS_QUERY
    },
];
/// The engine that serves `audit/resolve`.
pub static RESOLVE: Engine = Engine {
    kind: "audit",
    stands: Stands::Fixed("audit/resolve"),
    endpoints: &[&[Endpoint {
        name: "audit.resolve",
        at: "",
        told: Told::new(EventKind::SysRead, LOOK_UP, "system"),
        act: Act::Later(|context, _| Box::pin(resolve(context))),
        ..SYS_QUERY
    }]],
    ..Engine::SECRETS
};

/// Returns the references that records use for a secret (`uri`) or token (`accessor`). In the other direction, resolves
/// references (`ref`, `refs`) and accessor hashes (`tokens`) to objects that still exist.
///
/// # Errors
/// Fails if the request has nothing to resolve, or too much.
async fn resolve(context: &Context<'_>) -> Result<Answer, Refusal> {
    let text = |name: &str| Ok::<_, Refusal>(context.params.string(name)?.filter(|text| !text.is_empty()));
    let (uri, accessor, reference) = (text("uri")?, text("accessor")?, text("ref")?);
    let mut refs: BTreeSet<String> = context.params.strings("refs")?.unwrap_or_default().into_iter().collect();
    refs.extend(reference.map(|reference| reference.into_owned()));
    let tokens: BTreeSet<String> = context.params.strings("tokens")?.unwrap_or_default().into_iter().collect();
    if refs.len() + tokens.len() > NAMES_MAX {
        return Err(Refusal::malformed(format!(
            "at most {NAMES_MAX} references and tokens can be resolved per request"
        )));
    }
    if uri.is_none() && accessor.is_none() && refs.is_empty() && tokens.is_empty() {
        return Err(Refusal::malformed("nothing to resolve: specify `uri`, `accessor`, `ref`, `refs` or `tokens`"));
    }
    let mut data = json!({});
    let mut asked = refs.clone();
    if let Some(uri) = &uri {
        let references = references_of(context, uri)?;
        asked.extend(references.first().cloned());
        data["refs"] = json!(references);
    }
    if let Some(accessor) = &accessor {
        data["token"] = json!(SessionName::of(accessor).hex);
    }
    if !refs.is_empty() {
        data["uris"] = json!(uris(context, refs).await?);
    }
    if !tokens.is_empty() {
        data["tokens"] = json!(named(context, tokens).await?);
    }
    if accessor.is_some() || data.get("tokens").is_some() {
        context.note(|facts| facts.object = Some("token"));
    }
    record(context, asked).await?;
    Ok(context.with_parameter_warnings(Answer::data(&data), &FIELDS))
}

/// Writes one audit record per reference looked up. The request's own record covers the first.
async fn record(context: &Context<'_>, asked: BTreeSet<String>) -> Result<(), Refusal> {
    let mut asked = asked.into_iter();
    let first = asked.next();
    context.note(|facts| facts.resource_ref = first);
    let records: Vec<_> = asked
        .map(|reference| {
            let facts = Facts { resource_ref: Some(reference), ..context.facts().borrow().clone() };
            context.worker.record(&facts, EventOutcome::Success, None)
        })
        .collect();
    for record in records {
        record.await?;
    }
    Ok(())
}

/// Handles `sys/audit-hash/file`: returns `input` as it appears in records. A path maps to its reference, a token or
/// accessor to the accessor's hash.
///
/// # Errors
/// Fails if the device is unknown or the input is empty.
fn hash(context: &Context<'_>, device: &str) -> Result<Answer, Refusal> {
    if device.is_empty() {
        return Err(Refusal::UnsupportedPath);
    }
    let input = context.params.string("input")?.unwrap_or_default();
    if input.is_empty() {
        return Err(Refusal::malformed("the \"input\" parameter is empty"));
    }
    if !DEVICES.contains(&device) {
        return Err(Refusal::malformed(format!("unknown audit backend \"{device}/\"")));
    }
    let hash = if input.contains('/') {
        let reference = references_of(context, &input)?.into_iter().next().unwrap_or_default();
        context.note(|facts| facts.resource_ref = Some(reference.clone()));
        reference
    } else {
        let session = context.worker.session(&input)?;
        session.map_or_else(|| SessionName::of(&input).hex, |session| session.name.hex.clone())
    };
    Ok(context.with_parameter_warnings(Answer::injected(&json!({ "hash": hash })), &HASHED))
}

/// Returns every reference that records may use for `uri`, newest first: one per key epoch and form of the URI.
fn references_of(context: &Context<'_>, uri: &str) -> Result<Vec<String>, Refusal> {
    let (keys, tables) = (context.keys()?, context.worker.tables()?);
    let name = uri.trim_start_matches('/');
    let (now, before) = match tables.mounts.resolve(name).and_then(|(mount, _)| mount.scheme.as_ref()) {
        Some(scheme) if !uri.contains("://") => references::forms(&format!("{scheme}://"), "", name),
        _ => references::forms_of(uri),
    };
    let forms: Vec<String> = std::iter::once(now).chain(before).collect();
    let epochs =
        (1..=keys.reference_epoch()).rev().filter_map(|epoch| keys.references_of(Tenant::DEFAULT.name(), epoch));
    Ok(epochs.flat_map(|epoch| forms.iter().map(|uri| epoch.resource_ref(uri)).collect::<Vec<_>>()).collect())
}

/// A search for the URIs behind a set of references, with the keys of their epochs.
struct Sought {
    epochs: Vec<References>,
    left: BTreeSet<String>,
    found: BTreeMap<String, String>,
}

impl Sought {
    /// Checks whether any current or past reference of `path` in `mount` is being searched for.
    fn look_at(&mut self, scheme: &str, mount: &str, path: &str) {
        let (uri, before) = references::forms(scheme, mount, path);
        for epoch in &self.epochs {
            for form in std::iter::once(&uri).chain(&before) {
                let reference = epoch.resource_ref(form);
                if self.left.remove(&reference) {
                    self.found.insert(reference, uri.clone());
                }
            }
        }
    }
}

/// Resolves references to URIs. References are keyed hashes, so every known name has to be tried.
async fn uris(context: &Context<'_>, refs: BTreeSet<String>) -> Result<BTreeMap<String, String>, Refusal> {
    let keys = context.keys()?;
    let is_of = |epoch: u32| refs.iter().any(|one| one.starts_with(&format!("rr1.{epoch}.")));
    let epochs = (1..=keys.reference_epoch()).filter(|epoch| is_of(*epoch));
    let epochs = epochs.filter_map(|epoch| keys.references_of(Tenant::DEFAULT.name(), epoch)).collect();
    let mut sought = Sought { epochs, left: refs, found: BTreeMap::new() };
    let tables = context.worker.tables()?;
    tables.policies.keys().for_each(|name| sought.look_at(references::POLICIES, "", name));
    for mount in tables.mounts.iter() {
        if mount.has_secrets() && mount.is_local() {
            look_through(context, mount, &mut sought).await?;
        }
    }
    Ok(sought.found)
}

async fn look_through(context: &Context<'_>, mount: &Mount, sought: &mut Sought) -> Result<(), Refusal> {
    #[expect(clippy::disallowed_methods, reason = "access to `audit/resolve` allows resolving any reference")]
    let operator = OperatorAuthorization::assume(mount.id);
    let mut walk =
        if mount.kind == KV2 { SecretStore::walk_records(operator) } else { SecretStore::walk_entries(operator) };
    let mut folder = String::new();
    let scheme = &format!("{}://", mount.scheme());
    sought.look_at(scheme, &mount.path, "");
    while !sought.left.is_empty() {
        let paths = SecretStore::next_paths(context.worker, &mut walk, PIECE_ROWS)?;
        if paths.is_empty() {
            break;
        }
        for path in &paths {
            sought.look_at(scheme, &mount.path, path);
            // A list request is recorded with the folder's reference.
            let above = path.rfind('/').and_then(|end| path.get(..=end)).unwrap_or_default();
            if above != folder {
                above.match_indices('/').filter_map(|(end, _)| above.get(..=end)).for_each(|above| {
                    sought.look_at(scheme, &mount.path, above);
                });
                above.clone_into(&mut folder);
            }
        }
        tokio::task::yield_now().await;
    }
    Ok(())
}

/// Returns the existing tokens whose accessors have these hashes.
async fn named(context: &Context<'_>, mut hashes: BTreeSet<String>) -> Result<BTreeMap<String, Value>, Refusal> {
    let keys = context.keys()?;
    let mut found = BTreeMap::new();
    let mut after: Option<Vec<u8>> = None;
    while !hashes.is_empty() {
        let rows = context.reader().scan(Table::Tokens, after.as_deref(), PIECE_ROWS).map_err(storage)?;
        let Some(last) = rows.last() else { break };
        after = Some(last.key.clone());
        for row in &rows {
            let token = token::decode(&open(&keys, Table::Tokens, row)?)?;
            let name = SessionName::of(&token.accessor).hex;
            if hashes.remove(&name) {
                found.insert(name, json!({ "accessor": token.accessor, "display_name": token.display_name }));
            }
        }
        tokio::task::yield_now().await;
    }
    Ok(found)
}

#[cfg(test)]
mod tests;
