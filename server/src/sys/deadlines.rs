//! `sys/deadlines`: the credentials and entries whose end stops a program. The metrics cannot name them.
//!
//! A search collects what ends soon, such as tokens, secret ids, access entries and client certificates, in one `Group`
//! per kind. A caller sees the names in a group only with the right that lists them elsewhere. The metrics learn only
//! whether anything is due, from the cached result of the last search.

mod own;

use keyward_api::deadlines::{DueCredential, DueCredentials, warning_s};
use keyward_api::routes::reports::LIST_DEADLINES;
use keyward_api::verdict::Gap;
use keyward_core::audit::origins::{OriginFilter, of_all_epochs};
use keyward_core::error::Refusal;
use keyward_core::identity::origins;
use keyward_core::identity::subjects::records::Alias;
use keyward_core::identity::subjects::rows::ALIASES;
use keyward_core::identity::token::{Token, expired};
use keyward_core::pipeline::context::Context;
use keyward_core::pipeline::declared::respond;
use keyward_core::pipeline::endpoint::{Endpoint, Handler, SYS_READ};
use keyward_core::rows::{Applied, RowWalk, decode};
use keyward_core::runtime::app::App;
use keyward_core::runtime::job::{JOB_INTERVAL, Job, RunsOn, repeat};
use keyward_core::runtime::state::NodeState;
use keyward_core::runtime::worker::Worker;
use keyward_model::text::quoted;
use keyward_model::{OrderBy as _, Table, Timestamp};
use keyward_state::draft::open;
use keyward_usage::{Callers, Query, Subject, Subjects};
use keyward_wire::response::ApiResponse;
use parking_lot::{Mutex, MutexGuard};

/// The seconds for which the metrics reuse a result, since a search reads all tokens and secret ids.
const REUSE_S: u64 = 600;
/// The fewest documents of rules, which include access entries, for which a quick request reuses it too.
const QUICK_DOCUMENTS_MIN: usize = 1000;
/// The seconds after a start in which the job leaves the processor to the first requests.
const START_DELAY_S: i64 = 5;

/// Keeps the search of a large installation recent, and with it the groups of tokens, even if nobody reads the metrics.
pub(crate) const JOB: Job = Job {
    name: "deadlines",
    run: |worker, stop| {
        Box::pin(repeat(worker, stop, "deadlines", (RunsOn::EveryNode, JOB_INTERVAL), refresh_if_large))
    },
};
/// The most tokens of one search for which all members are asked about reads. Further ones count as in use.
const USAGE_QUERIES_MAX: usize = 32;
const AS_ADMINISTRATOR: &str = "keyward doctor    # as an administrator";

/// The endpoint, below `sys/`.
pub static ENDPOINTS: &[Endpoint] = &[Endpoint {
    name: "sys.deadlines",
    handler: Handler::Async(|context, _| Box::pin(read(context))),
    ..SYS_READ.serving(&LIST_DEADLINES)
}];

/// Items of one kind, and the right that lists their names elsewhere.
struct Group {
    capability: &'static str,
    path: String,
    items: Vec<DueCredential>,
    gaps: Vec<Gap>,
}

impl Group {
    fn new(capability: &'static str, path: &str, items: Vec<DueCredential>) -> Self {
        Self { capability, path: path.to_owned(), items, gaps: Vec::new() }
    }
}

#[derive(Default)]
struct Cache(Mutex<LastSearch>);

#[derive(Default)]
struct LastSearch {
    started_s: i64,
    is_any_due: Option<bool>,
    /// Whether nothing was due or unknown.
    found_nothing: bool,
    /// The start of the search that gave that result.
    result_s: i64,
}

/// The result of the last search; `None` before the first.
pub(super) fn is_any_due(app: &App) -> Option<bool> {
    last_search(app).is_any_due
}

/// Searches again for the metrics, unless that was done recently.
pub(super) async fn refresh(worker: &Worker) {
    let now_s = worker.app.barrier.now().seconds();
    let is_recent = last_search(&worker.app).started_s.abs_diff(now_s) < REUSE_S;
    if is_recent || worker.app.barrier.is_sealed() {
        return;
    }

    if let Err(error) = search(worker).await {
        tracing::warn!(%error, "the deadline of credentials keeps its last value");
    }
}

