//! `sys/storage/raft/join` at the new node, and `sys/storage/raft/bootstrap/…` at the members.

use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use keyward_api::status::RaftJoin;
use keyward_core::error::Refusal;
use keyward_core::pipeline::context::Context;
use keyward_core::pipeline::credential;
use keyward_core::pipeline::endpoint::{
    AuditSpec, Effect, Endpoint, Guard, Handler, RunsOn, SYS_READ, SYS_WRITE, Safeguard,
};
use keyward_core::runtime::app::App;
use keyward_node::config::{JoinTarget, Pem};
use keyward_peers::discovery::Stage;
use keyward_raft::Member;
use keyward_state::seal::{self, SealName};
use keyward_wire::fields::Field;
use keyward_wire::response::ApiResponse;
use serde_json::json;

use super::messages::{Challenge, NodeStatus, Proof, TOKEN};
use super::{Joiner, NON_VOTER, client, find, is_empty, listed, mark, member_among};
use crate::invitation;

/// Size limit of a parameter. A proof with 255 shares and a chain of certificates fit.
const PARAMETER_BYTES_MAX: usize = 64 << 10;

/// The endpoints for joining by the seal. As in Vault, they need no token.
pub static ENDPOINTS: &[Endpoint] = &[
    Endpoint {
        name: "sys.raft.join",
        pattern: "storage/raft/join",
        guard: Guard::Public,
        runs_on: RunsOn::ThisNode,
        effect: Effect::Neutral,
        audit: AuditSpec::config("cluster member"),
        fields: &[
            Field::text("leader_api_addr"),
            Field::text("leader_tls_servername"),
            Field::text("leader_ca_cert").restricts(),
            Field::text("leader_client_cert"),
            Field::text("leader_client_key"),
            Field::bool("retry"),
            Field::text("auto_join").refused("give leader_api_addr").checked_by_handler(),
            Field::bool("non_voter").refused("join a read replica with a token").checked_by_handler(),
            Field::text("auto_join_scheme").harmless("it applies only with auto_join"),
            Field::int("auto_join_port").harmless("it applies only with auto_join"),
        ],
        handler: Handler::Async(|context, _| Box::pin(join(context))),
        ..SYS_WRITE
    },
    Endpoint {
        name: "sys.raft.bootstrap.challenge",
        pattern: "storage/raft/bootstrap/challenge",
        guard: Guard::Public,
        runs_on: RunsOn::ThisNode,
        handler: Handler::Sync(status),
        ..SYS_READ
    },
    Endpoint {
        name: "sys.raft.bootstrap.answer",
        pattern: "storage/raft/bootstrap/answer",
        credential: Some(&credential::KEY_SHARE),
        guard: Guard::Public,
        effect: Effect::Widens(Safeguard::KeyShares),
        verb: "create",
        audit: AuditSpec::config("join token"),
        handler: Handler::Async(|context, _| Box::pin(answer(context))),
        ..SYS_WRITE
    },
];

fn require_enabled(app: &App) -> Result<(), Refusal> {
    if app.config.cluster.seal_join.is_some() {
        return Ok(());
    }
    Err(Refusal::malformed(
        "nodes join by the seal only under the name `vault` or `bao`, with the storage `raft`: use `keyward operator \
         join-token` or cluster.peers",
    ))
}

fn text(context: &Context<'_>, name: &str) -> Result<Option<String>, Refusal> {
    match context.params.string(name)?.filter(|text| !text.is_empty()) {
        Some(text) if text.len() > PARAMETER_BYTES_MAX => {
            Err(Refusal::malformed(format!("`{name}` is longer than {PARAMETER_BYTES_MAX} bytes")))
        }
        text => Ok(text.map(|text| text.into_owned())),
    }
}

