//! moto, which simulates AWS KMS and STS, with its signature and permission checks on. See `tests/moto/server.py`.

use std::io::{BufRead as _, BufReader};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use serde_json::{Value, json};

use crate::client::Client;
use crate::{prerequisite, suite};

/// The region of the keys.
pub const REGION: &str = "eu-west-1";
/// A role that any web identity may assume.
pub const ROLE: &str = "arn:aws:iam::123456789012:role/keyward";

/// A moto server. It takes seconds to start, and is killed on drop.
pub struct Moto {
    /// The URL of KMS and STS, on 127.0.0.1.
    pub endpoint: String,
    /// The id of an access key. Like [`ROLE`], it may call `kms:Encrypt` and `kms:Decrypt`.
    pub access_key_id: String,
    /// Its secret.
    pub secret_access_key: String,
    process: Child,
}

impl Moto {
    /// Starts moto, or records a skip if it is not installed.
    pub fn start() -> Option<Self> {
        let python = suite::cache_dir("programs").join("moto/bin/python");
        let is_installed = python.with_file_name("moto_server").is_file();
        prerequisite::require("moto", is_installed.then_some(()).ok_or(format!("{} not found", python.display())))?;
        let mut command = Command::new(python);
        command.env_clear().arg(suite::data("moto/server.py")).stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut process = command.spawn().unwrap();
        let line = BufReader::new(process.stdout.take().unwrap()).lines().next().expect("moto starts").unwrap();
        let started: Value = serde_json::from_str(&line).unwrap();
        let [access_key_id, secret_access_key] =
            ["id", "secret"].map(|name| started[name].as_str().unwrap().to_owned());
        Some(Self {
            endpoint: format!("http://127.0.0.1:{}", started["port"]),
            access_key_id,
            secret_access_key,
            process,
        })
    }

    /// The variables that give a client the access key, the region and every endpoint.
    pub fn variables(&self) -> Vec<(&'static str, String)> {
        vec![
            ("AWS_ACCESS_KEY_ID", self.access_key_id.clone()),
            ("AWS_SECRET_ACCESS_KEY", self.secret_access_key.clone()),
            ("AWS_REGION", REGION.to_owned()),
            ("AWS_ENDPOINT_URL_KMS", self.endpoint.clone()),
            ("AWS_ENDPOINT_URL_STS", self.endpoint.clone()),
            ("AWS_EC2_METADATA_SERVICE_ENDPOINT", self.endpoint.clone()),
            ("AWS_EC2_METADATA_DISABLED", "true".to_owned()),
        ]
    }

    /// Creates a symmetric key, and returns its ARN.
    pub fn create_key(&self) -> String {
        self.control("create_key", &json!([false])).as_str().unwrap().to_owned()
    }

    /// Creates a symmetric multi-Region key, and returns its ARN.
    pub fn create_multi_region_key(&self) -> String {
        self.control("create_key", &json!([true])).as_str().unwrap().to_owned()
    }

    /// Replicates a multi-Region key to `region`, and removes the original.
    pub fn fail_over(&self, arn: &str, region: &str) {
        self.control("fail_over", &json!([arn, region]));
    }

    /// Creates or moves `alias/NAME`.
    pub fn set_alias(&self, alias: &str, arn: &str) {
        self.control("set_alias", &json!([alias, arn]));
    }

    /// Disables a key.
    pub fn disable_key(&self, arn: &str) {
        self.control("set_key_state", &json!([arn, "Disabled"]));
    }

    /// Schedules the deletion of a key.
    pub fn schedule_key_deletion(&self, arn: &str) {
        self.control("set_key_state", &json!([arn, "PendingDeletion"]));
    }

    /// Makes a key usable again.
    pub fn enable_key(&self, arn: &str) {
        self.control("set_key_state", &json!([arn, "Enabled"]));
    }

    /// Replaces the actions that the access key and the role may call.
    pub fn allow(&self, actions: &[&str]) {
        self.control("allow", &json!([actions]));
    }

    /// Begins or ends an outage, in which connections are closed without a response. The keys are kept.
    pub fn set_down(&self, is_down: bool) {
        self.control("set_down", &json!([is_down]));
    }

    /// The number of requests to KMS so far, outside outages.
    pub fn kms_calls(&self) -> u64 {
        self.control("kms_calls", &json!([])).as_u64().unwrap()
    }

    fn control(&self, name: &str, arguments: &Value) -> Value {
        let mut client = Client::new(&self.endpoint, "").with_timeout(Duration::from_secs(60));
        let response = client.send("POST", &format!("/control/{name}"), &[], Some(arguments.to_string().as_bytes()));
        response.unwrap().expect(200).json()
    }
}

impl Drop for Moto {
    fn drop(&mut self) {
        self.process.kill().ok();
        self.process.wait().ok();
    }
}
