//! Names the settings and variables of Vault that have no counterpart.

use keyward_core::tables::lockout::LockoutConfig;

use super::settings::{Settings, refuse};
use crate::env::Environment;
use crate::error::CliError;

/// What to know about an ignored setting, by the start of its name.
const HINTS: [(&str, &str); 9] = [
    ("storage.raft.retry_join", "nodes join with `keyward server -join`"),
    ("ha_storage", "this node forms no cluster; nodes join with `keyward server -join`"),
    ("service_registration", "no service is registered and no pod gets labels"),
    ("listener.tcp.tls_cipher_suites", "only suites with ECDHE and authenticated encryption are offered"),
    ("listener.tcp.redact_", "the status shows version, cluster name and addresses without a token"),
    ("listener.tcp.disable_unauthed_", "these endpoints need the keys, but no token"),
    ("user_lockout", "set it for each auth method with `auth tune`"),
    ("audit", "the audit log is always written, in the data directory"),
    ("log_", "the log is text on standard error"),
];

/// Variables that configure Vault's server, without their prefix.
const VARIABLES: [&str; 16] = [
    "RAFT_AUTOPILOT_DISABLE",
    "RAFT_DISABLE_MAP_POPULATE",
    "RAFT_FREELIST_SYNC",
    "RAFT_FREELIST_TYPE",
    "RAFT_INITIAL_MMAP_SIZE",
    "RAFT_MAX_BATCH_ENTRIES",
    "RAFT_MAX_BATCH_SIZE_BYTES",
    "RAFT_RETRY_JOIN_AS_NON_VOTER",
    "DISABLE_USER_LOCKOUT",
    "EXPERIMENTS",
    "K8S_POD_NAME",
    "LICENSE",
    "LICENSE_PATH",
    "LOG_FORMAT",
    "PLUGIN_TMPDIR",
    "UI",
];

/// Refuses a `user_lockout` that is stricter than Keyward's default, which would allow more guesses of a password.
pub(super) fn check_lockouts(settings: &mut Settings) -> Result<(), CliError> {
    let own = LockoutConfig::default();
    for method in settings.labels("user_lockout") {
        let name = |key: &str| format!("user_lockout.{method}.{key}");
        let threshold = settings.number(&name("lockout_threshold"))?;
        let mut is_longer = |key, own: i64| {
            Ok::<_, CliError>(settings.seconds(&name(key))?.is_some_and(|given| given > own.unsigned_abs()))
        };
        let stricter = [
            ("lockout_threshold", threshold.is_some_and(|given| given < i64::from(own.threshold))),
            ("lockout_duration", is_longer("lockout_duration", own.duration_s)?),
            ("lockout_counter_reset", is_longer("lockout_counter_reset", own.reset_s)?),
        ];
        if let Some((key, _)) = stricter.into_iter().find(|(_, is_stricter)| *is_stricter) {
            return refuse(&format!(
                "`{}` is not supported, and is stricter than the default: {} attempts, {} seconds\n\
                 remove it, and set it for each auth method with `auth tune`",
                name(key),
                own.threshold,
                own.duration_s
            ));
        }
        tracing::warn!("`user_lockout \"{method}\"` is ignored: set it for each auth method with `auth tune`");
    }
    settings.blocks("user_lockout");
    Ok(())
}

/// Returns a warning for each unused setting and each variable without effect.
pub(super) fn warnings(settings: &Settings, environment: &Environment) -> Vec<String> {
    // Keyward locks its keys into memory where it may, and starts where it may not.
    let names = settings.names().into_iter().filter(|name| !matches!(*name, "disable_mlock" | "listener.tcp"));
    let of_settings = names.map(|name| match HINTS.iter().find(|(start, _)| name.starts_with(start)) {
        Some((_, hint)) => format!("the setting `{name}` is ignored: {hint}"),
        None => format!("the setting `{name}` is ignored"),
    });
    let set = VARIABLES.iter().filter_map(|name| environment.find(name));
    of_settings.chain(set.map(|found| format!("the variable {} is ignored", found.origin))).collect()
}
