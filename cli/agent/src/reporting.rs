//! Tells the server which versions this process holds, so that a rotation waits for them, and how often it failed to refresh.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use keyward_api::mounts::{MOUNT_LOOKUP, MountInfo};
use keyward_api::routes::sdk::REPORT_CLIENT_STATE;
use keyward_api::sdk::{HOLDS_MAX, Held, RESOLVE_HEADER, Report};
use keyward_model::{Id, OsEntropy, secret_uri};
use keyward_sdk::time::{jitter, now, pause};
use keyward_sdk::{Client, Error};
use parking_lot::{Condvar, Mutex};
use serde_json::Value;

use crate::token::has_token_ended;

const REPORT_EVERY: Duration = Duration::from_secs(60);
/// A report without news is left out for this long, since each has an audit record. The server counts one for 17 minutes.
const REPEAT_AFTER: Duration = Duration::from_secs(240);
/// Changes within this time of the first one are reported together.
const DEBOUNCE: Duration = Duration::from_secs(1);
/// The pause after a rejected report: the server is older, or a policy denies reports.
const REJECTED_DELAY: Duration = Duration::from_secs(600);

/// API paths or URIs that were read, with the version of each response.
pub(crate) type Versions = BTreeSet<(String, u64)>;

/// The version in the response to a read of a KV version 2 secret or a static role.
pub(crate) fn version(path: &str, response: &Value) -> Option<u64> {
    let data = &response["data"];
    let of_role = if path.contains("/static-creds/") { data["version"].as_u64() } else { None };
    data["metadata"]["version"].as_u64().or(of_role)
}

/// Whether a read with this alias, or this query, is one that no rotation waits for.
pub(crate) fn is_optional(selector: &str) -> bool {
    selector.split(['=', '&', '#']).any(|part| part == secret_uri::PREVIOUS_OR_CURRENT)
}

/// The input of the next report.
#[derive(Default)]
pub(crate) struct Usage {
    pending: Mutex<Pending>,
    changed: Condvar,
}

#[derive(Default)]
struct Pending {
    /// On other servers, the path of reports may be a user's mount.
    is_keyward: bool,
    is_due: bool,
    /// A node that was reached anew may have lost the last report.
    has_reconnected: bool,
    stale_serves: u64,
    refresh_failures: u64,
}

impl Usage {
    /// Notes that the server is Keyward, and that it can be reached.
    pub(crate) fn connected(&self) {
        let mut pending = self.pending.lock();
        pending.is_keyward = true;
        pending.has_reconnected = true;
        drop(pending);
        self.versions_changed();
    }

    pub(crate) fn versions_changed(&self) {
        self.pending.lock().is_due = true;
        self.changed.notify_one();
    }

    pub(crate) fn count_stale_serve(&self) {
        self.pending.lock().stale_serves += 1;
    }

    pub(crate) fn count_refresh_failure(&self) {
        self.pending.lock().refresh_failures += 1;
    }

    /// Blocks until a report is due.
    pub(crate) fn wait(&self) {
        let mut pending = self.pending.lock();
        self.changed.wait_while(&mut pending, |pending| !pending.is_keyward);
        let interval = jitter(REPORT_EVERY, &OsEntropy);
        self.changed.wait_while_for(&mut pending, |pending| !pending.is_due, interval);
        drop(pending);
        pause(DEBOUNCE);
        self.pending.lock().is_due = false;
    }
}

/// Sends the reports of one process.
pub(crate) struct Sender {
    report: Report,
    /// The URI of each path of the last report; `None` if it has none.
    uris: BTreeMap<String, Option<String>>,
    /// The time and the versions of the last report, if it was accepted.
    accepted: Option<(Duration, Versions)>,
}

impl Sender {
    pub(crate) fn new(program: &str) -> Self {
        let instance = Id::random(&OsEntropy).to_uuid().replace('-', "");
        let client = format!("{program}/{}", env!("CARGO_PKG_VERSION"));
        Self { report: Report { instance, client, ..Report::default() }, uris: BTreeMap::new(), accepted: None }
    }

