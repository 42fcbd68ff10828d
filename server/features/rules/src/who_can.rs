//! `who-can`: the subjects allowed an action on a secret, the policy or rule that allows it, and their current token
//! counts.
//!
//! All tokens are scanned in small batches, so that other requests are served meanwhile. Only one page of results and a
//! cache of decisions are held in memory.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use keyward_cedar::Action;
use keyward_core::error::Refusal;
use keyward_core::identity::subjects::identity::Identity;
use keyward_core::identity::token;
use keyward_core::identity::token::{Session, Token, TokenKind};
use keyward_core::pipeline::context::Context;
use keyward_core::pipeline::endpoint::Engine;
use keyward_core::pipeline::subject;
use keyward_core::request::access::AccessRequest;
use keyward_core::request::input;
use keyward_core::request::input::Members;
use keyward_core::tables::policies;
use keyward_model::{Id, Table, Timestamp};
use keyward_policy::{Acl, Subject};
use keyward_state::draft::open;
use keyward_state::error::storage;
use keyward_wire::response::ApiResponse;
use serde_json::{Value, json};
use tokio::task::yield_now;

use super::explain::{action, question, uri};
use super::require_read;

/// Entries per page.
const PAGE: usize = 1000;
/// Maximum tokens read per batch.
const TOKENS_READ_MAX: usize = 32;
/// Maximum decisions between yields to other tasks.
const DECISIONS_PER_YIELD_MAX: usize = 16;
/// Capacity of the decision cache, and of the identity cache.
const CACHED_MAX: usize = 10_000;

/// An entry in the response.
struct Entry {
    subject: String,
    by: String,
    rule: Option<String>,
    tokens: Option<u64>,
}

/// The ACL policy that allows the action, and its rule's path pattern (`root` has none).
type AllowedBy = Option<(String, Option<String>)>;

/// The names of a token's policies and, where they matter, its entity and the mount and metadata of its login; its
/// source cluster; whether it is a person's; its creators, and its exemptions from their denials.
type DecisionKey = (
    Vec<String>,
    Option<Id>,
    Option<(Id, BTreeMap<String, String>)>,
    Option<String>,
    Option<bool>,
    Vec<token::Creator>,
    Vec<Option<token::Exemption>>,
);

/// The state of one `who-can` query.
struct Search<'a> {
    context: &'a Context<'a>,
    question: AccessRequest<'a>,
    /// The question on the further routes of its action.
    other_routes: Vec<AccessRequest<'a>>,
    /// The last entry of the previous page.
    after: Option<String>,
    /// The entries of this page and the first one of the next, in order.
    lines: BTreeMap<String, Entry>,
    /// Cached decisions.
    decisions: HashMap<DecisionKey, AllowedBy>,
    /// Cached identities, by entity id.
    identities: HashMap<Id, Arc<Identity>>,
    /// Policies attached to a token, user or role seen so far.
    attached_policies: BTreeSet<String>,
    /// Decisions since the last yield.
    decisions_since_yield: usize,
}

/// `POST /v1/policies/who-can`.
pub(super) async fn who_can(context: &Context<'_>) -> Result<ApiResponse, Refusal> {
    require_read(context)?;
    let body = Members::of(context.params.body(), &["action", "uri", "resource", "purpose", "destination", "after"])?;
    let uri = uri(context, body)?;
    let (action, purpose) = (action(context, body, &uri)?, input::purpose(body)?);
    let after = body.text("after", "`after` must be the `next` value of the previous page")?.map(Cow::into_owned);
    let question = AccessRequest { purpose: purpose.as_deref(), ..question(context, body, &uri, action)? };
    let mut search = Search {
        context,
        other_routes: question.on_other_routes(&*context.worker.tables()?),
        question,
        after,
        lines: BTreeMap::new(),
        decisions: HashMap::new(),
        identities: HashMap::new(),
        attached_policies: BTreeSet::new(),
        decisions_since_yield: 0,
    };
    // No ACL policy permits break-glass.
    if action != Action::BreakGlass {
        search.tokens().await?;
        search.holders().await?;
        search.policies().await?;
    }
    search.rules()?;
    Ok(ApiResponse::bare(200, &search.into_json()))
}

