//! `sys/leases` and `sys/leases/count`: the leases that have ended and are not revoked.

use std::collections::BTreeMap;

use keyward_api::leases::{QueuedLease, RevocationCount, RevocationQueue};
use keyward_core::error::Refusal;
use keyward_core::pipeline::context::Context;
use keyward_core::runtime::pause;
use keyward_core::tables::mounts::MountTable;
use keyward_model::{Id, Timestamp};
use keyward_wire::response::ApiResponse;
use serde_json::json;

use crate::status::{self, Entry};

/// The failures after which Vault gives a lease up. Here it is listed as irrevocable then, and still retried.
const IRREVOCABLE_ATTEMPTS: u32 = 6;
/// The most leases in a response without `limit`.
const DEFAULT_LIMIT: usize = 10_000;

/// The parameter `type`.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    Irrevocable,
    Revoking,
}

impl Kind {
    fn of(context: &Context<'_>) -> Result<Self, Refusal> {
        match context.params.text("type")?.to_ascii_lowercase().as_str() {
            "irrevocable" => Ok(Self::Irrevocable),
            "revoking" => Ok(Self::Revoking),
            _ => Err(Refusal::Absent),
        }
    }

    fn includes(self, entry: &Entry) -> bool {
        self == Self::Revoking || entry.attempts >= IRREVOCABLE_ATTEMPTS
    }
}

/// Counts by mount. It needs no `sudo`, so it names no lease.
pub(super) async fn count(context: &Context<'_>) -> Result<ApiResponse, Refusal> {
    let kind = Kind::of(context)?;
    let worker = context.worker;
    let tables = worker.tables()?;
    let now = worker.app.barrier.effective_now();

    let mut counts = BTreeMap::<String, u64>::new();
    let mut oldest_s = 0;
    if kind == Kind::Revoking {
        for (_, system) in status::backlogs(worker)? {
            *counts.entry(accessor(&tables.mounts, system.mount)).or_default() += system.revoking();
            oldest_s = oldest_s.max(system.oldest_s(now));
        }
    } else {
        status::each_entry(worker, |entry| {
            if kind.includes(&entry) {
                *counts.entry(accessor(&tables.mounts, entry.lease.mount)).or_default() += 1;
            }
        })
        .await?;
    }

    let lease_count = counts.values().sum::<u64>();
    Ok(ApiResponse::data(&match kind {
        Kind::Revoking => json!(RevocationCount { counts, lease_count, oldest_seconds: oldest_s }),
        Kind::Irrevocable => json!({ "counts": counts, "lease_count": lease_count }),
    }))
}

/// Lists the leases, those that ended first at the top.
pub(super) async fn list(context: &Context<'_>) -> Result<ApiResponse, Refusal> {
    let kind = Kind::of(context)?;
    let limit = limit(context)?;
    let worker = context.worker;
    let tables = worker.tables()?;

    // The queues are walked by system, so the oldest leases may come last.
    let mut oldest = BTreeMap::new();
    let mut found = 0;
    status::each_entry(worker, |entry| {
        if kind.includes(&entry) {
            found += 1;
            oldest.insert((entry.lease.expires, found), entry);
        }
        if oldest.len() > limit {
            oldest.pop_last();
        }
    })
    .await?;

    let leases: Vec<_> = oldest.into_values().map(|entry| describe(entry, &tables.mounts)).collect();
    let lease_count = leases.len();
    let mut response = ApiResponse::data(&match kind {
        Kind::Revoking => json!(RevocationQueue { lease_count, leases }),
        Kind::Irrevocable => {
            let as_in_vault =
                |it: &QueuedLease| json!({ "lease_id": it.lease_id, "mount_id": it.mount_id, "error": it.error });
            json!({ "lease_count": lease_count, "leases": leases.iter().map(as_in_vault).collect::<Vec<_>>() })
        }
    });
    if found > limit {
        response.warn(format!("there are more than {limit} such leases; `limit=none` lists all"));
    }

    if kind == Kind::Revoking && pause::is_paused(worker)? {
        response.warn(
            "this cluster is paused and revokes nothing until `keyward operator resume`; leases that \
             have expired or lost their token are not listed before that"
                .into(),
        );
    }

    Ok(response)
}

fn describe(Entry { lease, attempts, error, next_try }: Entry, mounts: &MountTable) -> QueuedLease {
    QueuedLease {
        id: lease.name(),
        mount_id: accessor(mounts, lease.mount),
        system: lease.system.as_str().to_owned(),
        ended: lease.expires.rfc3339(),
        attempts,
        error: error.unwrap_or_default(),
        next_try: next_try.map(Timestamp::rfc3339),
        lease_id: lease.id,
    }
}

fn limit(context: &Context<'_>) -> Result<usize, Refusal> {
    match context.params.string("limit")?.as_deref() {
        None | Some("") => Ok(DEFAULT_LIMIT),
        Some("none") => Ok(usize::MAX),
        Some(text) => {
            let limit = text.parse().ok().filter(|limit| *limit > 0);
            limit.ok_or(Refusal::malformed("limit must be 'none' or a positive integer"))
        }
    }
}

fn accessor(mounts: &MountTable, id: Id) -> String {
    mounts.by_id(id).map_or("", |mount| mount.accessor.as_str()).to_owned()
}
