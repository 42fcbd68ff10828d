//! Settings from environment variables: `KEYWARD_…` first, then `BAO_…` and `VAULT_…` for compatibility.

mod cluster;
mod known;
mod local;
mod logins;

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

use keyward_model::Secret;
use keyward_model::text::{decode, pasted};
use keyward_platform::private::OWN_FOLDER_NAME;
use keyward_platform::replacement::{Readers, Replacement};
use keyward_platform::variables;
use keyward_sdk::Setting;
use keyward_sdk::home::{HOME_VARIABLE, OWN_VARIABLE, own_folder};
use keyward_wire::fields::parse_bool;

pub use self::cluster::Cluster;
pub(crate) use self::cluster::{Tunnel, cluster_id, probe};
pub(crate) use self::known::{KnownServer, LoginMethod};
pub use self::local::{LocalServer, SERVICE_CONFIG};
pub use self::logins::Caller;
pub(crate) use self::logins::{has_addresses, normalise};
use crate::error::CliError;
use crate::terminal::program::Program;

/// The default server address.
pub(crate) const DEFAULT_ADDRESS: &str = "https://127.0.0.1:8200";

/// Variables that only describe a request. They count with `KEYWARD_` under every name of the binary.
const STATEMENTS: [&str; 2] = ["PURPOSE", "TICKET"];
/// Variables that protect a token or a response, and so change what a script for Vault gets.
const PROTECTIONS: [&str; 3] = ["BIND_TOKEN", "DPOP_KEY", "WRAP_TTL"];

/// The variables that matter here, read once in `main`.
#[derive(Clone)]
pub struct Environment {
    variables: BTreeMap<String, String>,
    home: Option<PathBuf>,
    own_folder: Option<PathBuf>,
    program: Program,
    /// The server whose configuration the command was given.
    named: Option<LocalServer>,
    read_server: local::ServerReader,
    /// Values from a configuration file for unset variables, keyed by the variable name without its prefix.
    fallbacks: BTreeMap<&'static str, Setting>,
    /// Whether a project's file chose the address, which then gets no token but that of its own login.
    has_project_address: bool,
}

/// A token and its source.
pub struct Token {
    /// The token itself.
    pub value: Secret<String>,
    /// `KEYWARD_TOKEN`, `~/.keyward-token`, …
    pub(crate) origin: String,
}

impl Environment {
    /// Collects the variables with a known prefix, and the user's folders. Values that are not UTF-8 are kept in a form
    /// that fails validation, because dropping them would let a lower-priority variable apply.
    pub fn from_variables(variables: impl IntoIterator<Item = (OsString, OsString)>) -> Self {
        let mut known = Self {
            variables: BTreeMap::new(),
            home: None,
            own_folder: None,
            program: Program::Keyward,
            named: None,
            read_server: |_| None,
            fallbacks: BTreeMap::new(),
            has_project_address: false,
        };
        for (name, value) in variables {
            let Ok(name) = name.into_string() else { continue };
            let name = variables::canonical(&name).into_owned();
            let folder = (!value.is_empty()).then_some(Path::new(&value));
            if name == HOME_VARIABLE {
                known.home = folder.map(Path::to_owned);
            }
            if name == OWN_VARIABLE {
                known.own_folder = folder.map(own_folder);
            }
            if known.program.prefixes().iter().any(|prefix| name.starts_with(prefix)) {
                known.variables.insert(name, value.to_string_lossy().into_owned());
            }
        }

        known
    }

    /// Restricts the environment to the variables and token files of `program`.
    pub fn of(self, program: Program) -> Self {
        Self { program, ..self }
    }

    /// The name that the binary was called by.
    pub fn program(&self) -> Program {
        self.program
    }

    /// The first of `KEYWARD_<name>`, `BAO_<name>` and `VAULT_<name>` that is not empty, without surrounding whitespace
    /// or a byte-order mark.
    pub fn find(&self, name: &str) -> Option<Setting> {
        if name == "TOKEN" && self.has_project_address {
            return None;
        }

        let program = if STATEMENTS.contains(&name) { Program::Keyward } else { self.program };
        for prefix in program.prefixes() {
            if let Some(found) = self.exactly(&format!("{prefix}{name}")) {
                return Some(found);
            }
            // The two are one setting, so a leftover `VAULT_CACERT` does not override `KEYWARD_CACERT_BYTES`.
            if name == "CACERT" && self.exactly(&format!("{prefix}CACERT_BYTES")).is_some() {
                break;
            }
        }
        self.fallbacks.get(name).cloned()
    }

