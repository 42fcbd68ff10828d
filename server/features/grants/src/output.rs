//! Grants as the API shows them.

use keyward_api::Hidden;
use keyward_api::grants::{self as api, Confirmation, Destination, GrantSummary, GrantUse, IssuedGrant, Obligation};
use keyward_core::audit::references;
use keyward_core::pipeline::grants::handle;
use keyward_core::pipeline::grants::issue::Issued;
use keyward_model::event::Ulid;
use keyward_model::{Id, Timestamp};
use keyward_policy::grant::{Grant, Holder};
use keyward_state::keys::Keys;

/// A newly issued grant, including its handle. Returned only to the holder.
pub(super) fn issued(keys: &Keys, issued: &Issued) -> IssuedGrant {
    let Issued { handle, grant, ruling } = issued;
    let obligations = ruling
        .obligations()
        .iter()
        .map(|one| Obligation {
            kind: one.kind.to_string(),
            properties: serde_json::from_str(&one.properties).unwrap_or_default(),
        })
        .collect();

    IssuedGrant {
        summary: summary(grant, ruling.policy_version()),
        handle: Hidden::new(handle.expose()),
        aud: grant.audience.clone(),
        ttl_seconds: grant.ttl_s(),
        resource_ref: references::of_uri(keys, &grant.uri).resource,
        decision_id: grant.decision.clone(),
        obligations,
        index: None,
    }
}

/// A grant with its state at `now`.
pub(super) fn describe(grant: &Grant, now: Timestamp) -> api::Grant {
    api::Grant {
        summary: summary(grant, format!("pv_{}", grant.policy_version)),
        subject: subject(&grant.holder),
        state: grant.status(now).name().into(),
        uses: grant.max_uses.map(|_| grant.uses.into()),
        batch_id: grant.batch.clone(),
        workflow_run_id: grant.workflow_run.clone(),
        node_id: grant.workflow_node.clone(),
    }
}

fn summary(grant: &Grant, policy_version: String) -> GrantSummary {
    GrantSummary {
        grant_id: grant.name(),
        uri: grant.uri.clone(),
        action: grant.action.clone(),
        destination: grant.destination.as_ref().map(|to| Destination {
            connector: to.connector().into(),
            host: to.host().into(),
            port: to.port(),
        }),
        purpose: grant.purpose.clone(),
        cnf: bound_to(grant.jkt.as_deref(), grant.x5t.as_deref()),
        issued_at: grant.issued.rfc3339_millis(),
        expires_at: grant.expires.rfc3339_millis(),
        max_uses: grant.max_uses.map(u64::from),
        uses_remaining: grant.uses_left().map(u64::from),
        revalidate: grant.revalidate.text(),
        renewable: grant.renewable,
        policy_version,
    }
}

/// The holder: `entity:<id>`, or just `token`.
fn subject(holder: &Holder) -> String {
    match holder {
        Holder::Entity(id) => format!("entity:{}", Id(id.0).to_uuid()),
        Holder::Token(_) => "token".to_owned(),
    }
}

/// The grant status returned to its holder after a use.
pub fn after_use(grant: &Grant) -> GrantUse {
    GrantUse {
        grant_id: grant.name(),
        max_uses: grant.max_uses.map(u64::from),
        uses_remaining: grant.uses_left().map(u64::from),
        expires_at: grant.expires.rfc3339_millis(),
    }
}

/// The `cnf` member for the thumbprint of a key or a certificate.
pub fn bound_to(jkt: Option<&str>, x5t: Option<&str>) -> Option<Confirmation> {
    match (jkt, x5t) {
        (Some(jkt), _) => Some(Confirmation { jkt: Some(jkt.into()), certificate: None }),
        (None, Some(x5t)) => Some(Confirmation { jkt: None, certificate: Some(x5t.into()) }),
        (None, None) => None,
    }
}

/// Encodes the last key of a page as the cursor for the next page.
pub(super) fn next(key: &[u8]) -> String {
    let mut octets = [0; 16];
    octets[6..].copy_from_slice(key.get(..10).unwrap_or(&[0; 10]));
    String::from_utf8_lossy(&Ulid(u128::from_be_bytes(octets)).text()).into_owned()
}

/// Decodes a cursor from [`next`] into the greatest key with that prefix.
pub(super) fn cursor(next: &str) -> Option<Vec<u8>> {
    let mut key = handle::prefix_of(Ulid::parse(next)?).to_vec();
    key.resize(32, 0xff);
    Some(key)
}
