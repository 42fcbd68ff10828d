//! Asks the evaluator once for all callers whom no policy or rule can tell apart.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::rc::Rc;

use keyward_cedar::{Attributes, Name, RuleScope};
use keyward_model::Id;
use keyward_policy::Policy;
use tokio::task::yield_now;

use crate::authorization::decision;
use crate::authorization::decision::assessment::Assessment;
use crate::error::Refusal;
use crate::identity::token::{Creator, Exemption, Session, Token};
use crate::pipeline::names::{Directory, Member};
use crate::request::access::AccessRequest;
use crate::runtime::worker::Worker;

/// The most decisions that are kept.
const CACHED_MAX: usize = 10_000;
/// Maximum callers between yields to other tasks.
const CALLERS_PER_YIELD_MAX: usize = 128;
/// Maximum decisions between yields to other tasks.
const DECISIONS_PER_YIELD_MAX: usize = 16;

/// The answers to one question, for many callers.
pub struct Decisions<'a> {
    worker: &'a Worker,
    directory: &'a Directory,
    question: &'a AccessRequest<'a>,
    other_routes: Vec<AccessRequest<'a>>,
    /// Those of the secret, which are the same for all callers.
    attributes: Attributes,
    /// The callers and ids that the rules about the question name.
    names: HashSet<String>,
    ids: HashSet<Id>,
    /// The ACL policies with a template that may concern the question.
    templated: HashSet<String>,
    /// Whether a group has one of those.
    groups_have_templates: bool,
    known: HashMap<Key<'a>, Rc<Assessment>>,
    /// The number of questions that the evaluator was asked since the last yield.
    count: usize,
    /// The number of calls of [`Decisions::pause`].
    callers: usize,
}

/// All that a decision depends on.
#[derive(PartialEq, Eq, Hash)]
struct Key<'a> {
    policies: Vec<String>,
    /// The policies and groups of the entity, and whether it is disabled.
    of_entity: Option<(&'a [String], &'a [Id], bool)>,
    /// Set only if a template or a rule singles the caller out.
    caller: Option<Caller>,
    /// The auth mounts that decide whether an older token is a person's.
    alias_mounts: Vec<Id>,
    /// `None` for a token that does not say, such as one of an earlier release. `alias_mounts` then decide.
    is_person: Option<bool>,
    source_cluster: Option<String>,
    scopes: Option<String>,
    creators: Vec<Creator>,
    exemptions: Vec<Option<Exemption>>,
}

#[derive(PartialEq, Eq, Hash)]
struct Caller {
    entity: Option<Id>,
    login: Option<(Id, String)>,
    accessor: Option<String>,
    metadata: Option<BTreeMap<String, String>>,
}

impl<'a> Decisions<'a> {
    /// `rules` are [those about the question](Worker::rules_about).
    ///
    /// # Errors
    /// The server is sealed, or a row cannot be read.
    pub fn new(
        worker: &'a Worker,
        directory: &'a Directory,
        question: &'a AccessRequest<'a>,
        rules: &[RuleScope],
    ) -> Result<Self, Refusal> {
        let tables = worker.tables()?;
        let mut about_reads: Vec<RuleScope> = Vec::new();
        for read in question.disclosing_reads(&tables.mounts) {
            about_reads.extend(worker.rules_about(&read)?);
        }

        let mut names = HashSet::new();
        let mut ids = HashSet::new();
        for name in rules.iter().chain(&about_reads).flat_map(|rule| &rule.names) {
            match name {
                Name::Id(id) => ids.insert(*id),
                Name::Caller(_, name) => names.insert(name.clone()),
                Name::Group(_) => false,
            };
        }

        let has_families = tables.mounts.named(&question.mount).is_some_and(|mount| mount.has_uris());
        let templated = tables.policies.iter().filter(|(_, policy)| has_template_for(policy, question, has_families));
        let templated: HashSet<String> = templated.map(|(name, _)| name.clone()).collect();

        Ok(Self {
            worker,
            directory,
            question,
            other_routes: question.on_other_routes(&tables),
            attributes: decision::attributes(worker, &tables.mounts, question)?,
            names,
            ids,
            groups_have_templates: directory
                .groups
                .values()
                .flat_map(|it| &it.policies)
                .any(|it| templated.contains(it)),
            templated,
            known: HashMap::new(),
            count: 0,
            callers: 0,
        })
    }

