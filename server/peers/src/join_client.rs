//! Client side of joining: turns an empty data directory and a join token into a member's directory.
//!
//! The node stores its identity and request first, so that after a crash or a lost response it retries as the same
//! node. A rejected node leaves no files behind.

use std::path::PathBuf;
use std::time::Duration;
use std::{fs, io};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use keyward_model::{Clock, Entropy, Secret, SecretBytes};
use keyward_node::config::{Config, Tls};
use keyward_node::files::write_private;
use keyward_node::identity::{Drafted, IdentityError};
use keyward_node::{build, files, identity};
use rustls_pki_types::{CertificateDer, ServerName};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

use super::{authority, tls, waiting};
use crate::certificate::CertificateError;
use crate::dialer::DIAL_TIMEOUT;
use crate::node::ClusterError;
use crate::pending::{Pending, SealKey};
use crate::token::{EXPORTER, JoinToken, TokenError};
use crate::wire::{Answer, Join, Place, Request, Welcome, Why};
use crate::{certificate, node, pending, wire};

/// Timeout for one node's response. It writes to the log before responding.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(20);
/// Maximum number of redirects to the leader.
const HOPS_MAX: usize = 4;
/// Retry delay and maximum number of attempts while the cluster has no leader.
const AGAIN_AFTER: Duration = Duration::from_millis(500);
const ROUNDS_MAX: usize = 20;

