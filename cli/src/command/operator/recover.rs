//! `operator recover`: recovers a cluster from one surviving node after a permanent loss of quorum.

use std::io;
use std::net::{IpAddr, TcpStream, ToSocketAddrs as _};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use clap::Args;
use keyward_api::status::LeaderStatus;
use keyward_model::{OsEntropy, SystemClock, Timestamp};
use keyward_sdk::{Client, Error, Fault, Setting, Target, Trust};
use keyward_server::boot::BootError;
use keyward_server::boot::recovery::{OtherMember, Role, StoppedNode};
use reqwest::Url;
use serde_json::{Value, json};

use crate::command::{Session, server};
use crate::error::CliError;
use crate::input;

/// The timeout for probing another node's API or node port.
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);

/// Arguments of `operator recover`. The node's server must be stopped.
#[derive(Args, Debug)]
#[command(
    after_help = "Run --check on every surviving node first, then recover the one with the highest last entry:\n  keyward operator recover --data /var/lib/keyward --check\n  keyward operator recover --data /var/lib/keyward"
)]
pub(crate) struct Recover {
    /// The configuration file of the node
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// Its data directory [default: ./keyward-data]
    #[arg(long, value_name = "DIR")]
    data: Option<PathBuf>,
    /// Only show this node's state and which members are reachable
    #[arg(long)]
    check: bool,
    /// Skip the confirmation
    #[arg(long)]
    yes: bool,
    /// Recover even if the reachable members could continue without it
    #[arg(long)]
    force: bool,
}

/// The result of probing another member.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ProbeResult {
    /// Nothing listens at its addresses.
    Down,
    /// Its address is unknown or cannot be probed from here, so it may be running.
    Unknown,
    /// It is running, but reports no leader.
    Running,
    /// It is the leader or follows one.
    HasLeader,
}

/// Shows the node's state and the possible loss, asks for confirmation, and makes the node the only member.
///
/// # Errors
/// The node is running, unusable or not the only survivor; the user declines; or a write fails.
pub(crate) fn run(session: &mut Session, arguments: &Recover) -> Result<(), CliError> {
    let failed = |error: BootError| CliError::Server(error.to_string());
    let config = server::configuration(arguments.config.as_deref(), arguments.data.clone())?;
    let stopped = StoppedNode::open(&config, Arc::new(OsEntropy)).map_err(failed)?;
    let others: Vec<(OtherMember, ProbeResult)> = stopped
        .other_members()
        .into_iter()
        .map(|other| {
            let seen = probe(other.row.as_ref().map(|row| row.api_address.as_str()), other.address.as_deref());
            (other, seen)
        })
        .collect();
    show(session, &stopped, &others)?;
    let objection = objection(&stopped, &others);
    if arguments.check {
        objection.iter().for_each(|objection| session.output.hint(&format!("\n{objection}")));
        return Ok(());
    }
    match objection {
        Some(objection) if !arguments.force => {
            return Err(CliError::Usage(format!("{objection}\nto recover anyway, pass --force")));
        }
        Some(objection) => session.output.hint(&format!("\n{objection}\ncontinuing anyway because of --force")),
        None => {}
    }
    let last = stopped.remains().last.map_or(0, |last| last.index).to_string();
    let question = format!("To continue with this node alone, type the number of its last entry ({last})");
    if !arguments.yes && !input::agreed(&question, &last)? {
        return Err(CliError::Usage("nothing was changed: not confirmed; without a terminal, pass --yes".into()));
    }
    let recovery = stopped.recover(&SystemClock, &OsEntropy).map_err(failed)?;
    session.output.print_status(&format!(
        "This node is the only member from entry {last} on; it is in its audit trail.\n\
         Start it: the cluster becomes {} as soon as it is unsealed. Then let new nodes join, with empty data directories.\n\
         The nodes that were left out must not be started again: two of them together would be a cluster of their own.",
        recovery.cluster.to_uuid()
    ))
}

/// Asks a member's API for the leader, and probes its node port if the API does not respond. The peer is not
/// authenticated: its response can only prevent a recovery.
fn probe(api: Option<&str>, node: Option<&str>) -> ProbeResult {
    let Some(node) = node else { return ProbeResult::Unknown };
    match api.map_or(ProbeResult::Unknown, |api| probe_api(reached_at(api, node))) {
        ProbeResult::Down | ProbeResult::Unknown => probe_port(node),
        result => result,
    }
}

