//! The members of the cluster, its seals and its encryption key.

use askama::Template;
use keyward_api::cluster::{Member, Members};
use keyward_api::health::{Condition, Impact};
use keyward_api::routes::cluster::{LIST_CLUSTER_MEMBERS, LIST_SEALS};
use keyward_api::seals::{KeyStatus, Seals};
use keyward_api::status::SealStatus;
use keyward_doctor::text::{round_trip, span};
use keyward_model::OrderBy as _;

use super::{MEMBERS, SEALS, call_if, or_dash, read};
use crate::call::{Call, Failure};
use crate::context::Context;
use crate::reply::{Outcome, Page};
use crate::view::{Command, Count, Time};

const KEY: &str = "sys/key-status";

#[derive(Template)]
#[template(path = "cluster/members.html")]
struct View {
    /// Names and values.
    figures: Vec<(&'static str, String)>,
    members: Result<Vec<Row>, Failure>,
    seal: SealStatus,
    seals: Result<Vec<String>, Failure>,
    key: Result<KeyStatus, Failure>,
}

struct Row {
    name: String,
    address: String,
    role: String,
    tone: &'static str,
    state: &'static str,
    cause: String,
    lag: String,
    round_trip: String,
    release: String,
}

impl Row {
    fn new(member: &Member) -> Self {
        let conditions = Condition::parse_all(&member.conditions);
        let is_unhealthy = conditions.iter().any(|condition| condition.impact() > Impact::Notice);
        let (tone, state) = match member.candidacy.as_deref() {
            _ if member.leader => (if is_unhealthy { "warn" } else { "ok" }, "leader"),
            _ if member.has_missed_ca_rotation() => ("bad", "must be replaced"),
            _ if member.is_sealed() => ("warn", "sealed"),
            Some("barred") if !member.is_replica() => ("warn", "cannot lead"),
            Some(_) if is_unhealthy => ("warn", "unhealthy"),
            _ if keyward_doctor::is_connected(member) => ("ok", "connected"),
            _ => ("bad", "no contact"),
        };
        // A member that is lost shows how long it has been silent, and any other shows its conditions.
        let silent =
            member.last_heard_ms.filter(|_| tone == "bad").map(|ms| format!("last heard {} ago", span(ms / 1000)));
        let texts = conditions.iter().filter(|_| tone != "bad").map(|condition| condition.text().to_owned());
        let causes = [silent, member.link_error.clone(), member.no_vote_reason.clone()];

        Self {
            name: or_dash(member.name.as_ref().or(member.raft_id.as_ref())),
            address: or_dash(member.api_address.as_ref()),
            role: or_dash(member.role_and_region()),
            tone,
            state,
            cause: causes.into_iter().flatten().chain(texts).collect::<Vec<_>>().join("; "),
            lag: or_dash(member.lag.map(Count)),
            round_trip: or_dash(member.round_trip_ms.map(round_trip)),
            release: or_dash(member.version.as_ref()),
        }
    }
}

pub(super) async fn page(context: &Context) -> Outcome {
    let [members, seals, key] = context.permits([MEMBERS, SEALS, KEY].map(|path| ("read", path))).await;
    let seal: SealStatus = context.decode(Call::get("sys/seal-status")).await?;
    let mut cluster = call_if(context, members, LIST_CLUSTER_MEMBERS.with(&())).await;
    if let Ok(cluster) = &mut cluster {
        cluster.members.order_by(|a, b| a.name.cmp(&b.name));
    }

    let view = View {
        figures: figures(&seal, cluster.as_ref().ok()),
        members: cluster.map(|cluster| cluster.members.iter().map(Row::new).collect()),
        seals: call_if(context, seals, LIST_SEALS.with(&())).await.map(|seals| describe(&seals)),
        key: read(context, key, KEY).await,
        seal,
    };
    let commands = ["operator members", "doctor", "operator key-status"].map(Command::new);
    Ok(commands.into_iter().fold(Page::new("Cluster", &view)?, Page::command).reply())
}

fn figures(seal: &SealStatus, cluster: Option<&Members>) -> Vec<(&'static str, String)> {
    let mut figures = vec![("This node", if seal.sealed == Some(false) { "Unsealed" } else { "Sealed" }.to_owned())];
    if let Some(cluster) = cluster {
        let leader = cluster.members.iter().find(|member| member.leader).and_then(|member| member.name.as_deref());
        figures.push(("Leader", leader.unwrap_or("None").to_owned()));
        let voters = cluster.members.iter().filter(|member| member.is_voter()).count();
        figures.push((
            "Voters that can be lost",
            or_dash(cluster.can_be_lost.map(|spare| format!("{spare} of {voters}"))),
        ));
    }

    figures.push(("Release", or_dash(seal.keyward_version.as_ref())));
    figures
}

fn describe(seals: &Seals) -> Vec<String> {
    let each = seals.seals.iter().map(|seal| {
        let shares = seal
            .threshold
            .zip(seal.shares.filter(|all| *all > 1))
            .map(|(needed, all)| format!(", {needed} of {all} shares"));

        let retiring = if seal.retiring == Some(true) { " (retiring)" } else { "" };
        let key = seal.key.get().map(|key| format!(", key {key}"));
        let failing: Vec<_> = seal
            .probes
            .iter()
            .filter(|probe| probe.error.is_some())
            .map(|probe| or_dash(probe.node.as_ref()))
            .collect();
        let failing = if failing.is_empty() { String::new() } else { format!(" (fails on {})", failing.join(", ")) };
        format!("{}{}{retiring}{failing}", or_dash(seal.name.as_ref()), key.or(shares).unwrap_or_default())
    });
    each.collect()
}
