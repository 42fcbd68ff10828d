//! Finds the settings that stop when their author goes: rotation schedules, and the egress rules of folders.

use std::collections::HashSet;
use std::sync::Arc;

use keyward_model::{Id, Table};
use keyward_state::draft::open;
use serde::Deserialize;

use super::Author;
use crate::error::Refusal;
use crate::rows::{RowWalk, decode, works};
use crate::runtime::worker::Worker;
use crate::tables::mounts::Mount;

/// The kind of a setting.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum SettingKind {
    /// The rotation schedules of a folder, or of a secret and its keys.
    Schedule,
    /// The egress rules of a folder.
    EgressRules,
}

/// A setting that applies in somebody's name.
pub struct Setting<T> {
    /// Its kind.
    pub kind: SettingKind,
    /// Its mount.
    pub mount: Arc<Mount>,
    /// The path below the mount. A folder is empty or ends with a slash.
    pub path: String,
    /// The caller's label for its author.
    pub owner: T,
}

/// The members that the rows of schedules and of egress rules share.
#[derive(Deserialize)]
struct StoredSetting {
    mount: Id,
    path: String,
    author: Author,
    #[serde(default)]
    rules: Vec<StoredRule>,
    #[serde(default)]
    kept: Vec<EarlierAuthor>,
}

#[derive(Deserialize)]
struct StoredRule {
    #[serde(default)]
    id: String,
}

#[derive(Deserialize)]
struct EarlierAuthor {
    author: Author,
    ids: Vec<String>,
}

/// The settings for whose authors `owner_of` has a label, each once for a label. It checks no right.
///
/// # Errors
/// The server is sealed, a row cannot be read, or `owner_of` fails.
pub async fn find<T: Copy + Eq + std::hash::Hash>(
    worker: &Worker,
    owner_of: &dyn Fn(&Author) -> Result<Option<T>, Refusal>,
) -> Result<Vec<Setting<T>>, Refusal> {
    let tables = worker.tables()?;
    let mut found = Vec::new();
    for (kind, prefix) in [(SettingKind::Schedule, works::SCHEDULES), (SettingKind::EgressRules, works::EGRESS_RULES)] {
        let mut listed = HashSet::new();
        let mut rows = RowWalk::new(worker, Table::Works, prefix, |keys, row| Ok(open(keys, Table::Works, &row)?.body));
        while let Some(body) = rows.next().await? {
            let stored: StoredSetting = decode(body.expose())?;
            let Some(mount) = tables.mounts.by_id(stored.mount) else { continue };

            for author in stored.authors(kind) {
                if let Some(owner) = owner_of(author)?
                    && listed.insert((mount.id, stored.path.clone(), owner))
                {
                    found.push(Setting { kind, mount: Arc::clone(mount), path: stored.path.clone(), owner });
                }
            }
        }
    }
    Ok(found)
}

impl<T> Setting<T> {
    /// The path with its mount.
    pub fn name(&self) -> String {
        format!("{}{}", self.mount.path, self.path)
    }
}

impl StoredSetting {
    fn authors(&self, kind: SettingKind) -> Vec<&Author> {
        if kind == SettingKind::Schedule {
            return vec![&self.author];
        }
        // The egress rules of a single secret do not depend on their author.
        if !self.path.is_empty() && !self.path.ends_with('/') {
            return Vec::new();
        }

        // The last author of a list may only have removed a rule.
        let has_own_rule = self.rules.iter().any(|rule| self.kept.iter().all(|kept| !kept.ids.contains(&rule.id)));
        self.kept.iter().map(|kept| &kept.author).chain(has_own_rule.then_some(&self.author)).collect()
    }
}
