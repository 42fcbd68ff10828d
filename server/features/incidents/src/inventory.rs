//! Finds the things that a principal holds or made, and the way in which each ends. It changes nothing.
//!
//! A `Scan` walks the stored secret ids, tokens, grants, leases, certificates, requests and settings. A thing is the
//! principal's if the incident's block covers its origins, the ids that say from whom it stems. Each becomes a
//! `Holding`, whose `End` tells `contain` what to do. Tokens are scanned before grants and leases, which may name only
//! their token, and leases before certificates, since a leased certificate cannot be kept.

use std::collections::HashSet;
use std::sync::Arc;

use http::Method;
use keyward_api::approvals::Answer;
use keyward_api::break_glass::Comment;
use keyward_api::grants::RevocationQuery;
use keyward_api::incidents::{Item, ItemState, Kind};
use keyward_api::route::EncodedRequest;
use keyward_api::routes::approvals::REJECT_REQUEST;
use keyward_api::routes::break_glass::CLOSE_EMERGENCY_ACCESS;
use keyward_api::routes::grants::REVOKE_GRANT;
use keyward_auth::approle::issued;
use keyward_core::audit::caller_name::Subject;
use keyward_core::error::Refusal;
use keyward_core::identity::origins;
use keyward_core::identity::token::{self, Session, TokenKind};
use keyward_core::pipeline::author::Author;
use keyward_core::pipeline::author::settings::{self, SettingKind};
use keyward_core::pipeline::certificates::{Certificates, Enrolment};
use keyward_core::rows::RowWalk;
use keyward_core::runtime::pause::Restored;
use keyward_core::runtime::worker::Worker;
use keyward_core::tables::blocks::Block;
use keyward_core::tables::mounts::{Mount, MountTable};
use keyward_model::{Id, Table, Timestamp};
use serde_json::{Value, json};

use crate::principal::{DENY_PATH, REVOKE_PATH, counted_name};
use crate::record::{self, Record};
use crate::removed::RemovedMounts;
use crate::shared::SharedItem;
use crate::{certificates, copies, declared, gaps};

/// The rows that are read before other requests of the thread get a turn.
const PAGE_ROWS: usize = 256;
/// The most characters of an item's name, which the principal may have chosen.
const NAME_CHARS_MAX: usize = 1100;
const SCHEDULE: &str = "schedule";
const EGRESS_LIST: &str = "egress rule list";
/// The detail of a setting of somebody who leaves, for as long as it has no other author.
const NO_AUTHOR: &str = "nobody has taken it over";

/// One thing. Those of one kind and name form an item.
pub(crate) struct Holding {
    pub(crate) kind: String,
    pub(crate) name: String,
    pub(crate) end: End,
    pub(crate) is_shared: bool,
    /// The time until which it works in any case.
    pub(crate) expires: Option<Timestamp>,
    pub(crate) detail: Option<String>,
    /// Set if a person can keep it.
    pub(crate) shared: Option<SharedItem>,
    /// The id of its item, if that has nothing else.
    pub(crate) id: Option<String>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Scope {
    All,
    /// Only the kinds that a block can spare, which takes less time.
    Credentials,
}

/// The way in which a thing ends.
pub(crate) enum End {
    /// The block has ended this token, and its row is removed.
    Token([u8; 32]),
    /// The caller sends this request.
    Request(Method, String, Value),
    /// The incident's key is removed from the secret with this id, and retired in this version.
    Key(Id, u64),
    /// The queue of revocations ends the lease with this id.
    Queue(String),
    /// The block alone ends it.
    Block,
    Expiry,
    /// This setting gets the successor as its author.
    HandOver(SettingKind, Arc<Mount>, String),
    /// It is kept or handed over.
    Spared,
}

#[derive(Default)]
pub(crate) struct Inventory {
    pub(crate) holdings: Vec<Holding>,
    pub(crate) gaps: Vec<String>,
    /// See [`is_doubtful_link`].
    pub(crate) has_links: bool,
}

struct Scan<'a> {
    worker: &'a Worker,
    record: &'a Record,
    block: &'a Block,
    /// The block without its exceptions.
    whole: Block,
    /// The ids of the row keys of the tokens that end.
    tokens: HashSet<Id>,
    /// The serial numbers, in hex, of the certificates that end with a lease and so cannot be kept.
    leased: HashSet<String>,
    /// The last expiry of the wrapped responses whose creator is not known.
    wrapped_until: Option<Timestamp>,
    now: Timestamp,
    found: Inventory,
}

