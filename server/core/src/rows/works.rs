//! The key prefixes of `Table::Works`, which features share. They are stored, so none may change.

macro_rules! prefixes {
    ($list:ident: $($(#[$doc:meta])* $name:ident = $bytes:literal;)*) => {
        $($(#[$doc])* pub const $name: &[u8] = $bytes;)*

        #[cfg(test)]
        const $list: &[&[u8]] = &[$($name),*];
    };
}

prefixes! { LITERAL:
    /// Requests for approval, and their settings.
    APPROVALS = b"ap/";
    /// Migrated mounts whose changes are tracked for the way back.
    TRACKED_MOUNTS = b"back/";
    /// Migrations of mounts.
    MIGRATIONS = b"migration/";
    /// Rotations.
    ROTATIONS = b"rot/";
    /// The settings of external stores that are detached from their mounts.
    DETACHED_STORES = b"store/";
    /// The AuthZEN store.
    AUTHZEN = b"~authzen/";
    /// Emergency accesses that have ended.
    ENDED_EMERGENCIES = b"~break-glass/";
    /// The list of destroyed versions.
    DESTROYED = b"~destroyed/";
    /// Egress rules.
    EGRESS_RULES = b"~egress/";
    /// The progress of each secret that a schedule rotates.
    SCHEDULE_ENTRIES = b"~entry/";
    /// The one row with the last long-lived tokens that expired.
    EXPIRED_TOKENS = b"~expired-tokens";
    /// Versions that were read in an emergency.
    EXPOSED = b"~exposed/";
    /// Rotation hooks.
    HOOKS = b"~hook/";
    /// Incidents that are not closed. The body is the time of the next step, or null.
    OPEN_INCIDENTS = b"~incident-open/";
    /// The lists of incidents.
    INCIDENT_PARTS = b"~incident-part/";
    /// Records of removed mounts, for incidents.
    REMOVED_MOUNTS = b"~incident-removed/";
    /// Incidents without their lists.
    INCIDENTS = b"~incident/";
    /// The one row with the names of keys that were declared credentials or settings.
    KEY_CLASSES = b"~key-classes";
    /// The marks of secrets whose values have leaked.
    LEAKED = b"~leaked/";
    /// The second factors of entities.
    SECOND_FACTORS = b"~mfa/";
    /// Notification channels.
    CHANNELS = b"~notify/channel/";
    /// Notifications that wait.
    MESSAGES = b"~notify/message/";
    /// The one row that lists the queues of channels, if there are any.
    CHANNEL_QUEUES = b"~notify/queues";
    /// The holders of offline copies.
    OFFLINE_COPIES = b"~offline/";
    /// The machines that pass values on.
    PASSES_ON = b"~passes-on/";
    /// Scheduled rotations that wait.
    SCHEDULE_QUEUE = b"~queue/";
    /// The counts of removals of accounts.
    REMOVALS = b"~removed/";
    /// Scheduled rotations that run.
    SCHEDULE_RUNNING = b"~running/";
    /// Rotation schedules.
    SCHEDULES = b"~schedule/";
    /// The one row with the holders of leases whose accounts or sessions may remain.
    UNVERIFIED_LEASES = b"~unverified-leases";
}

// The prefix of these rows is the keyed hash of a mount's or source's id and the label.
prefixes! { LABELS:
    /// The label of the states in which unversioned secrets were migrated.
    BASELINES_LABEL = b"\0baselines";
    /// The label of what is known of an import's source.
    IMPORT_SOURCE_LABEL = b"\0import source";
    /// The label of the ledger of imported items.
    IMPORTED_LABEL = b"\0imported";
    /// The label of secrets that were removed after a migration.
    REMOVED_LABEL = b"\0removed";
    /// The label of the locks that rotations hold.
    ROTATION_LOCKS_LABEL = b"\0rotation locks";
    /// The label of the ids of each target's rotations.
    ROTATIONS_LABEL = b"\0rotations";
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_prefix_starts_with_another() {
        let all = [LITERAL, LABELS].concat();
        for prefix in &all {
            let matches = all.iter().filter(|other| other.starts_with(prefix)).count();
            assert_eq!(matches, 1, "{} overlaps another prefix", prefix.escape_ascii());
        }
    }
}
