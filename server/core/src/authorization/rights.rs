//! What a caller may do: the one answer to every question "may they".

use std::cell::Cell;
use std::sync::{Arc, OnceLock};

use keyward_cedar::{Principal, Sender};
use keyward_policy::{Acl, Ask, Deciding, KeysFilter, Operation, Parameters, Subject, Verdict};
use serde_json::{Map, Value};

use crate::authorization::decision;
use crate::authorization::decision::Others;
use crate::error::Refusal;
use crate::identity::subjects::identity::Identity;
use crate::identity::token::{Compiled, Session};
use crate::request::Request;
use crate::request::question::Question;
use crate::runtime::worker::Worker;
use crate::tables::{Tables, policies};

/// The rights of a token, worked out from everything that decides about them.
#[derive(Debug)]
pub struct Rights<'a> {
    compiled: Arc<Compiled>,
    worker: &'a Worker,
    tables: Arc<Tables>,
    /// The request for which this is asked, and the proof of its sender.
    request: Option<(&'a Request, Sender)>,
}

/// A request for a KV version 2 route that Vault does not have. A policy that was written for Vault cannot restrict such a route.
#[derive(Debug)]
pub struct Extension<'a> {
    /// With its slash.
    mount: &'a str,
    secret: &'a str,
    /// Whether the deciding ACL rule names the route, and does not only cover it by a wildcard.
    pub is_named: bool,
}

impl Worker {
    /// What a session may do.
    ///
    /// # Errors
    /// Sealed, or a row cannot be read.
    pub fn rights(&self, session: &Session) -> Result<Rights<'_>, Refusal> {
        let tables = self.tables()?;
        let now = self.app.barrier.judged_at();
        let identity = self.identity(session)?;
        let is_fresh = |compiled: &Arc<Compiled>| {
            compiled.policies == tables.policies_generation
                && compiled.acl.is_good(now)
                && compiled.identity.as_ref().map(Arc::as_ptr) == identity.as_ref().map(Arc::as_ptr)
        };
        if let Some(compiled) = session.compiled.load_full().filter(is_fresh) {
            return Ok(Rights::of(compiled, self, session, tables));
        }
        let nobody = Subject::default();
        let (own, given, subject) = match identity.as_deref() {
            None => (session.token.policies.as_slice(), &[][..], &nobody),
            Some(identity) if identity.open => {
                (session.token.policies.as_slice(), identity.policies.as_slice(), &identity.subject)
            }
            Some(_) => (&[][..], &[][..], &nobody),
        };
        let names: Vec<&str> = own.iter().chain(given).map(String::as_str).collect();
        let acl = policies::compile(&tables.policies, &names, subject, now);
        let compiled =
            Arc::new(Compiled { acl, policies: tables.policies_generation, identity, principal: OnceLock::new() });
        session.compiled.store(Some(Arc::clone(&compiled)));
        Ok(Rights::of(compiled, self, session, tables))
    }
}

impl<'a> Rights<'a> {
    fn of(compiled: Arc<Compiled>, worker: &'a Worker, session: &Session, tables: Arc<Tables>) -> Self {
        if tables.guarded {
            compiled.principal.get_or_init(|| decision::principal(session, compiled.identity.as_deref(), &tables));
        }
        Self { compiled, worker, tables, request: None }
    }

    /// The same for a request: rules may look at where it came from, and at what its sender proved.
    pub fn for_request(self, request: &'a Request, sender: Sender) -> Self {
        Self { request: Some((request, sender)), ..self }
    }

    /// Whether the deciding ACL rule says `deny` or has the capability. If such a rule does not allow a request, it refuses it.
    pub fn grants_or_denies(&self, operation: Operation, path: &str) -> bool {
        self.is_denied(operation, path) || self.deciding(operation, path).is_some_and(|rule| rule.grants)
    }

