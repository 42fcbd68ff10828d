//! Translates Vault's server configuration into Keyward's.
//!
//! A setting without a counterpart is a warning. One that protects data or connections is an error if it cannot be honoured.

use std::collections::BTreeSet;
use std::path::PathBuf;

use keyward_agent::config_files;
use keyward_core::tables::mounts::SYSTEM_LEASE_S;
use keyward_node::config::{Config, SealKind, Tls};
use keyward_node::files;
use keyward_policy::text::{Setting, settings};
use keyward_wire::duration;
use reqwest::Url;

use super::socket;
use crate::env::Environment;
use crate::error::CliError;

/// The settings that were not used yet.
pub(super) struct Settings(Vec<Setting>);

impl Settings {
    /// Reads files, and the `.hcl` and `.json` files of directories in name order.
    pub(super) fn read(paths: &[PathBuf]) -> Result<Self, CliError> {
        let mut all: Vec<Setting> = Vec::new();
        for path in paths {
            for file in config_files(path).map_err(|error| CliError::file(path, "cannot read", &error))? {
                let text = files::read_text(&file).map_err(|error| CliError::file(&file, "cannot read", &error))?;
                let found = settings(&text).map_err(|why| CliError::Server(format!("{}: {why}", file.display())))?;
                let first = all.last().map_or(0, |last| last.block + 1);
                all.extend(found.into_iter().map(|Setting { block, name, value }| {
                    // Vault ignores the case of names, and `backend` is the older name of `storage`.
                    let name = name.to_lowercase();
                    let name = name.strip_prefix("backend.").map(|rest| format!("storage.{rest}")).unwrap_or(name);
                    Setting { block: first + block, name, value }
                }));
            }
        }
        Ok(Self(all))
    }

    /// Removes and returns a setting. If several files have it, the last one wins.
    pub(super) fn take(&mut self, name: &str) -> Option<String> {
        let last = self.0.extract_if(.., |setting| setting.name == name).last();
        last.map(|setting| setting.value).filter(|value| !value.is_empty())
    }

    fn flag(&mut self, name: &str) -> Result<bool, CliError> {
        match self.take(name).map(|value| value.to_lowercase()).as_deref() {
            None | Some("false" | "f" | "0") => Ok(false),
            Some("true" | "t" | "1") => Ok(true),
            Some(_) => refuse(&format!("`{name}` must be true or false")),
        }
    }

    /// The labels of the blocks of one kind: `raft` for `storage "raft" {…}`.
    fn labels(&self, kind: &str) -> Vec<String> {
        let label =
            |setting: &Setting| Some(setting.name.strip_prefix(kind)?.strip_prefix('.')?.split('.').next()?.to_owned());
        self.0.iter().filter_map(label).collect::<BTreeSet<_>>().into_iter().collect()
    }

    /// Builds the configuration. `in_memory` provides the data directory for `storage "inmem"`.
    pub(super) fn translate(
        &mut self,
        environment: &Environment,
        in_memory: impl FnOnce() -> Result<PathBuf, CliError>,
    ) -> Result<Config, CliError> {
        let variable = |name| environment.find(name).map(|found| found.value);
        if let Some(seal) = self.labels("seal").into_iter().chain(variable("SEAL_TYPE")).find(|seal| seal != "shamir") {
            return refuse(&format!(
                "the seal `{seal}` is not supported\nremove it to unseal by shares, or use `keyward server` with a key file"
            ));
        }
        self.take("seal.shamir");
        let mut config = Config::default();
        config.seal.kind = SealKind::Shamir;
        self.listener(&mut config)?;
        let cluster = &mut config.cluster;
        cluster.node_name = variable("RAFT_NODE_ID").or(self.take("storage.raft.node_id"));
        if let Some(address) = variable("API_ADDR").or(self.take("api_addr")) {
            host_and_port("api_addr", &address)?;
            cluster.api_address = Some(address);
        }
        if let Some(address) = variable("CLUSTER_ADDR").or(self.take("cluster_addr")) {
            cluster.advertise = Some(host_and_port("cluster_addr", &address)?);
        }
        if let Some(name) = self.take("cluster_name") {
            cluster.name = name;
        }
        config.data = self.storage()?.map_or_else(in_memory, Ok)?;
        Ok(config)
    }

