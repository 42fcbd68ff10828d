//! `sys/storage/raft`: cluster membership in the format that Vault's tools and dashboards expect.

use std::collections::BTreeMap;

use keyward_core::error::Refusal;
use keyward_core::identity::scopes::Scope::SysOperate;
use keyward_core::pipeline::context::Context;
use keyward_core::pipeline::endpoint::{AuditSpec, Effect, Endpoint, Handler, RunsOn, ScopeRule};
use keyward_model::{OrderBy as _, build};
use keyward_peers::rows;
use keyward_raft::{Member, Role};
use keyward_wire::duration;
use keyward_wire::fields::Field;
use keyward_wire::response::ApiResponse;
use serde_json::{Map, Value, json};

use super::{MEMBER, number, remove};
use crate::health::cluster::{ClusterHealth, member_name};

/// The `sys/storage/raft` endpoints.
pub static ENDPOINTS: &[Endpoint] = &[
    Endpoint {
        name: "sys.raft.configuration",
        pattern: "storage/raft/configuration",
        handler: Handler::Sync(configuration),
        ..READ
    },
    Endpoint {
        name: "sys.raft.autopilot.state",
        pattern: "storage/raft/autopilot/state",
        handler: Handler::Async(|context, _| Box::pin(state(context))),
        ..READ
    },
    Endpoint {
        name: "sys.raft.autopilot.configuration",
        pattern: "storage/raft/autopilot/configuration",
        handler: Handler::Sync(crate::autopilot::read),
        ..READ
    },
    Endpoint {
        name: "sys.raft.autopilot.configuration.write",
        pattern: "storage/raft/autopilot/configuration",
        effect: Effect::Neutral,
        fields: &[
            Field::bool("cleanup_dead_servers"),
            Field::duration("dead_server_last_contact_threshold"),
            Field::duration("last_contact_threshold"),
            Field::duration("server_stabilization_time"),
            Field::int("max_trailing_logs"),
            Field::int("min_quorum").restricts(),
            Field::bool("disable_upgrade_migration"),
            Field::text("dr_operation_token").harmless("Keyward has no disaster recovery secondaries"),
        ],
        handler: Handler::Async(|context, _| Box::pin(crate::autopilot::write(context))),
        ..MEMBER
    },
    Endpoint {
        name: "sys.raft.remove-peer",
        pattern: "storage/raft/remove-peer",
        effect: Effect::Neutral,
        verb: "delete",
        fields: &[
            Field::text("server_id"),
            Field::texts("force"),
            Field::text("dr_operation_token").harmless("Keyward has no disaster recovery secondaries"),
        ],
        handler: Handler::Async(|context, _| Box::pin(remove_peer(context))),
        ..MEMBER
    },
];

const READ: Endpoint = Endpoint {
    scopes: ScopeRule::AnyOf(&[SysOperate]),
    runs_on: RunsOn::PreferLeader,
    audit: AuditSpec::system("cluster member"),
    ..Endpoint::READ
};

/// Returns the members by name, or by Raft id where the name is missing or not unique.
fn members_by_name(context: &Context<'_>) -> Result<Vec<(String, Member)>, Refusal> {
    let app = &context.worker.app;
    let rows = rows::nodes(context.reader())?;
    let mut members: Vec<_> =
        app.barrier.node().members().into_iter().map(|member| (member_name(app, &rows, member.node), member)).collect();
    members.order_by(|a, b| a.0.cmp(&b.0));
    Ok(members)
}

/// The regions of the read replicas, by Raft id.
fn regions(context: &Context<'_>) -> Result<BTreeMap<u64, String>, Refusal> {
    Ok(rows::nodes(context.reader())?.into_iter().filter_map(|(number, row)| Some((number, row.region?))).collect())
}

fn configuration(context: &Context<'_>, _: &str) -> Result<ApiResponse, Refusal> {
    let node = context.worker.app.barrier.node();
    let leader = node.leadership().borrow().leader;
    let committed = node.status().committed;
    let regions = regions(context)?;

    let servers = members_by_name(context)?.into_iter().map(|(name, member)| {
        let mut server = json!({
            "node_id": name,
            "address": member.address,
            "leader": leader == Some(member.node),
            "protocol_version": "3",
            "voter": member.role == Role::Voter,
        });
        if let Some(region) = regions.get(&member.node) {
            server["keyward_region"] = region.as_str().into();
            server["keyward_lag"] =
                committed.zip(member.matched).map(|(all, matched)| all.saturating_sub(matched)).into();
        }

        server
    });
    Ok(ApiResponse::data(&json!({ "config": { "servers": servers.collect::<Value>(), "index": 0 } })))
}

/// A member is healthy if it keeps up and could lead: a sealed one is not. The cluster's health does not
/// depend on read replicas.
async fn state(context: &Context<'_>) -> Result<ApiResponse, Refusal> {
    let node = context.worker.app.barrier.node();
    let mut cluster = ClusterHealth::of(context.worker).await;
    cluster.members.order_by(|a, b| a.name.cmp(&b.name));
    let leadership = *node.leadership().borrow();
    let committed = node.status().committed.unwrap_or(0);

    let mut servers = Map::new();
    let mut voters = Vec::new();
    let mut leader = String::new();
    let mut non_voters = Vec::new();
    for health in &cluster.members {
        let name = health.name.clone();
        let member = &health.member;
        let is_replica = health.is_replica;
        let leads = leadership.leader == Some(member.node);
        let votes = member.role == Role::Voter;
        let role = if votes { "voter" } else { "non-voter" };
        let heard_ms = if leads { 0 } else { member.heard_ms.unwrap_or(0) };
        let server = json!({
            "id": name,
            "name": name,
            "address": member.address,
            "node_status": "alive",
            "last_contact": milliseconds(heard_ms),
            "last_term": leadership.term,
            "last_index": if leads { committed } else { member.matched.unwrap_or(0) },
            "healthy": health.is_healthy(),
            "status": if leads { "leader" } else { role },
            "version": build::API_VERSION,
            "node_type": if is_replica { "read-replica" } else { "voter" },
        });

        if leads {
            leader.clone_from(&name);
        }

        if votes {
            voters.push(name.clone());
        } else {
            non_voters.push(name.clone());
        }
        servers.insert(name, server);
    }

    Ok(ApiResponse::data(&json!({
        "healthy": cluster.is_healthy(),
        "failure_tolerance": cluster.can_be_lost.unwrap_or(0),
        "servers": servers,
        "leader": leader,
        "voters": voters,
        "non_voters": non_voters,
    })))
}

/// Needs `sudo`, as the same change below `sys/cluster` does.
async fn remove_peer(context: &Context<'_>) -> Result<ApiResponse, Refusal> {
    if !context.permit.sudo() {
        return Err(Refusal::Denied);
    }
    let id = context.params.string("server_id")?.filter(|id| !id.is_empty());
    let Some(id) = id else { return Err(Refusal::malformed("no server id provided")) };

    // The quorum is guarded for Vault's clients too.
    let accepted = context.named_harm()?;
    remove(context, number(context, &id)?, &accepted).await
}

fn milliseconds(count: u64) -> String {
    duration::format(i64::try_from(count).unwrap_or(i64::MAX).saturating_mul(1_000_000))
}
