//! Imports ACL policies from Vault.

use keyward_api::import::content::Policy;
use keyward_core::error::Refusal;
use keyward_core::pipeline::import::{ImportInput, ImportTarget, Importer, Prepared, state_of};
use keyward_core::tables::policies;
use keyward_core::tables::policies::StoredPolicy;
use keyward_model::{SecretBytes, Table};
use keyward_policy::DEFAULT_POLICY;
use keyward_state::Draft;

use super::write::NAME_BYTES_MAX;

/// Importer for policies, keyed by local name.
pub const POLICY: Importer = Importer {
    prefix: "policies/acl/",
    object: "imported policies",
    read_state: local_state,
    prepare,
    remove,
    keeps_removals: false,
    audit: Some(|keys, at, _, facts| {
        facts.object = Some("policy");
        facts.resource_ref = Some(policies::reference(keys, at.name));
    }),
};

/// Returns the policy's local state. An unmodified `default` policy counts as absent.
fn local_state(draft: &mut Draft<'_>, at: ImportTarget<'_>) -> Result<Option<SecretBytes>, Refusal> {
    let is_stock = |it: &StoredPolicy| at.name == "default" && it.text == DEFAULT_POLICY && !it.cas_required;
    let found = policies::get(draft, at.name)?.filter(|found| !is_stock(found));
    let Some(found) = found else { return Ok(None) };
    let StoredPolicy { text, expires, allow_slashes_in_templates, allow_wildcards_in_templates, cas_required, .. } =
        found;
    state_of(&Policy { text, expires, allow_slashes_in_templates, allow_wildcards_in_templates, cas_required })
        .map(Some)
}

/// A policy that fails to parse is still stored: it may contain a deny, so its holders must lose all access instead of
/// keeping that of their other policies.
fn prepare<'a>(at: ImportTarget<'a>, given: ImportInput<'a>) -> Result<Prepared<'a>, Refusal> {
    let name = at.name;
    let policy: Policy = given.parse()?;
    let is_built_in = matches!(name, "root" | "response-wrapping");
    if is_built_in || name.is_empty() || name.len() > NAME_BYTES_MAX || name != name.trim().to_lowercase() {
        return Err(Refusal::malformed("this policy name is reserved or invalid"));
    }

    let note = keyward_policy::parse(&policy.text).err().map(|error| error.to_string());
    // Nearly every token has `default`, so storing an unreadable one would lock them all out.
    if name == "default"
        && let Some(why) = &note
    {
        return Err(Refusal::malformed(why.clone()));
    }

    let note = note.map(|why| format!("tokens with this policy have no access until it is rewritten: {why}"));
    let state = Some(state_of(&policy)?);
    let write = move |draft: &mut Draft<'_>| put(draft, name, &policy);
    Ok(Prepared { state, note, ..Prepared::new(write) })
}

fn put(draft: &mut Draft<'_>, name: &str, policy: &Policy) -> Result<(), Refusal> {
    let mut next = StoredPolicy {
        expires: policy.expires,
        cas_required: policy.cas_required,
        allow_slashes_in_templates: policy.allow_slashes_in_templates,
        allow_wildcards_in_templates: policy.allow_wildcards_in_templates,
        ..StoredPolicy::new(name, policy.text.clone(), draft.now())
    };
    if let Some(before) = policies::get(draft, name)? {
        next.version = before.version + 1;
        next.versioned = before.versioned;
    }
    policies::put(draft, &next)
}

fn remove(draft: &mut Draft<'_>, at: ImportTarget<'_>) -> Result<(), Refusal> {
    if at.name == "default" {
        return put(draft, at.name, &Policy { text: DEFAULT_POLICY.to_owned(), ..Policy::default() });
    }
    let key = policies::key_of(draft.keyring(), at.name);
    Ok(draft.remove(Table::Policies, &key)?)
}
