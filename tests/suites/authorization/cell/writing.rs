//! Cells for write routes. The root token reads the state before and after.

use std::collections::{BTreeSet, HashMap};

use serde_json::json;

use super::{Cell, Status, comparable, status};
use crate::audit::Claim;
use crate::fixture::{DEV, EGRESS, KEY, KV2, Mount, Target};
use crate::http::Request;
use crate::oracle::{Change, Verdict};
use crate::policy::{Constraint, Selector};
use crate::report::Fault;
use crate::routes::Write;
use crate::state::{NEW, Scratch, Setup};

/// Secrets that no cell has changed, for later cells of the same thread.
#[derive(Default)]
pub(crate) struct Pool {
    scratch: HashMap<(&'static Mount, &'static str, Setup), Scratch>,
}

impl Pool {
    pub(super) fn put(&mut self, scratch: Scratch) {
        self.scratch.insert((scratch.target.mount, scratch.target.stem, scratch.setup), scratch);
    }
}

impl Cell<'_> {
    pub(super) fn write(&mut self, write: &Write, pool: &mut Pool) -> Vec<Claim> {
        let setup = if self.stem == EGRESS { Setup::EgressOnly } else { write.setup };
        let mut secrets = vec![(self.take(pool, self.mount, self.stem, setup), self.route.action, &write.changes)];
        secrets.extend(
            write.other.iter().map(|other| (self.take(pool, KV2, DEV, other.setup), other.action, &other.changes)),
        );
        let (target, other) = (secrets[0].0.target.clone(), secrets[secrets.len() - 1].0.target.clone());

        let verdict = (write.verdict)(&self.oracle, &target, &other);
        let route = self.route;
        let request = (route.request)(&target, &other);
        let response = self.send(&request);
        let result = status(&response);
        self.check_status(verdict, result);
        // A copy names the variables that it brings. Such a name is a marker only in the secrets of read-only mounts.
        let names_keys = self.mount.is_read_only() && self.oracle.value(&target, Selector::Current).authorized;
        let may: BTreeSet<String> = names_keys.then(|| target.marker("key")).into_iter().collect();
        self.check_shown(&request, &response.text(), &may);

        let acts: Vec<_> = secrets.iter().map(|(scratch, action, _)| (&scratch.target, *action)).collect();
        let claims = self.claims(result, &acts);
        // Only copies from `secret` have a pending version 3.
        let lacks_pending = write.other.is_some() && write.setup == Setup::Labelled && self.mount != KV2;
        for (scratch, _, parts) in secrets {
            let changes = scratch.changes(self.root);
            let expected: BTreeSet<_> = match result {
                Status::Done if !scratch.target.mount.is_versioned() && !parts.is_empty() => {
                    ["value".to_owned()].into()
                }
                Status::Done => {
                    parts.iter().filter(|part| !lacks_pending || **part != "v3").map(|&part| part.into()).collect()
                }
                Status::Refused | Status::Failed => BTreeSet::new(),
            };
            if changes != expected {
                self.fail(Fault::WrongChange, format!("{}: {changes:?}, not {expected:?}", scratch.target.uri()));
            }
            if changes.is_empty() {
                pool.put(scratch);
            }
        }
        if verdict == Verdict::Refused && result != Status::Done {
            self.check_denial(&response, &target, |target| (route.request)(target, &other));
        }
        claims
    }

    pub(super) fn take(&self, pool: &mut Pool, mount: &'static Mount, stem: &'static str, setup: Setup) -> Scratch {
        pool.scratch.remove(&(mount, stem, setup)).unwrap_or_else(|| {
            if mount.is_read_only() {
                Scratch::watch(self.root, self.oracle.shared.secret(mount, stem).clone(), setup)
            } else {
                Scratch::create(self.root, mount, stem, setup)
            }
        })
    }

    /// Restores a whole mount. These cells change the fixture's secrets, so they run last and in one thread.
    pub(super) fn restore(&mut self) -> Vec<Claim> {
        let (route, shared) = (self.route, self.oracle.shared);
        let build = |folder: &Target| Request { body: Some(shared.backup.clone()), ..(route.request)(folder, folder) };
        let secrets: Vec<_> = shared.secrets.iter().filter(|secret| secret.mount == self.mount).collect();
        let diverged: Vec<_> = secrets.iter().map(|secret| self.diverge_from_backup(secret)).collect();
        let request = build(&Target::new(self.mount, "", ""));
        let response = self.send(&request);

        let (mut claims, mut may) = (Vec::new(), BTreeSet::new());
        let (mut best, mut known) = (Verdict::Refused, 0);
        for (secret, before) in secrets.iter().zip(diverged) {
            let readable = self.oracle.value(secret, Selector::Current).verdict();
            may.extend((readable != Verdict::Refused).then(|| secret.marker("name")));
            known += u64::from(readable != Verdict::Refused || self.may_count(secret));
            // The backup's version is an old one by now, so it has to be readable by its number.
            let selector = if self.mount == KV2 { Selector::Version(2) } else { Selector::Current };
            let readable = readable.and(self.oracle.value(secret, selector).verdict());
            let capability = if self.mount == KV2 { "update" } else { "create" };
            let write = |cas| self.oracle.change(secret, &Change::write(capability, NEW, cas));
            let verdict = readable.and(write(None).agreeing(write(Some(0))));
            let result = if before.changes(self.root).is_empty() { Status::Failed } else { Status::Done };
            self.check_status(verdict, result);
            claims.extend(self.claims(result, &[(secret, "write")]));
            best = best.or(verdict);
        }
        self.outcome.verdict = best;
        self.check_shown(&request, &response.text(), &may);
        let counts = response.json()["data"]["counts"].take();
        let counted: u64 = counts.as_object().into_iter().flatten().filter_map(|(_, count)| count.as_u64()).sum();
        if counted > known {
            self.fail(
                Fault::TellsExistence,
                format!("it counts {counted} secrets, and the caller may know of {known}"),
            );
        } else if known == 0 {
            let request = build(&Target::new(self.mount, "missing/", ""));
            let other = self.comparing.send(&self.oracle.caller.login, &request);
            if comparable(&other) != comparable(&response) {
                self.fail(Fault::TellsExistence, format!("but {request} -> {}", comparable(&other)));
            }
        }
        claims
    }

    /// Whether a plain route reveals the secret's existence to a caller that may not read its value.
    fn may_count(&self, secret: &Target) -> bool {
        let (oracle, folder) = (&self.oracle, Target::new(secret.mount, secret.folder(), ""));
        // The secret may be deleted by now, so the right to list counts.
        let lists_all = oracle.list(secret.mount, secret.folder()).authorized
            && oracle.constraint(&folder, "metadata") != Some(Constraint::ListFilter);
        // An `egressOnly` secret is refused where a missing one is not found.
        let meets_guard =
            secret.stem == EGRESS && oracle.value(&Target::new(KV2, "dev/b", ""), Selector::Current).authorized;
        // A write with `cas` reveals whether the secret exists.
        let updates = oracle.change(secret, &Change::write("update", NEW, None)) != Verdict::Refused;
        self.can_read_metadata(secret) || lists_all || meets_guard || updates
    }

    /// Makes a secret differ from the backup. KV version 1 restores only missing secrets.
    fn diverge_from_backup(&self, secret: &Target) -> Scratch {
        if secret.mount == KV2 {
            self.root.write(secret, &json!({ KEY: NEW }));
        } else {
            self.root.run(&Change::delete().request(secret));
        }
        Scratch::watch(self.root, secret.clone(), Setup::Plain)
    }
}
