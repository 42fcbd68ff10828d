//! Real servers that nodes depend on, as services that the run kills and restarts.

use std::sync::{Arc, Mutex, MutexGuard};

use keyward_tests::database::{self, Database, Product};
use keyward_tests::hashicorp::Vault;
use keyward_tests::kafka::Kafka;
use keyward_tests::prerequisite;
use serde_json::json;

use super::requests;
use crate::session::Session;
use crate::workload::{Context, Service};
use crate::workloads::oracles::Span;

/// A server that can be killed and restarted with its data.
pub(crate) trait Process: Send + 'static {
    fn kill(&mut self);

    /// Starts it, and returns when it serves.
    fn revive(&mut self);
}

impl Process for Database {
    fn kill(&mut self) {
        self.kill();
    }

    fn revive(&mut self) {
        self.restart();
    }
}

impl Process for Kafka {
    fn kill(&mut self) {
        self.kill();
    }

    fn revive(&mut self) {
        self.restart();
    }
}

impl Process for Vault {
    fn kill(&mut self) {
        self.stop();
    }

    fn revive(&mut self) {
        self.stop();
        self.restart();
        self.unseal();
    }
}

/// A process under the name of a service.
pub(crate) struct Outside<P> {
    name: &'static str,
    process: Mutex<P>,
}

impl<P: Process> Outside<P> {
    pub(crate) fn new(name: &'static str, process: P) -> Arc<Self> {
        Arc::new(Self { name, process: Mutex::new(process) })
    }

    /// The process. The lock is held while it restarts, so clients must not wait for it.
    pub(crate) fn get(&self) -> MutexGuard<'_, P> {
        self.process.lock().unwrap()
    }

    /// The value of [`Workload::services`](crate::workload::Workload::services).
    pub(crate) fn list(self: &Arc<Self>) -> Vec<Arc<dyn Service>> {
        vec![Arc::<Self>::clone(self)]
    }
}

impl<P: Process> Service for Outside<P> {
    fn name(&self) -> &'static str {
        self.name
    }

    fn stop(&self) {
        self.get().kill();
    }

    fn start(&self) {
        self.get().revive();
    }
}

pub(crate) fn probe_vault() -> Result<(), String> {
    prerequisite::find_program("vault").map(drop)
}

pub(crate) fn start_vault(name: &'static str) -> Result<Arc<Outside<Vault>>, String> {
    Ok(Outside::new(name, Vault::start().ok_or("Vault is not installed")?))
}

/// A PostgreSQL server, and the means to log in while it is being killed.
pub(crate) struct Postgres {
    pub(crate) server: Arc<Outside<Database>>,
    pub(crate) client: database::Client,
}

impl Postgres {
    pub(crate) const NAME: &str = "postgres";

    pub(crate) fn probe() -> Result<(), String> {
        Database::probe(Product::Postgres)
    }

    pub(crate) fn start() -> Result<Self, String> {
        let database = Database::start(Product::Postgres).ok_or("PostgreSQL is not installed")?;
        Ok(Self { client: database.client(), server: Outside::new(Self::NAME, database) })
    }

    /// Mounts a database engine with the connection `main`.
    pub(crate) fn mount(&self, session: &mut Session, mount: &str) {
        session.watch("password of the database's admin", database::PASSWORD);
        requests::prepare(session, &format!("sys/mounts/{mount}"), &json!({"type": "database"}));
        requests::prepare(session, &format!("{mount}/config/main"), &self.server.get().config());
    }

    /// Searches the statements that the server has received for secrets.
    pub(crate) fn search_log(&self, context: &Context<'_>) {
        let log = self.server.get().statement_log();
        crate::workloads::canary::search(context, "the statements that PostgreSQL received", log.as_bytes());
    }
}

/// An account in a database.
#[derive(Clone)]
pub(crate) struct Account {
    pub(crate) user: String,
    password: String,
    database: database::Client,
}

impl Account {
    /// Takes the account from a response of the database engine.
    pub(crate) fn of(session: &Session, body: &serde_json::Value, postgres: &Postgres) -> Self {
        let [user, password] = ["/data/username", "/data/password"].map(|pointer| requests::text(body, pointer));
        session.watch("password of a database account", &password);
        Self { user, password, database: postgres.client.clone() }
    }

    /// Returns whether the database accepts the account, or `None` if it is down.
    pub(crate) fn log_in(&self, session: &Session) -> Option<(Span, bool)> {
        let called = session.now();
        let is_accepted = match self.database.login(&self.user, &self.password) {
            Ok(_) => true,
            Err(message) if database::is_refusal(&message) => false,
            Err(_) => return None,
        };
        Some((Span { called, returned: session.now(), trace: 0 }, is_accepted))
    }
}
