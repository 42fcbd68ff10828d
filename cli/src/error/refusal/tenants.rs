//! Refusals because of the caller's tenant or namespace.

use keyward_api::texts;
use keyward_sdk::Refusal;

/// The end of the message for a path that a tenant cannot use.
pub(crate) const CLUSTER_ONLY: &str = "belongs to the cluster, not to a tenant";

const NAMESPACE_SOURCES: &str = "check -namespace, and KEYWARD_NAMESPACE, BAO_NAMESPACE and VAULT_NAMESPACE";

/// The message and hints, if the refusal is of this kind.
pub(super) fn explain(refusal: &Refusal) -> Option<(String, Vec<String>)> {
    let mentions = |status: u16, text: &str| refusal.status == status && refusal.mentions(text);
    let (message, hints): (String, &[&str]) =
        if refusal.is("TENANT_HEADER_MISMATCH") || refusal.mentions(texts::NAMESPACE_NOT_FOUND) {
            let own = "a token works only in its own tenant, and needs no namespace";
            ("namespace not found, or the token belongs to another".into(), &[NAMESPACE_SOURCES, own])
        } else if refusal.is("TENANT_SUSPENDED") || mentions(403, texts::TENANT_SUSPENDED) {
            let resume = "the cluster's operator can end a suspension: `keyward tenant resume NAME`";
            ("the tenant is suspended".into(), &[resume])
        } else if mentions(400, texts::ROOT_NAMESPACE_ONLY) || mentions(400, texts::NOT_IN_NAMESPACES) {
            let operator = "it needs a token of the tenant `default`, and no namespace";
            (format!("`{}` {CLUSTER_ONLY}", refusal.path), &[operator, NAMESPACE_SOURCES])
        } else {
            return None;
        };
    Some((message, hints.iter().map(|hint| (*hint).to_owned()).collect()))
}