    /// The data directory; `None` for in-memory storage.
    fn storage(&mut self) -> Result<Option<PathBuf>, CliError> {
        let labels = self.labels("storage");
        let [kind] = labels.as_slice() else { return refuse("the configuration needs exactly one `storage` block") };
        self.take(&format!("storage.{kind}"));
        match kind.as_str() {
            "inmem" | "inmem_ha" => return Ok(None),
            "raft" | "file" => {}
            _ => return refuse(&format!("the storage `{kind}` is not supported\nuse `raft`, `file` or `inmem`")),
        }
        let Some(path) = self.take(&format!("storage.{kind}.path")).map(PathBuf::from) else {
            return refuse(&format!("the storage `{kind}` needs a `path`"));
        };
        // The server would look uninitialised, and a script would initialise it beside the real secrets.
        if ["vault.db", "core/_keyring"].iter().any(|name| path.join(name).exists()) {
            return refuse(&format!(
                "{} holds data of Vault or OpenBao, which Keyward cannot open; nothing was changed\n\
                 name an empty directory, and move the secrets with `keyward migrate`",
                path.display()
            ));
        }
        Ok(Some(path))
    }

    /// Uses the first TCP listener.
    fn listener(&mut self, config: &mut Config) -> Result<(), CliError> {
        let is_tcp = |setting: &Setting| setting.name.split('.').take(2).eq(["listener", "tcp"]);
        let Some(first) = self.0.iter().find(|setting| is_tcp(setting)).map(|setting| setting.block) else {
            return refuse("the configuration needs a `listener \"tcp\"` block");
        };
        if self.0.extract_if(.., |setting| is_tcp(setting) && setting.block != first).count() > 0 {
            tracing::warn!("only the first `listener \"tcp\"` is used");
        }
        let listen = &mut config.listen;
        if let Some(address) = self.take("listener.tcp.address") {
            listen.address = socket(&address)?;
        }
        config.cluster.listen = self.take("listener.tcp.cluster_address").as_deref().map(socket).transpose()?;
        listen.open_metrics = self.flag("listener.tcp.telemetry.unauthenticated_metrics_access")?;
        if let Some(size) = self.take("listener.tcp.max_request_size").filter(|size| size != "0") {
            config.limits.body_bytes_max =
                size.parse().or_else(|_| refuse("`max_request_size` must be a number of bytes"))?;
        }
        if self.flag("listener.tcp.tls_disable")? {
            listen.tls = Tls::PlainAnywhere;
            return Ok(());
        }
        if self.flag("listener.tcp.tls_require_and_verify_client_cert")? {
            return refuse(
                "`tls_require_and_verify_client_cert` is not supported\nlet a proxy in front demand certificates",
            );
        }
        if self.take("listener.tcp.tls_min_version").as_deref() == Some("tls13") {
            return refuse("`tls_min_version = \"tls13\"` is not supported: the server accepts TLS 1.2 and 1.3");
        }
        listen.tls = Tls::Files;
        listen.certificate = self.take("listener.tcp.tls_cert_file").map(PathBuf::from);
        listen.key = self.take("listener.tcp.tls_key_file").map(PathBuf::from);
        if listen.certificate.is_none() || listen.key.is_none() {
            return refuse("the listener needs `tls_cert_file` and `tls_key_file`, or `tls_disable = true`");
        }
        Ok(())
    }

    /// Logs the names of the unused settings. Their values may be credentials.
    pub(super) fn warn_of_unused(self) {
        let warning = |Setting { name, value, .. }: Setting| {
            let hint = match name.as_str() {
                "disable_mlock" => return None,
                "default_lease_ttl" | "max_lease_ttl" => match duration::parse(&value) {
                    Ok(nanos) if nanos / 1_000_000_000 == SYSTEM_LEASE_S => return None,
                    _ => ": it is 768h; set it for each auth method with `auth tune`",
                },
                name if name.starts_with("storage.raft.retry_join") => ": nodes join with `keyward server -join`",
                _ => "",
            };
            Some(format!("the setting `{name}` is ignored{hint}"))
        };
        for warning in self.0.into_iter().filter_map(warning).collect::<BTreeSet<_>>() {
            tracing::warn!("{warning}");
        }
    }
}

fn refuse<T>(why: &str) -> Result<T, CliError> {
    Err(CliError::Server(why.to_owned()))
}

fn host_and_port(name: &str, url: &str) -> Result<String, CliError> {
    let found =
        url.parse::<Url>().ok().and_then(|url| Some(format!("{}:{}", url.host_str()?, url.port_or_known_default()?)));
    found.map_or_else(|| refuse(&format!("`{name}` must be a URL like https://HOST:PORT, without templates")), Ok)
}