    /// A warning for each protection that is set only with a prefix that the binary does not read under its name.
    pub(crate) fn ignored_protections(&self) -> Vec<String> {
        let ignored = PROTECTIONS.into_iter().filter(|name| self.find(name).is_none());
        let warning = |name: &str| {
            let mut names = Program::Keyward.prefixes().iter().map(|prefix| format!("{prefix}{name}"));
            let origin = names.find_map(|name| self.exactly(&name))?.origin;
            Some(format!("warning: {origin} has no effect under this program's name; set VAULT_{name}"))
        };
        ignored.filter_map(warning).collect()
    }

    /// Like [`Environment::find`], for a name with its prefix.
    pub(crate) fn exactly(&self, name: &str) -> Option<Setting> {
        let value = pasted(self.variables.get(name)?);
        (!value.is_empty()).then(|| Setting { value: value.to_owned(), origin: name.to_owned() })
    }

    /// Ignores the variable from now on.
    pub(crate) fn unset(&mut self, name: &str) {
        self.variables.remove(name);
    }

    /// Sets the value that [`Environment::find`] returns when no variable is set.
    pub(crate) fn fall_back(&mut self, name: &'static str, found: Setting) {
        self.fallbacks.insert(name, found);
    }

    /// Says whether a project's file chose the address.
    pub(crate) fn set_has_project_address(&mut self, has_project_address: bool) {
        self.has_project_address = has_project_address;
    }

    /// A flag's value if it was given (named `flag` in errors), else what [`Environment::find`] finds.
    pub(crate) fn choose(&self, given: Option<&str>, flag: &str, name: &str) -> Option<Setting> {
        match given {
            Some(value) => Some(Setting { value: pasted(value).to_owned(), origin: flag.to_owned() }),
            None => self.find(name),
        }
    }

    /// A yes-or-no setting; unset is no.
    ///
    /// # Errors
    /// A value that is neither yes nor no: guessing here could switch verification off.
    pub fn flag(&self, name: &str) -> Result<bool, CliError> {
        let Some(found) = self.find(name) else { return Ok(false) };
        parse_bool(&found.value).ok_or_else(|| CliError::Usage(format!("`{}` must be `true` or `false`", found.origin)))
    }

    /// The user's home directory.
    pub fn home(&self) -> Option<&Path> {
        self.home.as_deref()
    }

    /// The folder of Keyward's own files, which is the home directory on Unix. On Windows it may not exist yet.
    pub(crate) fn own_folder(&self) -> Option<&Path> {
        self.own_folder.as_deref()
    }

    /// The token for `addresses`: from the environment, else the stored one, else from `~/.vault-token`.
    ///
    /// # Errors
    /// A token file exists but cannot be read. Falling back to another token would change the caller's identity.
    pub(crate) fn token(&self, addresses: &str) -> Result<Option<Token>, CliError> {
        if let Some(Setting { value, origin }) = self.find("TOKEN") {
            return Ok(Some(Token { value: Secret::new(value), origin }));
        }
        if let Some(token) = self.stored_token(addresses)? {
            return Ok(Some(token));
        }

        // The files of other programs name no server, and anyone may have written the project's address.
        if self.has_project_address {
            return Ok(None);
        }
        let Some(home) = self.home() else { return Ok(None) };
        for name in &self.program.token_files()[1..] {
            if let Some(value) = read_token(&home.join(name))? {
                return Ok(Some(Token { value, origin: format!("~/{name}") }));
            }
        }

        Ok(None)
    }

    /// Whether the settings of Vault's or OpenBao's command line name a program that keeps tokens.
    pub(crate) fn has_token_helper(&self) -> bool {
        let named = self.find("CONFIG_PATH").map(|found| PathBuf::from(found.value));
        let defaults = self.home().into_iter().flat_map(|home| [home.join(".vault"), home.join(".bao")]);
        let mut texts = defaults.chain(named).filter_map(|path| keyward_sdk::files::read_text(&path).ok());
        texts.any(|text| text.lines().any(|line| line.trim_start().starts_with("token_helper")))
    }

    /// The file that [`Environment::store_token`] writes.
    pub fn token_file(&self) -> Option<PathBuf> {
        let folder = if self.program == Program::Keyward { self.own_folder() } else { self.home() };
        Some(folder?.join(self.program.token_files()[0]))
    }

    /// The token file's name in messages.
    fn token_file_name(&self) -> String {
        let folder = if self.program == Program::Keyward { OWN_FOLDER_NAME } else { "~" };
        format!("{folder}/{}", self.program.token_files()[0])
    }

