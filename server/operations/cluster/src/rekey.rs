//! `sys/rekey` and `sys/seals`: replaces a seal's keys, changes its kind, adds a seal or removes one.
//!
//! Every change is one ceremony: `init` describes the change, `update` accepts the keys of an existing seal, and
//! `verify` checks the new shares. Each step also requires a token. Vault's routes respond without an envelope;
//! OpenBao's under `sys/rotate` wrap the response in `data`.

mod begin;
pub mod state;

mod steps;

use std::sync::Arc;

use keyward_api::Nullable;
use keyward_api::routes::cluster::LIST_SEALS;
use keyward_api::seals::{self as api, EarlierKey, Probe, RekeyStatus, SealInfo};
use keyward_core::error::Refusal;
use keyward_core::identity::scopes::Scope::SysOperate;
use keyward_core::pipeline::context::Context;
use keyward_core::pipeline::credential;
use keyward_core::pipeline::declared::respond;
use keyward_core::pipeline::endpoint::{AuditSpec, Effect, Endpoint, Handler, Safeguard, ScopeRule};
use keyward_model::{Id, SecretBytes};
use keyward_node::key_file;
use keyward_peers::rows;
use keyward_policy::Operation::{self, Delete, Read, Update};
use keyward_state::seal::{self, SealName, Seals};
use keyward_wire::fields::Field;
use keyward_wire::response::ApiResponse;
use serde_json::{Value, json};

pub(crate) use self::begin::new_passphrase;
pub(crate) use self::steps::verify_keys;
use crate::key_services::members::{OwnProbe, shown};
use crate::rekey::state::{Rekey, RekeyCeremony};
use crate::{key_services, replicas, seal_keys};

/// The rekey and seal endpoints.
pub static ENDPOINTS: &[Endpoint] = &[
    Endpoint {
        name: "sys.seals",
        is_essential: true,
        scopes: ScopeRule::AnyOf(&[SysOperate]),
        audit: AuditSpec::system("seal"),
        handler: Handler::Async(|context, _| Box::pin(list(context))),
        ..Endpoint::READ.serving(&LIST_SEALS)
    },
    first_step("sys.rekey.init", "rekey/init"),
    step("sys.rekey.update", "rekey/update", &[Update]),
    step("sys.rekey.verify", "rekey/verify", ALL),
    step("sys.rekey.backup", "rekey/backup", &[Read, Delete]),
    first_step("sys.rekey-recovery.init", "rekey-recovery-key/init"),
    step("sys.rekey-recovery.update", "rekey-recovery-key/update", &[Update]),
    step("sys.rekey-recovery.verify", "rekey-recovery-key/verify", ALL),
    step("sys.rekey-recovery.backup", "rekey/recovery-key-backup", &[Read, Delete]),
    first_step("sys.rotate-root.init", "rotate/root/init"),
    step("sys.rotate-root.update", "rotate/root/update", &[Update]),
    step("sys.rotate-root.verify", "rotate/root/verify", ALL),
    first_step("sys.rotate-recovery.init", "rotate/recovery/init"),
    step("sys.rotate-recovery.update", "rotate/recovery/update", &[Update]),
    step("sys.rotate-recovery.verify", "rotate/recovery/verify", ALL),
];

const ALL: &[Operation] = &[Read, Update, Delete];

const BEGIN_FIELDS: &[Field] = &[
    Field::group(seal_keys::SHARE_FIELDS),
    Field::text("seal"),
    Field::text("remove"),
    Field::text("with"),
    Field::text("node"),
    Field::bool("check").restricts(),
    Field::bool("require_verification"),
    seal_keys::pgp(Field::bool("backup")),
    Field::text("nonce").harmless("a cancellation needs only the right to this path"),
];

const fn first_step(name: &'static str, at: &'static str) -> Endpoint {
    Endpoint { fields: BEGIN_FIELDS, ..step(name, at, ALL) }
}

