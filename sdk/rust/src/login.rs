//! The ways to get a token.

use std::path::PathBuf;
use std::time::Duration;

use keyward_api::Hidden;
use keyward_api::auth::Credentials;
use keyward_model::text::pasted;
use keyward_sdk::describe_io;
use keyward_sdk::files::{SERVICE_ACCOUNT_DIR, read_text};

use crate::stored::StoredLogins;
use crate::{Error, Result};

/// A pipe or a network file system can block a read for ever.
const FILE_WAIT_MAX: Duration = Duration::from_secs(5);

/// A token, secret ID or JWT: a text, or a file that is read for each login. `Debug` does not show the text.
#[derive(Clone, Debug)]
pub struct Credential(Source);

#[derive(Clone, Debug)]
enum Source {
    Text(Hidden),
    File(PathBuf, Option<Box<StoredLogins>>),
}

impl Credential {
    /// This text, without the whitespace around it.
    pub fn text(text: impl Into<String>) -> Self {
        let text = Hidden::new(text);
        Self(Source::Text(Hidden::new(pasted(text.expose()))))
    }

    /// The content of this file at the time of each login.
    pub fn file(path: impl Into<PathBuf>) -> Self {
        Self(Source::File(path.into(), None))
    }

    /// The token in this file, or another of `logins` if that one is for the client's server.
    pub(crate) fn stored(path: PathBuf, logins: Option<StoredLogins>) -> Self {
        Self(Source::File(path, logins.map(Box::new)))
    }

    async fn read(&self) -> Result<Hidden> {
        let (path, logins) = match &self.0 {
            Source::Text(text) => return Ok(text.clone()),
            Source::File(path, logins) => (path, logins.clone()),
        };
        let owned = path.clone();
        let reading = tokio::task::spawn_blocking(move || match (read_text(&owned).map(Hidden::new), logins) {
            (Ok(last), Some(logins)) => logins.choose(last),
            (result, _) => result,
        });

        let cause = match tokio::time::timeout(FILE_WAIT_MAX, reading).await {
            Ok(Ok(Ok(text))) => match pasted(text.expose()) {
                "" => "it is empty".to_owned(),
                text => return Ok(Hidden::new(text)),
            },
            Ok(Ok(Err(error))) => describe_io(&error),
            _ => "it did not answer in time".to_owned(),
        };
        Err(Error::configuration(format!("cannot read `{}`: {cause}", path.display())))
    }
}

/// The way in which a client gets its token.
#[derive(Clone, Debug)]
pub struct Login {
    method: Method,
    mount: String,
}

#[derive(Clone, Debug)]
enum Method {
    Token(Credential),
    AppRole { role_id: Credential, secret_id: Option<Credential> },
    Jwt { role: Option<String>, jwt: Credential },
}

/// A [`Login`] after its files were read.
pub(crate) enum Prepared {
    Token(Hidden),
    Request { path: String, credentials: Credentials },
}

impl Login {
    /// A token that exists already. A file is read again when the server rejects the token.
    pub fn token(token: Credential) -> Self {
        Self { method: Method::Token(token), mount: String::new() }
    }

    /// AppRole. Only a role without `bind_secret_id` needs no secret ID.
    pub fn approle(role_id: impl Into<String>, secret_id: Option<Credential>) -> Self {
        Self { method: Method::AppRole { role_id: Credential::text(role_id), secret_id }, mount: "approle".to_owned() }
    }

    /// Kubernetes, with the service account of the pod.
    pub fn kubernetes(role: impl Into<String>) -> Self {
        Self::service_account(role.into(), None)
    }

    pub(crate) fn service_account(role: String, directory: Option<&str>) -> Self {
        let file = PathBuf::from(directory.unwrap_or(SERVICE_ACCOUNT_DIR)).join("token");
        Self::jwt(Credential::file(file), Some(role)).at("kubernetes")
    }

    /// A JSON web token. Without a role, the default role of the mount applies.
    pub fn jwt(jwt: Credential, role: Option<String>) -> Self {
        Self { method: Method::Jwt { role, jwt }, mount: "jwt".to_owned() }
    }

    /// Uses the auth method at `auth/<mount>` in place of the usual one.
    #[must_use]
    pub fn at(self, mount: &str) -> Self {
        let mount = mount.trim_matches('/');
        Self { mount: mount.strip_prefix("auth/").unwrap_or(mount).to_owned(), ..self }
    }

    /// Whether each login gives a new token.
    pub(crate) fn issues_tokens(&self) -> bool {
        !matches!(self.method, Method::Token(_))
    }

    /// The key of a token that the command line has stored.
    pub(crate) fn stored_key(&self) -> Option<PathBuf> {
        let Method::Token(Credential(Source::File(_, Some(logins)))) = &self.method else { return None };
        logins.key()
    }

    pub(crate) fn check(&self) -> Result<()> {
        match &self.method {
            Method::Token(Credential(Source::Text(token))) if token.expose().is_empty() => {
                Err(Error::configuration("the token is empty"))
            }
            Method::Token(Credential(Source::Text(token))) => {
                keyward_sdk::header_value(token.expose(), "the token").map(drop).map_err(Error::configuration)
            }
            Method::Token(_) => Ok(()),
            _ if self.mount.split('/').any(|segment| matches!(segment, "" | "." | "..")) => {
                Err(Error::configuration(format!("`{}` is not the mount of an auth method", self.mount)))
            }
            _ => Ok(()),
        }
    }

    pub(crate) async fn prepare(&self) -> Result<Prepared> {
        let credentials = match &self.method {
            Method::Token(token) => return token.read().await.map(Prepared::Token),
            Method::AppRole { role_id, secret_id } => Credentials::AppRole {
                role_id: role_id.read().await?,
                secret_id: match secret_id {
                    Some(secret_id) => Some(secret_id.read().await?),
                    None => None,
                },
            },
            Method::Jwt { role, jwt } => Credentials::Jwt { role: role.clone(), jwt: jwt.read().await? },
        };
        Ok(Prepared::Request { path: format!("auth/{}/login", self.mount), credentials })
    }
}
