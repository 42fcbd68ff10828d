//! Decides who still uses a replaced version, for secrets and for database roles.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;

use futures_util::future::join3;
use keyward_api::directory::{LoginKey, short_name};
use keyward_api::rotations::READ_IS_USE_S;
use keyward_core::error::Refusal;
use keyward_core::pipeline::names::{self, Kind};
use keyward_core::pipeline::passes_on;
use keyward_core::runtime::worker::Worker;
use keyward_model::{Id, Timestamp};

use crate::holders::{self, Holder};
use crate::{MissingNode, Reader, SecretKey, cluster, readers, restore, watch};

/// A token that is no machine counts as a program for this many seconds after its last read.
const TOKEN_IS_PROGRAM_S: i64 = 7 * 86_400;

/// A value that a rotation has replaced.
#[derive(Debug)]
pub struct OldValue<'a> {
    /// The key of its read counts.
    pub key: SecretKey,
    /// The mount of the secret or role.
    pub mount: Id,
    /// Its path below the mount.
    pub path: &'a str,
    /// The versions that have the value.
    pub versions: &'a [RangeInclusive<u64>],
    /// A time before which nobody can have read it.
    pub created: Timestamp,
}

/// The clients that may still use an [`OldValue`].
#[derive(Debug, Default)]
pub struct Users {
    /// The versions that have the value.
    pub versions: Vec<RangeInclusive<u64>>,
    /// The recent reads of it, the latest first.
    pub readers: Vec<Reader>,
    /// The reads of all versions at any time, the latest first.
    pub all_reads: Vec<Reader>,
    /// The clients that report a copy.
    pub holders: Vec<Holder>,
    /// The reasons why there may be more, as sentences for a person.
    pub gaps: Vec<String>,
}

/// One subject that may have a value.
#[derive(Debug)]
pub struct User {
    /// Its name.
    pub subject: String,
    /// The strongest sign that it has the value.
    pub evidence: Evidence,
    /// Its last read of the value, if one was counted.
    pub read: Option<Reader>,
    /// Whether that read still counts as a use. Several instances can share a subject, so it does after a later read too.
    pub is_recent: bool,
}

/// A sign that a subject has a value, the strongest first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Evidence {
    /// Its clients report it as cached.
    Cached,
    /// It passes values on to other programs, and has read no later one.
    PassedOn,
    /// It is a machine that has read no later value. Many programs read only when they start.
    MachineRead,
    /// The same for a token of neither a machine nor a person.
    TokenRead,
    /// It has just read the value, but has no program that keeps it: it is a person, or was removed.
    Looked,
    /// It has just read the value, and a later one since.
    Fetched,
}

