//! The decision on one request.

use std::fmt;
use std::time::Duration;

use super::Acl;
use crate::capability::{Capabilities, Operation};
use crate::filter::KeysFilter;
use crate::parameters::{self, Parameters};
use crate::sudo::needs_sudo;

/// A request as far as rights are concerned.
#[derive(Clone, Copy)]
pub struct Ask<'a> {
    /// What it wants to do.
    pub operation: Operation,
    /// The decoded path, `/v1/` taken off; that of a listing ends in `/`.
    pub path: &'a str,
    /// Fields of the body, or of the query for operations without one. `None` for no parameters.
    pub parameters: Option<&'a dyn Parameters>,
    /// For how long the answer is to be wrapped, if it is.
    pub wrap_ttl: Option<Duration>,
}

impl fmt::Debug for Ask<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // Parameters hold secrets: they are never printed.
        f.debug_struct("Ask").field("operation", &self.operation).field("path", &self.path).finish_non_exhaustive()
    }
}

/// The answer to an [`Ask`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Verdict<'a> {
    /// Whether the request may go on; that a root-protected path needs `sudo` is taken into account.
    pub allowed: bool,
    /// Whether a policy says `deny` here: no other source of decisions can permit it then. Without it a refusal only means that
    /// no policy permits.
    pub denied: bool,
    /// Whether the caller has `sudo` on the path, for operations that ask for more when it has.
    pub sudo: bool,
    /// For a listing: its page length in entries, to be used in place of what the request asked for.
    pub pagination_limit: Option<u64>,
    /// For a listing: the filter that its keys must pass ([`Acl::shows`]).
    pub keys_filter: Option<&'a KeysFilter>,
}

impl Verdict<'_> {
    const SILENT: Self = Self { allowed: false, denied: false, sudo: false, pagination_limit: None, keys_filter: None };

    /// Allows only what both verdicts allow.
    fn stricter(self, other: Self) -> Self {
        // A verdict carries one filter, so a listing that would need two is refused.
        let filters_agree = self.keys_filter.zip(other.keys_filter).is_none_or(|(one, other)| one == other);
        Self {
            allowed: self.allowed && other.allowed && filters_agree,
            denied: self.denied || other.denied,
            sudo: self.sudo && other.sudo,
            pagination_limit: self.pagination_limit.into_iter().chain(other.pagination_limit).min(),
            keys_filter: self.keys_filter.or(other.keys_filter),
        }
    }
}

impl Acl {
    /// Decides `ask`. Allocates nothing unless the rule has conditions on parameters.
    pub fn decide(&self, ask: &Ask<'_>) -> Verdict<'_> {
        let verdict = self.decide_by_entry(ask);
        match &self.restricted {
            None => verdict,
            Some(restricted) => verdict.stricter(restricted.decide_by_entry(ask)),
        }
    }

    fn decide_by_entry(&self, ask: &Ask<'_>) -> Verdict<'_> {
        if self.root {
            return Verdict { allowed: true, sudo: true, ..Verdict::SILENT };
        }
        if self.unreadable {
            return Verdict { denied: true, ..Verdict::SILENT };
        }
        let path = ask.path.trim_start_matches('/');
        let Some(entry) = self.entry(path, ask.operation) else { return Verdict::SILENT };
        let sudo = entry.capabilities.contains(Capabilities::SUDO);
        let denied = entry.capabilities.contains(Capabilities::DENY);
        let mut verdict = Verdict { sudo, denied, ..Verdict::SILENT };
        if !entry.capabilities.allows(ask.operation) || (!sudo && ask.operation != Operation::Help && needs_sudo(path))
        {
            return verdict;
        }
        // Help shows no data: conditions on parameters and wrapping are for the request itself.
        if let Some(limits) = entry.limits.as_ref().filter(|_| ask.operation != Operation::Help) {
            if !limits.permit_wrapping(ask.wrap_ttl) {
                return verdict;
            }
            if parameters::apply_to(ask.operation) && !parameters::permitted(limits, ask.parameters) {
                return verdict;
            }
            if ask.operation.is_listing() {
                if let Some(limit) = limits.pagination_limit {
                    let Some(page) = parameters::page(limits, limit, ask.parameters) else { return verdict };
                    verdict.pagination_limit = Some(page);
                }
                verdict.keys_filter = limits.keys_filter.as_ref();
            }
        }
        verdict.allowed = true;
        verdict
    }

    /// Whether the deciding rule lists the parameter `name` and refuses this value of it. A list that only lacks the name does
    /// not count.
    pub fn refuses_parameter(&self, operation: Operation, path: &str, name: &str, value: &serde_json::Value) -> bool {
        let limits = self.entry(path.trim_start_matches('/'), operation).and_then(|entry| entry.limits.as_ref());
        limits.is_some_and(|limits| parameters::refuses(limits, name, value))
    }

    /// Whether `key`, found when listing `path` (with its trailing slash), passes `filter`: the caller may read the path that
    /// the filter makes of them, or list it if the key is a folder. Bounds on wrapping and required parameters count there.
    pub fn shows(&self, filter: &KeysFilter, path: &str, key: &str) -> bool {
        let operation = if key.ends_with('/') { Operation::List } else { Operation::Read };
        self.decide(&Ask { operation, path: &filter.target(path, key), parameters: None, wrap_ttl: None }).allowed
    }
}