const fn step(name: &'static str, at: &'static str, verbs: &'static [Operation]) -> Endpoint {
    let handle = Handler::Async(|context, _| Box::pin(handle_request(context)));
    Endpoint {
        name,
        pattern: at,
        verbs,
        fields: seal_keys::KEY_FIELDS,
        effect: Effect::Widens(Safeguard::KeyShares),
        credential: Some(&credential::KEY_SHARE),
        audit: AuditSpec::config("rekey"),
        handler: handle,
        ..Endpoint::WRITE
    }
}

async fn handle_request(context: &Context<'_>) -> Result<ApiResponse, Refusal> {
    let app = &context.worker.app;
    let operation = context.request.operation;
    let (route, step) = context.relative_path().rsplit_once('/').unwrap_or_default();
    let recovery = route.contains("recovery");
    if operation == Read {
        context.update_audit(|audit_context| audit_context.kind = keyward_model::event::EventKind::SysRead);
    }

    let mut locked = app.state::<RekeyCeremony>().lock(&app.barrier).await;
    if locked.is_some() && (step, operation) == ("init", Update) {
        return Err(Refusal::malformed("rekey already in progress"));
    }

    // A policy that grants only the routes for recovery shares gives no access to another change.
    let hidden = recovery && locked.as_ref().is_some_and(|rekey| rekey.change.set != Some(SealName::Recovery));
    let mut none = None;
    let current = if hidden { &mut none } else { &mut *locked };

    let seals = Seals::load(context.reader())?;
    let was_started = current.is_some();
    let body = match (step, operation) {
        ("init", Read) => status(&seals, current.as_ref(), recovery),
        ("init", Update) if !recovery && let Some(name) = begin::checked_service(context)? => {
            key_services::members::check(context.worker, seals.require(name)?, context.keys()?.domain()).await?;
            let keyward_change = Some(format!("check seal {name}"));
            json!(RekeyStatus { complete: true, keyward_change, ..RekeyStatus::default() })
        }
        ("init", Update) => {
            *current = Some(begin::begin(context, &seals, recovery).await?);
            status(&seals, current.as_ref(), recovery)
        }
        ("init", _) => {
            *current = None;
            return Ok(ApiResponse::no_content());
        }
        ("update", _) => match steps::authorise(context, &seals, current).await? {
            Some(done) => done,
            None => status(&seals, current.as_ref(), recovery),
        },
        ("verify", _) => steps::verify(context, current).await?,
        // Vault backs up only PGP-encrypted shares, which are not supported.
        (_, Read) => return Err(Refusal::malformed("no backed-up keys found")),
        _ => return Ok(ApiResponse::no_content()),
    };

    if was_started && current.is_none() {
        // After a crash of all nodes, one must start with the new seals: no sealed node leads. A failure stops the node,
        // but the response is still sent, as it may hold new shares.
        let app = Arc::clone(app);
        seal_keys::blocking(move || seal_keys::make_durable(&app)).await.ok();
    }
    Ok(if route.starts_with("rotate/") { ApiResponse::data(&body) } else { ApiResponse::bare(200, &body) })
}

fn status(seals: &Seals, rekey: Option<&Rekey>, recovery: bool) -> Value {
    let set = if recovery { SealName::Recovery } else { SealName::Shamir };
    let with = rekey.map(|rekey| rekey.change.with).or_else(|| begin::authority(seals, Some(set), None));
    let (shares, threshold) = rekey.and_then(|rekey| rekey.shape).unwrap_or_default();

    let mut body = json!({
        "nonce": rekey.map_or("", |rekey| &rekey.nonce),
        "started": rekey.is_some(),
        "t": threshold,
        "n": shares,
        "progress": rekey.filter(|rekey| rekey.verification.is_none()).map_or(0, |rekey| rekey.keys.len()),
        "required": with.and_then(|name| seals.get(name)).map_or(0, |record| record.threshold),
        "pgp_fingerprints": null,
        "backup": false,
        "verification_required": rekey.is_some_and(|rekey| rekey.change.verified),
    });
    if let Some(rekey) = rekey {
        let own = RekeyStatus {
            keyward_change: Some(rekey.change.to_string()),
            keyward_key: Some(rekey.change.with.key().to_owned()),
            verification_nonce: rekey.verification.clone(),
            keyward_seal: rekey.change.set.map(|name| name.as_str().to_owned()),
            ..RekeyStatus::default()
        };
        // A change that gives no seal new keys has null here.
        body["keyward_seal"] = Value::Null;
        seal_keys::add_members(&mut body, &own);
    }

    body
}

