//! A tenant in the fields that Vault has for a namespace.

use keyward_state::tenant::Tenant;

/// `namespace_id`, which equals the `id` in `sys/namespaces`.
pub(crate) fn id(tenant: &Tenant) -> String {
    if tenant.is_default() { "root".to_owned() } else { tenant.id().to_uuid() }
}

/// `namespace_path`
pub(crate) fn path(tenant: &Tenant) -> String {
    if tenant.is_default() { String::new() } else { format!("{}/", tenant.name()) }
}
