//! Attributes the reads of a count to the origins of their callers, in bounded memory.
//!
//! A count knows its latest callers exactly. Earlier ones are merged, and their origins are kept once for the subject's
//! name. A query may then find a read of another caller with that name, but it misses none without saying so.

use std::sync::Arc;

use keyward_core::audit::origins::{OriginFilter, OriginRef};
use keyward_core::identity::token::Token;
use keyward_model::Timestamp;
use serde::{Deserialize, Serialize};

use crate::Subject;
use crate::eviction::Lifetimes;

/// Most callers that one count knows exactly.
const CALLERS_PER_COUNT_MAX: usize = 8;

/// Selects the reads of a principal, and of everything that it made.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Callers {
    /// Its origins.
    pub origins: OriginFilter,
    /// The names of its subjects, for reads whose origins are unknown, such as those that older releases counted.
    pub names: Vec<String>,
    /// Whether it is one token or secret id. Their origins are forgotten separately from those of people and roles.
    pub is_credential: bool,
    /// Whether `names` has its own subject. That of an ended token is unknown.
    pub is_named: bool,
}

/// The origins of one caller, which end with its own.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Origins {
    pub(crate) all: Arc<[OriginRef]>,
    pub(crate) descent: Descent,
}

/// The credential that a token came from, with its index among the origins.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) enum Descent {
    Unknown,
    Token(usize),
    /// The origin before it is the token that made it.
    SecretId(usize),
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Caller {
    origins: Origins,
    reads: u64,
    last_read: Timestamp,
}

/// The callers of one count.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct CallerSet {
    exact: Vec<Caller>,
    /// The earliest and the latest of the last reads of the merged callers.
    merged: Option<(Timestamp, Timestamp)>,
    /// The last read without origins.
    unattributed: Option<Timestamp>,
}

/// The origins of merged callers. Each kind has its own limit, so that logins cannot displace people and roles.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct MergedOrigins {
    /// The callers' own tokens and secret ids, which the subject's name stands for once they are forgotten.
    credentials: OriginTimes,
    /// The tokens that made those.
    creators: OriginTimes,
    others: OriginTimes,
}

#[derive(Debug, Default, Serialize, Deserialize)]
struct OriginTimes {
    /// By the exclusive or of the subject's id and the origin.
    reads: Lifetimes,
    forgotten_until: Option<Timestamp>,
}

/// The part of a count that a query selects.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Share {
    /// An upper bound.
    pub(crate) reads: u64,
    pub(crate) last_read: Option<Timestamp>,
    /// Further reads until this time may be the principal's.
    pub(crate) unknown_until: Option<Timestamp>,
}

impl Callers {
    pub(crate) fn has_name(&self, subject: &str) -> bool {
        self.names.iter().any(|name| name.eq_ignore_ascii_case(subject))
    }
}

impl Descent {
    pub(crate) fn of(token: &Token) -> Self {
        let has_secret_id = || token.meta.as_ref().is_some_and(|meta| meta.contains_key("role_name"));
        match token.lineage.len().checked_sub(1) {
            Some(last) if token.path.starts_with("auth/token/create") => Self::Token(last),
            Some(last) if has_secret_id() => Self::SecretId(last),
            _ => Self::Unknown,
        }
    }
}

impl CallerSet {
    pub(crate) fn unattributed(last_read: Timestamp) -> Self {
        Self { unattributed: Some(last_read), ..Self::default() }
    }

    /// Notes a read. Returns the caller that was merged for it, which must be added to the [`MergedOrigins`].
    pub(crate) fn add(&mut self, origins: Option<&Origins>, at: Timestamp) -> Option<Caller> {
        let Some(origins) = origins else {
            self.unattributed = self.unattributed.max(Some(at));
            return None;
        };
        if let Some(known) = self.exact.iter_mut().find(|caller| caller.origins.all == origins.all) {
            known.reads += 1;
            known.last_read = known.last_read.max(at);
            return None;
        }

        let new = Caller { origins: origins.clone(), reads: 1, last_read: at };
        if self.exact.len() < CALLERS_PER_COUNT_MAX {
            self.exact.reserve_exact(1);
            self.exact.push(new);
            return None;
        }

        let oldest = std::mem::replace(self.exact.iter_mut().min_by_key(|caller| caller.last_read)?, new);
        self.extend_merged((oldest.last_read, oldest.last_read));
        Some(oldest)
    }

    /// The reads by token, each with their number and the time of the last. The token `None` stands for all that are
    /// not known exactly. `last_read` is that of the whole count.
    pub(crate) fn by_token(&self, last_read: Timestamp) -> impl Iterator<Item = (Option<OriginRef>, u64, Timestamp)> {
        let exact =
            self.exact.iter().map(|caller| (caller.origins.all.last().copied(), caller.reads, caller.last_read));
        let others = self.merged.map(|(_, last)| last).max(self.unattributed);
        let others = if self.exact.is_empty() { Some(last_read) } else { others };
        exact.chain(others.map(|last| (None, 0, last)))
    }

    /// Adds the callers of the same count on another node.
    pub(crate) fn add_all(&mut self, other: &Self) {
        self.exact.extend_from_slice(&other.exact);
        other.merged.into_iter().for_each(|times| self.extend_merged(times));
        self.unattributed = self.unattributed.max(other.unattributed);
    }