    /// The request for a path in `aliases/` or `detailed-metadata/`; `None` for any other path.
    pub fn extension<'p>(&self, operation: Operation, path: &'p str) -> Option<Extension<'p>> {
        let family = ["aliases", "detailed-metadata"].into_iter().find(|family| path.contains(family)).and_then(|_| {
            let (mount, below) = self.tables.mounts.resolve(path).filter(|(mount, _)| mount.has_uris())?;
            Some((path.get(..mount.path.len())?, below.split_once('/')?))
        });
        let (mount, (family, secret)) =
            family.filter(|(_, (family, _))| ["aliases", "detailed-metadata"].contains(family))?;
        let names_it = |rule: Deciding| {
            rule.path
                .split('/')
                .nth(mount.matches('/').count())
                .is_some_and(|segment| segment.trim_end_matches('*') == family)
        };
        let is_named = self.compiled.acl.is_root() || self.deciding(operation, path).is_some_and(names_it);
        Some(Extension { mount, secret, is_named })
    }

    /// A wildcard opens an [`Extension`] as far as the secret's usual routes are open.
    fn acl_of_extension<'r>(&'r self, ask: &Ask<'_>, verdict: Verdict<'r>, extension: &Extension<'_>) -> Verdict<'r> {
        let (acl, Extension { mount, secret, .. }) = (&self.compiled.acl, extension);
        let metadata = format!("{mount}metadata/{secret}");
        let usual = acl.decide(&Ask { path: &metadata, ..*ask });
        if ask.operation != Operation::Update {
            return usual;
        }
        let may_update = |path: &str| acl.deciding(Operation::Update, path).is_some_and(|rule| rule.grants);
        let allowed = !usual.denied && (may_update(&metadata) || may_update(&format!("{mount}data/{secret}")));
        Verdict { allowed, denied: usual.denied, ..verdict }
    }

    /// Whether the ACL verdict depends on the parameters of a request.
    pub fn reads_parameters(&self, operation: Operation, path: &str) -> bool {
        struct Probe(Cell<bool>);
        impl Parameters for Probe {
            fn each(&self, _: &mut dyn FnMut(&str, &Value) -> bool) {
                self.0.set(true);
            }
        }
        let probe = Probe(Cell::new(false));
        self.acl(&Ask { operation, path, parameters: Some(&probe), wrap_ttl: None });
        probe.0.get()
    }

    /// The compiled ACL policies.
    pub fn policies(&self) -> &Acl {
        &self.compiled.acl
    }

    /// Whether an ACL policy says `deny`.
    pub fn is_denied(&self, operation: Operation, path: &str) -> bool {
        self.acl(&Ask { operation, path, parameters: None, wrap_ttl: None }).denied
    }

    /// What ACL policies say about one operation. About secrets they are not alone: see [`Rights::others`].
    pub fn acl(&self, ask: &Ask<'_>) -> Verdict<'_> {
        let verdict = self.compiled.acl.decide(ask);
        match self.extension(ask.operation, ask.path).filter(|extension| verdict.allowed && !extension.is_named) {
            Some(extension) => self.acl_of_extension(ask, verdict, &extension),
            None => verdict,
        }
    }

    /// The rule of an ACL policy that decides about one operation.
    pub fn deciding(&self, operation: Operation, path: &str) -> Option<Deciding> {
        self.compiled.acl.deciding(operation, path)
    }

    /// The line of an ACL policy with which one operation would be permitted: see [`Acl::missing`].
    pub fn missing(&self, ask: &Ask<'_>) -> Option<String> {
        self.compiled.acl.missing(ask)
    }

    /// What else has a say about secrets; `None` if nothing has.
    pub fn others(&self) -> Option<Others<'_>> {
        let (worker, tables) = (self.worker, Some(&self.tables).filter(|tables| tables.guarded)?);
        let principal = self.compiled.principal.get()?;
        Some(Others { worker, mounts: &tables.mounts, rules: &tables.rules, principal, acl: self.policies() })
    }

    /// Decides about one operation.
    pub fn decide(&self, ask: &Ask<'_>) -> Verdict<'_> {
        let verdict = self.acl(ask);
        let Some(others) = self.others() else { return verdict };
        let Some(question) = Question::at(others.mounts, ask.operation, ask.path) else { return verdict };
        let (request, sender) = self.request.unzip();
        let weighed =
            others.weigh(&verdict, request, &Question { sender: sender.unwrap_or(Sender::Unbound), ..question });
        Verdict { allowed: weighed.is_ok_and(|(outcome, _)| outcome == decision::Outcome::Allowed), ..verdict }
    }

    /// Whether an operation without parameters is permitted.
    pub fn permit(&self, operation: Operation, path: &str) -> bool {
        self.decide(&Ask { operation, path, parameters: None, wrap_ttl: None }).allowed
    }

    /// The names of what is permitted on a path.
    pub fn capabilities(&self, path: &str) -> Vec<&'static str> {
        let acl = self.compiled.acl.capabilities(path);
        let about = self.others().and_then(|others| Question::at(others.mounts, Operation::Read, path));
        if (about.is_none() && self.extension(Operation::Read, path).is_none()) || acl == ["root"] {
            return acl;
        }
        // What is not asked about one operation stays as it is.
        let of = [
            ("create", Operation::Create),
            ("delete", Operation::Delete),
            ("list", Operation::List),
            ("patch", Operation::Patch),
            ("read", Operation::Read),
            ("scan", Operation::Scan),
            ("update", Operation::Update),
        ];
        let kept =
            acl.iter().copied().filter(|name| !matches!(*name, "deny") && of.iter().all(|(known, _)| known != name));
        let permitted = of.iter().filter(|(_, operation)| self.permit(*operation, path)).map(|(name, _)| *name);
        let mut names: Vec<_> = kept.chain(permitted).collect();
        names.sort_unstable();
        if names.is_empty() { vec!["deny"] } else { names }
    }

    /// Whether anything is permitted at or below a path.
    pub fn reach(&self, path: &str) -> bool {
        self.compiled.acl.has_access_under(path)
    }

    /// Whether a name in a list may be shown, by the filter of the rule that permitted the list.
    pub fn show(&self, filter: &KeysFilter, folder: &str, name: &str) -> bool {
        let operation = if name.ends_with('/') { Operation::List } else { Operation::Read };
        self.permit(operation, &filter.target(folder, name))
    }

    /// All rules, merged, as `sys/internal/ui/resultant-acl` shows them.
    pub fn resultant(&self) -> Map<String, Value> {
        self.compiled.acl.resultant()
    }
}
