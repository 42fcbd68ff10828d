//! Auto-auth methods. Credentials are reread from their files for each login.

mod variables;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fs, io};

use keyward_api::Hidden;
use keyward_api::auth::{Auth, Credentials, NewSecretId};
use keyward_aws::{Environment, LoginSettings};
use keyward_model::text::pasted;
use keyward_model::{Secret, SystemClock};
use keyward_sdk::{Client, Error, files};

pub(crate) use self::variables::LOGIN_VARIABLES;
use super::config::Block;
use crate::describe;

/// Maximum size of a credential file.
const CREDENTIAL_BYTES_MAX: u64 = 1 << 20;

pub(super) struct Method {
    /// Mount path, including `auth/`.
    mount: String,
    kind: Kind,
}

/// The PEM files of the `cert` method. They override the connection's files for the login.
pub struct CertFiles {
    /// The CA of the server.
    pub ca: Option<String>,
    /// The client certificate.
    pub certificate: Option<String>,
    /// Its private key.
    pub key: Option<String>,
}

enum Kind {
    AppRole {
        role_id: Credential,
        secret_id: Option<Credential>,
        wrapping: Option<Wrapping>,
    },
    Aws(LoginSettings),
    /// JWT or Kubernetes. Kubernetes uses the pod's service account token if no file is set.
    Jwt {
        role: Option<String>,
        jwt: Option<Credential>,
    },
    Cert {
        name: Option<String>,
        files: CertFiles,
    },
    Userpass {
        username: String,
        password: Credential,
    },
    TokenFile(Credential),
}

impl Method {
    /// Reads a `method` block.
    pub(super) fn read(method: &mut Block) -> Result<Self, Error> {
        let name = method.kind()?;
        let mount =
            method.text("mount_path")?.map_or_else(|| format!("auth/{name}"), |path| path.trim_matches('/').to_owned());

        // It may begin with a namespace.
        let mount =
            if mount.starts_with("auth/") || mount.split_once('/').is_some_and(|(_, path)| path.starts_with("auth/")) {
                mount
            } else {
                format!("auth/{mount}")
            };

        let config = &mut method.block("config")?;
        let kind = match name.as_str() {
            "approle" => {
                let remove_after_reading = config.flag("remove_secret_id_file_after_reading")?.unwrap_or(true);
                Kind::AppRole {
                    role_id: Credential::new(config.required("role_id_file_path")?),
                    secret_id: config
                        .text("secret_id_file_path")?
                        .map(|path| Credential { remove_after_reading, ..Credential::new(path) }),
                    wrapping: config
                        .text("secret_id_response_wrapping_path")?
                        .map(|path| Wrapping { path, unwrapped: None }),
                }
            }
            "aws" => {
                if config.text("type")?.is_some_and(|kind| kind != "iam") {
                    return Err(config.invalid("type", "must be iam: Keyward does not support ec2"));
                }

                // The credentials are read again for each login anyway.
                config.text("credential_poll_interval")?;

                let key = [config.text("access_key")?, config.text("secret_key")?, config.text("session_token")?];
                Kind::Aws(LoginSettings {
                    role: config.text("role")?,
                    region: config.text("region")?,
                    header_value: config.text("header_value")?,
                    credential_source: config.text("credential_source")?,
                    key: key.map(|part| part.map(Secret::new)),
                })
            }
            "kubernetes" => {
                Kind::Jwt { role: Some(config.required("role")?), jwt: config.text("token_path")?.map(Credential::new) }
            }
            "jwt" => {
                let remove_after_reading = config.flag("remove_jwt_after_reading")?.unwrap_or(true);
                let follow_symlinks = config.flag("remove_jwt_follows_symlinks")?.unwrap_or(false);
                let jwt =
                    Credential { remove_after_reading, follow_symlinks, ..Credential::new(config.required("path")?) };
                Kind::Jwt { role: config.text("role")?, jwt: Some(jwt) }
            }
            "cert" => {
                // The files are reread for each login anyway.
                config.flag("reload")?;
                let certificate = config.text("client_cert")?;
                let key = config.text("client_key")?;
                Kind::Cert {
                    name: config.text("name")?,
                    files: CertFiles { ca: config.text("ca_cert")?, certificate, key },
                }
            }
            "userpass" | "ldap" => {
                let remove_after_reading = config.flag("remove_password_after_reading")?.unwrap_or(name == "ldap");
                let follow_symlinks = config.flag("remove_password_follows_symlinks")?.unwrap_or(false);
                // The file is reread for each login anyway.
                config.duration("password_read_period")?;
                let password = Credential {
                    remove_after_reading,
                    follow_symlinks,
                    ..Credential::new(config.required("password_file_path")?)
                };
                Kind::Userpass { username: config.required("username")?, password }
            }
            "token_file" => Kind::TokenFile(Credential::new(config.required("token_file_path")?)),
            _ => {
                return Err(
                    method.invalid("type", "must be approle, aws, kubernetes, jwt, cert, ldap, userpass or token_file")
                );
            }
        };
        Ok(Self { mount, kind })
    }

