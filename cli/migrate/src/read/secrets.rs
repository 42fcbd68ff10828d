//! Secrets of KV 1 and 2.

use keyward_api::import::Hidden;
use keyward_model::{OrderBy as _, SecretBytes};
use keyward_snapshot::{Kv2Secret, Mount};
use serde_json::json;

use super::{Reader, Sink, or_unreadable};
use crate::error::Error;
use crate::item::{ImportItem, State};

impl Reader<'_> {
    pub(super) fn secrets(&self, mount: &Mount, sink: Sink<'_>) -> Result<(), Error> {
        if mount.kv_version() == Some(2) {
            let mut secrets = self.snapshot.kv2_secrets(mount);
            return secrets.try_for_each(|secret| sink(or_unreadable(secret, |secret| Ok(versioned(secret)))?));
        }
        let mut secrets = self.snapshot.kv1_secrets(mount);
        secrets.try_for_each(|secret| {
            sink(or_unreadable(secret, |secret| Ok(ImportItem::new(secret.path, &text(&secret.value))))?)
        })
    }
}

fn versioned(Kv2Secret { path, mut metadata, values }: Kv2Secret) -> ImportItem {
    let mut note = None;
    for lost in
        metadata.versions.iter_mut().filter(|version| !version.destroyed && !values.contains_key(&version.number))
    {
        lost.destroyed = true;
        note.get_or_insert(format!("the snapshot has no value for version {}, which counts as destroyed", lost.number));
    }

    let mut values: Vec<_> = values.iter().map(|(number, value)| (*number, text(value))).collect();
    values.order_by_key(|(number, _)| *number != metadata.current);
    ImportItem::with_state(path, State::Send { content: json!(metadata), values, note })
}

/// Vault's encoder writes UTF-8 only.
fn text(value: &SecretBytes) -> Hidden {
    Hidden::new(String::from_utf8_lossy(value.expose()))
}
