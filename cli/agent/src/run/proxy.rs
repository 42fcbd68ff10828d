//! A proxy through which an unchanged program uses secrets. The program holds placeholders; the server replaces them.
//!
//! `start` opens its ports.
//! `listener` admits the program's connections and ends TLS for the secrets' hosts with the `authority` of the run.
//! `router` sends each request through the server or, by `direct`, to its host. `environment`, `git` and `trust` point
//! the program's clients at the proxy.

mod authority;
mod base_url;
mod check;
mod direct;
mod environment;
mod git;
#[cfg(unix)]
mod listener;
mod origin;
mod placeholder;
mod refusal;
mod router;
mod secrets;
#[cfg_attr(windows, path = "proxy/absent.rs")]
mod start;
mod trust;
mod websocket;

use std::net::SocketAddrV4;
use std::process::Command;
use std::sync::Arc;
use std::sync::mpsc::SyncSender;

use bytes::Bytes;
use http_body_util::combinators::UnsyncBoxBody;
use hyper_util::client::proxy::matcher::Matcher;
use keyward_api::Hidden;
use keyward_model::OsEntropy;
use keyward_sdk::{Client, Error};
use tempfile::TempDir;

pub use self::base_url::BaseUrl;
use self::base_url::Gateway;
use self::direct::Direct;
use self::environment::Environment;
pub use self::placeholder::Format;
use self::refusal::Refusals;
use self::router::Router;
use self::secrets::Secrets;
use super::Reporter;
use super::supervisor::Event;
use crate::config::{USERS, find_id};
use crate::state::State;

type Failure = Box<dyn std::error::Error + Send + Sync>;
type Body = UnsyncBoxBody<Bytes, Failure>;

/// The secrets that the program uses without getting them.
pub struct Uses {
    /// The secrets, each with a different variable.
    pub secrets: Vec<Use>,
    /// The variables that get a URL on loopback.
    pub base_urls: Vec<BaseUrl>,
    /// Whether requests that no rule of these secrets covers are refused.
    pub only: bool,
    /// The purpose of each use.
    pub purpose: Option<String>,
    /// A user who may connect to the proxy, besides ours and root.
    pub user: Option<u32>,
}

/// A secret, and the variable that holds its placeholder.
pub struct Use {
    /// The name of the variable.
    pub variable: String,
    /// The secret as the user named it, for messages.
    pub name: String,
    /// Its URI.
    pub uri: String,
    /// The form of the placeholder.
    pub format: Option<Format>,
    /// The handle of a grant that each request presents.
    pub grant: Option<Hidden>,
}

/// Reads a user's name or number.
pub fn find_user(text: &str) -> Option<u32> {
    find_id(text, USERS)
}

/// Returns whether this system tells the owners of sockets, as shown by our own listener.
fn knows_owners(listener: SocketAddrV4) -> bool {
    keyward_platform::socket_owner(listener, SocketAddrV4::new([0; 4].into(), 0)).is_some()
}

/// A running proxy. It serves until this process ends.
pub(super) struct Proxy {
    environment: Environment,
    /// Holds nothing secret: certificates, the script for Node, settings of Wget, and a socket.
    _directory: TempDir,
}

impl Proxy {
    /// Asks the server for the secrets' destinations, and starts to listen.
    pub(super) fn start(
        client: &Client,
        uses: &Uses,
        state: &Arc<State>,
        events: SyncSender<Event>,
        reporter: &mut dyn Reporter,
    ) -> Result<Self, Error> {
        let secrets = Secrets::look_up(client, uses, &OsEntropy, reporter)?;
        let bound = uses.base_urls.iter().map(|base| Gateway::bind(base, &secrets));
        let (gateways, ports) = bound.collect::<Result<(Vec<_>, Vec<_>), _>>()?;
        let authorities = trust::authorities(&|name| std::env::var_os(name), reporter);
        let router = Router {
            secrets,
            gateways,
            relay: client.relay()?,
            direct: Direct::new(Matcher::from_env(), authorities.clone()),
            only: uses.only,
            purpose: uses.purpose.clone(),
            refusals: Arc::new(Refusals::new(Arc::clone(state), events)),
        };
        start::listen(router, ports, uses.user, &authorities)
            .map_err(|error| Error::Local(format!("cannot start the proxy: {error}")))
    }

    /// Points the program at the proxy.
    pub(super) fn configure(&self, command: &mut Command) {
        for (name, value) in &self.environment {
            match value {
                Some(value) => command.env(name, value),
                None => command.env_remove(name),
            };
        }
    }
}