    /// Writes `token` to `~/.keyward-token`, readable by its owner alone, and returns the path. The file is replaced
    /// in one step: a reader sees the old token or the new one.
    ///
    /// # Errors
    /// No home directory, or the file cannot be written.
    pub fn store_token(&self, token: &str) -> Result<PathBuf, CliError> {
        let path = self.token_file().ok_or_else(|| {
            let variable = if self.program == Program::Keyward { OWN_VARIABLE } else { HOME_VARIABLE };
            CliError::Local(format!(
                "`{variable}` is not set, so the token cannot be stored: pass --no-store and set `KEYWARD_TOKEN`"
            ))
        })?;

        write_private(&path, token.as_bytes())
            .map_err(|error| CliError::file(&path, "cannot store the token in", &error))?;
        Ok(path)
    }
}

/// Replaces a file in one step, with one that only its owner can read.
fn write_private(path: &Path, content: &[u8]) -> io::Result<()> {
    let replacement = Replacement::new(path, Readers::Caller)?;
    replacement.file().write_all(content)?;
    replacement.commit()
}

fn read_token(path: &Path) -> Result<Option<Secret<String>>, CliError> {
    let bytes = match keyward_sdk::files::read(path) {
        Ok(bytes) => Secret::new(bytes),
        Err(error) if is_absent(error.kind()) => return Ok(None),
        Err(error) => return Err(CliError::file(path, "cannot read the token in", &error)),
    };
    let not_text = |_| CliError::Local(format!("`{}` is not text: remove it, and log in again", path.display()));
    let text = Secret::new(decode(bytes.expose()).map_err(not_text)?);
    let token = pasted(text.expose());
    Ok((!token.is_empty()).then(|| Secret::new(token.to_owned())))
}