    /// Merges one caller beyond the limit, and returns it as [`CallerSet::add`] does.
    pub(crate) fn pop_excess(&mut self) -> Option<Caller> {
        let caller = (self.exact.len() > CALLERS_PER_COUNT_MAX).then(|| self.exact.remove(0))?;
        self.extend_merged((caller.last_read, caller.last_read));
        Some(caller)
    }

    pub(crate) fn share(&self, wanted: &Callers, subject: &Subject, merged: &MergedOrigins) -> Share {
        let mut share = Share::default();
        for caller in self.exact.iter().filter(|caller| wanted.origins.matches(&caller.origins.all)) {
            share.reads += caller.reads;
            share.last_read = share.last_read.max(Some(caller.last_read));
        }

        let mut possible = if wanted.has_name(subject.name()) { self.unattributed } else { None };
        if let Some((first, last)) = self.merged {
            let within = |time: Option<Timestamp>| time.filter(|time| *time >= first).map(|time| time.min(last));
            possible = possible.max(within(merged.last_read(wanted, subject)));
            share.unknown_until = within(merged.unknown_until(wanted));
        }

        // Their number is unknown. The scan limits this to all reads of the count.
        if possible.is_some() {
            share.reads = u64::MAX;
            share.last_read = share.last_read.max(possible);
        }

        // More reads of a version that is known to be exposed change nothing.
        share.unknown_until = share.unknown_until.filter(|until| Some(*until) > share.last_read);
        share
    }

    fn extend_merged(&mut self, (first, last): (Timestamp, Timestamp)) {
        self.merged = Some(self.merged.map_or((first, last), |known| (known.0.min(first), known.1.max(last))));
    }
}

impl MergedOrigins {
    pub(crate) fn add(&mut self, subject: &Subject, caller: &Caller) {
        let Origins { all, descent } = &caller.origins;
        for (index, origin) in all.iter().enumerate() {
            let times = match *descent {
                _ if index + 1 == all.len() => &mut self.credentials,
                Descent::SecretId(at) if index == at => &mut self.credentials,
                Descent::SecretId(at) if index + 1 == at => &mut self.creators,
                Descent::Token(at) if index == at => &mut self.creators,
                _ => &mut self.others,
            };
            let forgotten = times.reads.note(subject.id() ^ origin.0, caller.last_read);
            times.forgotten_until = times.forgotten_until.max(forgotten);
        }
    }

    pub(crate) fn add_all(&mut self, other: &Self) {
        for (own, other) in [&mut self.credentials, &mut self.creators, &mut self.others].into_iter().zip(other.kinds())
        {
            let forgotten = own.reads.add_all(&other.reads);
            own.forgotten_until = own.forgotten_until.max(other.forgotten_until).max(forgotten);
        }
    }

    const fn kinds(&self) -> [&OriginTimes; 3] {
        [&self.credentials, &self.creators, &self.others]
    }

    /// The last read that a merged caller of the principal may have made under the subject's name.
    fn last_read(&self, wanted: &Callers, subject: &Subject) -> Option<Timestamp> {
        let keys = wanted.origins.any.iter().map(|origin| subject.id() ^ origin.0);
        let known = keys.flat_map(|key| self.kinds().map(|times| times.reads.last(key))).flatten().max();
        if wanted.is_credential && wanted.has_name(subject.name()) {
            return known.max(self.credentials.forgotten_until);
        }
        known
    }

    fn unknown_until(&self, wanted: &Callers) -> Option<Timestamp> {
        if !wanted.is_credential {
            return self.others.forgotten_until;
        }

        // With a name, `last_read` already counts a forgotten credential as a reader.
        let unnamed = if wanted.is_named { None } else { self.credentials.forgotten_until };
        unnamed.max(self.creators.forgotten_until).max(self.others.forgotten_until)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ROLE: u64 = 1;
    const ALICE: u64 = 2;
    const PIPELINE: u64 = 3;
    const STRANGER: u64 = 4;

    #[test]
    fn many_logins_stay_bounded_and_hide_no_reader() {
        let web = Subject::named("approle role web");
        let mut callers = CallerSet::default();
        let mut merged = MergedOrigins::default();
        for login in 1..=100_000 {
            // Each login has its own creating token, secret id and token.
            let maker = if login == 1 { ALICE } else { PIPELINE };
            let all = [maker, 10 * login, 10 * login + 1, ROLE, 10 * login + 2].map(OriginRef).into();
            let origins = Origins { all, descent: Descent::SecretId(2) };
            callers.add(Some(&origins), Timestamp(login as i64)).inspect(|caller| merged.add(&web, caller));
        }
        assert!(postcard::to_vec(&(&callers, &merged)).unwrap().len() < 1 << 20);
        let ask = |origin, is_credential, names: &[&str]| {
            let origins = OriginFilter { any: vec![OriginRef(origin)], except: Vec::new() };
            let is_named = !names.is_empty();
            let names = names.iter().map(|name| (*name).to_owned()).collect();
            let share = callers.share(&Callers { origins, names, is_credential, is_named }, &web, &merged);
            (share.last_read.is_some(), share.unknown_until.is_some())
        };
        assert_eq!([ROLE, ALICE].map(|origin| ask(origin, false, &[])), [(true, false); 2]);
        assert_eq!(ask(STRANGER, false, &["approle role web"]), (false, false));
        assert_eq!(ask(999_002, true, &[]), (true, false));
        assert!(ask(12, true, &["approle role web"]).0);
        assert_eq!([ask(12, true, &[]), ask(10, true, &["token"])], [(false, true); 2]);
    }
}