pub(crate) async fn take(worker: &Worker, record: &Record, scope: Scope) -> Result<Inventory, Refusal> {
    let block = &record.principal.block;
    let now = worker.app.barrier.effective_now();
    let tables = worker.tables()?;
    let whole = Block { spared: Vec::new(), ..block.clone() };

    let mut scan = Scan {
        worker,
        record,
        block,
        whole,
        tokens: HashSet::new(),
        leased: HashSet::new(),
        wrapped_until: None,
        now,
        found: Inventory::default(),
    };
    for mount in tables.mounts.iter() {
        issued::each(worker, mount, &mut |secret| scan.secret_id(mount, &secret)).await?;
    }

    let secret_ids = std::mem::take(&mut scan.found.holdings);
    if are_tokens_gone(worker, record)? {
        each_link(worker, &mut |session| scan.token(session)).await?;
    } else {
        each_token(worker, &mut |session| scan.token(session)).await?;
    }

    scan.found.holdings.extend(secret_ids);
    for mount in tables.mounts.iter() {
        let Some(declared) = Certificates::of(mount) else { continue };
        for enrolment in (declared.enrolments)(worker, mount.id)? {
            scan.enrolment(mount, enrolment);
        }
    }

    if scope == Scope::Credentials {
        return Ok(scan.found);
    }

    if let Some(end) = scan.wrapped_until.map(record::time) {
        scan.found.gaps.push(format!("it may have made wrapped responses before 0.17, which work until {end}"));
    }

    if record.principal.login_path.as_deref() == Some(DENY_PATH) {
        // Not every login names its subject, and those that have ended or gave batch tokens have no row.
        for (_, path) in jwt_mounts(&tables.mounts) {
            scan.found.gaps.push(format!("its JWT may have logged in at {path}: contain the roles that accept it"));
        }
    }

    scan.found.gaps.extend(gaps::of_person(worker, record).await?);
    scan.grants().await?;
    scan.leases().await?;

    let unverified = keyward_leases::unverified::last_end(worker, &block.ids)?;
    if let Some(at) = unverified.filter(|at| Some(*at) >= record.evidence_since()).map(record::time) {
        scan.found.gaps.push(format!(
            "a leased account or its sessions may remain: at {at}, a lease was removed by force, or revoked by a \
             database admin without PROCESS"
        ));
    }

    for mount in tables.mounts.iter() {
        scan.certificates(mount).await?;
    }

    scan.found.gaps.extend(RemovedMounts::all(worker)?.iter().filter_map(|removed| removed.gap(block, now)));
    scan.requests()?;
    scan.found.holdings.extend(declared::holdings(worker, block).await?);
    scan.settings().await?;
    Ok(scan.found)
}

/// The kind of an item that applies in its author's name; `None` for any other.
pub(crate) fn setting_kind(item: &Item) -> Option<SettingKind> {
    match item.kind.as_str() {
        SCHEDULE => Some(SettingKind::Schedule),
        EGRESS_LIST => Some(SettingKind::EgressRules),
        _ => None,
    }
}

/// Whether an item is a setting that an offboarding has stopped, and that still waits for another author.
pub(crate) fn lacks_author(item: &Item) -> bool {
    setting_kind(item).is_some() && item.state == ItemState::Ended && item.detail.is_some()
}

/// Whether the containment has removed all tokens that matter. The block admits no new ones.
fn are_tokens_gone(worker: &Worker, record: &Record) -> Result<bool, Refusal> {
    let restored = Restored::load(worker.reader())?.map(|restored| restored.at);
    let is_contained = record.progress.blocked_at > restored && !record.progress.is_containing;
    let has_left_tokens = record.summary.block_only || !record.principal.block.spared.is_empty();
    Ok(is_contained && !has_left_tokens)
}