/// An error joining a cluster. Every message suggests a fix.
#[derive(Debug, thiserror::Error)]
pub enum JoinError {
    /// The token is invalid.
    #[error(transparent)]
    Token(#[from] TokenError),
    /// The token has expired.
    #[error(
        "the join token ended at {0}: make a new one with `keyward operator join-token`\n(if that is not so long ago, compare the clocks of the machines)"
    )]
    Expired(String),
    /// The data directory is not empty.
    #[error("{folder}: {why}")]
    Folder {
        /// The directory's path.
        folder: PathBuf,
        /// Its content and the suggested fix.
        why: String,
    },
    /// This node's address or key file is unusable.
    #[error("{0}")]
    Place(String),
    /// No node listed in the token could be reached.
    #[error("no node of the cluster could be reached:\n{0}")]
    Unreachable(String),
    /// The cluster rejected the request.
    #[error("the cluster rejected this node: {text}")]
    Refused {
        /// The kind of rejection.
        why: Why,
        /// The cluster's message.
        text: String,
    },
    /// A file cannot be read or written.
    #[error("{path}: {source}")]
    File {
        /// The file's path.
        path: PathBuf,
        /// The I/O error.
        source: io::Error,
    },
    /// The identity cannot be loaded or stored.
    #[error(transparent)]
    Identity(#[from] IdentityError),
    /// The certificate or key is unusable.
    #[error(transparent)]
    Certificate(#[from] CertificateError),
    /// A file in the node's cluster directory is unusable.
    #[error(transparent)]
    Cluster(#[from] ClusterError),
    /// TLS cannot be set up.
    #[error("TLS cannot be set up: {0}")]
    Tls(#[from] rustls::Error),
}

/// Outcome of a join request to one node.
enum Said {
    Welcome(Box<Welcome>),
    Elsewhere(String),
    /// The node is temporarily unavailable.
    Later(String),
}

/// Joins the cluster of `token` and prepares the data directory for startup. The directory must be empty or left by an
/// earlier attempt. Blocks.
///
/// # Errors
/// [`JoinError`]. If the node was rejected or reached no member, the directory is unchanged; otherwise it holds the
/// data needed to retry.
pub fn join(config: &Config, token: &str, clock: &dyn Clock, entropy: &dyn Entropy) -> Result<(), JoinError> {
    let token = JoinToken::parse(token)?;
    let kept = Pending::read(&config.data)?;
    if kept.is_none() {
        pending::sweep(&config.data);
    }
    if kept.is_none() && !check_folder(config, &token)? {
        return Ok(()); // already joined
    }
    if let Some(other) = kept.as_ref().filter(|kept| kept.cluster != token.cluster) {
        let why = format!(
            "it began to join another cluster ({})\nempty it, if it is no longer needed",
            other.cluster.to_uuid()
        );
        return Err(JoinError::Folder { folder: config.data.clone(), why });
    }
    if clock.now() >= token.expires {
        return Err(JoinError::Expired(token.expires.rfc3339()));
    }
    let place = place(config)?;
    if let Some(name) = token.name.as_ref().filter(|name| **name != place.name) {
        return Err(JoinError::Refused { why: Why::Name, text: wrong_name(name, &place.name) });
    }
    let mut pending = match kept {
        Some(kept) => kept,
        // Keep the identity it had while waiting, so that its audit trail continues.
        None if waiting::is_marked(&config.data) => Pending {
            identity: Drafted::of_folder(&config.data)?,
            ..Pending::draw(token.cluster, SealKey::wanted(config), entropy)?
        },
        None => Pending::draw(token.cluster, SealKey::wanted(config), entropy)?,
    };
    let seal_key = prepare(config, &mut pending, entropy).inspect_err(|_| {
        if !pending.is_resumed {
            pending::undo(config, pending.seal_key);
        }
    })?;
    let request = Join {
        csr: STANDARD.encode(pending.applicant.csr()),
        node: pending.identity.node().to_uuid(),
        incarnation: identity::FIRST_INCARNATION,
        seal_key: seal_key.map(|key| Secret::new(STANDARD.encode(key.expose()))),
        now: clock.now().0,
        place,
    };
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.map_err(|source| JoinError::File { path: "runtime".into(), source })?;
    let mut unanswered = false;
    let welcome = runtime.block_on(ask(&token, &request, &mut unanswered)).inspect_err(|_| {
        // A node that was rejected or reached no member has not joined, unless an earlier request was accepted.
        if !pending.is_resumed && !unanswered {
            pending::undo(config, pending.seal_key);
        }
    })?;
    keep(config, &token, pending, &request.place, &welcome)
}

/// Stores the results of a successful join.
fn keep(
    config: &Config,
    token: &JoinToken,
    pending: Pending,
    place: &Place,
    welcome: &Welcome,
) -> Result<(), JoinError> {
    let Pending { identity, applicant, seal_key, .. } = pending;
    let (leaf, trusted) = certificates(token, welcome)?;
    let ca = trusted
        .first()
        .cloned()
        .ok_or_else(|| CertificateError::Content("the response contains no authority".into()))?;
    let file = applicant.file(&leaf);
    let held = applicant.receive(leaf, ca)?;
    if held.facts.cluster != token.cluster || held.facts.number != identity.number() {
        return Err(CertificateError::Content("the cluster gave a certificate of another node".into()).into());
    }

    let folder = config.data.join("cluster");
    identity.keep(&config.data)?;
    if let (Some(api), Tls::LocalCa) = (&welcome.api_authority, config.listen.tls) {
        let folder = config.data.join("tls");
        files::make_folder(&folder).map_err(at(&folder))?;
        for (name, text) in [("ca.key", api.key.expose()), ("ca.pem", &api.certificate)] {
            let path = folder.join(name);
            write_private(&path, text.as_bytes()).map_err(at(&path))?;
        }
    }
    certificate::keep_authorities(&folder, &trusted)?;
    certificate::keep(&folder, &file)?;
    let port = place.node_address.rsplit_once(':').and_then(|(_, port)| port.parse().ok());
    let port = port.filter(|_| config.cluster.advertise.is_none());
    node::write_state(&folder, (token.cluster, identity::FIRST_INCARNATION), port, Some(token.id))?;
    pending::forget(&config.data).map_err(at(&folder))?;
    if let (Some(seal_key), false) = (seal_key, welcome.unseals) {
        seal_key.discard(config);
    }
    Ok(())
}

fn at(path: &std::path::Path) -> impl FnOnce(io::Error) -> JoinError + use<> {
    let path = path.to_owned();
    move |source| JoinError::File { path, source }
}

/// Returns the error message for a token issued for another node name.
pub fn wrong_name(expected: &str, name: &str) -> String {
    format!(
        "the join token is for a node called `{expected}`, and this one is `{name}`\n\
         set cluster.node_name = \"{expected}\", or make a token for any name"
    )
}

/// Checks that the directory is usable: existing data is never overwritten or merged. Returns `false` if it already
/// joined with this token.
fn check_folder(config: &Config, token: &JoinToken) -> Result<bool, JoinError> {
    let folder = &config.data;
    let refuse = |why: String| Err(JoinError::Folder { folder: folder.clone(), why });
    let mut entries = match fs::read_dir(folder) {
        Ok(entries) => entries,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(true),
        Err(source) => return Err(JoinError::File { path: folder.clone(), source }),
    };
    // The root of a new volume contains this directory.
    if entries.all(|entry| entry.is_ok_and(|entry| entry.file_name() == "lost+found")) {
        return Ok(true);
    }
    match node::cluster_of(folder)? {
        Some((cluster, Some(with))) if cluster == token.cluster.to_uuid() && with == hex::encode(token.id.0) => Ok(false),
        Some((cluster, _)) if cluster == token.cluster.to_uuid() => refuse(
            "it already holds a node of this cluster\n\
             if it is this machine's, start it without --join; if it was copied from another node, empty it first: two nodes \
             of one identity would break the cluster"
                .into(),
        ),
        Some((cluster, _)) => refuse(format!(
            "it holds a node of another cluster ({cluster})\nchoose another folder with --data, or empty this one if it is not needed"
        )),
        None if waiting::is_marked(folder) => Ok(true),
        None if folder.join("identity.json").exists() => refuse(
            "it holds an installation of its own, whose secrets the cluster would not take over\n\
             choose another folder with --data, or empty this one if it is not needed"
                .into(),
        ),
        None => refuse("it is not empty: a node that joins begins with an empty data folder".into()),
    }
}

/// Determines this node's name and addresses. An ephemeral port is fixed now, because it is advertised to the other
/// nodes.
fn place(config: &Config) -> Result<Place, JoinError> {
    let wrong = |text: &str| JoinError::Place(text.to_owned());
    let node_address = match &config.cluster.advertise {
        Some(address) => address.clone(),
        None => {
            let mut address = node::wanted_address(config);
            if address.ip().is_unspecified() {
                return Err(wrong(
                    "the node port listens on all addresses: set the one that other nodes use with \
                     cluster.advertise = \"host:port\"",
                ));
            }
            // Also detects an address in use before the token is spent.
            let listener = node::bind(address).map_err(|source| {
                JoinError::Place(format!(
                    "cannot listen on {address} for other nodes: {source}\nchoose another cluster.listen"
                ))
            })?;
            address = listener.local_addr().unwrap_or(address);
            address.to_string()
        }
    };
    let scheme = if matches!(config.listen.tls, Tls::Plain | Tls::PlainAnywhere) { "http" } else { "https" };
    let api_address =
        config.cluster.api_address.clone().unwrap_or_else(|| format!("{scheme}://{}", config.listen.address));
    let (version, format) = (Some(build::VERSION.to_owned()), Some(build::FORMAT));
    Ok(Place { name: node::node_name(config), node_address, api_address, version, format })
}

/// Stores the pending request and returns this node's seal key.
///
/// The key file is written before any request is sent, since it may be on another device than the data. The intent to
/// generate a key is stored before the key, so that files left by a crash can be identified.
fn prepare(
    config: &Config,
    pending: &mut Pending,
    entropy: &dyn Entropy,
) -> Result<Option<Secret<[u8; 32]>>, JoinError> {
    if !pending.is_resumed {
        pending.keep(&config.data)?;
    }
    let Some(from) = pending.seal_key else { return Ok(None) };
    let key = seal_key(config, from, entropy)?;
    if from == SealKey::Wanted {
        pending.seal_key = Some(SealKey::Drawn);
        pending.keep(&config.data)?;
    }
    Ok(Some(key))
}

/// Reads this node's seal key, generating it if needed. A resumed request must reuse its key, which the cluster may
/// already have.
fn seal_key(config: &Config, from: SealKey, entropy: &dyn Entropy) -> Result<Secret<[u8; 32]>, JoinError> {
    let path = config.key_file();
    if from != SealKey::Wanted && !path.exists() {
        return Err(JoinError::Place(format!(
            "{}: the key file used in this node's earlier join request is missing\n\
             put it back, or empty the data folder, and join again",
            path.display()
        )));
    }
    keyward_node::key_file::ensure(config, entropy).map_err(|error| JoinError::Place(error.to_string()))
}

/// Decodes the leaf certificate and trusted authorities from the response. The first authority signed the leaf and must
/// match the token.
fn certificates(
    token: &JoinToken,
    welcome: &Welcome,
) -> Result<(CertificateDer<'static>, Vec<CertificateDer<'static>>), JoinError> {
    let der = |text: &str| {
        let bytes = STANDARD.decode(text);
        bytes
            .map(CertificateDer::from)
            .map_err(|_| CertificateError::Content("the response contains no certificate".into()))
    };
    let (leaf, ca) = (der(&welcome.certificate)?, der(&welcome.authority)?);
    if authority::fingerprint(&ca) != token.authority {
        return Err(CertificateError::Content("the authority in the response does not match the token".into()).into());
    }
    let mut trusted = vec![ca];
    for text in &welcome.trusted {
        let other = der(text)?;
        if !trusted.contains(&other) {
            trusted.push(other);
        }
    }
    Ok((leaf, trusted))
}

/// Sends the request to each address in the token, following redirects, until it reaches the leader. Sets `unanswered`
/// if a node may have admitted this one without confirming it.
async fn ask(token: &JoinToken, request: &Join, unanswered: &mut bool) -> Result<Box<Welcome>, JoinError> {
    let mut said = String::new();
    for round in 0..ROUNDS_MAX {
        if round > 0 {
            tokio::time::sleep(AGAIN_AFTER).await;
        }
        said.clear();
        let mut later = false;
        for address in &token.addresses {
            let mut address = address.clone();
            for _ in 0..HOPS_MAX {
                match ask_one(token, request, &address, unanswered).await {
                    Ok(Said::Welcome(welcome)) => return Ok(welcome),
                    Ok(Said::Elsewhere(leader)) => address = leader,
                    Ok(Said::Later(text)) => {
                        later = true;
                        said.push_str(&format!("  {address}: {text}\n"));
                        break;
                    }
                    Err(Failed::Refused(error)) => return Err(error),
                    Err(Failed::Unreachable(text)) => {
                        said.push_str(&format!("  {address}: {text}\n"));
                        break;
                    }
                }
            }
        }
        if !later {
            break;
        }
    }
    Err(JoinError::Unreachable(said.trim_end().to_owned()))
}

enum Failed {
    Unreachable(String),
    Refused(JoinError),
}

async fn ask_one(token: &JoinToken, request: &Join, address: &str, unanswered: &mut bool) -> Result<Said, Failed> {
    let was_unanswered = *unanswered;
    let (config, name) = tls::pinned(token.cluster, token.authority).map_err(|error| Failed::Refused(error.into()))?;
    let exchange = async {
        let mut stream = connect(config, name, address).await?;
        let exporter = stream.get_ref().1.export_keying_material([0; 32], EXPORTER, None);
        let exporter = exporter.map_err(io::Error::other)?;
        let message = Request::join(token.id, request, |body| token.proof(&exporter, body))?;
        *unanswered = true;
        wire::send(&mut stream, &message).await?;
        let answer: SecretBytes = wire::receive(&mut stream).await?;
        Answer::decode(&answer)
    };
    let answer = match tokio::time::timeout(ANSWER_TIMEOUT, exchange).await {
        Ok(Ok(answer)) => answer,
        Ok(Err(error)) => return Err(Failed::Unreachable(explain(&error))),
        Err(_) => return Err(Failed::Unreachable("no answer in time".into())),
    };
    // A busy node may still process the request later.
    let is_no = !matches!(answer, Answer::Welcome(_) | Answer::Refused { why: Why::Busy, .. });
    *unanswered = was_unanswered || !is_no;
    match answer {
        Answer::Welcome(welcome) => Ok(Said::Welcome(welcome)),
        Answer::Elsewhere { node_address } => Ok(Said::Elsewhere(node_address)),
        Answer::Refused { why: Why::Busy, text } => Ok(Said::Later(text)),
        Answer::Refused { why, text } => Err(Failed::Refused(JoinError::Refused { why, text })),
    }
}

async fn connect(
    config: std::sync::Arc<rustls::ClientConfig>,
    name: ServerName<'static>,
    address: &str,
) -> io::Result<tokio_rustls::client::TlsStream<TcpStream>> {
    let dialling = async { TlsConnector::from(config).connect(name, TcpStream::connect(address).await?).await };
    tokio::time::timeout(DIAL_TIMEOUT, dialling).await.map_err(|_| io::Error::from(io::ErrorKind::TimedOut))?
}

/// Explains a connection error to the operator.
fn explain(error: &io::Error) -> String {
    use rustls::CertificateError as Bad;
    let tls = error.get_ref().and_then(|inner| inner.downcast_ref::<rustls::Error>());
    match tls {
        _ if tls::is_of_another(error) => "the server there is not in the cluster that made the join token".into(),
        Some(rustls::Error::InvalidCertificate(
            Bad::Expired | Bad::ExpiredContext { .. } | Bad::NotValidYet | Bad::NotValidYetContext { .. },
        )) => "its certificate is not valid by this machine's clock: compare the clocks of the machines".into(),
        Some(rustls::Error::InvalidMessage(_)) => "no node port answers there (is it the port of the API?)".into(),
        None if error.kind() == io::ErrorKind::UnexpectedEof => {
            "it ended the connection; if it was restored from a backup since, make a new join token".into()
        }
        _ => error.to_string(),
    }
}