    pub(super) fn cert_files(&self) -> Option<&CertFiles> {
        if let Kind::Cert { files, .. } = &self.kind { Some(files) } else { None }
    }

    pub(super) fn is_token_file(&self) -> bool {
        matches!(self.kind, Kind::TokenFile(_))
    }

    /// The mount and the role, as far as the configuration names them.
    pub(super) fn identity(&self) -> String {
        let role = match &self.kind {
            Kind::AppRole { role_id: file, .. } | Kind::TokenFile(file) => file.path.to_str(),
            Kind::Aws(LoginSettings { role, .. }) | Kind::Jwt { role, .. } | Kind::Cert { name: role, .. } => {
                role.as_deref()
            }
            Kind::Userpass { username, .. } => Some(username.as_str()),
        };
        format!("{} {}", self.mount, role.unwrap_or_default())
    }

    /// For an AppRole with a secret id: the mount with the role id, and that secret id.
    pub(super) fn app_role(&mut self) -> Option<(Hidden, Hidden)> {
        let Kind::AppRole { role_id, secret_id: Some(secret_id), wrapping: None } = &mut self.kind else { return None };
        let role = Hidden::new(format!("{} {}", self.mount, role_id.trimmed().ok()?.expose()));
        Some((role, Hidden(secret_id.trimmed().ok()?)))
    }

    /// Logs in and returns the `auth` object of the response.
    pub(super) fn login(&mut self, client: &Client) -> Result<Auth, Error> {
        let (credentials, used) = match &mut self.kind {
            Kind::AppRole { role_id, secret_id: file, wrapping } => {
                let role_id = Hidden(role_id.trimmed()?);
                let secret_id = match (file.as_mut().map(Credential::trimmed).transpose()?, wrapping) {
                    (Some(token), Some(wrapping)) => Some(wrapping.unwrap_secret_id(client, token)?),
                    (id, _) => id.map(Hidden),
                };
                (Credentials::AppRole { role_id, secret_id }, file.as_ref())
            }
            Kind::Aws(settings) => {
                let body = settings.sign(Environment::default(), Arc::new(SystemClock));
                return client.login_with(&self.mount, &body.map_err(|error| Error::Local(error.to_string()))?);
            }
            Kind::Jwt { role, jwt } => {
                let pod_token = || files::service_account_token().map_err(Error::Local);
                let token = jwt.as_mut().map_or_else(pod_token, Credential::trimmed)?;
                (Credentials::Jwt { role: role.clone(), jwt: Hidden(token) }, jwt.as_ref())
            }
            Kind::Cert { name, .. } => (Credentials::Cert { name: name.clone() }, None),
            Kind::Userpass { username, password: file } => {
                // A password may begin or end with a space.
                let password = Hidden::new(file.text()?.trim_end_matches(['\r', '\n']));
                (Credentials::Userpass { username: username.clone(), password }, Some(&*file))
            }
            Kind::TokenFile(file) => return look_up(client, file.trimmed()?),
        };
        let auth = client.login(&self.mount, &credentials)?;

        // Remove only after success, so that an agent restarted before the response still finds the file.
        used.into_iter().for_each(Credential::remove);
        Ok(auth)
    }