/// Whether an unreadable token file counts as missing.
const fn is_absent(kind: io::ErrorKind) -> bool {
    use io::ErrorKind::{IsADirectory, NotADirectory, NotFound, PermissionDenied};
    // These cover another user's `HOME` under `sudo -E`, `/dev/null` as a service's home, and the directory that Docker
    // creates when a bind-mounted file is missing.
    matches!(kind, NotFound | PermissionDenied | NotADirectory | IsADirectory)
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;

    fn environment(variables: &[(&str, &str)]) -> Environment {
        Environment::from_variables(variables.iter().map(|(k, v)| ((*k).into(), (*v).into())))
    }

    #[test]
    fn prefers_keyward_then_bao_then_vault() {
        let all = [("VAULT_ADDR", "v"), ("BAO_ADDR", "b"), ("KEYWARD_ADDR", "k")];
        for (variables, origin) in [(&all[..], "KEYWARD_ADDR"), (&all[..2], "BAO_ADDR"), (&all[..1], "VAULT_ADDR")] {
            assert_eq!(environment(variables).find("ADDR").unwrap().origin, origin);
        }
        assert_eq!(environment(&[("KEYWARD_ADDR", ""), ("VAULT_ADDR", "v")]).find("ADDR").unwrap().value, "v");
        assert_eq!(environment(&[("OTHER_ADDR", "x")]).find("ADDR"), None);
        assert_eq!(environment(&all).choose(Some("f"), "--address", "ADDR").unwrap().origin, "--address");
    }

    #[test]
    fn rejects_unknown_boolean() {
        assert!(!environment(&[]).flag("SKIP_VERIFY").unwrap());
        assert!(environment(&[("VAULT_SKIP_VERIFY", "1")]).flag("SKIP_VERIFY").unwrap());
        assert!(environment(&[("VAULT_SKIP_VERIFY", "yes please")]).flag("SKIP_VERIFY").is_err());
    }

    #[test]
    fn token_file_is_private_and_keyward_file_wins() {
        let home = tempfile::tempdir().unwrap();
        let home_text = home.path().to_str().unwrap().to_owned();
        let environment = environment(&[("HOME", &home_text)]);
        let token =
            || environment.token(DEFAULT_ADDRESS).unwrap().map(|token| (token.value.expose().clone(), token.origin));
        assert_eq!(token(), None);
        fs::write(home.path().join(".vault-token"), "theirs\n").unwrap();
        assert_eq!(token(), Some(("theirs".into(), "~/.vault-token".into())));
        let path = environment.store_token("ours").unwrap();
        assert_eq!(token(), Some(("ours".into(), "~/.keyward-token".into())));
        assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
        fs::write(&path, b"s.\xfc").unwrap();
        assert!(environment.token(DEFAULT_ADDRESS).is_err(), "invalid text is neither repaired nor skipped");
        fs::remove_file(&path).unwrap();
        std::os::unix::fs::symlink(&path, &path).unwrap();
        assert!(environment.token(DEFAULT_ADDRESS).is_err(), "an unreadable file is not skipped");
        fs::remove_file(&path).unwrap();
        fs::create_dir(&path).unwrap();
        assert_eq!(token(), Some(("theirs".into(), "~/.vault-token".into())), "a directory is not a token file");
        assert!(
            self::environment(&[("HOME", "/dev/null")]).token(DEFAULT_ADDRESS).unwrap().is_none(),
            "HOME is not a directory"
        );
    }

    #[test]
    fn trims_pasted_whitespace_and_bom() {
        let home = tempfile::tempdir().unwrap();
        let home_text = home.path().to_str().unwrap().to_owned();
        for written in ["s.t", "s.t\n", "s.t\r\n", "\u{feff}s.t\r\n", " s.t\t"] {
            assert_eq!(
                environment(&[("VAULT_TOKEN", written)]).token(DEFAULT_ADDRESS).unwrap().unwrap().value.expose(),
                "s.t"
            );
            assert_eq!(environment(&[("VAULT_ADDR", written)]).find("ADDR").unwrap().value, "s.t");
            assert_eq!(environment(&[]).choose(Some(written), "--address", "ADDR").unwrap().value, "s.t");
            let wide = |bytes: fn(u16) -> [u8; 2]| -> Vec<u8> {
                "\u{feff}".encode_utf16().chain(written.encode_utf16()).flat_map(bytes).collect()
            };
            for bytes in [written.as_bytes().to_vec(), wide(u16::to_le_bytes), wide(u16::to_be_bytes)] {
                for name in [".keyward-token", ".vault-token"] {
                    fs::write(home.path().join(name), &bytes).unwrap();
                    let environment = environment(&[("HOME", &home_text)]);
                    assert_eq!(
                        environment.token(DEFAULT_ADDRESS).unwrap().unwrap().value.expose(),
                        "s.t",
                        "{name}: {written:?}"
                    );
                    fs::remove_file(home.path().join(name)).unwrap();
                }
            }
        }
        assert_eq!(environment(&[("KEYWARD_ADDR", "\r\n"), ("VAULT_ADDR", "v")]).find("ADDR").unwrap().value, "v");
    }

    #[test]
    fn finds_closest_local_server_on_a_port() {
        let home = tempfile::tempdir().unwrap();
        let environment = environment(&[("HOME", home.path().to_str().unwrap())]);
        let address = |host: &str| format!("https://{host}:8200");
        for host in ["127.0.0.2", "127.0.0.1", "keyward.example"] {
            environment.record_local_server(&LocalServer { address: address(host), ..LocalServer::default() });
        }
        for (asked, found) in [
            ("127.0.0.1", "127.0.0.1"),
            ("127.0.0.2", "127.0.0.2"),
            ("localhost", "127.0.0.1"),
            ("keyward.example", "keyward.example"),
        ] {
            let server = environment.local_server_at(&address(asked).parse().unwrap());
            assert_eq!(server.unwrap().address, address(found), "{asked}");
        }
    }

    #[test]
    fn finds_local_servers_by_address() {
        let home = tempfile::tempdir().unwrap();
        let environment = environment(&[("HOME", home.path().to_str().unwrap())]);
        let server = |name: &str, address: &str| {
            let ca = home.path().join(name);
            fs::write(&ca, "").unwrap();
            LocalServer { address: address.into(), ca: Some(ca), ..LocalServer::default() }
        };
        let one = server("1", "https://127.0.0.1:8200");
        let two = server("2", "https://node.example:8210");
        environment.record_local_server(&one);
        environment.record_local_server(&two);
        environment.record_local_server(&two);
        assert_eq!(environment.local_server().as_ref(), Some(&two));
        let at = |address: &str| environment.local_server_at(&address.parse().unwrap());
        for (address, found) in [
            ("https://127.0.0.1:8200", Some(&one)),
            ("https://localhost:8200/", Some(&one)),
            ("https://[::1]:8210", Some(&two)),
            ("https://node.example:8210", Some(&two)),
            ("https://node.example:8200", None),
            ("https://10.0.0.1:8200", None),
            ("http://127.0.0.1:8200", None),
            ("https://127.0.0.1", None),
        ] {
            assert_eq!(at(address).as_ref(), found, "{address}");
        }
        fs::remove_file(home.path().join("1")).unwrap();
        environment.record_local_server(&two);
        assert_eq!(at("https://127.0.0.1:8200"), None, "its authority is gone");
        fs::write(home.path().join(".keyward-server"), r#"{"address":"https://127.0.0.1:1","ca":null}"#).unwrap();
        assert_eq!(environment.local_server().unwrap().address, "https://127.0.0.1:1", "as older servers write it");
    }
}
