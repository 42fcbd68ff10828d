//! The groups of scenarios. The scenarios of a group run one after another against one cluster.

mod answers;
mod binding;
mod cache;
mod databases;
mod events;
mod grants;
mod logins;
mod outages;
mod replicas;
mod rotations;
mod secrets;
mod settings;
mod variables;

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Instant;

use crate::Library;
use crate::package::Package;
use crate::world::{BOUND_CLASS, World};

/// The number of requests that the report of a failure shows.
const SHOWN_REQUESTS: usize = 25;

type Scenario = (&'static str, fn(&mut World));

macro_rules! group {
    ($($module:ident: [$($name:ident),* $(,)?]),* $(,)?) => {
        &[$($((stringify!($name), $module::$name),)*)*]
    };
}

pub(crate) const OPERATIONS: &[Scenario] = group! {
    settings: [first_use, refused_settings, tls],
    variables: [variables],
    logins: [token_file, approle, namespace, jwt_and_kubernetes, refused_login, given_token_renewal, renewal_and_new_login],
    secrets: [values, errors, versions_and_aliases, writes, harm, version_1_mount, lost_write, closed_client],
    grants: [grants, execute],
    binding: [bound_login, bound_token_with_key_file, unneeded_key_variable, stored_bound_login],
    rotations: [canary, reports, idle_holder, account_asked_for_once, verifier, any_mount],
};

pub(crate) const CACHE: &[Scenario] = group! {
    cache: [
        cached_reads, thousand_callers, refresh_ahead, slow_refresh, stale_bound, fail_closed, guidance, clock_jumps,
        invalidate, denied_refresh, watch, credentials, forked_worker,
    ],
    events: [
        disabled_version, moved_alias, deleted_secret, lost_right, revoked_token, new_version, resumed_stream,
        stalled_stream, revocation_latency, access_entries,
    ],
};

pub(crate) const FAULTS: &[Scenario] = group! {
    answers: [malformed_answers, malformed_login, redirect],
    outages: [startup, dead_addresses, silent_address, leader_death, outage_of_a_night],
    // Last, because its replica stays in the cluster.
    replicas: [cut_off_replica],
};

pub(crate) const DATABASES: &[Scenario] = group! {
    databases: [leases, documented_programs],
};

/// Runs a group, or those of its scenarios that `KEYWARD_SCENARIO` names, and fails at the end if any has failed.
pub(crate) fn run(library: Library, group: &[Scenario]) {
    let selection = std::env::var("KEYWARD_SCENARIO").unwrap_or_default();
    let selected: Vec<_> = selection.split_terminator(',').collect();
    let all = [OPERATIONS, CACHE, FAULTS, DATABASES].concat();
    for name in &selected {
        assert!(all.iter().any(|(known, _)| known == name), "KEYWARD_SCENARIO: there is no scenario `{name}`");
    }
    let scenarios: Vec<_> = group.iter().filter(|(name, _)| selected.is_empty() || selected.contains(name)).collect();
    if scenarios.is_empty() {
        return;
    }
    let package = (library != Library::Rust).then(|| Package::install(library));
    if matches!(package, Some(None)) {
        return;
    }

    // A missing secret has the highest class, so with this setting an unbound token is never told "not found".
    let binding = format!("enforcement.require_bound_tokens_class = {BOUND_CLASS}");
    let needs_binding = group.iter().any(|(name, _)| *name == "bound_login");
    let mut world = World::start(library, package.flatten(), if needs_binding { &binding } else { "" });

    let mut failed = Vec::new();
    for &(name, scenario) in scenarios {
        let start = Instant::now();
        world.begin(name);
        let outcome = catch_unwind(AssertUnwindSafe(|| scenario(&mut world)));
        eprintln!("{library:?} {name}: {} in {:.1?}", if outcome.is_ok() { "ok" } else { "FAILED" }, start.elapsed());
        if outcome.is_err() {
            let requests = world.proxy.seen("");
            for request in &requests[requests.len().saturating_sub(SHOWN_REQUESTS)..] {
                eprintln!("    {}", request.summary());
            }
            failed.push(name);
        }
    }
    // A panic would also print the logs of all nodes.
    drop(world);
    assert!(failed.is_empty(), "{library:?} failed; to repeat, set KEYWARD_SCENARIO={}", failed.join(","));
}
