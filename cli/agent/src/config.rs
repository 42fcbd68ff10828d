//! Parses Vault agent configuration. Each component of the agent reads its own blocks.
//!
//! Unsupported settings produce a warning, or an error if they are security-relevant.

mod block;

use std::fs;
use std::path::{Path, PathBuf};
use std::rc::Rc;

use keyward_policy::text::{Entry, entries};
use keyward_sdk::{DpopSigner, Error, Setting, files};

pub(super) use self::block::{Block, find_id, octal_mode};
use super::log::LogSettings;
use super::method::CertFiles;
use super::proxy::{self, AutoAuthTokenUse};
use super::template::{Persist, Templates};
use super::token::AutoAuth;

/// Files that map user and group names to IDs.
pub(super) const USERS: &str = "/etc/passwd";
pub(super) const GROUPS: &str = "/etc/group";

/// Vault's injector always writes this sink, on a volume that no other container mounts.
const INJECTOR_SINK: &str = "/home/vault/.vault-token";

/// Settings of the `vault` block, each with the environment variable that overrides it.
const CONNECTION: [(&str, &str); 11] = [
    ("address", "ADDR"),
    ("ca_cert", "CACERT"),
    ("ca_path", "CAPATH"),
    ("trust_system", "TRUST_SYSTEM"),
    ("client_cert", "CLIENT_CERT"),
    ("client_key", "CLIENT_KEY"),
    ("tls_server_name", "TLS_SERVER_NAME"),
    ("tls_skip_verify", "SKIP_VERIFY"),
    ("namespace", "NAMESPACE"),
    ("bind_token", "BIND_TOKEN"),
    ("dpop_key", "DPOP_KEY"),
];

/// The configuration of an agent.
pub struct Config {
    /// Connection settings, keyed by environment variable name.
    pub connection: Vec<(&'static str, Setting)>,
    pub(super) auth: Option<AutoAuth>,
    pub(super) templates: Templates,
    pub(super) proxy: proxy::Settings,
    pub(super) exit_after_auth: bool,
    pub(super) pid_file: Option<PathBuf>,
    /// The settings of the log.
    pub log: LogSettings,
    /// Warnings about ignored or risky settings, for the log.
    pub warnings: Vec<String>,
}

impl Config {
    /// Reads files and directories as one configuration. `exit_after_auth` is the command-line flag.
    ///
    /// # Errors
    /// A file cannot be read, or a setting is invalid or unsupported.
    pub fn read(paths: &[PathBuf], exit_after_auth: bool) -> Result<Self, Error> {
        let mut all = Vec::new();
        for path in paths {
            for file in config_files(path).map_err(|error| Error::file(path, "cannot read", &error))? {
                let text = files::read_text(&file).map_err(|error| Error::file(&file, "cannot read", &error))?;
                // Normalise line endings, also inside templates: the editor's CRLF must not reach the application.
                let found = entries(&text.replace("\r\n", "\n"));
                all.extend(found.map_err(|why| Error::Invalid(format!("{}: {why}", file.display())))?);
            }
        }
        Self::from_entries(all, exit_after_auth)
    }

    /// Sets the purpose for which the templates read secrets.
    pub fn set_purpose(&mut self, purpose: &str) {
        self.templates.purpose = Some(purpose.to_owned());
    }

    /// The TLS files of the auth method, if it is `cert`.
    pub fn cert_files(&self) -> Option<&CertFiles> {
        self.auth.as_ref()?.method.cert_files()
    }

    fn from_entries(entries: Vec<(String, Entry)>, exit_after_auth: bool) -> Result<Self, Error> {
        let warnings = Rc::default();
        let mut top = Block::top(entries, &warnings);
        top.reject_unsupported(
            &["exec", "env_template"],
            "`keyward run` starts a program with secrets in its environment",
        )?;

        let exit_after_auth = top.flag("exit_after_auth")?.unwrap_or(false) || exit_after_auth;
        let mut vault = top.block("vault")?;
        let mut connection = Vec::new();
        for (name, variable) in CONNECTION {
            connection
                .extend(vault.text(name)?.map(|value| (variable, Setting { value, origin: format!("vault.{name}") })));
        }

        let auth =
            top.has("auto_auth").then(|| AutoAuth::read(top.block("auto_auth")?, exit_after_auth)).transpose()?;
        if let Some(value) = auth.as_ref().and_then(|auth| auth.namespace.clone()) {
            connection.push(("NAMESPACE", Setting { value, origin: "auto_auth.method.namespace".into() }));
        }

        let mut config = Self {
            connection,
            auth,
            templates: Templates::read(&mut top, vault.block("retry")?, exit_after_auth)?,
            proxy: proxy::Settings::read(&mut top)?,
            exit_after_auth,
            pid_file: top.path("pid_file")?,
            log: LogSettings::read(&mut top)?,
            warnings: Vec::new(),
        };
        config.check().map_err(Error::Invalid)?;

        // A block warns of its unread settings when it is dropped.
        drop((top, vault));
        config.warnings = warnings.take().into_iter().collect();
        Ok(config)
    }

