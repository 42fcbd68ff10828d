//! A real HashiCorp Vault whose data persists across restarts.

pub mod filled;

pub mod forged;

use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use serde_json::{Value, json};
use tempfile::TempDir;

use crate::client::Client;
use crate::moto::{self, Moto};
use crate::reservation::Port;
use crate::{prerequisite, suite};

/// How long a start may take on a busy machine.
const START_MAX: Duration = Duration::from_secs(60);

/// A Vault that is initialised and unsealed. It is killed when this goes out of scope.
pub struct Vault {
    program: PathBuf,
    folder: TempDir,
    process: Child,
    variables: Vec<(&'static str, String)>,
    _ports: [Port; 2],
    /// `http://host:port`, the same after each start.
    pub address: String,
    /// Its root token.
    pub root: String,
    /// All of its unseal keys in base64; under an automatic seal, its recovery keys.
    pub keys: Vec<String>,
}

impl Vault {
    /// The key in the `transit/` engine that [`Vault::sealed_by`] uses.
    pub const TRANSIT_KEY: &str = "unseal";

    /// Starts Vault with file storage and one unseal key, or records a skip if it is not installed.
    pub fn start() -> Option<Self> {
        Self::with(false, "", &json!({ "secret_shares": 1, "secret_threshold": 1 }), Vec::new())
    }

    /// Like [`Vault::start`], with this binary.
    pub fn of_program(program: &Path) -> Self {
        Self::launch(program.to_owned(), false, "", &json!({ "secret_shares": 1, "secret_threshold": 1 }), Vec::new())
    }

    /// Like [`Vault::start`], with Raft storage and three unseal keys with a threshold of two.
    pub fn raft() -> Option<Self> {
        Self::with(true, "", &json!({ "secret_shares": 3, "secret_threshold": 2 }), Vec::new())
    }

    /// Starts Vault with Raft storage and a transit seal backed by `other`.
    pub fn sealed_by(other: &Self) -> Self {
        other.client().post("sys/mounts/transit", &json!({ "type": "transit" })).expect(204);
        other.client().post(&format!("transit/keys/{}", Self::TRANSIT_KEY), &json!({})).expect(200);
        Self::sealed_through(&other.address, &other.root).unwrap()
    }

    /// Like [`Vault::sealed_by`], with any server that has the key [`Vault::TRANSIT_KEY`] in `transit/`.
    pub fn sealed_through(address: &str, token: &str) -> Option<Self> {
        let seal = format!(
            "seal \"transit\" {{ address = {address:?} token = {token:?} mount_path = \"transit/\" key_name = {:?} }}\n",
            Self::TRANSIT_KEY
        );
        Self::with(true, &seal, &json!({ "recovery_shares": 3, "recovery_threshold": 2 }), Vec::new())
    }

    /// Starts Vault with Raft storage and the seal `awskms`, or records a skip. `moto` must allow `kms:DescribeKey`.
    pub fn sealed_by_kms(moto: &Moto, key: &str) -> Option<Self> {
        let (region, endpoint) = (moto::REGION, &moto.endpoint);
        let seal = format!("seal \"awskms\" {{ region = {region:?} endpoint = {endpoint:?} kms_key_id = {key:?} }}\n");
        Self::with(true, &seal, &json!({ "recovery_shares": 3, "recovery_threshold": 2 }), moto.variables())
    }

