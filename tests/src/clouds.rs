//! The mock of Google Cloud KMS and Azure Key Vault in `tests/clouds`. Neither has an emulator that runs here.

use std::io::{BufRead as _, BufReader};
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};

use serde_json::Value;
use tempfile::TempDir;

use crate::client::Client;
use crate::{prerequisite, suite};

/// The one key of Google's mock.
pub const GOOGLE_KEY: &str = "projects/p/locations/global/keyRings/r/cryptoKeys/seal";

/// The mock. It is killed on drop.
pub struct Clouds {
    /// The URL of both key services and of their token endpoints.
    pub https: String,
    http: String,
    folder: TempDir,
    process: Child,
}

impl Clouds {
    /// Starts the mock, or records a skip if its packages are not installed.
    pub fn start() -> Option<Self> {
        let installed = suite::cache_dir("programs").join("clouds/.installed");
        prerequisite::require("clouds", installed.metadata())?;
        let folder = tempfile::tempdir().unwrap();
        let mut process =
            Self::script("server").arg(folder.path()).stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        let line = BufReader::new(process.stdout.take().unwrap()).lines().next().expect("the mock starts").unwrap();
        let (https, http) = line.split_once(' ').unwrap();
        Some(Self { https: https.to_owned(), http: http.to_owned(), folder, process })
    }

    /// The command that runs a script of the mock.
    pub fn script(name: &str) -> Command {
        let mut command = Command::new(suite::cache_dir("programs").join("clouds/bin/python"));
        command.env_clear().arg(suite::data(&format!("clouds/{name}.py")));
        command
    }

    /// A file that the mock has written.
    pub fn file(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    /// Changes the fields of the mock's `state`.
    pub fn set(&self, fields: &Value) {
        let body = fields.to_string();
        Client::new(&self.http, "").send("POST", "/control", &[], Some(body.as_bytes())).unwrap().expect(200);
    }

    /// The variables that name the mock's endpoints and its certificate authority.
    pub fn endpoints(&self) -> Vec<(&'static str, String)> {
        let (host, authority) = (self.http.replace("http://", ""), self.file("ca.pem").display().to_string());
        vec![
            ("GCE_METADATA_HOST", host.clone()),
            ("GCE_METADATA_IP", host),
            ("AZURE_POD_IDENTITY_AUTHORITY_HOST", self.http.clone()),
            ("AZURE_AUTHORITY_HOST", self.https.clone()),
            ("SSL_CERT_FILE", authority.clone()),
            ("REQUESTS_CA_BUNDLE", authority),
        ]
    }

    /// The endpoints, and the variables of a pod with a federated identity in both clouds.
    pub fn variables(&self) -> Vec<(&'static str, String)> {
        let mut variables = self.endpoints();
        variables.extend([
            ("GOOGLE_APPLICATION_CREDENTIALS", self.file("federated.json").display().to_string()),
            ("AZURE_FEDERATED_TOKEN_FILE", self.file("subject").display().to_string()),
            ("AZURE_TENANT_ID", "tenant".to_owned()),
            ("AZURE_CLIENT_ID", "app".to_owned()),
        ]);
        variables
    }
}

impl Drop for Clouds {
    fn drop(&mut self) {
        self.process.kill().ok();
        self.process.wait().ok();
    }
}
