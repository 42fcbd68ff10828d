//! The pools of a node, one for each connection in use. A pool closes when its row changes or the node is sealed.

use std::collections::HashMap;
use std::sync::Arc;

use keyward_core::error::Refusal;
use keyward_core::runtime::destinations;
use keyward_core::runtime::pause;
use keyward_core::runtime::state::NodeState;
use keyward_core::runtime::worker::Worker;
use keyward_core::tables::parsed::Parsed;
use keyward_model::{Id, Table, Timestamp};
use keyward_sql::{Database, Error, ErrorKind, ServerInfo};
use parking_lot::Mutex;

use crate::connection::{CONNECTIONS, Connection};
use crate::rotate_root;

/// While the admin's password is in doubt, a login finds it again after this many seconds.
const DOUBTFUL_POOL_S: i64 = 2;

/// A connection with its pool.
#[derive(Clone)]
pub struct Connected {
    /// The stored settings. [`Parsed::confirm`] checks in a command that they have not changed.
    pub config: Arc<Parsed<Connection>>,
    /// The client.
    pub database: Database,
    valid_until: Timestamp,
}

/// A successful login as the admin.
pub(crate) struct Login<'a> {
    pub(crate) database: Database,
    pub(crate) server: ServerInfo,
    password: &'a str,
}

/// The pools by the key of their row.
#[derive(Default)]
struct Pools(Mutex<HashMap<Vec<u8>, Connected>>);

impl NodeState for Pools {
    fn on_seal(&self) {
        self.0.lock().clear();
    }

    fn on_row_change(&self, table: Table, key: &[u8]) {
        if table == Table::Entries {
            self.0.lock().remove(key);
        }
    }

    fn on_snapshot(&self) {
        self.0.lock().clear();
    }
}

/// Returns a connection and its pool. This is the only way to a database, and is for the leader.
///
/// It also returns a deleted connection that is kept for its leases and static roles. A new one of either must check
/// [`Connection::require`] in its command.
///
/// # Errors
/// The cluster is paused, the connection does not exist or is invalid, or an unfinished `rotate-root` needs a login,
/// which fails.
pub async fn open(worker: &Worker, mount: Id, name: &str) -> Result<Connected, Refusal> {
    pause::ensure_resumed(worker)?;
    let config = Connection::in_use(worker, mount, name)?;
    let key = CONNECTIONS.key(&*worker.app.barrier.keyring()?, mount, name);
    let pools = worker.app.state::<Pools>();
    let now = worker.app.barrier.now();
    let is_current = |known: &&Connected| Arc::ptr_eq(&known.config, &config) && now < known.valid_until;
    if let Some(known) = pools.0.lock().get(&key).filter(is_current) {
        return Ok(known.clone());
    }

    let (database, valid_until) = if config.candidates.is_empty() {
        (client(worker, &config, config.password()).map_err(refusal)?, Timestamp::MAX)
    } else {
        let login = log_in(worker, &config).await.map_err(refusal)?;
        let is_candidate = login.password != config.password();
        if is_candidate {
            rotate_root::recover(worker, mount, name, &config, login.password).await;
        }
        let is_in_doubt = is_candidate || config.candidates.iter().any(|candidate| candidate.is_in_transit(now));
        (login.database, if is_in_doubt { now.plus_seconds(DOUBTFUL_POOL_S) } else { Timestamp::MAX })
    };

    let mut pools = pools.0.lock();
    if worker.app.barrier.is_sealed() {
        return Err(Refusal::Sealed);
    }

    let connected = pools.get(&key).filter(is_current).cloned();
    let connected = connected.unwrap_or_else(|| Connected { config: Arc::clone(&config), database, valid_until });
    pools.insert(key, connected.clone());
    Ok(connected)
}

/// Converts the error of a database call. Those that a retry may cure are 503; the others are 500, as in Vault.
pub fn refusal(error: Error) -> Refusal {
    match error.kind {
        ErrorKind::Unreachable | ErrorKind::LoginRefused | ErrorKind::LoginBarred | ErrorKind::Unknown => {
            Refusal::Unavailable(error.message.into())
        }
        ErrorKind::Invalid | ErrorKind::Rejected | ErrorKind::Exists => Refusal::MalformedAs500(error.message.into()),
    }
}

/// Closes the pool of a connection, once its running calls have ended.
pub(crate) fn close(worker: &Worker, mount: Id, name: &str) -> Result<(), Refusal> {
    let key = CONNECTIONS.key(&*worker.app.barrier.keyring()?, mount, name);
    worker.app.state::<Pools>().0.lock().remove(&key);
    Ok(())
}

/// Logs in on a new pool with the admin's password, or else with one of an unfinished `rotate-root`.
pub(crate) async fn log_in<'a>(worker: &Worker, connection: &'a Connection) -> Result<Login<'a>, Error> {
    let mut candidates = connection.candidates.iter().rev();
    let mut password = connection.password();
    loop {
        let database = client(worker, connection, password)?;
        match (database.verify().await, candidates.next()) {
            (Ok(server), _) => return Ok(Login { database, server, password }),
            (Err(error), Some(next)) if error.kind == ErrorKind::LoginRefused => password = next.password.expose(),
            (Err(error), _) => return Err(error),
        }
    }
}

pub(crate) fn client(worker: &Worker, connection: &Connection, password: &str) -> Result<Database, Error> {
    let strict = worker.app.config.enforcement.strict;
    let restriction = destinations::restriction(&worker.app);
    connection.client(password, strict, restriction).map_err(|message| Error { kind: ErrorKind::Invalid, message })
}
