//! `sys/egress-rules`: the lists below a prefix that the caller may read, in pages of bounded cost.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use keyward_api::egress::{RulePage, RuleQuery};
use keyward_api::routes::execute::LIST_EGRESS_RULES;
use keyward_core::error::Refusal;
use keyward_core::pipeline::context::Context;
use keyward_core::pipeline::declared::respond;
use keyward_core::request::input::page_size;
use keyward_model::Id;
use keyward_policy::Operation;
use keyward_wire::response::ApiResponse;

use super::{acl_path, rows};

/// The size of the rows that one request examines. The next page continues from there.
const EXAMINED_BYTES_MAX: usize = 4 << 20;
/// The rows that are read between two yields.
const BATCH: usize = 16;

pub(super) async fn list(context: &Context<'_>) -> Result<ApiResponse, Refusal> {
    let worker = context.worker;
    let RuleQuery { prefix, after, limit } = context.input(&LIST_EGRESS_RULES)?;
    let rights = context.rights()?;
    let limit = page_size(limit)?;
    let keys = context.keys()?;
    let tables = worker.tables()?;
    let prefix = prefix.unwrap_or_default();
    let only_mount = tables.mounts.resolve(&prefix).map(|(mount, _)| mount.id);
    // The position is encrypted, since it may be that of a list that the caller may not see.
    let domain = keys.names().folder(Id::ZERO, format!("//egress-rules/{prefix}").as_bytes());
    let open = |text: &str| keys.names().open(domain, &URL_SAFE_NO_PAD.decode(text).ok()?).ok();
    let invalid = || Refusal::malformed("`after` must be the `next` value of the previous page");
    let mut after = after.map(|text| open(&text).ok_or_else(invalid)).transpose()?;

    let mut lists = Vec::new();
    let mut examined = 0;
    while lists.len() < limit && examined < EXAMINED_BYTES_MAX {
        let batch = rows::page(worker, only_mount, after.as_deref(), BATCH.min(limit - lists.len()))?;
        if batch.is_empty() {
            return respond(&LIST_EGRESS_RULES, &RulePage { lists, next: None });
        }

        for (key, list) in batch {
            if let Some(mount) = tables.mounts.iter().find(|mount| mount.id == list.mount)
                && format!("{}{}", mount.path, list.path).starts_with(&*prefix)
                && rights.allows(Operation::Read, &acl_path(&mount.path, &list.path))
            {
                lists.push(list.describe(mount));
            }
            after = Some(key);
            examined += list.bytes;
        }

        tokio::task::yield_now().await;
    }

    let next = after.map(|key| URL_SAFE_NO_PAD.encode(keys.names().seal(domain, &key)));
    respond(&LIST_EGRESS_RULES, &RulePage { lists, next })
}