    /// Sends a report, unless a recent one has said the same.
    pub(crate) fn send(&mut self, client: &Client, usage: &Usage, versions: &Versions) -> Result<(), Error> {
        let mut pending = usage.pending.lock();
        let has_news =
            std::mem::take(&mut pending.has_reconnected) || pending.stale_serves > 0 || pending.refresh_failures > 0;
        let is_known = self.accepted.as_ref().is_some_and(|(at, held)| held == versions && now() < *at + REPEAT_AFTER);
        if !pending.is_keyward || (is_known && !has_news) {
            return Ok(());
        }

        self.report.stale_serves = pending.stale_serves;
        self.report.refresh_failures = pending.refresh_failures;
        drop(pending);
        self.accepted = None;
        self.report.holds = self.holds(&client.plain(), versions)?;
        self.report.sequence += 1;
        client.plain().with_header(RESOLVE_HEADER, "true").call(&REPORT_CLIENT_STATE.with(&self.report))?;
        self.accepted = Some((now(), versions.clone()));

        // More may have been counted while the report was on its way.
        let mut pending = usage.pending.lock();
        pending.stale_serves -= self.report.stale_serves;
        pending.refresh_failures -= self.report.refresh_failures;
        Ok(())
    }

    fn holds(&mut self, client: &Client, versions: &Versions) -> Result<Vec<Held>, Error> {
        let paths: BTreeSet<_> = versions.iter().map(|(path, _)| path).collect();
        self.uris.retain(|path, _| paths.contains(path));
        let mut mounts = Vec::<MountInfo>::new();
        for path in paths {
            if path.contains("://") {
                self.uris.insert(path.clone(), Some(path.clone()));
            }

            if self.uris.contains_key(path) {
                continue;
            }

            if !mounts.iter().any(|mount| path.starts_with(&mount.path)) {
                match client.get(&format!("{MOUNT_LOOKUP}{path}"), &[]) {
                    Ok(response) => mounts.extend(response.and_then(|response| response.data())),
                    Err(error) if error.is_transient() || error.is_invalid_token() => return Err(error),
                    // The cache also has the responses of other tokens.
                    Err(_) => {}
                }
            }

            self.uris.insert(path.clone(), mounts.iter().find_map(|mount| uri(mount, path)));
        }

        let held =
            |(path, version): &(String, u64)| Some(Held { uri: self.uris.get(path)?.clone()?, version: *version });
        Ok(versions.iter().filter_map(held).take(HOLDS_MAX).collect())
    }
}

/// Delays the report after one that has failed.
pub(crate) fn pause_after(error: &Error) {
    tracing::debug!("cannot report the versions in use: {error}");
    if !(error.is_transient() || has_token_ended(error)) {
        pause(REJECTED_DELAY);
    }
}

/// The URI of the secret that is read at `path`, if that is in this mount.
fn uri(mount: &MountInfo, path: &str) -> Option<String> {
    let (folder, scheme) =
        if mount.kind == "database" { ("static-creds/", "keyward+db") } else { ("data/", "keyward+kv2") };
    let name = path.strip_prefix(&mount.path)?.strip_prefix(folder)?;
    let (first, rest) = mount.path.split_once('/')?;
    secret_uri::of(mount.scheme.as_deref().unwrap_or(scheme), first, &format!("{rest}{name}"))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn api_paths_become_uris() {
        let uri = |mount: Value, path| uri(&keyward_api::parse(&mount).unwrap(), path);
        let kv = json!({"path": "secret/", "type": "kv"});
        assert_eq!(uri(kv.clone(), "secret/data/prod/a b").unwrap(), "keyward+kv2://secret/prod/a%20b");
        assert_eq!((uri(kv.clone(), "secret/metadata/a"), uri(kv, "other/data/a")), (None, None));
        let store = json!({"path": "old/", "type": "kv", "scheme": "openbao+kv2"});
        assert_eq!(uri(store, "old/data/a").unwrap(), "openbao+kv2://old/a");
        let database = json!({"path": "db/", "type": "database"});
        assert_eq!(uri(database, "db/static-creds/web").unwrap(), "keyward+db://db/web");
    }

    #[test]
    fn a_key_named_version_is_no_version() {
        assert_eq!(version("secret/data/a", &json!({"data": {"metadata": {"version": 3}}})), Some(3));
        assert_eq!(version("db/static-creds/web", &json!({"data": {"version": 2}})), Some(2));
        assert_eq!(version("kv1/a", &json!({"data": {"version": 2}})), None);
    }
}