impl OldValue<'_> {
    /// Asks all members.
    ///
    /// # Errors
    /// The members cannot be read from the state.
    pub async fn users(&self, worker: &Worker) -> Result<Users, Refusal> {
        let only = match self.versions {
            [range] if range.start() == range.end() => Some(*range.start()),
            _ => None,
        };
        let watched = async { Some(watch(worker, self.key, only?).await) };
        let claims = holders::claims(worker, self.mount, self.path, only);
        let (all, watched, claims) =
            join3(Box::pin(readers(worker, self.key)), Box::pin(watched), Box::pin(claims)).await;
        let all = all?;
        let mut counts = watched.transpose()?.unwrap_or_else(|| all.clone());
        // A member may have answered only one of the questions.
        if counts.missing.is_empty() {
            counts.missing = all.missing;
        }

        let now = worker.app.barrier.now();
        let since = now.plus_seconds(-READ_IS_USE_S).max(self.created);
        counts.readers.retain(|reader| self.has_version(reader.version.number) && reader.last_read >= since);
        let mut held = claims?.holders(now);
        held.holders.retain(|holder| self.has_version(holder.version));

        let mut gaps = held.with_gaps(counts.gaps_since(since));
        gaps.extend(restore::gap(worker, self.created)?);
        let versions = self.versions.to_vec();
        Ok(Users { versions, readers: counts.readers, all_reads: all.readers, holders: held.holders, gaps })
    }

    /// The subjects whose programs must be restarted to lose the value of the variable `key`, or of the whole secret if
    /// that is empty, and whether there may be more.
    ///
    /// # Errors
    /// The members or a row cannot be read from the state.
    pub async fn programs(&self, worker: &Worker, key: &str) -> Result<(Vec<String>, bool), Refusal> {
        let mut users = self.users(worker).await?;
        if !key.is_empty() {
            users.retain_key(key);
        }
        let programs = users.list(worker, Timestamp(i64::MIN))?.into_iter().filter(User::is_program);
        Ok((programs.map(|user| user.subject).collect(), !users.gaps.is_empty()))
    }

    /// The programs that have read the value as `previous-or-current`, and the members that could not tell, as sentences.
    /// Such a program checks what others have signed with the value, so no later read shows that it can do without.
    pub(crate) async fn verifiers(&self, worker: &Worker) -> Result<Vec<String>, Refusal> {
        let found = Box::pin(cluster::verifiers(worker, self.key)).await?;
        let since = worker.app.barrier.now().plus_seconds(-READ_IS_USE_S);

        let mut subjects = BTreeSet::new();
        for read in found.readers.iter().filter(|read| self.has_version(read.version.number)) {
            if read.last_read >= since || evidence_of_read(worker, &read.subject)? <= Evidence::TokenRead {
                subjects.insert(&read.subject);
            }
        }

        let named = subjects.into_iter().map(|subject| {
            format!(
                "{} reads `previous-or-current`, and needs the old value until the overlap ends",
                short_name(subject)
            )
        });
        Ok(named.chain(found.missing.iter().map(MissingNode::sentence)).collect())
    }

    pub(crate) fn has_version(&self, number: u64) -> bool {
        self.versions.iter().any(|range| range.contains(&number))
    }
}

impl Users {
    /// The one list of who may have the value, the latest read first. Only a read of another value from the time
    /// `replaced` on shows that a subject has left it.
    ///
    /// # Errors
    /// A row cannot be read.
    pub fn list(&self, worker: &Worker, replaced: Timestamp) -> Result<Vec<User>, Refusal> {
        let passing = passes_on::subjects(worker)?;
        let token_since = worker.app.barrier.now().plus_seconds(-TOKEN_IS_PROGRAM_S);
        self.list_with(replaced, &|read| {
            if passing.contains(&read.subject) {
                return Ok(Evidence::PassedOn);
            }
            let evidence = evidence_of_read(worker, &read.subject)?;
            Ok(if evidence == Evidence::TokenRead && read.last_read < token_since {
                Evidence::Looked
            } else {
                evidence
            })
        })
    }

    /// Leaves out the reads of other keys, and the clients that have made only such reads.
    fn retain_key(&mut self, key: &str) {
        let reads = &self.all_reads;
        self.holders.retain(|holder| {
            let own = || reads.iter().filter(|read| read.subject == holder.subject);
            own().next().is_none() || own().any(|read| read.keys.contains(key))
        });
        self.readers.retain(|read| read.keys.contains(key));
        self.all_reads.retain(|read| read.keys.contains(key));
    }

    fn list_with(
        &self,
        replaced: Timestamp,
        judge: &dyn Fn(&Reader) -> Result<Evidence, Refusal>,
    ) -> Result<Vec<User>, Refusal> {
        let has_value = |read: &Reader| self.versions.iter().any(|range| range.contains(&read.version.number));
        let mut seen = BTreeSet::new();
        let mut list = Vec::new();

        for read in self.readers.iter().chain(&self.all_reads).filter(|read| has_value(read)) {
            if !seen.insert(&read.subject) {
                continue;
            }
            let since = read.last_read.max(replaced);
            let is_later = |it: &Reader| it.subject == read.subject && it.last_read >= since && !has_value(it);
            let evidence = if self.holders.iter().any(|holder| holder.subject == read.subject) {
                Evidence::Cached
            } else if self.all_reads.iter().any(is_later) {
                Evidence::Fetched
            } else {
                judge(read)?
            };
            let is_recent = self.readers.contains(read);
            list.push(User { subject: read.subject.clone(), evidence, read: Some(read.clone()), is_recent });
        }

        for holder in self.holders.iter().filter(|holder| seen.insert(&holder.subject)) {
            list.push(User {
                subject: holder.subject.clone(),
                evidence: Evidence::Cached,
                read: None,
                is_recent: false,
            });
        }
        list.retain(|user| user.is_recent || user.is_program());
        Ok(list)
    }
}

