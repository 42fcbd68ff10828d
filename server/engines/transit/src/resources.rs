//! Keys, as rules and reports see them.

use keyward_cedar::Action;
use keyward_core::error::Refusal;
use keyward_core::rows::folder;
use keyward_core::runtime::worker::Worker;
use keyward_core::tables::resources::{AclRoute, Resources, Standing};
use keyward_model::Id;
use keyward_policy::Operation::{Delete, List, Read, Update};

use crate::{KIND, rows};

/// A key is overdue only this many seconds after its due time, since the job does not run at once.
const GRACE_S: i64 = 900;

pub(crate) const KEYS: Resources = Resources {
    type_name: KIND,
    scheme: "keyward+transit",
    noun: "transit key",
    actions: &[
        (
            Action::Read,
            &[
                AclRoute::new(Read, "export/encryption-key"),
                AclRoute::new(Read, "export/signing-key"),
                AclRoute::new(Read, "export/hmac-key"),
                AclRoute::new(Read, "backup"),
                // Any key can be the one that wraps.
                AclRoute::new(Read, "byok-export/DESTINATION"),
            ],
        ),
        (
            Action::Use,
            &[
                AclRoute::new(Update, "encrypt"),
                AclRoute::new(Update, "decrypt"),
                AclRoute::new(Update, "rewrap"),
                AclRoute::new(Update, "datakey/plaintext"),
                AclRoute::new(Update, "datakey/wrapped"),
                AclRoute::new(Update, "hmac"),
                AclRoute::new(Update, "sign"),
                AclRoute::new(Update, "verify"),
            ],
        ),
        (Action::ReadMetadata, &[AclRoute::new(Read, "keys")]),
        (Action::List, &[AclRoute::new(List, "keys")]),
        (
            Action::Write,
            &[
                AclRoute::new(Update, "keys"),
                AclRoute::new(Update, "keys/*/import"),
                AclRoute::new(Update, "keys/*/import_version"),
                AclRoute::new(Update, "restore"),
            ],
        ),
        (Action::Rotate, &[AclRoute::new(Update, "keys/*/rotate")]),
        (Action::Administer, &[AclRoute::new(Update, "keys/*/config")]),
        (Action::Delete, &[AclRoute::new(Delete, "keys/*/soft-delete")]),
        (Action::Undelete, &[AclRoute::new(Update, "keys/*/soft-delete-restore")]),
        (Action::Destroy, &[AclRoute::new(Delete, "keys"), AclRoute::new(Update, "keys/*/trim")]),
    ],
    fixed_routes: &[],
    management_routes: &["cache-config", "config/*", "keys*", "restore*", "wrapping_key"],
    leased_folder: None,
    stored_folder: Some("keys/"),
    serves_values: false,
    predates_rules: true,
    names: |worker, mount| rows::KEYS.names(worker, mount),
    standings: |worker, mount| standings(worker, mount, rows::KEYS.name),
    scheduled: |worker, mount| standings(worker, mount, rows::SCHEDULED.name),
    password: None,
};

fn standings(worker: &Worker, mount: Id, folder: &str) -> Result<Vec<(String, Standing)>, Refusal> {
    let now = worker.app.barrier.effective_now();
    let mut all = Vec::new();
    for name in folder::names(worker, mount, folder)? {
        let Some(key) = rows::KEYS.find(worker, mount, &name)? else { continue };
        let standing = Standing {
            current: Some(key.latest_version.into()),
            in_use: (key.min_decryption_version..key.latest_version).map(u64::from).collect(),
            rotated: Some(key.rotated),
            due: key.due(),
            is_overdue: key.due().is_some_and(|due| due.plus_seconds(GRACE_S) < now),
            ..Standing::default()
        };
        all.push((name, standing));
    }

    Ok(all)
}