    /// Whether the token goes to other programs, or comes from one.
    pub fn shares_token(&self) -> bool {
        self.auth.as_ref().is_some_and(|auth| {
            auth.method.is_token_file() || auth.sinks.iter().any(|sink| sink.path != Path::new(INJECTOR_SINK))
        })
    }

    /// Whether no other program gets the token, or acts with it through the proxy.
    pub fn is_token_private(&self) -> bool {
        let has_sink = self.auth.as_ref().is_some_and(|auth| !auth.sinks.is_empty());
        !has_sink && !self.shares_token() && self.proxy.token_use == AutoAuthTokenUse::Never
    }

    /// With `cache.persist`, the key for bound tokens that goes from one agent to the next.
    ///
    /// # Errors
    /// A new key cannot be stored.
    pub fn persisted_key(&self) -> Result<Option<DpopSigner>, Error> {
        self.proxy.persist.as_ref().filter(|_| self.auth.is_some()).map(Persist::key).transpose()
    }

    /// The destinations of the sinks and the templates.
    pub fn files(&self) -> Vec<&Path> {
        let sinks = self.auth.iter().flat_map(|auth| &auth.sinks);
        let rendered = self.templates.all.iter().map(|template| &template.destination);
        sinks.chain(rendered).map(|file| file.path.as_path()).collect()
    }

    /// Checks that the blocks are consistent with each other.
    fn check(&self) -> Result<(), String> {
        let injects_token = self.proxy.token_use != AutoAuthTokenUse::Never;
        if self.auth.is_none() {
            return match () {
                () if injects_token || self.exit_after_auth || !self.templates.all.is_empty() => {
                    Err("`template`, `use_auto_auth_token` and `exit_after_auth` need an `auto_auth` block".into())
                }
                () if self.proxy.listeners.is_empty() => {
                    Err("the configuration has no `auto_auth` and no `listener`".into())
                }
                () => Ok(()),
            };
        }

        let mut paths = self.files();
        if paths.is_empty() && !injects_token {
            return Err(
                "nothing uses the token of `auto_auth`: add a `template`, a `sink` or `use_auto_auth_token`".into()
            );
        }
        paths.sort();
        match paths.windows(2).find(|pair| pair[0] == pair[1]) {
            Some(pair) => Err(format!("`{}` is the destination of two blocks", pair[0].display())),
            None => Ok(()),
        }
    }
}

/// Returns `path` if it is a file, or the `.hcl` and `.json` files in the directory, sorted by name.
///
/// # Errors
/// The directory cannot be read.
pub fn config_files(path: &Path) -> std::io::Result<Vec<PathBuf>> {
    if !path.is_dir() {
        return Ok(vec![path.to_owned()]);
    }
    let mut found = fs::read_dir(path)?.map(|entry| Ok(entry?.path())).collect::<std::io::Result<Vec<_>>>()?;
    found.retain(|file| file.extension().is_some_and(|end| end == "hcl" || end == "json"));
    found.sort();
    Ok(found)
}

#[cfg(test)]
mod tests {
    use super::*;

    const METHOD: &str = r#"method "token_file" { config = { token_file_path = "t" } }"#;

    fn read(text: &str) -> Result<Config, String> {
        Config::from_entries(entries(text).unwrap(), false).map_err(|error| error.to_string())
    }