impl Search<'_> {
    /// Adds the holders of all live service tokens.
    async fn tokens(&mut self) -> Result<(), Refusal> {
        let worker = self.context.worker;
        let mut after: Option<Vec<u8>> = None;
        loop {
            let (keys, now) = (self.context.keys()?, worker.app.barrier.effective_now());
            let page = worker.reader().scan(Table::Tokens, after.as_deref(), TOKENS_READ_MAX).map_err(storage)?;
            let Some(last) = page.last() else { return Ok(()) };
            after = Some(last.key.clone());
            for row in page {
                let token = token::decode(&open(&keys, Table::Tokens, &row)?)?;
                if token.kind == TokenKind::Service && token.uses >= 0 && !token.is_expired(now) {
                    self.add(&token, 1, now).await?;
                }
            }
            self.yield_to_others().await;
        }
    }

    /// Adds users and roles that could log in, whether or not they have tokens.
    async fn holders(&mut self) -> Result<(), Refusal> {
        let worker = self.context.worker;
        let tables = worker.tables()?;
        for mount in tables.mounts.iter() {
            let Some(holders) = Engine::of(mount).and_then(|engine| engine.accounts) else { continue };
            for (at, name) in (holders.names)(worker, mount)?.into_iter().enumerate() {
                if at % TOKENS_READ_MAX == TOKENS_READ_MAX - 1 {
                    self.yield_to_others().await;
                }
                let Some(holder) = (holders.find)(worker, mount, &name)? else { continue };
                let mut token = subject::login_session(worker, mount, holder)?.token.clone();
                token.meta.get_or_insert_default().insert("username".to_owned(), name);
                self.add(&token, 0, worker.app.barrier.effective_now()).await?;
            }
        }
        Ok(())
    }

    /// Adds unattached policies that allow the action.
    async fn policies(&mut self) -> Result<(), Refusal> {
        let worker = self.context.worker;
        let tables = worker.tables()?;
        for name in tables.policies.keys().filter(|name| *name != "response-wrapping") {
            if !self.attached_policies.contains(name) {
                let token =
                    Token::new(TokenKind::Service, "", vec![name.clone()], Timestamp(0), worker.app.barrier.entropy());
                self.add(&token, 0, worker.app.barrier.effective_now()).await?;
            }
        }
        Ok(())
    }

    /// Adds rules that allow the action, regardless of their conditions.
    fn rules(&mut self) -> Result<(), Refusal> {
        let found = self.context.worker.permitting_rules(&self.question)?;
        for (id, subject) in found {
            self.put(3, Entry { subject, by: format!("rule {id}"), rule: None, tokens: None });
        }
        Ok(())
    }

    /// Counts `count` tokens like this one, if they are allowed the action.
    async fn add(&mut self, token: &Token, count: u64, now: Timestamp) -> Result<(), Refusal> {
        let identity = token.entity.map(|id| self.identity(id)).transpose()?;
        if identity.as_ref().is_some_and(|identity| !identity.enabled) {
            return Ok(());
        }
        let given = identity.iter().flat_map(|identity| &identity.policies);
        let names: BTreeSet<&String> = token.policies.iter().chain(given).collect();
        let names: Vec<String> = names.into_iter().cloned().collect();
        for name in &names {
            if !self.attached_policies.contains(name) {
                self.attached_policies.insert(name.clone());
            }
        }
        let tables = self.context.worker.tables()?;
        let is_templated = |name: &String| tables.policies.get(name).is_some_and(|policy| policy.is_templated());
        let has_templates = names.iter().any(is_templated);
        let of_entity = token.entity.filter(|_| tables.guarded || has_templates || !token.restricted_by.is_empty());
        let login = token.login.as_ref().filter(|_| has_templates);
        let key = (
            names,
            of_entity,
            login.map(|login| (login.mount, token.meta.clone().unwrap_or_default())),
            token.source_cluster.clone(),
            token.is_person,
            token.restricted_by.clone(),
            token.exemptions.clone(),
        );
        let by = match self.decisions.get(&key) {
            Some(by) => by.clone(),
            None => {
                let by = self.decide(token, &key.0, identity.as_deref(), now)?;
                if self.decisions.len() >= CACHED_MAX {
                    self.decisions.clear();
                }
                self.decisions.insert(key, by.clone());
                self.decisions_since_yield += 1;
                if self.decisions_since_yield >= DECISIONS_PER_YIELD_MAX {
                    self.yield_to_others().await;
                }
                by
            }
        };
        let Some((policy, rule)) = by else { return Ok(()) };
        let (rank, subject) = self.subject(token, &policy, identity.as_deref())?;
        self.put(rank, Entry { subject, by: format!("ACL policy {policy}"), rule, tokens: Some(count) });
        Ok(())
    }

    /// Returns the policy that allows the action for a token with these policies, if any.
    fn decide(
        &self,
        token: &Token,
        names: &[String],
        identity: Option<&Identity>,
        now: Timestamp,
    ) -> Result<AllowedBy, Refusal> {
        let (worker, tables) = (self.context.worker, self.context.worker.tables()?);
        let subject = identity.cloned().map_or_else(Subject::default, |mut identity| {
            identity.use_login_metadata(&tables.mounts, token);
            identity.subject
        });
        let compile = |names: &[&str]| policies::compile(&tables.policies, names, &subject, now);
        let all: Vec<&str> = names.iter().map(String::as_str).collect();
        let (acl, is_use) = (compile(&all), self.question.is_outgoing_call());
        let mut routes = [&self.question].into_iter().chain(&self.other_routes);
        let question = routes.find(|it| acl.decide(&it.acl_request()).allowed).unwrap_or(&self.question);
        let reads = if is_use { self.question.disclosing_reads(&tables.mounts) } else { Vec::new() };
        let mut requests = [question].into_iter().chain(&reads).map(AccessRequest::acl_request);
        let Some(request) = requests.find(|request| acl.decide(request).allowed) else { return Ok(None) };
        let (operation, path) = (request.operation, request.path);
        if tables.guarded || is_use || !token.restricted_by.is_empty() {
            let session = Session::new([0; 32], token.clone(), Vec::new());
            if !worker.could_be_allowed(&session, question)? {
                return Ok(None);
            }
        }
        let rule = acl.deciding_rule(operation, path).map(|rule| rule.path);
        let gives = |alone: &Acl| {
            alone.decide(&request).allowed && alone.deciding_rule(operation, path).map(|rule| rule.path) == rule
        };
        let policy = all.iter().find(|name| gives(&compile(&[**name])));
        Ok(policy.map(|name| ((*name).to_owned(), rule)))
    }

    /// The sort rank and display name of a token's subject.
    fn subject(&self, token: &Token, policy: &str, identity: Option<&Identity>) -> Result<(u8, String), Refusal> {
        if let Some(login) = &token.login {
            let tables = self.context.worker.tables()?;
            let mount = tables.mounts.iter().find(|mount| mount.id == login.mount);
            let known = token.meta.as_ref();
            let name = known
                .and_then(|meta| ["role_name", "role", "cert_name", "username"].iter().find_map(|key| meta.get(*key)))
                .unwrap_or(&login.alias);
            let noun = mount.and_then(|mount| Engine::of(mount)?.accounts).map_or("login", |holders| holders.noun);
            let mount_name = mount.map_or("former", |mount| subject::auth_mount_name(mount));
            return Ok((1, format!("{mount_name} {noun} {name}")));
        }
        let entity = identity.and_then(|identity| identity.subject.entity.as_ref());
        Ok(entity.map_or_else(|| (0, format!("policy:{policy}")), |entity| (2, format!("entity:{}", entity.name))))
    }

    /// Adds an entry, or adds its token count to an existing one. Only one entry beyond the page is retained: an
    /// evicted entry already has a full page before it, and entries are only ever added.
    fn put(&mut self, rank: u8, line: Entry) {
        let key = format!("{rank}{}\n{}\n{}", line.subject, line.by, line.rule.as_deref().unwrap_or_default());
        if self.after.as_ref().is_some_and(|after| key <= *after) {
            return;
        }
        if let Some(known) = self.lines.get_mut(&key) {
            known.tokens = known.tokens.zip(line.tokens).map(|(one, other)| one + other);
            return;
        }
        self.lines.insert(key, line);
        if self.lines.len() > PAGE + 1 {
            self.lines.pop_last();
        }
    }

    fn identity(&mut self, entity: Id) -> Result<Arc<Identity>, Refusal> {
        if let Some(known) = self.identities.get(&entity) {
            return Ok(Arc::clone(known));
        }
        let found = Arc::new(self.context.worker.identity_of(entity)?);
        if self.identities.len() >= CACHED_MAX {
            self.identities.clear();
        }
        self.identities.insert(entity, Arc::clone(&found));
        Ok(found)
    }

    /// Yields to other tasks.
    async fn yield_to_others(&mut self) {
        self.decisions_since_yield = 0;
        yield_now().await;
    }

    fn into_json(mut self) -> Value {
        let more = self.lines.len() > PAGE;
        if more {
            self.lines.pop_last();
        }
        let next = self.lines.last_key_value().filter(|_| more).map(|(key, _)| key.clone());
        let line = |Entry { subject, by, rule, tokens }| json!({ "subject": subject, "by": by, "rule": rule, "tokens": tokens });
        json!({ "who": self.lines.into_values().map(line).collect::<Vec<_>>(), "next": next })
    }
}
