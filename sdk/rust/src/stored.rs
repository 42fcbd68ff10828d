//! The logins that the command line has stored, each for its own addresses.

use std::io;
use std::path::{Path, PathBuf};

use keyward_api::Hidden;
use keyward_model::text::pasted;
use keyward_sdk::files::read_text;
use keyward_sdk::{Trust, stored_address};
use reqwest::Url;
use serde::Deserialize;
use sha2::{Digest as _, Sha256};

/// The list of logins, and the server of a client.
#[derive(Clone, Debug)]
pub(crate) struct StoredLogins {
    file: PathBuf,
    addresses: Vec<String>,
    ca: Option<String>,
}

#[derive(Deserialize)]
struct StoredLogin {
    addresses: Vec<String>,
    cluster: Option<Cluster>,
    token_sha256: String,
    token: Option<Hidden>,
    dpop_key: Option<PathBuf>,
}

#[derive(Deserialize)]
struct Cluster {
    ca: String,
    owns_ca: bool,
}

impl StoredLogins {
    /// The addresses and the private CA of the login at one of `addresses`, or without them, of the last login.
    pub(crate) fn server(token_file: &Path, addresses: Option<&[Url]>) -> Option<(Vec<String>, Option<String>)> {
        let stored = Self::new(token_file, addresses.unwrap_or_default(), &Trust::System);
        // A damaged file is reported with the token.
        let last = Hidden::new(read_text(token_file).ok()?);
        let list = Hidden::new(read_text(&stored.file).ok()?);
        stored.server_in(list.expose(), &last)
    }

    pub(crate) fn new(token_file: &Path, addresses: &[Url], trust: &Trust) -> Self {
        let ca = match trust {
            Trust::Text(text) => Some(text.clone()),
            // A pipe can be read only once.
            Trust::File(path) if Path::new(path).is_file() => read_text(Path::new(path)).ok(),
            _ => None,
        };
        Self {
            file: token_file.with_file_name(".keyward-logins").join("logins.json"),
            addresses: addresses.iter().map(stored_address).collect(),
            ca: ca.filter(|_| addresses.iter().all(|url| url.scheme() == "https")),
        }
    }

    /// The token for the server. `last` is in the token file; unless it is listed, it is for any server.
    pub(crate) fn choose(&self, last: Hidden) -> io::Result<Hidden> {
        match read_text(&self.file).map(Hidden::new) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(last),
            list => self.choose_from(list?.expose(), last),
        }
    }

    /// The file of the key to which `keyward login -bind` has bound the token for the server.
    pub(crate) fn key(&self) -> Option<PathBuf> {
        // A damaged list is reported with the token.
        let list = Hidden::new(read_text(&self.file).ok()?);
        let logins: Vec<StoredLogin> = serde_json::from_str(list.expose()).ok()?;
        logins.into_iter().find(|login| self.is_for_server(login))?.dpop_key
    }

    fn server_in(&self, list: &str, last: &Hidden) -> Option<(Vec<String>, Option<String>)> {
        let logins: Vec<StoredLogin> = serde_json::from_str(list).ok()?;
        let digest = digest(last);

        // A token that is not listed may belong to any server.
        let newest = logins.iter().find(|login| login.token_sha256 == digest)?;
        let login =
            if self.addresses.is_empty() { newest } else { logins.iter().find(|login| self.is_for_server(login))? };
        Some((login.addresses.clone(), login.cluster.as_ref().map(|cluster| cluster.ca.clone())))
    }

    fn choose_from(&self, list: &str, last: Hidden) -> io::Result<Hidden> {
        let logins: Vec<StoredLogin> = serde_json::from_str(list).map_err(|_| {
            io::Error::other(format!("`{}` is damaged: remove it, and log in again", self.file.display()))
        })?;
        let digest = digest(&last);
        if logins.iter().all(|login| login.token_sha256 != digest) {
            return Ok(last);
        }

        let token = |login: StoredLogin| if login.token_sha256 == digest { Some(last.clone()) } else { login.token };
        logins.into_iter().filter(|login| self.is_for_server(login)).find_map(token).ok_or_else(|| {
            io::Error::other(
                "its login is for another server: run `keyward login` at this address, or set KEYWARD_TOKEN",
            )
        })
    }

    fn is_for_server(&self, login: &StoredLogin) -> bool {
        let ca = self.ca.as_deref().map(str::trim);
        login.cluster.as_ref().is_some_and(|cluster| cluster.owns_ca && ca == Some(cluster.ca.as_str()))
            || login.addresses.iter().any(|address| self.addresses.contains(address))
    }
}

fn digest(token: &Hidden) -> String {
    hex::encode(Sha256::digest(pasted(token.expose()).as_bytes()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stored_token_goes_only_to_its_server() {
        let list = r#"[{"addresses": ["http://127.0.0.1:1"], "cluster": {"ca": "own", "owns_ca": true},
            "token_sha256": "3547cb112ac4489af2310c0626cdba6f3097a2ad5a3b42ddd3b59c76c7a079a3"},
            {"addresses": ["https://team:443"], "cluster": null, "token_sha256": "", "token": "earlier"}]"#;
        let token = |address: &str, ca: &str| {
            let logins = StoredLogins::new(Path::new("token"), &[address.parse().unwrap()], &Trust::Text(ca.into()));
            logins.choose_from(list, Hidden::new("last")).ok()
        };
        assert_eq!(token("http://localhost:1/", "").unwrap().expose(), "last");
        assert_eq!(token("https://team", "").unwrap().expose(), "earlier");
        assert_eq!(token("https://node", "own").unwrap().expose(), "last");
        assert!(token("https://node", "other").is_none());
        assert!(token("http://127.0.0.1:2", "own").is_none());

        let server = |addresses: &[Url], last: &str| {
            StoredLogins::new(Path::new("token"), addresses, &Trust::System).server_in(list, &Hidden::new(last))
        };
        assert_eq!(server(&[], "last"), Some((vec!["http://127.0.0.1:1".to_owned()], Some("own".to_owned()))));
        assert_eq!(server(&["https://team".parse().unwrap()], "last").unwrap().1, None);
        assert_eq!(server(&["https://other".parse().unwrap()], "last"), None);
        assert_eq!(server(&[], "unlisted"), None);
    }
}
