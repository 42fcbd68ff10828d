//! Secrets that are written once and never change. Their values hold the canary.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};

use keyward_tests::client::Response;
use serde_json::{Value, json};

use super::requests::{self, span};
use crate::session::{CANARY, Outcome, Reply, Session};
use crate::workload::Context;
use crate::workloads::oracles::durable::{self, Found, Read, Write};
use crate::workloads::oracles::{Span, Verdict};

pub(crate) const DURABILITY: &str = "durability";

/// The secrets of one folder, named by their numbers.
pub(crate) struct Writes {
    folder: &'static str,
    next: AtomicU64,
    /// All writes to this cluster.
    pub(crate) writes: Mutex<BTreeMap<u64, Write>>,
    /// The reads of this round.
    reads: Mutex<Vec<Read>>,
}

impl Writes {
    pub(crate) fn new(folder: &'static str) -> Self {
        Self { folder, next: AtomicU64::new(0), writes: Mutex::default(), reads: Mutex::default() }
    }

    /// Writes a new secret, or reads a recent or an old one.
    pub(crate) fn step(&self, session: &mut Session) {
        let (count, choice) = (self.next.load(Ordering::Relaxed), session.rng.below(4));
        if count == 0 || choice < 2 {
            let number = self.next.fetch_add(1, Ordering::Relaxed);
            let body = json!({"data": {"value": self.value(number)}});
            let reply = requests::as_root(session, "PUT", &self.path(number), body);
            requests::accepted(session, &reply);
            self.writes.lock().unwrap().insert(number, Write { span: span(&reply), outcome: reply.call.outcome });
        } else {
            let number = count - 1 - session.rng.below(if choice == 2 { count.min(4) } else { count });
            let reply = requests::as_root(session, "GET", &self.path(number), Value::Null);
            self.note_read(session, number, &reply);
        }
    }

    /// Judges the round's reads and a listing. Returns the requests without a response that took effect.
    pub(crate) fn check(&mut self, context: &Context<'_>, verdict: &mut Verdict) -> BTreeSet<u64> {
        let listing = requests::ask(&mut context.session(), "LIST", &self.listing(), None);
        let (writes, reads) = (self.writes.get_mut().unwrap(), std::mem::take(self.reads.get_mut().unwrap()));
        durable::check_reads(DURABILITY, writes, &reads, verdict);
        let Some((reply, present)) = listing.as_ref().and_then(|reply| Some((reply, numbers(reply.answer()?)))) else {
            return BTreeSet::new();
        };
        durable::check_view(DURABILITY, writes, span(reply), &present, verdict);
        let seen =
            writes.iter_mut().filter(|(number, write)| write.outcome == Outcome::Unknown && present.contains(*number));
        let confirm = |(_, write): (_, &mut Write)| {
            // From now on it must stay, like an acknowledged one.
            *write = Write { span: Span { returned: reply.call.returned, ..write.span }, outcome: Outcome::Answered };
            write.span.trace
        };
        seen.map(confirm).collect()
    }

    /// The path that lists the secrets.
    pub(crate) fn listing(&self) -> String {
        format!("secret/metadata/{}", self.folder)
    }

    pub(crate) fn path(&self, number: u64) -> String {
        format!("secret/data/{}/{number}", self.folder)
    }

    /// Compares the response to a read with the value that was written.
    pub(crate) fn found(&self, number: u64, response: &Response) -> Found {
        match response.status {
            200 if response.text().contains(&self.value(number)) => Found::Same,
            404 => Found::Nothing,
            _ => Found::Other,
        }
    }

    fn value(&self, number: u64) -> String {
        format!("{CANARY}-{}-{number}.", self.folder)
    }

    fn note_read(&self, session: &Session, number: u64, reply: &Reply) {
        match reply.answer() {
            Some(response) if [200, 404].contains(&response.status) => {
                self.reads.lock().unwrap().push(Read {
                    span: span(reply),
                    number,
                    found: self.found(number, response),
                });
            }
            Some(_) => requests::unexpected(session, reply),
            None => {}
        }
    }
}

/// Returns the numbers in the response to [`Writes::listing`].
pub(crate) fn numbers(response: &Response) -> BTreeSet<u64> {
    let body: Value = response.text().parse().unwrap_or_default();
    let names = body["data"]["keys"].as_array().map_or(&[][..], Vec::as_slice);
    names.iter().map(|name| name.as_str().and_then(|name| name.parse().ok()).unwrap_or(u64::MAX)).collect()
}
