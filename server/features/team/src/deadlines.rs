//! The secret ids and entries whose end will soon stop a machine, or has stopped it.
//!
//! Nothing here checks a right. Every function fails if the server is sealed, or a row cannot be read.

use keyward_api::deadlines::{CREDENTIAL_WARNING_S, DueCredential, warning_s};
use keyward_api::team::{Entry, Level};
use keyward_auth::approle::lifetime;
use keyward_core::error::Refusal;
use keyward_core::identity::subjects::{ancestors, rows as subjects};
use keyward_core::pipeline::names::{self, Kind, Login, Party};
use keyward_core::pipeline::subject::auth_mount_name;
use keyward_core::rows::Applied;
use keyward_core::runtime::worker::Worker;
use keyward_core::tables::mounts::Mount;
use keyward_model::secret_uri::covers;
use keyward_model::text::quoted;
use keyward_model::{Id, Timestamp};
use keyward_usage::{Denials, Query, Subjects, Target};

use crate::access::rule;
use crate::{machines, members};

/// The denials in the whole cluster. They are fetched once, and only if something has ended.
#[derive(Default)]
struct Refusals(Option<Vec<Denials>>);

/// One item for each role of the mount whose programs use a secret id that is due.
pub async fn of_secret_ids(worker: &Worker, mount: &Mount) -> Result<Vec<DueCredential>, Refusal> {
    let mut due = Vec::new();
    let mut refusals = Refusals::default();
    if mount.type_name() == "approle"
        && let Some(accounts) = names::accounts(mount)
    {
        for role in (accounts.names)(worker, mount)? {
            due.extend(of_role(worker, mount, &role, &mut refusals).await?);
            tokio::task::yield_now().await;
        }
    }
    Ok(due)
}

/// The entries that are due, and that a machine needs.
pub async fn of_entries(worker: &Worker) -> Result<Vec<DueCredential>, Refusal> {
    let soon = worker.app.barrier.effective_now().plus_seconds(CREDENTIAL_WARNING_S);
    let mut ending = rule::entries(worker, &rule::Selection::Ending).await?.entries;
    ending.retain(|entry| end_of(entry) <= soon);
    if ending.is_empty() {
        return Ok(Vec::new());
    }

    let paths = ending.iter().map(|entry| entry.path.clone()).collect();
    let related = rule::entries(worker, &rule::Selection::Paths(paths)).await?.entries;
    let mut due = Vec::new();
    let mut refusals = Refusals::default();
    for entry in &ending {
        tokio::task::yield_now().await;
        let machines = machines_that_need(worker, entry, &related).await?;
        if machines.is_empty() {
            continue;
        }

        let words = format!("{} {} {}", quoted(&entry.who), entry.level.name(), quoted(&entry.path));
        let mut fix = format!("keyward access allow {words} -until=90d    # unless it should end");
        let mut is_untried = false;
        if entry.expired {
            fix += &format!("\nkeyward access remove {words}    # if it should");
            let logins: Vec<_> = machines.iter().flat_map(|machine| &machine.logins).map(Login::name).collect();
            let denials = refusals.of(worker, &logins, end_of(entry)).await?;
            is_untried = !denials.iter().any(|denial| may_concern(denial, &entry.path));
        }

        let subject = format!("the entry `{words}`");
        due.push(DueCredential { subject, at_s: end_of(entry).seconds(), fix, is_untried });
    }
    Ok(due)
}

/// Whether a denied request may have been for something at `path`.
fn may_concern(denial: &Denials, path: &str) -> bool {
    match &denial.target {
        Target::Secret(name) => covers(path, &[name.mount_path(), name.path()].concat()),
        // Without any right in a mount, a client fails at the lookup of that mount, which is counted without a path.
        Target::Route(route) => &**route == "system" && &*denial.action == "lookup",
        Target::Others => true,
    }
}

