//! The setting `source_cluster` of JWT and Kubernetes mounts. Rules see it as the `sourceCluster` of the mount's tokens.

use keyward_core::error::Refusal;
use keyward_model::text::pasted;
use keyward_wire::fields::Params;

/// Maximum length of the name. Every token and audit record of the mount's callers has it.
const SOURCE_CLUSTER_BYTES_MAX: usize = 128;

/// Reads the parameter.
pub(super) fn from_params(params: &Params<'_>) -> Result<Option<String>, Refusal> {
    parse(&params.text("source_cluster")?)
}

/// Checks a name; an empty one is no cluster.
pub(super) fn parse(given: &str) -> Result<Option<String>, Refusal> {
    let name = pasted(given);
    // Quotes left by a shell or a template would make a name that no rule matches.
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.:/@".contains(&byte);
    if name.len() > SOURCE_CLUSTER_BYTES_MAX || !name.bytes().all(is_allowed) {
        return Err(Refusal::malformed(format!(
            "source_cluster has at most {SOURCE_CLUSTER_BYTES_MAX} letters, digits and characters of `-_.:/@`"
        )));
    }
    Ok((!name.is_empty()).then(|| name.to_owned()))
}
