//! Reports about one secret: `sys/readers/<mount>/<path>`, who has read which version, and `sys/erasure/<mount>/<path>`.
//! Policies and rules see each as a read of the secret's metadata.

use std::collections::BTreeSet;
use std::sync::Arc;

use keyward_api::readers::{SecretReaders, VersionReader};
use keyward_api::routes::backups::GET_ERASURE;
use keyward_api::routes::secrets::LIST_READERS;
use keyward_backup::destructions::erasure;
use keyward_cedar::Action;
use keyward_core::audit::record::AuditContext;
use keyward_core::authorization::secret::{Change, Read, ReadMetadata};
use keyward_core::error::Refusal;
use keyward_core::identity::scopes::Scope::SecretsReadMetadata;
use keyward_core::metrics::RouteFamily;
use keyward_core::pipeline::context::Context;
use keyward_core::pipeline::declared::respond;
use keyward_core::pipeline::endpoint::{AuditSpec, Call, Endpoint, Handler, RunsOn, ScopeRule};
use keyward_core::pipeline::pep::acl_verdict;
use keyward_core::request::{Reply, Request};
use keyward_core::runtime::worker::Worker;
use keyward_core::tables::mounts::Mount;
use keyward_model::event::EventKind;
use keyward_model::{Id, Timestamp};
use keyward_policy::{Operation, Parameters};
use keyward_secrets::store::{SecretStore, canonical};
use keyward_usage::holders::Holders;
use keyward_usage::{DEPENDENCE_DAYS, Readers, is_other_program, show_holder};
use keyward_wire::fields::Params;
use keyward_wire::response::ApiResponse;
use serde_json::Value;

/// The endpoints.
pub static ENDPOINTS: &[Endpoint] = &[
    Endpoint {
        name: "sys.readers",
        scopes: ScopeRule::AnyOf(&[SecretsReadMetadata]),
        family: Some(RouteFamily::Reports),
        audit: AUDIT,
        handler: Handler::Call(|worker, request, _, audit| parse(worker, request, Report::Readers, audit)),
        ..Endpoint::READ.serving(&LIST_READERS)
    },
    Endpoint {
        name: "sys.erasure",
        scopes: ScopeRule::AnyOf(&[SecretsReadMetadata]),
        runs_on: RunsOn::PreferLeader,
        never_stale: true,
        audit: AUDIT,
        handler: Handler::Call(|worker, request, _, audit| parse(worker, request, Report::Erasure, audit)),
        ..Endpoint::READ.serving(&GET_ERASURE)
    },
];
const AUDIT: AuditSpec = AuditSpec::new(EventKind::MetadataRead, "read_metadata", "kv2");

#[derive(Clone, Copy)]
enum Report {
    Readers,
    Erasure,
}

struct ReportCall {
    report: Report,
    mount: Arc<Mount>,
    secret_path: String,
    acl_path: String,
}

/// The equivalent request has no parameters, so a policy that requires one denies it.
struct NoParameters;

fn parse(
    worker: &Worker,
    request: &Request,
    report: Report,
    audit: &mut AuditContext,
) -> Result<Box<dyn Call>, Refusal> {
    let tables = worker.tables()?;
    let (name, accepts): (_, fn(&Mount) -> bool) = match report {
        Report::Readers => (LIST_READERS.captures(&request.path), Mount::has_uris),
        // The report itself explains which mounts it covers.
        Report::Erasure => (GET_ERASURE.captures(&request.path), Mount::has_secrets),
    };
    let named = name.and_then(|[name]| tables.mounts.resolve(name));

    // No policy has been checked yet, so the error must not tell which mounts exist.
    let named = named.filter(|(mount, path)| accepts(mount) && !path.is_empty() && canonical(path).is_ok());
    let (mount, path) = named.ok_or(Refusal::Denied)?;
    audit.set_secret(mount.references(&*worker.app.barrier.keyring()?, path, None));
    audit.provider = mount.provider_name();
    let acl_path = format!("{}{}{path}", mount.path, if mount.has_uris() { "metadata/" } else { "" });
    Ok(Box::new(ReportCall { report, mount: Arc::clone(mount), secret_path: path.to_owned(), acl_path }))
}

async fn read(context: &Context<'_>) -> Result<ApiResponse, Refusal> {
    let (readers, held) = SecretStore::readers(&context.authorization::<ReadMetadata>()?).await?;
    let mut report = render(readers, held, context.worker.app.barrier.now());
    report.programs = Some(programs(context, &report)?);
    respond(&LIST_READERS, &report)
}

fn programs(context: &Context<'_>, report: &SecretReaders) -> Result<Vec<String>, Refusal> {
    let is_recent = |reader: &&VersionReader| reader.seconds_ago <= DEPENDENCE_DAYS.unsigned_abs() * 86_400;
    let readers = report.readers.iter().filter(is_recent).map(|reader| &reader.subject);
    let subjects: BTreeSet<_> = readers.chain(report.holders.iter().map(|holder| &holder.subject)).collect();

    let mut programs = Vec::new();
    for subject in subjects {
        if is_other_program(context.worker, context.session()?, subject)? {
            programs.push(subject.clone());
        }
    }
    Ok(programs)
}

/// The report names members and backups, so the caller also needs the right to its own path.
async fn read_erasure(context: &Context<'_>) -> Result<ApiResponse, Refusal> {
    let is_allowed = acl_verdict(&context.rights()?, context.request, context.params, Operation::Read).allowed;
    if !is_allowed {
        return Err(Refusal::Forbidden("permission denied: the token also needs `read` on this path".into()));
    }
    erasure::read(context).await
}

fn render(found: Readers, held: Holders, now: Timestamp) -> SecretReaders {
    let gaps = held.with_gaps(found.gaps_since(Timestamp(0)));
    let readers = found.readers.into_iter().map(|reader| VersionReader {
        version: reader.version.number,
        subject: reader.subject,
        reads: reader.reads,
        last_read: reader.last_read.rfc3339(),
        seconds_ago: u64::try_from(now.seconds() - reader.last_read.seconds()).unwrap_or(0),
    });

    SecretReaders {
        readers: readers.collect(),
        holders: held.holders.into_iter().map(|holder| show_holder(holder, now)).collect(),
        programs: None,
        incomplete: !gaps.is_empty(),
        gaps,
        missing_nodes: found.missing.into_iter().map(|node| node.name).collect(),
        lost_until: found.lost_until.map(Timestamp::rfc3339),
    }
}

impl Call for ReportCall {
    fn path(&self) -> &str {
        &self.acl_path
    }

    fn operation(&self) -> Operation {
        Operation::Read
    }

    fn action(&self) -> Action {
        Action::ReadMetadata
    }

    fn secret(&self) -> (&str, Option<Id>) {
        (&self.secret_path, None)
    }

    fn read(&self) -> Option<Read> {
        None
    }

    fn change(&self, _: &Params<'_>) -> Option<Change> {
        None
    }

    fn mount(&self) -> Option<&Arc<Mount>> {
        Some(&self.mount)
    }

    fn parameters<'a>(&'a self, _: &'a Params<'a>) -> Box<dyn Parameters + 'a> {
        Box::new(NoParameters)
    }

    fn execute<'a>(&'a self, context: &'a Context<'a>) -> Reply<'a> {
        match self.report {
            Report::Readers => Box::pin(read(context)),
            Report::Erasure => Box::pin(read_erasure(context)),
        }
    }
}

impl Parameters for NoParameters {
    fn each(&self, _: &mut dyn FnMut(&str, &Value) -> bool) {}
}