async fn refresh_if_large(worker: &Worker) -> Result<(), Refusal> {
    if worker.app.barrier.now() >= worker.app.started.plus_seconds(START_DELAY_S) && is_large(worker) {
        refresh(worker).await;
    }
    Ok(())
}

fn is_large(worker: &Worker) -> bool {
    worker.tables().is_ok_and(|tables| tables.rules.documents.len() >= QUICK_DOCUMENTS_MIN)
}

async fn read(context: &Context<'_>) -> Result<ApiResponse, Refusal> {
    let survey_age_s = if context.input(&LIST_DEADLINES)?.quick { reusable_age_s(context.worker) } else { None };
    let groups = if survey_age_s.is_some() { Vec::new() } else { search(context.worker).await? };

    let mut due = Vec::new();
    let mut unknown = Vec::new();
    for Group { capability, path, items, gaps } in groups {
        let may_see = context.rights()?.capabilities(&path).iter().any(|held| [capability, "root"].contains(held));
        for mut item in items {
            if !may_see {
                item.subject = "a credential or entry that you may not list".to_owned();
                item.fix = AS_ADMINISTRATOR.to_owned();
            }
            due.push(item);
        }

        let hidden = || Gap::new("the end of a credential that you may not list is unknown", AS_ADMINISTRATOR);
        unknown.extend(gaps.into_iter().map(|gap| if may_see { gap } else { hidden() }));
    }

    due.order_by_key(|item| item.at_s);
    let rotations = Box::pin(keyward_rotation::waiting::list(context.authorizer()?)).await?;
    let mut stopped_schedules = Vec::new();
    if survey_age_s.is_none() {
        stopped_schedules = Box::pin(keyward_rotation::schedules::authors::stopped(context.authorizer()?)).await?;
    }

    let now_s = (!due.is_empty()).then(|| context.worker.app.barrier.effective_now().seconds());
    let has_outdated_access = survey_age_s.is_none() && keyward_team::has_outdated_access(context).await?;
    let found = DueCredentials { due, unknown, now_s, rotations, stopped_schedules, survey_age_s, has_outdated_access };
    respond(&LIST_DEADLINES, &found)
}

/// The age of the last search, if a quick request need not repeat it.
fn reusable_age_s(worker: &Worker) -> Option<u64> {
    let is_large = is_large(worker);
    let last = last_search(&worker.app);
    let age_s = last.result_s.abs_diff(worker.app.barrier.now().seconds());
    (is_large && last.found_nothing && age_s < 2 * REUSE_S).then_some(age_s)
}

async fn search(worker: &Worker) -> Result<Vec<Group>, Refusal> {
    let started_s = worker.app.barrier.now().seconds();
    last_search(&worker.app).started_s = started_s;

    let entries = keyward_team::deadlines::of_entries(worker).await?;
    let mut groups = vec![
        Group::new("read", "sys/authz/policies", entries),
        Group::new("sudo", "auth/token/accessors/", of_tokens(worker).await?),
        Group::new("sudo", "auth/token/accessors/", of_expired_tokens(worker).await?),
    ];

    let tables = worker.tables()?;
    for mount in tables.mounts.iter().filter(|mount| mount.is_auth() && mount.closed.is_none()) {
        let mut items = keyward_team::deadlines::of_secret_ids(worker, mount).await?;
        items.extend(own::of_reviewer(worker, mount)?);
        groups.push(Group::new("list", &format!("{}role/", mount.path), items));
    }

    if tables.mounts.iter().any(|mount| mount.type_name() == "cert") {
        let items = of_certificates(worker).await?;
        groups.push(Group::new("list", "identity/entity-alias/id/", items));
    }

    groups.extend(own::of_mounts(worker).await?);
    if worker.app.tenant().is_default() {
        groups.push(own::of_files(worker).await);
    }

    groups.retain(|group| !group.items.is_empty() || !group.gaps.is_empty());
    let mut last = last_search(&worker.app);
    last.result_s = started_s;
    last.is_any_due = Some(groups.iter().any(|group| !group.items.is_empty()));
    last.found_nothing = groups.is_empty();
    Ok(groups)
}