/// The URL of the API as seen from another machine: a wildcard or loopback host is replaced by the host of the node
/// port.
fn reached_at(api: &str, node: &str) -> String {
    let Ok(mut url) = Url::parse(api) else { return api.to_owned() };
    let host = url.host_str().unwrap_or_default().trim_matches(['[', ']']);
    let is_own = |ip: IpAddr| ip.is_unspecified() || ip.is_loopback();
    if host == "localhost" || host.parse().is_ok_and(is_own) {
        let host = node.rsplit_once(':').map_or(node, |(host, _)| host);
        if url.set_host(Some(host)).is_err() {
            return api.to_owned(); // the node port is probed as well
        }
    }
    url.into()
}

fn probe_api(address: String) -> ProbeResult {
    let client = Client::new(Target {
        address: Setting { value: address, origin: "the state of this node".into() },
        trust: Trust::SkipVerify,
        identity: None,
        token: None,
        namespace: None,
        wrap_ttl: None,
        timeout: PROBE_TIMEOUT,
    });
    match client.and_then(|client| client.get("sys/leader", &[])) {
        Ok(Some(response)) if response.decode::<LeaderStatus>().has_leader() => ProbeResult::HasLeader,
        Err(Error::Unreachable(why)) => match why.fault {
            Fault::ConnectionRefused | Fault::Timeout | Fault::NoRoute => ProbeResult::Down,
            Fault::UnknownHost => ProbeResult::Unknown,
            _ => ProbeResult::Running,
        },
        Err(Error::Invalid(_) | Error::Local(_)) => ProbeResult::Unknown,
        // Any response, even an invalid one, shows that the member is running.
        Ok(_) | Err(_) => ProbeResult::Running,
    }
}

/// Checks whether a node port accepts connections.
fn probe_port(address: &str) -> ProbeResult {
    let Ok(found) = address.to_socket_addrs() else { return ProbeResult::Unknown };
    let mut seen = ProbeResult::Unknown;
    for address in found {
        match TcpStream::connect_timeout(&address, PROBE_TIMEOUT).map_err(|error| error.kind()) {
            Ok(_) => return ProbeResult::Running,
            Err(io::ErrorKind::ConnectionRefused | io::ErrorKind::TimedOut | io::ErrorKind::HostUnreachable) => {
                seen = ProbeResult::Down;
            }
            Err(_) => {}
        }
    }
    seen
}

/// The reason not to recover, if there is one.
fn objection(stopped: &StoppedNode, others: &[(OtherMember, ProbeResult)]) -> Option<String> {
    let name = |other: &OtherMember| other.row.as_ref().map_or_else(|| number(other), |row| row.name.clone());
    if let Some((other, _)) = others.iter().find(|(_, seen)| *seen == ProbeResult::HasLeader) {
        return Some(format!(
            "{} answers and has a leader: the cluster is working; just start this node or let it rejoin",
            name(other)
        ));
    }
    let is_voter = |role: Option<Role>| role == Some(Role::Voter);
    let reachable = others.iter().filter(|(other, seen)| *seen == ProbeResult::Running && is_voter(other.role));
    let able = reachable.count() + usize::from(is_voter(stopped.role()));
    if able > stopped.voters() / 2 {
        return Some(format!(
            "{able} of {} voters are a majority, with this one: start this node, and the cluster will resume",
            stopped.voters()
        ));
    }
    others.iter().find(|(_, seen)| *seen == ProbeResult::Unknown).map(|(other, _)| {
        format!(
            "{} could not be asked at {} and may well run: find out whether it does",
            name(other),
            other.address.as_deref().unwrap_or("an unknown address")
        )
    })
}