/// Visits the stored tokens that have not expired, without filling the cache with them.
pub(crate) async fn each_token(
    worker: &Worker,
    visit: &mut dyn FnMut(&Session) -> Result<(), Refusal>,
) -> Result<(), Refusal> {
    let mut tokens = token::walk::all(worker);
    while let Some(row) = tokens.next().await? {
        if !row.token.is_expired(worker.app.barrier.effective_now()) {
            visit(&Session::new(row.key, row.token, row.group))?;
        }
    }
    Ok(())
}

/// Visits the tokens of the wrapped responses that can still be opened.
pub(crate) async fn each_link(
    worker: &Worker,
    visit: &mut dyn FnMut(&Session) -> Result<(), Refusal>,
) -> Result<(), Refusal> {
    let mut keys = RowWalk::new(worker, Table::Wrapped, &[], |_, row| Ok(row.key));
    while let Some(key) = keys.next().await? {
        let Ok(key) = <[u8; 32]>::try_from(key) else { continue };
        let now = worker.app.barrier.effective_now();
        if let Some(session) = worker.session_to_revoke(&key)?.filter(|it| !it.token.is_expired(now)) {
            visit(&session)?;
        }
    }
    Ok(())
}

/// Whether a caller of this tenant has made the wrapped response of a path. Logins and invitations have none.
fn has_creator(path: &str) -> bool {
    let is_login = path.starts_with("auth/") && (path.contains("/login/") || path.ends_with("/login"));
    !is_login && path != "sys/mfa/validate" && !path.starts_with("sys/tenants")
}

/// Whether a link that the block does not cover may have reached the principal, or may have an exposed value. Its
/// content never counts, since that would confirm guesses.
pub(crate) fn is_doubtful_link(worker: &Worker, record: &Record, session: &Session) -> Result<bool, Refusal> {
    let token = &session.token;
    if token.kind != TokenKind::Wrapping {
        return Ok(false);
    }

    // If only the link is dated in the future, the clock may have gone back before the block.
    let now = worker.app.barrier.effective_now();
    let precedes = |blocked| token.created <= blocked || (blocked..token.created).contains(&now);
    let has_own_gap = token.lineage.is_empty() && has_creator(&token.path);
    let may_be_held = record.has_principal() && record.progress.blocked_at.is_none_or(precedes) && !has_own_gap;
    let may_be_copy = !record.lists.secrets.is_empty()
        && !token.path.starts_with("auth/")
        && !copies::is_kv(&worker.tables()?.mounts, &token.path);
    Ok((may_be_held || may_be_copy)
        && worker.app.barrier.read(worker.reader(), Table::Wrapped, &session.key)?.is_some())
}

/// The mounts that exchange a JWT for a token.
fn jwt_mounts(mounts: &MountTable) -> impl Iterator<Item = (Id, &str)> {
    mounts.iter().filter(|it| ["jwt", "oidc"].contains(&&*it.kind)).map(|it| (it.id, it.path.as_str()))
}

impl Holding {
    pub(crate) fn new(kind: &str, name: &str, end: End) -> Self {
        let name = name.chars().take(NAME_CHARS_MAX).collect();
        Self { kind: kind.to_owned(), name, end, is_shared: false, expires: None, detail: None, shared: None, id: None }
    }
}

impl End {
    /// A request to one of Keyward's own routes, without a query.
    pub(crate) fn call(request: &EncodedRequest) -> Self {
        Self::Request(request.route.method.http(), request.path(), request.body.clone().unwrap_or_default())
    }

    pub(crate) fn post(path: impl Into<String>, body: Value) -> Self {
        Self::Request(Method::POST, path.into(), body)
    }
}