async fn join(context: &Context<'_>) -> Result<ApiResponse, Refusal> {
    let app = &context.worker.app;
    require_enabled(app)?;
    if text(context, "auto_join")?.is_some() {
        return Err(Refusal::malformed("`auto_join` is not supported: name a node in `leader_api_addr`"));
    }
    if context.params.bool("non_voter")? == Some(true) {
        return Err(Refusal::malformed(NON_VOTER));
    }

    // Scripts repeat the request. A node with data calls no address that a stranger names.
    if app.cluster.trust().is_some() {
        return Ok(ApiResponse::bare(200, &json!(RaftJoin { joined: true, keyward_restarting: None })));
    }
    if !is_empty(app) {
        return Err(Refusal::malformed("this node is initialised: only one with an empty data directory can join"));
    }

    let joiner = app.state::<Joiner>();
    let retries = context.params.bool("retry")? == Some(true);
    let requested = target(context)?;
    let named = requested.clone().or_else(|| super::requested(app));
    if named.is_none() && listed(app).is_empty() {
        return Err(Refusal::malformed("`leader_api_addr` is required"));
    }

    context.audit_before_effect().await?;
    let found = find(app, named).await;
    if let Ok((member, chosen)) = &found
        && requested.as_ref() != Some(member)
        && member_among(app, requested.as_slice()).await.is_ok_and(|(_, other)| other.cluster != chosen.cluster)
    {
        return Err(Refusal::malformed("`retry_join` tells this node to join another cluster"));
    }

    if requested.is_some() && (retries || found.is_ok()) {
        mark(app).map_err(|reason| Refusal::Unavailable(reason.into()))?;
        joiner.state().requested = requested;
    }

    let outcome = match found {
        Ok((target, challenge)) => Box::pin(super::join(app, &target, &challenge)).await,
        Err(reason) => Err(reason),
    };
    if !retries && let Err(reason) = &outcome {
        return Err(Refusal::malformed(format!("failed to join raft cluster: {reason}")));
    }

    let is_restarting = *joiner.joined.borrow();
    Ok(ApiResponse::bare(200, &json!(RaftJoin { joined: outcome.is_ok(), keyward_restarting: Some(is_restarting) })))
}

fn target(context: &Context<'_>) -> Result<Option<JoinTarget>, Refusal> {
    let Some(address) = text(context, "leader_api_addr")? else { return Ok(None) };
    let target = JoinTarget {
        address,
        server_name: text(context, "leader_tls_servername")?,
        ca: text(context, "leader_ca_cert")?.map(Pem::text),
        certificate: text(context, "leader_client_cert")?.map(Pem::text),
        key: text(context, "leader_client_key")?.map(Pem::text),
    };
    client::service(&target, Arc::clone(context.worker.app.barrier.clock()))
        .map_err(|why| Refusal::malformed(format!("the leader cannot be called: {why}")))?;
    Ok(Some(target))
}

fn status(context: &Context<'_>, _: &str) -> Result<ApiResponse, Refusal> {
    let app = &context.worker.app;
    require_enabled(app)?;
    let challenge = challenge(context)?;
    let has_targets = !listed(app).is_empty() || super::requested(app).is_some();
    let state = app.state::<Joiner>().state();
    let stage = if challenge.is_some() || app.cluster.trust().is_some() { Stage::Member } else { state.stage };
    let follows = has_targets.then(|| state.seen.clone());
    Ok(ApiResponse::bare(200, &json!(NodeStatus { number: app.cluster.number(), stage, follows, challenge })))
}

fn challenge(context: &Context<'_>) -> Result<Option<Challenge>, Refusal> {
    let Some(installation) = seal::installation(context.reader())? else { return Ok(None) };
    let barrier = &context.worker.app.barrier;
    let mut records = seal::records(context.reader())?;
    // Never the record of a passphrase, which would allow guessing it offline.
    records.retain(|record| record.name() == SealName::Shamir || record.name().is_key_service());
    let is_led = !barrier.is_sealed() && barrier.node().leadership().borrow().leader.is_some();
    let cluster = installation.cluster;
    let domain = installation.domain;
    Ok(Some(Challenge { cluster, domain, records, is_led, time_s: barrier.now().seconds() }))
}

async fn answer(context: &Context<'_>) -> Result<ApiResponse, Refusal> {
    let app = &context.worker.app;
    require_enabled(app)?;

    let keys = app.barrier.keyring()?;
    let present = challenge(context)?.ok_or(Refusal::Sealed)?;
    let Some(proof) = text(context, "proof")?.and_then(|text| Proof::verify(&text, &keys.root, &present)) else {
        let text = "permission denied: the proof is not of the present seal, or a minute old by the leader's clock";
        return Err(Refusal::Forbidden(text.into()));
    };

    // The token would replace that member.
    let is_in_the_way = |member: &Member| {
        member.address == proof.address
            && member.node != proof.number
            && (member.node == app.cluster.number() || member.is_heard_within(invitation::CONTACT_TIMEOUT_MS))
    };
    if app.barrier.node().members().iter().any(is_in_the_way) {
        return Err(Refusal::malformed(format!("a running member has the `cluster_addr` {}", proof.address)));
    }

    let busy = || Refusal::unavailable("the members are being changed; try again");
    if app.cluster.is_recovering() {
        return Err(busy());
    }

    context.audit_before_effect().await?;
    let token = Box::pin(invitation::token_for(context.worker, &proof.address, proof.number)).await?;
    // The response may travel without TLS. Only a holder of the root key can read the token.
    let token = keys.root.wrap(token.ok_or_else(busy)?.expose(), TOKEN, app.barrier.entropy());
    Ok(ApiResponse::bare(200, &json!({ "token": STANDARD.encode(token) })))
}