fn show(session: &mut Session, stopped: &StoppedNode, others: &[(OtherMember, ProbeResult)]) -> Result<(), CliError> {
    let remains = stopped.remains();
    let format_index = |value: Option<u64>| value.map_or_else(|| "none".to_owned(), |value| value.to_string());
    let (index, term) = (remains.last.map(|last| last.index), remains.last.map(|last| last.term));
    let seen = |seen| match seen {
        ProbeResult::Down => "does not answer",
        ProbeResult::Unknown => "could not be asked",
        ProbeResult::Running => "answers, and knows no leader",
        ProbeResult::HasLeader => "answers, and has a leader",
    };
    let left_out: Vec<Value> = others
        .iter()
        .map(|(other, now)| {
            let row = other.row.as_ref();
            json!({
                "id": row.map_or_else(|| number(other), |row| row.node.to_uuid()),
                "name": row.map(|row| row.name.as_str()),
                "role": role(other.role),
                "node_address": other.address,
                "now": seen(*now),
            })
        })
        .collect();
    let document = json!({
        "node": stopped.node().to_uuid(),
        "role": role(stopped.role()),
        "cluster": stopped.cluster().to_uuid(),
        "last_index": index,
        "last_term": term,
        "last_write": remains.at.map(Timestamp::rfc3339),
        "committed_index": remains.committed,
        "applied_index": remains.applied,
        "left_out": left_out,
    });
    let mut rows = vec![
        vec!["This Node".to_owned(), format!("{} ({})", stopped.node().to_uuid(), role(stopped.role()))],
        vec!["Cluster".to_owned(), stopped.cluster().to_uuid()],
        vec!["Last Entry".to_owned(), format!("{} of term {}", format_index(index), format_index(term))],
        vec!["Last Write".to_owned(), remains.at.map_or_else(|| "none in the log".to_owned(), Timestamp::rfc3339)],
        vec!["Known To Be Committed".to_owned(), format!("up to {}", format_index(remains.committed))],
        vec!["In The State".to_owned(), format!("up to {}", format_index(remains.applied))],
    ];
    for (other, now) in others {
        let row = other.row.as_ref();
        let name = row.map_or_else(|| number(other), |row| row.name.clone());
        let at = other.address.as_deref().unwrap_or("-");
        rows.push(vec!["Left Out".to_owned(), format!("{name} ({}) at {at}: {}", role(other.role), seen(*now))]);
    }
    session.output.rows(&document, &["What", "Known Here"], &rows)?;
    session.output.hint(&format!(
        "\nWrites acknowledged after entry {last} that reached only the missing nodes are lost; their number is unknown.\n\
         This node's entries up to {last} are kept, even those not known to be committed.",
        last = format_index(index)
    ));
    Ok(())
}

fn number(other: &OtherMember) -> String {
    format!("{:016x}", other.number)
}

const fn role(role: Option<Role>) -> &'static str {
    match role {
        Some(Role::Voter) => "voter",
        Some(Role::Learner) => "learner",
        None => "joining",
    }
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use super::*;

    fn port() -> (TcpListener, String) {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap().to_string();
        (listener, address)
    }

    #[test]
    fn open_node_port_counts_as_running() {
        let ((listener, node), (gone, closed)) = (port(), port());
        drop(gone);
        let api = format!("http://{closed}");
        assert_eq!(probe(Some(&api), Some(&node)), ProbeResult::Running, "its API listens elsewhere");
        assert_eq!(probe(None, Some(&node)), ProbeResult::Running, "it has no row yet");
        drop(listener);
        assert_eq!(probe(Some(&api), Some(&node)), ProbeResult::Down);
        assert_eq!(probe(Some("http://[::1"), Some(&node)), ProbeResult::Down, "its node port is closed");
        assert_eq!(probe(Some(&api), None), ProbeResult::Unknown);
        assert_eq!(probe(Some(&api), Some("no-such-host.invalid:8201")), ProbeResult::Unknown);
    }

    #[test]
    fn invalid_api_response_counts_as_running() {
        let ((listener, address), (gone, closed)) = (port(), port());
        drop(gone);
        let speaking = std::thread::spawn(move || {
            let (mut stream, _) = listener.accept().unwrap();
            assert!(io::Read::read(&mut stream, &mut [0; 1024]).unwrap() > 0);
            io::Write::write_all(&mut stream, b"HTTP/1.1 200 OK\r\ncontent-length: 2\r\n\r\nhm").unwrap();
        });
        assert_eq!(probe(Some(&format!("http://{address}")), Some(&closed)), ProbeResult::Running);
        speaking.join().unwrap();
    }

    #[test]
    fn wildcard_and_loopback_hosts_use_the_node_host() {
        for (api, node, url) in [
            ("https://0.0.0.0:8200", "10.0.0.2:8201", "https://10.0.0.2:8200/"),
            ("https://[::]:8200", "[fd00::2]:8201", "https://[fd00::2]:8200/"),
            ("https://127.0.0.1:8200", "node2:8201", "https://node2:8200/"),
            ("https://localhost:8200", "node2:8201", "https://node2:8200/"),
            ("https://10.0.0.9:8200", "10.0.0.2:8201", "https://10.0.0.9:8200/"),
            ("nonsense", "10.0.0.2:8201", "nonsense"),
        ] {
            assert_eq!(reached_at(api, node), url);
        }
    }
}