    /// Yields to other tasks, once there was enough work. Call it for each caller.
    pub async fn pause(&mut self) {
        self.callers += 1;
        if self.callers.is_multiple_of(CALLERS_PER_YIELD_MAX) || self.count >= DECISIONS_PER_YIELD_MAX {
            self.count = 0;
            yield_now().await;
        }
    }

    /// Whether a rule tells tokens apart by their accessors.
    pub fn names_a_token(&self) -> bool {
        self.names.iter().any(|name| name.starts_with("token:"))
    }

    /// The decision for a session, which is not kept.
    ///
    /// # Errors
    /// The server is sealed, or a row cannot be read.
    pub fn of_session(&mut self, session: &Session) -> Result<Assessment, Refusal> {
        self.count += 1;
        let now = self.worker.app.barrier.effective_now();
        self.worker.assess(session, self.question, &self.other_routes, Some(&self.attributes), now)
    }

    /// The decision for the holder of a token.
    ///
    /// # Errors
    /// The server is sealed, or a row cannot be read.
    pub fn of_token(&mut self, token: &Token) -> Result<Rc<Assessment>, Refusal> {
        let key = self.key(token);
        if let Some(known) = self.known.get(&key) {
            return Ok(Rc::clone(known));
        }

        let session = self.directory.session(self.worker, token.clone())?;
        let found = Rc::new(self.of_session(&session)?);

        if self.known.len() >= CACHED_MAX {
            self.known.clear();
        }
        self.known.insert(key, Rc::clone(&found));
        Ok(found)
    }

    fn key(&self, token: &Token) -> Key<'a> {
        let directory = self.directory;
        let member = token.entity.and_then(|id| directory.members.get(&id));
        let is_singled_out = match member {
            Some(member) => self.singles_out(member, token),
            // The entity was merged or deleted, or the account has none yet.
            None if token.entity.is_some() => true,
            None if token.login.is_some() => !self.names.is_empty(),
            None => self.names.contains(&format!("token:{}", token.accessor)),
        };

        let mut alias_mounts = Vec::new();
        if token.is_person.is_none()
            && let Some(member) = member
        {
            alias_mounts.extend(member.aliases.iter().map(|alias| alias.place.mount));
        }
        alias_mounts.extend(token.login.as_ref().map(|login| login.mount));

        Key {
            policies: token.policies.clone(),
            of_entity: member.map(|Member { entity, .. }| {
                (entity.policies.as_slice(), directory.parents(entity.id), entity.disabled)
            }),
            caller: is_singled_out.then(|| Caller {
                entity: token.entity,
                login: token.login.as_ref().map(|login| (login.mount, login.alias.clone())),
                accessor: token.entity.is_none().then(|| token.accessor.clone()),
                metadata: token.meta.clone(),
            }),
            alias_mounts,
            is_person: token.is_person,
            source_cluster: token.source_cluster.clone(),
            scopes: token.scopes.map(|scopes| scopes.names().join(" ")),
            creators: token.restricted_by.clone(),
            exemptions: token.exemptions.clone(),
        }
    }

    fn singles_out(&self, Member { entity, aliases }: &Member, token: &Token) -> bool {
        let has_template = token.policies.iter().chain(&entity.policies).any(|name| self.templated.contains(name))
            || (self.groups_have_templates && !self.directory.parents(entity.id).is_empty());

        let mut names = aliases.iter().flat_map(|alias| alias.login_names()).chain([entity.name.as_str()]);
        let is_named = names.any(|name| self.names.contains(name))
            || entity.merged.iter().chain([&entity.id]).any(|id| self.ids.contains(id));
        let has_lost_alias = token.login.as_ref().is_some_and(|login| {
            !aliases.iter().any(|alias| alias.place.mount == login.mount && alias.place.name == login.alias)
        });

        // Such a name also states an environment.
        has_template || is_named || has_lost_alias || entity.name.starts_with("service:")
    }
}

/// Whether a path with a template may match one of the routes of the question's secret.
fn has_template_for(policy: &Policy, question: &AccessRequest<'_>, has_families: bool) -> bool {
    let mount = format!("{}/", question.mount);
    policy.rules.iter().filter(|rule| rule.path.contains("{{")).any(|rule| {
        let head = rule.path.trim_start_matches('/').split(['{', '+']).next().unwrap_or_default();
        match head.strip_prefix(&mount) {
            Some(below) => {
                !has_families || below.split_once('/').is_none_or(|(_, path)| question.path.starts_with(path))
            }
            None => mount.starts_with(head) || question.acl.1.starts_with(head),
        }
    })
}