async fn of_tokens(worker: &Worker) -> Result<Vec<DueCredential>, Refusal> {
    let mut due = Vec::new();
    let mut queries_left = USAGE_QUERIES_MAX;

    for (session, end) in keyward_auth::token::deadlines::due(worker).await? {
        let token = &session.token;

        // A request at this node compiles the token's policies, even if it reads no secret.
        let is_active = token.renewed.is_some() || token.period_s > 0 || session.compiled.load().is_some();
        if !is_active && queries_left > 0 {
            let reads = keyward_usage::reads(worker, reads_of(worker, token)?).await?;
            // Each further query would wait for the missing member again.
            queries_left = if reads.coverage.missing.is_empty() { queries_left - 1 } else { 0 };
            if reads.rows.is_empty() && reads.coverage.warnings(token.created).is_empty() {
                continue;
            }
        }

        due.push(describe_token(token, end));
    }
    Ok(due)
}

/// The tokens that a program used until their warning had begun.
async fn of_expired_tokens(worker: &Worker) -> Result<Vec<DueCredential>, Refusal> {
    let tokens = expired::all(&mut Applied::of(worker)?)?;
    let mut due = Vec::new();
    let mut is_member_missing = false;

    for token in tokens {
        let Some(end) = token.expires else { continue };
        let is_active = token.renewed.is_some() || token.period_s > 0;
        if !is_active && !is_member_missing {
            let since = end.plus_seconds(-warning_s(end.seconds() - token.created.seconds()));
            let reads = keyward_usage::reads(worker, Query { since, ..reads_of(worker, &token)? }).await?;
            is_member_missing = !reads.coverage.missing.is_empty();
            if reads.rows.is_empty() && !is_member_missing {
                continue;
            }
        }

        let accessor = quoted(&token.accessor);
        let fix =
            format!("keyward token revoke -accessor {accessor}    # once its program has a new one, or is retired");
        due.push(DueCredential { fix, ..describe_token(&token, end) });
    }
    Ok(due)
}

fn reads_of(worker: &Worker, token: &Token) -> Result<Query, Refusal> {
    let any = of_all_epochs(&*worker.app.barrier.keyring()?, &[origins::of_accessor(&token.accessor)]);
    let callers = Callers {
        origins: OriginFilter { any, except: Vec::new() },
        names: vec![Subject::of_token(worker, token).name().to_owned()],
        is_credential: true,
        is_named: true,
    };
    Ok(Query { since: token.created, within: None, subjects: Subjects::Origins(callers) })
}

fn describe_token(token: &Token, end: Timestamp) -> DueCredential {
    let accessor = quoted(&token.accessor);
    let is_renewal_enough = token.period_s > 0 && token.explicit_max_ttl_s == 0 && token.expires == Some(end);
    let fix = if is_renewal_enough {
        format!("keyward token renew -accessor {accessor}")
    } else {
        format!(
            "keyward token lookup -accessor {accessor}    # give its program a new token or a machine, then revoke it"
        )
    };

    let subject = format!("the token `{}` with the policies {}", token.display_name, token.policies.join(", "));
    DueCredential { subject, at_s: end.seconds(), fix, is_untried: false }
}

async fn of_certificates(worker: &Worker) -> Result<Vec<DueCredential>, Refusal> {
    let now_s = worker.app.barrier.now().seconds();
    let mut aliases = RowWalk::<Alias>::new(worker, Table::Subjects, &ALIASES.0, |keys, row| {
        decode(open(keys, Table::Subjects, &row)?.body.expose())
    });

    let mut due = Vec::new();
    while let Some(alias) = aliases.next().await? {
        let Some((start_s, at_s)) = alias.validity_s else { continue };
        let is_due = at_s - now_s <= warning_s(at_s - start_s);
        if is_due && worker.identity_of(alias.entity)?.enabled {
            let id = alias.entity.to_uuid();
            let mut fix =
                format!("keyward read identity/entity/id/{id}    # let its program log in with a new certificate");
            if at_s <= now_s {
                fix += &format!("\nkeyward write identity/entity/id/{id} disabled=true    # if it is retired");
            }
            let subject = format!("the client certificate of {}", alias.place.name);
            due.push(DueCredential { subject, at_s, fix, is_untried: false });
        }
    }
    Ok(due)
}

fn last_search(app: &App) -> MutexGuard<'_, LastSearch> {
    app.state::<Cache>().0.lock()
}

impl NodeState for Cache {}