async fn list(context: &Context<'_>) -> Result<ApiResponse, Refusal> {
    let seals = Seals::load(context.reader())?;
    let mut listed = Vec::new();
    for name in seals.names() {
        let record = seals.require(name)?;
        let mut seal = SealInfo {
            name: Some(name.as_str().to_owned()),
            shares: Some(record.shares.into()),
            threshold: Some(record.threshold.into()),
            retiring: Some(seals.is_retiring(name)),
            ..SealInfo::default()
        };
        if let Some(encrypted) = &record.service {
            let earlier = encrypted.earlier.iter();
            seal.key = Nullable::Present(Some(encrypted.key.clone()));
            seal.earlier_keys =
                earlier.map(|(key, until)| EarlierKey { key: key.clone(), until: until.rfc3339() }).collect();
            seal.probes = key_services::members::probes(context.worker, name).await?;
        }

        listed.push(seal);
    }

    let pending = members(context)?.into_iter().filter(|(id, _)| seals.awaits(*id)).map(|(_, name)| name);
    let mut all = api::Seals {
        seals: listed,
        replica_seals: Vec::new(),
        pending_key_files: pending.collect(),
        wrong_key_file: has_wrong_key_file(context, &seals)?.then(|| context.worker.app.cluster.name().to_owned()),
    };

    for (_, row, report) in replicas::reports(context.worker).await?.into_iter().filter(|(_, row, _)| row.has_own_seal)
    {
        let OwnProbe { service, key, time, identity, error, warnings } =
            report.and_then(|report| report.own_seal).unwrap_or_default();
        all.replica_seals.push(SealInfo {
            name: service.map(|name| name.as_str().to_owned()),
            key: Nullable::Present(key),
            probes: vec![Probe { node: Some(row.name), time, identity, error, warnings: shown(warnings) }],
            ..SealInfo::default()
        });
    }
    respond(&LIST_SEALS, &all)
}

/// Whether this node's key file holds a key that would be rejected at the next start.
fn has_wrong_key_file(context: &Context<'_>, seals: &Seals) -> Result<bool, Refusal> {
    let app = &context.worker.app;
    let domain = context.keys()?.domain();
    let mut own = seal::records(context.reader())?;
    own.retain(|record| record.opens_at_start(app.cluster.node()));
    if own.is_empty() || seals.awaits(app.cluster.node()) {
        return Ok(false);
    }
    let Ok(Some(key)) = key_file::read(&app.config.key_file()) else { return Ok(false) };
    let keys = [SecretBytes::new(key.expose().to_vec())];
    Ok(own.iter().all(|record| record.unlock(domain, &keys).is_err()))
}

/// Id and name of each member that depends on the cluster's seals.
fn members(context: &Context<'_>) -> Result<Vec<(Id, String)>, Refusal> {
    let cluster = &context.worker.app.cluster;
    let rows = rows::nodes(context.reader())?.into_iter().filter(|(_, row)| !row.has_own_seal);
    let members: Vec<_> = rows.map(|(_, row)| (row.node, row.name)).collect();
    Ok(if members.is_empty() { vec![(cluster.node(), cluster.name().to_owned())] } else { members })
}

pub(crate) fn new_nonce(context: &Context<'_>) -> String {
    Id::random(context.worker.app.barrier.entropy()).to_uuid()
}