    /// Returns whether the `token_file` file now contains a different token.
    pub(super) fn has_other_token(&mut self, token: &Secret<String>) -> bool {
        let Kind::TokenFile(file) = &mut self.kind else { return false };
        file.trimmed().is_ok_and(|found| found.expose() != token.expose())
    }
}

/// Looks up a token and returns the result in the form of a login response.
pub(super) fn look_up(client: &Client, token: Secret<String>) -> Result<Auth, Error> {
    let info = client.with_token(&token)?.lookup_self()?;
    let ttl_s = info.limits().ttl_s.ok_or_else(|| Error::Unexpected("the token has no `ttl`".into()))?;
    Ok(Auth {
        client_token: Some(Hidden(token)),
        lease_duration: Some(ttl_s),
        renewable: info.renewable,
        num_uses: info.num_uses,
        ..Auth::default()
    })
}

/// A credential file. While it is missing or empty, its last content is used.
struct Credential {
    path: PathBuf,
    remove_after_reading: bool,
    follow_symlinks: bool,
    last: Option<Secret<String>>,
}

impl Credential {
    fn new(path: String) -> Self {
        Self { path: path.into(), remove_after_reading: false, follow_symlinks: false, last: None }
    }

    fn text(&mut self) -> Result<&str, Error> {
        match read(&self.path) {
            Ok(text) => Ok(self.last.insert(text).expose()),
            Err(error) => match &self.last {
                Some(last) => Ok(last.expose()),
                None => Err(Error::file(&self.path, "cannot read", &error)),
            },
        }
    }

    /// Returns the content without surrounding whitespace.
    fn trimmed(&mut self) -> Result<Secret<String>, Error> {
        Ok(Secret::new(pasted(self.text()?).to_owned()))
    }

    /// Removes the file if so configured, unless it already contains the next credential.
    fn remove(&self) {
        let is_used = |text: Secret<String>| self.last.as_ref().is_some_and(|last| last.expose() == text.expose());
        if !self.remove_after_reading || !read(&self.path).is_ok_and(is_used) {
            return;
        }
        let path = if self.follow_symlinks { fs::canonicalize(&self.path) } else { Ok(self.path.clone()) };
        if let Err(error) = path.and_then(fs::remove_file) {
            tracing::warn!("{}", describe::line(&Error::file(&self.path, "cannot remove", &error)));
        }
    }
}

fn read(path: &Path) -> io::Result<Secret<String>> {
    let found = fs::metadata(path)?;
    if !found.is_file() || found.len() > CREDENTIAL_BYTES_MAX {
        return Err(io::Error::other("it is not a regular file of at most 1 MiB"));
    }
    let text = Secret::new(files::read_text(path)?);
    if pasted(text.expose()).is_empty() { Err(io::Error::other("it is empty")) } else { Ok(text) }
}

/// A response-wrapped secret ID.
struct Wrapping {
    /// The expected creation path of the wrapping token.
    path: String,
    /// The last wrapping token and its content, cached because a token unwraps only once.
    unwrapped: Option<(Secret<String>, Hidden)>,
}

impl Wrapping {
    fn unwrap_secret_id(&mut self, client: &Client, token: Secret<String>) -> Result<Hidden, Error> {
        if let Some((_, id)) = self.unwrapped.as_ref().filter(|(unwrapped, _)| unwrapped.expose() == token.expose()) {
            return Ok(id.clone());
        }

        let creation_path = client.lookup_wrapping(&token)?.creation_path;
        if creation_path != self.path.trim_matches('/') {
            return Err(Error::Local(format!(
                "the wrapping token was created by `{creation_path}`, not by `{}`: it may have been tampered with",
                self.path
            )));
        }

        let id = client.unwrap_response(&token)?.data::<NewSecretId>().and_then(|data| data.secret_id);
        let id = id.ok_or_else(|| Error::Unexpected("the wrapping token holds no secret id".into()))?;
        self.unwrapped = Some((token, id.clone()));
        Ok(id)
    }
}