impl User {
    /// Whether a program has the value until it is restarted.
    pub fn is_program(&self) -> bool {
        self.evidence <= Evidence::TokenRead
    }

    /// Whether a rotation waits for it. A machine that has only read the value counts if that value `stops_working`.
    pub fn is_awaited(&self, stops_working: bool) -> bool {
        self.is_recent || self.evidence <= if stops_working { Evidence::MachineRead } else { Evidence::PassedOn }
    }
}

/// The meaning of a subject's read, if it has read no later value.
fn evidence_of_read(worker: &Worker, subject: &str) -> Result<Evidence, Refusal> {
    let parties = names::find(worker, subject)?;
    if parties.iter().any(|party| party.kind == Kind::Machine && !party.removed) {
        return Ok(Evidence::MachineRead);
    }

    // A root token is an operator's. One whose value was chosen, as on a development server, has the name `token`.
    let is_login = LoginKey::parse(subject).is_some_and(|key| key.method != "token");
    let is_token = parties.is_empty() && !is_login && !matches!(subject, "root" | "token");
    Ok(if is_token { Evidence::TokenRead } else { Evidence::Looked })
}

#[cfg(test)]
mod tests {
    use super::Evidence::{Cached, Fetched, Looked, MachineRead};
    use super::*;

    /// The evidence about version 1, which was replaced at the time 100. Reads from the time 90 on are recent.
    fn evidence(reads: &[(&str, u64, i64)], holder: Option<&str>) -> Vec<Evidence> {
        let read = |&(subject, version, time): &(&str, u64, i64)| Reader {
            version: version.into(),
            subject: subject.into(),
            reads: 1,
            last_read: Timestamp(time),
            keys: crate::SeenKeys::default(),
        };
        let hold = |subject: &str| Holder {
            version: 1,
            subject: subject.into(),
            instances: 1,
            clients: Vec::new(),
            last_report: Timestamp(0),
        };
        let users = Users {
            versions: vec![1..=1],
            readers: reads.iter().filter(|(_, version, time)| *version == 1 && *time >= 90).map(read).collect(),
            all_reads: reads.iter().map(read).collect(),
            holders: holder.into_iter().map(hold).collect(),
            gaps: Vec::new(),
        };
        let list =
            users.list_with(Timestamp(100), &|read| Ok(if read.subject == "ann" { Looked } else { MachineRead }));
        list.unwrap().iter().map(|user| user.evidence).collect()
    }

    #[test]
    fn a_program_has_a_value_until_it_reads_a_later_one() {
        assert_eq!(evidence(&[("web", 1, 0)], None), [MachineRead]);
        assert_eq!(evidence(&[("web", 2, 101), ("web", 1, 0)], None), []);
        assert_eq!(evidence(&[("web", 2, 101), ("web", 1, 95)], None), [Fetched]);
        assert_eq!(evidence(&[("web", 1, 102), ("web", 2, 101)], None), [MachineRead]);
        assert_eq!(evidence(&[("web", 2, 101), ("job", 1, 0)], None), [MachineRead]);
        // One instance has tried a canary.
        assert_eq!(evidence(&[("web", 2, 50), ("web", 1, 0)], None), [MachineRead]);
    }

    #[test]
    fn a_report_outweighs_reads_and_a_person_keeps_nothing() {
        assert_eq!(evidence(&[("web", 2, 101), ("web", 1, 0)], Some("web")), [Cached]);
        assert_eq!(evidence(&[], Some("web")), [Cached]);
        assert_eq!(evidence(&[("ann", 1, 95)], None), [Looked]);
        assert_eq!(evidence(&[("ann", 1, 0)], None), []);
    }
}
