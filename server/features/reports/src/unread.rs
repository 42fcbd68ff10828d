//! `unread`: the secrets that existed for the whole period, and that nobody read in it.

use keyward_api::reports::UnreadSecret;
use keyward_core::error::Refusal;
use keyward_kv::{Resolution, Selector};
use keyward_secrets::store::SecretStore;
use keyward_usage::{SecretKey, Subjects};

use crate::counted;
use crate::output::{Encoded, Head, time};
use crate::selection::Selection;
use crate::walk::{State, Walk};

pub(crate) async fn report(selection: &Selection<'_>) -> Result<Encoded, Refusal> {
    let mut walk = Walk::new(selection);
    let (counts, coverage) = counted::fetch(&mut walk, selection.query(Subjects::None)).await?;
    let since = selection.start();

    let mut rows = Vec::new();
    let mut younger = 0_u64;
    walk.visit(|secret| {
        let State::Secret(record) = secret.state else { return Ok(()) };
        if !matches!(record.resolve(Selector::Current, selection.now), Resolution::Live(_))
            || !selection.admits(secret)?
        {
            return Ok(());
        }

        // Before its mount was migrated or upgraded, a secret was counted by its path.
        let keys = [secret.key(), SecretKey::of_path(secret.mount.id, secret.path)];
        let last_read = keys.iter().filter_map(|key| counts.get(key)).map(|counts| counts.last_read).max();
        if last_read >= Some(since) {
            return Ok(());
        }
        if record.created > since {
            younger += 1;
            return Ok(());
        }

        rows.push(Box::new(UnreadSecret {
            secret: secret.name(),
            owner: secret.owner().map(str::to_owned),
            classification: secret.classification(),
            created: time(record.created),
            last_read: last_read.map(time),
        }));
        Ok(())
    })
    .await?;
    drop(counts);

    let mut head = Head::new(selection).with_times(&coverage).with_skipped_mounts()?;
    let external = selection.mounts.iter().filter(|mount| !mount.is_local() && SecretStore::has_history(mount));
    if let Some(paths) = head.names(external)? {
        head.note(format!("not examined, because programs can read them directly in their stores: {paths}"));
    }
    // Secrets that are older than the cluster were imported, and may have been read in their former store.
    if let Some(start) = coverage.counted_since.filter(|start| coverage.is_from_start && *start > since)
        && !rows.is_empty()
    {
        head.summary.gaps.push(format!("counts exist only since {}", time(start)));
    }
    if younger > 0 {
        head.note(format!(
            "unread secrets that are younger than the period are left out ({younger}): try a later `since`"
        ));
    }
    head.encode(rows, |a, b| (&a.last_read, &a.secret).cmp(&(&b.last_read, &b.secret)))
}