impl Scan<'_> {
    fn covers(&self, ids: &[Id], issued: Timestamp) -> bool {
        self.block.covers(ids, issued) || ids.iter().any(|id| self.tokens.contains(id))
    }

    fn secret_id(&mut self, mount: &Mount, secret: &issued::SecretIdInfo<'_>) {
        let ids = [secret.lineage.as_slice(), &secret.holder].concat();
        let role = counted_name(mount, "role", secret.role);
        if !self.whole.covers(&ids, secret.created) {
            // A person or role may have existed in Vault before it did here.
            let principal = &self.record.principal;
            if secret.lineage.is_empty()
                && (principal.login_path.is_some() || principal.created <= Some(secret.created))
            {
                let gap = format!(
                    "{role} has a secret id from Vault or from before 0.17: if the principal may know it, contain the role"
                );
                if !self.found.gaps.contains(&gap) {
                    self.found.gaps.push(gap);
                }
            }
            return;
        }

        // Somebody else has made it to replace the stolen one. A date in the future is from before the clock went back.
        let is_later =
            self.record.progress.blocked_at.is_some_and(|at| at < secret.created && secret.created <= self.now);
        if is_later && !secret.lineage.is_empty() && !self.whole.covers(&secret.lineage, secret.created) {
            return;
        }

        let id = origins::of_accessor(&secret.accessor);
        let is_shared = !self.whole.covers(&secret.holder, secret.created) && self.block.ids.first() != Some(&id);
        let name = format!("{} of {role}", secret.accessor);
        let shared = is_shared.then(|| SharedItem::credential(id, name, &ids, secret.created));
        if !self.block.covers(&ids, secret.created) {
            return self.found.holdings.push(Holding { shared, ..Holding::new("secret id", "", End::Spared) });
        }
        let path = format!("{}role/{}/secret-id-accessor/destroy", mount.path, secret.role);
        let end = End::post(path, json!({ "secret_id_accessor": secret.accessor }));
        self.found.holdings.push(Holding {
            is_shared,
            shared,
            ..Holding::new("secret id", &format!("of {role}"), end)
        });
    }

    fn token(&mut self, session: &Session) -> Result<(), Refusal> {
        let token = &session.token;
        let ids = self.worker.origins(session)?;
        if !self.block.covers(&ids, token.created) {
            self.found.has_links |= is_doubtful_link(self.worker, self.record, session)?;
        }

        if !self.whole.covers(&ids, token.created) {
            if token.kind == TokenKind::Wrapping && token.lineage.is_empty() && has_creator(&token.path) {
                self.wrapped_until = self.wrapped_until.max(token.expires);
            }
            return Ok(());
        }

        let id = Id(session.audit_id.hash);
        let name = Subject::of(self.worker, session).name();
        let is_wrapping = token.kind == TokenKind::Wrapping;
        let is_target = self.block.ids.first() == Some(&id);
        let describe = || SharedItem::credential(id, format!("{name} ({})", token.accessor), &ids, token.created);
        if !self.block.covers(&ids, token.created) {
            self.found.holdings.push(Holding { shared: Some(describe()), ..Holding::new("token", name, End::Spared) });
            return Ok(());
        }

        self.tokens.insert(origins::of_key(&session.key));
        let end = match self.record.progress.blocked_at {
            Some(_) => End::Token(session.key),
            None => End::post(REVOKE_PATH, json!({ "accessor": token.accessor })),
        };
        if is_wrapping {
            self.found.holdings.push(Holding::new("wrapped response", "not yet unwrapped", end));
            return Ok(());
        }

        let is_own = token.entity.or(token.enrols).is_some_and(|entity| self.block.ids.contains(&entity));
        let shared = (!is_own && !is_target && self.is_for_service(token)?).then(describe);
        let is_shared = !is_target && (!is_own || token.login.is_none());
        self.found.holdings.push(Holding { is_shared, shared, ..Holding::new("token", name, end) });
        Ok(())
    }

    /// Whether the principal only made the token or its secret id, as opposed to being its user or role.
    fn is_for_service(&self, token: &token::Token) -> Result<bool, Refusal> {
        let target = self.block.ids.first();
        let ids = origins::of_token(&self.worker.tables()?.mounts, token);
        let mut own = ids.iter().skip(token.lineage.len() + usize::from(token.creator.is_some()));
        // The lineage of a login ends with its secret id, or has only the name at a directory.
        let is_own_login = token.login.is_some() && (token.lineage.len() <= 1 || token.lineage.last() == target);
        let tables = self.worker.tables()?;
        let mount = token.login.as_ref().map(|login| login.mount);
        let is_own_login = is_own_login || jwt_mounts(&tables.mounts).any(|(id, _)| Some(id) == mount);
        Ok(token.orphan && !token.is_root() && !is_own_login && !own.any(|id| Some(id) == target))
    }

    async fn grants(&mut self) -> Result<(), Refusal> {
        // A grant names only its token, which may be gone by now.
        let known: HashSet<&str> = self.record.lists.items.iter().map(|item| item.name.as_str()).collect();
        let mut walk = self.worker.walk_grants(None);
        while let Some(grants) = walk.next_batch(PAGE_ROWS).await? {
            // The clock may be ahead, so only a stored end counts. After a lift, a new login could use the grant.
            for (_, grant) in grants.iter().flatten().filter(|(_, grant)| !grant.revoked && !grant.expired) {
                let name = grant.name();
                let holder = Id(grant.holder.group().first_chunk().copied().unwrap_or_default());
                let is_shared =
                    grant.approval.as_ref().is_some_and(|it| self.tokens.contains(&origins::of_key(&it.token)));
                if is_shared
                    || self.covers(&[holder, origins::of_key(&grant.made_with)], grant.issued)
                    || known.contains(name.as_str())
                {
                    let end = End::call(&REVOKE_GRANT.at([&name], &RevocationQuery::default()).request);
                    self.found.holdings.push(Holding { is_shared, ..Holding::new("grant", &name, end) });
                }
            }
        }

        Ok(())
    }

    async fn leases(&mut self) -> Result<(), Refusal> {
        let worker = self.worker;
        let tables = self.worker.tables()?;
        let mut after = None;
        loop {
            let selected =
                keyward_leases::select(worker, after, usize::MAX, |it| self.covers(&it.origins(), it.issued));
            let (leases, next) = selected.await?;
            for lease in leases {
                let mount =
                    tables.mounts.iter().find(|mount| mount.id == lease.mount && Certificates::of(mount).is_none());
                if mount.is_none() {
                    self.leased.extend(lease.data::<String>().ok());
                }

                let expires = lease.irrevocable_until(worker);
                let noun = if expires.is_some() { "credential" } else { "account" };
                let kind = mount
                    .and_then(|mount| mount.resources())
                    .map_or_else(|| "lease".to_owned(), |it| format!("{} {noun}", it.type_name));

                let ends_with_token = match lease.token() {
                    Some(key) => worker.session_by_key(&key)?.is_none(),
                    None => false,
                };
                let end = if ends_with_token || !lease.is_live(self.now) {
                    End::Queue(lease.name())
                } else {
                    End::post("sys/leases/revoke", json!({ "lease_id": lease.id, "sync": false }))
                };

                self.found.holdings.push(Holding {
                    expires,
                    detail: lease.error.clone(),
                    ..Holding::new(&kind, lease.path(), end)
                });
            }

            after = next;
            if after.is_none() {
                return Ok(());
            }
        }
    }

    fn enrolment(&mut self, mount: &Mount, enrolment: Enrolment) {
        let Enrolment { noun, path, revocation, origins, created } = enrolment;
        let path = format!("{}{path}", mount.path);
        let shared = origins.last().map(|id| SharedItem::credential(*id, path.clone(), &origins, created));
        if self.block.covers(&origins, created) {
            let method = if revocation.is_some() { Method::POST } else { Method::DELETE };
            let end = End::Request(method, path.clone(), revocation.unwrap_or_default());
            self.found.holdings.push(Holding { is_shared: true, shared, ..Holding::new(noun, &path, end) });
        } else if self.whole.covers(&origins, created) {
            self.found.holdings.push(Holding { shared, ..Holding::new(noun, &path, End::Spared) });
        }
    }

    async fn certificates(&mut self, mount: &Mount) -> Result<(), Refusal> {
        let (worker, Some(declared)) = (self.worker, Certificates::of(mount)) else { return Ok(()) };

        // Validity is backdated, so after a lift only the certificates that were found before count.
        let known: HashSet<&str> = self.record.lists.items.iter().map(|item| item.name.as_str()).collect();

        // The clock may be ahead, so those that look expired are revoked too, after the others.
        let mut found = certificates::of_principal(worker, self.record, declared, mount.id, None).await?;
        found.sort_by_key(|it| it.not_after <= self.now);

        // An expired certificate does not reopen a finished containment, such as one of an earlier release.
        let is_containing = self.record.progress.is_containing || self.record.progress.blocked_at.is_none();
        let items = self.record.lists.items.iter();
        let unsettled: HashSet<&str> = items
            .filter(|item| !matches!(item.state, ItemState::Ended | ItemState::Irrevocable))
            .map(|item| item.name.as_str())
            .collect();

        for certificate in found {
            let subject = certificate.names.first().map_or("", String::as_str);
            let name = format!("{subject} ({}{})", mount.path, certificate.serial);
            let expires = certificate.may_outlast_revocation().then_some(certificate.not_after);
            let is_due = !certificate.is_revoked && (is_containing || unsettled.contains(name.as_str()));
            if !is_due && !certificate.is_live(self.now) {
                continue;
            }

            let expires = expires.filter(|end| *end > self.now);
            let request = (declared.revocation)(mount, &certificate);

            // No step follows a finished containment, so an SSH certificate that it had to leave is not pending.
            let was_left = !is_due && expires.is_some() && known.contains(name.as_str());
            let end =
                if !certificate.is_revoked && !was_left { End::post(request.path, request.body) } else { End::Expiry };
            let detail = certificate
                .is_revoked
                .then(|| "it is revoked, but works on machines without the current revocation list".to_owned());
            let is_shared = certificate.kind != keyward_core::pipeline::certificates::Kind::User;
            let can_be_kept =
                !certificate.is_revoked && is_shared && !self.leased.contains(&certificate.serial.replace(':', ""));

            let shared = can_be_kept.then(|| SharedItem::certificate(&certificate));
            if self.block.issued_before.is_none() || known.contains(name.as_str()) {
                self.found.holdings.push(Holding {
                    is_shared,
                    expires,
                    detail,
                    shared,
                    ..Holding::new("certificate", &name, end)
                });
            }
        }

        Ok(())
    }

    fn requests(&mut self) -> Result<(), Refusal> {
        for kind in keyward_approvals::kind::installed(&self.worker.app) {
            let mut open = (kind.open)(self.worker)?;
            open.retain(|request| self.covers(&request.by.origins(), request.created));
            open.dedup_by(|one, other| one.id == other.id);

            for request in open {
                let reason = format!("incident {}", self.record.summary.id);
                let (noun, end) = if request.is_window {
                    let comment = Comment { comment: Some(reason), reason: None };
                    ("break-glass window", End::call(&CLOSE_EMERGENCY_ACCESS.at([&request.id], &comment).request))
                } else {
                    let answer = Answer { reason, ..Answer::default() };
                    ("pending approval", End::call(&REJECT_REQUEST.at([&request.id], &answer).request))
                };
                self.found.holdings.push(Holding::new(noun, &request.id, end));
            }
        }
        Ok(())
    }

    /// Finds the settings that apply in the principal's name.
    async fn settings(&mut self) -> Result<(), Refusal> {
        let tables = self.worker.tables()?;
        let block = self.block;
        let is_theirs =
            |author: &Author| Ok(block.covers(&author.origins(&tables.mounts), author.issued()).then_some(()));

        for setting in settings::find(self.worker, &is_theirs).await? {
            let name = setting.name();
            let kind = if setting.kind == SettingKind::Schedule { SCHEDULE } else { EGRESS_LIST };
            let is_shared = self.record.progress.successor.is_none();
            let end = if is_shared { End::Block } else { End::HandOver(setting.kind, setting.mount, setting.path) };

            let shared = Some(SharedItem::setting(setting.kind, &name));
            let detail = (is_shared && self.record.summary.kind == Kind::Offboarding).then(|| NO_AUTHOR.to_owned());
            self.found.holdings.push(Holding { is_shared, detail, shared, ..Holding::new(kind, &name, end) });
        }

        Ok(())
    }
}
