//! Ends the pause after a restore, unless the cluster that made the backup is evidently alive.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use keyward_cluster::restore::Original;
use keyward_core::error::Refusal;
use keyward_core::pipeline::context::Context;
use keyward_core::runtime::app::App;
use keyward_core::runtime::pause::Restored;
use keyward_model::{Id, Timestamp};
use keyward_node::config::Location;
use keyward_outbound::Address;
use keyward_outbound::direct::{self, TlsClient, TlsSettings};
use keyward_wire::response::ApiResponse;
use serde_json::json;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::time::timeout;

use crate::changes::files;
use crate::destination::Destination;
use crate::destructions::ask_destination;

/// The time for an address to answer. Those of a lost cluster often stay silent.
const ANSWER_WAIT: Duration = Duration::from_secs(3);
/// The part of an answer that is read.
const ANSWER_BYTES_MAX: u64 = 16 << 10;

/// `sys/resume`.
pub(super) async fn resume(context: &Context<'_>) -> Result<ApiResponse, Refusal> {
    let Some(restored) = Restored::load(context.reader())?.filter(|restored| restored.paused) else {
        return Ok(ApiResponse::data(&json!({ "was_paused": false })));
    };

    if context.params.bool("check_original")? == Some(true)
        && let Some(original) = Original::load(context.reader())?
        && let Some(evidence) = find_evidence(&context.worker.app, &original, &restored).await
    {
        return Err(Refusal::malformed(format!(
            "the original cluster {} {evidence}; this one stays paused\n\
             resumed, it would drop database accounts and rotate passwords that the original's clients use\n\
             if the original is stopped for good, or this copy cannot reach those systems: \
             keyward operator resume -force",
            original.cluster.to_uuid()
        )));
    }

    let resumed = Restored { paused: false, ..restored };
    context
        .write_with_response(|draft| resumed.put(draft), |()| Ok(ApiResponse::data(&json!({ "was_paused": true }))))
        .await
}

/// The addresses at which a restored copy may find this node. A single node has no member row that would say so.
pub(crate) fn own_addresses(app: &App) -> Vec<String> {
    let listen = &app.config.listen;
    if app.config.cluster.api_address.is_some() || !listen.address.ip().is_unspecified() {
        return vec![app.address()];
    }

    // A node has the name of its host by default.
    let hosts = listen.names.iter().map(String::as_str).chain([app.cluster.name(), "localhost"]);
    let scheme = if app.address().starts_with("http:") { "http" } else { "https" };
    hosts.map(|host| format!("{scheme}://{host}:{}", listen.address.port())).collect()
}

/// A place that cannot be asked shows nothing: after a disaster most cannot.
async fn find_evidence(app: &Arc<App>, original: &Original, restored: &Restored) -> Option<String> {
    let cluster = original.cluster;
    let probes = original.addresses.iter().map(|address| async move {
        let answer = timeout(ANSWER_WAIT, seal_status(address)).await.ok()??;
        answer.contains(&cluster.to_uuid()).then(|| format!("is still running at {address}"))
    });
    if let Some(evidence) = join_all(probes).await.into_iter().flatten().next() {
        return Some(evidence);
    }

    let folder = original.last_backup.as_deref().and_then(|file| file.rsplit_once('/'));
    let theirs = folder.and_then(|(folder, _)| Location::try_from(folder.to_owned()).ok());
    let mut locations: Vec<_> = theirs.iter().chain(&app.config.backup.destination).collect();
    locations.dedup();

    // A running cluster stores a backup in each interval. Times in the future come from a wrong clock.
    let now = app.barrier.now();
    let recently = now.plus_seconds(-2 * i64::from(app.config.backup.interval_s));
    let period = recently.max(restored.at).seconds() + 1..=now.seconds();
    for location in locations {
        let times = ask_destination(app, location, move |destination| stored_times(destination, cluster)).await;
        if let Some(last_s) = times.unwrap_or_default().into_iter().filter(|time| period.contains(time)).max() {
            let time = Timestamp(0).plus_seconds(last_s).rfc3339();
            return Some(format!(
                "was still running at {time}, when it stored data in {location} that is missing here"
            ));
        }
    }
    None
}

/// The times of the backups and pieces of `cluster`, in Unix seconds.
fn stored_times(destination: Destination, cluster: Id) -> io::Result<Vec<i64>> {
    let backups = destination.backups()?;
    let pieces = files::all(&destination.into_folder(files::FOLDER))?;

    let backups = backups.iter().filter(|(name, _)| name.is_scheduled_by(cluster)).map(|(name, _)| name.time.seconds());
    let pieces = pieces.iter().filter(|(name, _)| name.cluster == cluster).map(|(name, _)| name.stored_s);
    Ok(backups.chain(pieces).collect())
}

/// The raw response, which has the cluster id of an unsealed node.
async fn seal_status(address: &str) -> Option<String> {
    let address = Address::parse_allowing_http(address).ok()?;
    let mut stream = direct::connect(address.host(), address.port(), None).await.ok()?;
    if address.is_https() {
        // Nothing secret is sent, and a forged answer only makes the operator confirm.
        let tls = TlsSettings { authorities: "", skips_verification: true, identity: None, tls12: true, tls13: true };
        stream = TlsClient::new(&tls).ok()?.handshake(address.host(), stream).await.ok()?;
    }

    let request = format!("GET /v1/sys/seal-status HTTP/1.0\r\nHost: {}\r\n\r\n", address.host());
    stream.write_all(request.as_bytes()).await.ok()?;
    stream.flush().await.ok()?;

    // The answer counts even if the connection does not end cleanly.
    let mut answer = Vec::new();
    stream.take(ANSWER_BYTES_MAX).read_to_end(&mut answer).await.ok();
    String::from_utf8(answer).ok()
}