    fn with(raft: bool, seal: &str, init: &Value, variables: Vec<(&'static str, String)>) -> Option<Self> {
        Some(Self::launch(prerequisite::program("vault")?, raft, seal, init, variables))
    }

    fn launch(program: PathBuf, raft: bool, seal: &str, init: &Value, variables: Vec<(&'static str, String)>) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let data = folder.path().join("data");
        std::fs::create_dir(&data).unwrap();
        let ports = [Port::reserve(), Port::reserve()];
        let [api, cluster] = ports.each_ref().map(Port::address);
        let storage = if raft {
            format!(
                "storage \"raft\" {{ path = {data:?} performance_multiplier = 1 }}\ncluster_addr = \"https://{cluster}\""
            )
        } else {
            format!("storage \"file\" {{ path = {data:?} }}")
        };
        let config = format!(
            "{storage}\nlistener \"tcp\" {{ address = \"{api}\" cluster_address = \"{cluster}\" tls_disable = true }}\n\
             disable_mlock = true\napi_addr = \"http://{api}\"\n{seal}"
        );
        std::fs::write(folder.path().join("vault.hcl"), config).unwrap();
        let process = run(&program, &folder, &variables);
        let mut vault = Self {
            program,
            folder,
            process,
            variables,
            _ports: ports,
            address: format!("http://{api}"),
            root: String::new(),
            keys: Vec::new(),
        };
        vault.await_listening();
        let made = vault.client().with_timeout(START_MAX).put("sys/init", init).expect(200).json();
        let keys = &made[if seal.is_empty() { "keys_base64" } else { "recovery_keys_base64" }];
        vault.root = made["root_token"].as_str().unwrap().to_owned();
        vault.keys = serde_json::from_value(keys.clone()).unwrap();
        if seal.is_empty() {
            vault.unseal();
        } else {
            vault.await_active();
        }
        vault
    }

    /// The `path` of its storage.
    pub fn data(&self) -> PathBuf {
        self.folder.path().join("data")
    }

    /// Takes a Raft snapshot. The file exists until `self` is dropped, even after [`Vault::stop`].
    pub fn snapshot(&self) -> PathBuf {
        let taken = self.client().with_timeout(START_MAX).get("sys/storage/raft/snapshot").expect(200);
        let path = tempfile::Builder::new().suffix(".snap").tempfile_in(&self.folder).unwrap().keep().unwrap().1;
        std::fs::write(&path, taken.body).unwrap();
        path
    }

    /// A client with the root token.
    pub fn client(&self) -> Client {
        Client::new(&self.address, &self.root)
    }

    /// Unseals Vault and waits until it is active.
    pub fn unseal(&self) {
        let mut client = self.client().with_timeout(START_MAX);
        let opened = |key| client.put("sys/unseal", &json!({ "key": key })).expect(200).json()["sealed"] == false;
        assert!(self.keys.iter().any(opened), "its keys do not unseal Vault");
        self.await_active();
    }

    /// Kills the process.
    pub fn stop(&mut self) {
        self.process.kill().unwrap();
        self.process.wait().unwrap();
    }

    /// Restarts Vault, sealed.
    pub fn restart(&mut self) {
        self.process = run(&self.program, &self.folder, &self.variables);
        self.await_listening();
    }

    /// Suspends or resumes the process.
    pub fn freeze(&self, frozen: bool) {
        suite::signal(&self.process, if frozen { "STOP" } else { "CONT" });
    }

    fn await_active(&self) {
        suite::wait_for("Vault is active", START_MAX, || (self.client().get("sys/health").status == 200).then_some(()));
    }

    fn await_listening(&self) {
        suite::wait_for("Vault listens", START_MAX, || {
            self.client()
                .try_call("GET", "sys/seal-status", &[], None)
                .is_ok_and(|response| response.status == 200)
                .then_some(())
        });
    }
}

impl Drop for Vault {
    fn drop(&mut self) {
        self.process.kill().ok();
        self.process.wait().ok();
    }
}

fn run(program: &PathBuf, folder: &TempDir, variables: &[(&str, String)]) -> Child {
    let mut command = Command::new(program);
    // The host's AWS variables would override the seal's endpoint and credentials.
    if !variables.is_empty() {
        command.env_clear().env("HOME", folder.path()).envs(variables.iter().cloned());
    }
    command.arg("server").arg(format!("-config={}", folder.path().join("vault.hcl").display()));
    command.env("GOGC", "400").stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap()
}