async fn of_role(
    worker: &Worker,
    mount: &Mount,
    role: &str,
    refusals: &mut Refusals,
) -> Result<Option<DueCredential>, Refusal> {
    let Some(summary) = lifetime::summary(worker, mount, role)? else { return Ok(None) };
    let now = worker.app.barrier.effective_now();
    // An ended secret id is deleted, and the time of its end with it.
    let ended = summary.has_stopped.then_some(lifetime::Stop { at: now, lifetime_s: 0, is_replaced: false });
    let Some(stop) = summary.next_stop.or(ended) else { return Ok(None) };

    let login = format!("{} role {role}", auth_mount_name(mount));
    let Some(party) = names::find(worker, &login)?.pop() else { return Ok(None) };

    // A program may replace the secret ids of a role that was written by hand, and does so later than a person would.
    let needs_person = stop.is_replaced || machines::was_added(worker, &party)?;
    let ahead_s = if needs_person { CREDENTIAL_WARNING_S } else { warning_s(stop.lifetime_s) };
    let is_due = stop.at <= now.plus_seconds(ahead_s);
    let is_between_runs = summary.has_stopped && !needs_person && !summary.has_long_ttl;
    if !is_due || is_between_runs || members::describe(worker, &party)?.blocked {
        return Ok(None);
    }

    let is_unique = members::resolve(worker, Kind::Machine, &party.name).is_ok_and(|found| found.id == party.id);
    let name = if is_unique { &party.name } else { &login };
    let rotate = format!("keyward machine rotate {}", quoted(name));
    let mut fix = if stop.is_replaced {
        format!("{rotate}    # only if its new secret id is lost; otherwise deploy that one")
    } else if needs_person {
        // Without a new end, the next secret id would keep the one that is due.
        let end = if summary.own_end.is_some() { " -until=90d" } else { "" };
        format!("{rotate}{end}    # and deploy the new secret id")
    } else {
        format!("keyward write -f {}    # and deploy it", quoted(&format!("{}role/{role}/secret-id", mount.path)))
    };
    if summary.has_stopped {
        fix += &format!("\nkeyward machine remove {}    # if it is retired", quoted(name));
    }

    // Without a TTL in the role, somebody chose this end. Its time is gone with the secret id, so recent logins count.
    let mut is_untried = false;
    if summary.has_stopped && !summary.has_long_ttl {
        let denials =
            refusals.of(worker, std::slice::from_ref(&login), now.plus_seconds(-CREDENTIAL_WARNING_S)).await?;
        is_untried = !denials.iter().any(|denial| &*denial.action == "login");
    }

    let noun = if stop.is_replaced { "old secret id" } else { "secret id" };
    Ok(Some(DueCredential { subject: format!("the {noun} of {name}"), at_s: stop.at.seconds(), fix, is_untried }))
}

/// The machines to which the entry applies, and no other entry gives the same for longer. Before its end, only the first.
async fn machines_that_need(worker: &Worker, entry: &Entry, all: &[Entry]) -> Result<Vec<Party>, Refusal> {
    let Some(holder) = holder_of(entry) else { return Ok(Vec::new()) };
    let outlasts = |other: &&Entry| {
        let has_level = other.level == entry.level
            || matches!((other.level, entry.level), (Level::Write | Level::Read, Level::Read | Level::Names));
        let has_purposes = other.purposes.is_empty() || other.purposes == entry.purposes;
        has_level && has_purposes && covers(&other.path, &entry.path) && end_of(other) > end_of(entry)
    };
    let longer_holders: Vec<_> = all.iter().filter(outlasts).filter_map(holder_of).collect();

    let members_of = |kind: Id, group: Id| subjects::members(&mut Applied::of(worker)?, kind, group);
    let subgroups = ancestors::all(holder, |group| members_of(subjects::GROUP_MEMBERS, group))?;
    let mut ids = vec![holder];
    for group in subgroups.into_iter().chain([holder]) {
        ids.extend(members_of(subjects::ENTITY_MEMBERS, group)?);
    }

    let mut machines = Vec::new();
    for id in ids {
        tokio::task::coop::consume_budget().await;
        let Some(machine) = names::of_id(worker, id)?.filter(|party| party.kind == Kind::Machine) else { continue };
        let keeps_access = worker.identity_of(id)?.ids.iter().any(|own| longer_holders.contains(own));
        if !keeps_access && !members::describe(worker, &machine)?.blocked {
            machines.push(machine);
            if !entry.expired {
                break;
            }
        }
    }
    Ok(machines)
}

impl Refusals {
    /// The denials of these logins that have occurred since a time.
    async fn of(&mut self, worker: &Worker, logins: &[String], since: Timestamp) -> Result<Vec<&Denials>, Refusal> {
        if self.0.is_none() {
            let query = Query { since: Timestamp(0), within: None, subjects: Subjects::None };
            self.0 = Some(keyward_usage::denials(worker, query).await?.rows);
        }

        let is_wanted = |it: &&Denials| it.last_denied >= since && logins.iter().any(|login| **login == *it.subject);
        Ok(self.0.iter().flatten().filter(is_wanted).collect())
    }
}

fn holder_of(entry: &Entry) -> Option<Id> {
    Id::from_uuid(entry.principal.strip_prefix("id:")?)
}

fn end_of(entry: &Entry) -> Timestamp {
    entry.until.as_deref().and_then(Timestamp::parse_rfc3339).unwrap_or(Timestamp::MAX)
}