    #[test]
    fn only_the_sink_of_the_injector_is_not_shared() {
        let method = r#"method "kubernetes" { config = { role = "app" } }"#;
        for (path, is_shared) in [(INJECTOR_SINK, false), ("/vault/secrets/token", true)] {
            let sink = format!(r#"sink "file" {{ config = {{ path = "{path}" }} }}"#);
            let config = read(&format!("auto_auth {{ {method} {sink} }}")).unwrap();
            assert_eq!(config.shares_token(), is_shared, "{path}");
            assert!(!config.is_token_private(), "{path}");
        }
    }

    #[test]
    fn labels_type_settings_and_json_are_equivalent() {
        for text in [
            r#"auto_auth { method "token_file" { config = { token_file_path = "t" } }
                 sink "file" { config = { path = "a", mode = 0600 } }  sink { type = "file" config { path = "b" } } }
               listener "unix" { address = "s" }  cache {}  telemetry { token = "hunter2" }"#,
            r#"{"auto_auth": {"method": {"type": "token_file", "config": {"token_file_path": "t"}},
                 "sink": [{"type": "file", "config": {"path": "a", "mode": 384}}, {"type": "file", "config": {"path": "b"}}]},
                "listener": [{"type": "unix", "address": "s"}], "cache": {}, "telemetry": {"token": "hunter2"}}"#,
            r#"{"auto_auth": {"method": [{"token_file": {"config": {"token_file_path": "t"}}}],
                 "sinks": [{"sink": {"type": "file", "config": {"path": "a", "mode": "600"}}}, {"sink": {"file": {"config": {"path": "b"}}}}]},
                "listener": {"unix": {"address": "s"}}, "cache": [{}], "telemetry": {"token": "hunter2"}}"#,
        ] {
            let config = read(text).unwrap();
            let sinks = config.auth.unwrap().sinks;
            let sinks: Vec<_> = sinks.iter().map(|sink| (sink.path.to_str().unwrap(), sink.access.mode)).collect();
            assert_eq!(sinks, [("a", Some(0o600)), ("b", None)], "{text}");
            assert!(config.proxy.listeners.len() == 1 && config.proxy.max_stale.is_some(), "{text}");
            assert_eq!(config.warnings, ["the setting `telemetry` is ignored"]);
        }
    }

    #[test]
    fn rejects_invalid_and_unsupported_settings() {
        let template = |more: &str| format!(r#"template {{ destination = "d" contents = "c" {more} }}"#);
        for (auth, rest, message) in [
            (
                r#"sink "file" { wrap_ttl = "5m" config = { path = "a" } }"#,
                String::new(),
                "sink.wrap_ttl` is not supported",
            ),
            (
                r#"sink "file" { dh_type = "curve25519" config = { path = "a" } }"#,
                String::new(),
                "sink.dh_type` is not",
            ),
            (r#"sink "file" { config = { path = "d" } }"#, template(""), "destination of two blocks"),
            (METHOD, template(""), "exactly one `method`"),
            ("", String::new(), "nothing uses the token"),
            ("", template("perms = 440"), "`template.perms` must be a file mode"),
            ("", template("perms = 400"), "`template.perms` must be a file mode"),
            ("", template("perms = 644"), "`template.perms` must be a file mode"),
            ("", template(r#"perms = "0680""#), "`template.perms` must be a file mode"),
            (
                "",
                r#"template { destination = "d" contents = "{{ if false }}{{ toYaml . }}{{ end }}" }"#.into(),
                "the function `toYaml` is not supported (line 1)",
            ),
            ("", template(r#"user = "no such user""#), "a name in /etc/passwd, not \"no such user\""),
            ("", template(r#"source = "s""#), "either `source` or `contents`"),
            ("", template(r#"sandbox_path = "/a""#), "`template.sandbox_path` is not supported"),
            ("", r#"template { destination = "d" contents = "{{ if }" }"#.into(), "1:"),
            ("", r#"exec { command = ["app"] }"#.into(), "keyward run"),
            ("", r#"listener "tcp" { address = "127.0.0.1:0" }"#.into(), "`tls_disable = true`"),
            (
                "",
                r#"listener "unix" { address = "s" tls_require_and_verify_client_cert = true }"#.into(),
                "is not supported",
            ),
            ("", r#"api_proxy { use_auto_auth_token = "yes" }"#.into(), "true, false or \"force\""),
            ("", r#"api_proxy { use_auto_auth_token = true }"#.into(), "needs a `listener`"),
            ("", r#"cache { max_stale = "25h" }"#.into(), "at most 24h"),
        ] {
            let refusal = read(&format!("auto_auth {{\n{METHOD}\n{auth}\n}}\n{rest}")).err().unwrap_or_default();
            assert!(refusal.contains(message), "{auth}{rest}: {refusal}");
        }
    }
}
