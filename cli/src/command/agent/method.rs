//! One log-in. Credentials are read from their files each time.

use std::path::{Path, PathBuf};
use std::{fs, io};

use keyward_model::Secret;
use keyward_auth::kubernetes::pod;
use keyward_node::files;
use serde_json::{Value, json};

use super::config::Block;
use crate::client::Client;
use crate::command::{Session, trim};
use crate::env::pasted;
use crate::error::CliError;

/// The longest file with a credential.
const CREDENTIAL_BYTES_MAX: u64 = 1 << 20;

pub(super) struct Method {
    /// Where it is mounted, with `auth/`.
    mount: String,
    kind: Kind,
}

enum Kind {
    AppRole {
        role_id: Credential,
        secret_id: Option<Credential>,
        wrapping: Option<Wrapping>,
    },
    /// Also Kubernetes, which without a file takes the pod's token.
    Jwt {
        role: Option<String>,
        jwt: Option<Credential>,
    },
    Cert {
        name: Option<String>,
        ca: Option<String>,
        certificate: Option<String>,
        key: Option<String>,
    },
    Userpass {
        username: String,
        password: Credential,
    },
    TokenFile(Credential),
}

impl Method {
    /// Reads a `method` block.
    pub(super) fn read(method: &mut Block) -> Result<Self, CliError> {
        let name = method.kind()?;
        let mount = method.text("mount_path")?.map_or_else(|| format!("auth/{name}"), |path| trim(&path).to_owned());
        let mount = if mount.starts_with("auth/") { mount } else { format!("auth/{mount}") };
        let config = &mut method.block("config")?;
        let kind = match name.as_str() {
            "approle" => {
                let removes = config.flag("remove_secret_id_file_after_reading")?.unwrap_or(true);
                Kind::AppRole {
                    role_id: Credential::at(config.required("role_id_file_path")?),
                    secret_id: config
                        .text("secret_id_file_path")?
                        .map(|path| Credential { removes, ..Credential::at(path) }),
                    wrapping: config
                        .text("secret_id_response_wrapping_path")?
                        .map(|path| Wrapping { path, opened: None }),
                }
            }
            "kubernetes" => {
                Kind::Jwt { role: Some(config.required("role")?), jwt: config.text("token_path")?.map(Credential::at) }
            }
            "jwt" => {
                let removes = config.flag("remove_jwt_after_reading")?.unwrap_or(true);
                let follows_links = config.flag("remove_jwt_follows_symlinks")?.unwrap_or(false);
                let jwt = Credential { removes, follows_links, ..Credential::at(config.required("path")?) };
                Kind::Jwt { role: config.text("role")?, jwt: Some(jwt) }
            }
            "cert" => {
                // The files are read for each log-in anyway.
                config.flag("reload")?;
                let (certificate, key) = (config.text("client_cert")?, config.text("client_key")?);
                Kind::Cert { name: config.text("name")?, ca: config.text("ca_cert")?, certificate, key }
            }
            "userpass" => {
                let removes = config.flag("remove_password_after_reading")?.unwrap_or(false);
                let password = Credential { removes, ..Credential::at(config.required("password_file_path")?) };
                Kind::Userpass { username: config.required("username")?, password }
            }
            "token_file" => Kind::TokenFile(Credential::at(config.required("token_file_path")?)),
            _ => return Err(method.wrong("type", "must be approle, kubernetes, jwt, cert, userpass or token_file")),
        };
        Ok(Self { mount, kind })
    }

    /// The client that logs in: `cert` may name files of its own.
    pub(super) fn client(&self, session: &mut Session) -> Result<Client, CliError> {
        let Kind::Cert { ca, certificate, key, .. } = &self.kind else { return Ok(session.client_with(None)?.plain()) };
        let global = &mut session.global;
        for (flag, own) in
            [(&mut global.ca_cert, ca), (&mut global.client_cert, certificate), (&mut global.client_key, key)]
        {
            *flag = own.clone().or(flag.take());
        }
        let client = session.client_with(None)?.plain();
        if client.target().identity.is_none() {
            return Err(CliError::Usage("the method `cert` needs `client_cert` and `client_key`".into()));
        }
        Ok(client)
    }

    /// Logs in, and gives the `auth` of the answer.
    pub(super) fn log_in(&mut self, client: &Client) -> Result<Value, CliError> {
        let mut path = format!("{}/login", self.mount);
        let (mut body, used) = match &mut self.kind {
            Kind::AppRole { role_id, secret_id, wrapping } => {
                let mut body = json!({ "role_id": role_id.word()?.expose() });
                match (secret_id.as_mut().map(Credential::word).transpose()?, wrapping) {
                    (Some(token), Some(wrapping)) => body["secret_id"] = wrapping.open(client, token)?.into(),
                    (Some(id), None) => body["secret_id"] = id.expose().as_str().into(),
                    (None, _) => {}
                }
                (body, secret_id.as_ref())
            }
            Kind::Jwt { role, jwt } => {
                let token = jwt.as_mut().map_or_else(|| pod::token().map_err(CliError::Local), Credential::word)?;
                (json!({ "role": role, "jwt": token.expose() }), jwt.as_ref())
            }
            Kind::Cert { name, .. } => (json!({ "name": name }), None),
            Kind::Userpass { username, password } => {
                path = format!("{path}/{username}");
                // A password may begin or end with a blank.
                (json!({ "password": password.text()?.trim_end_matches(['\r', '\n']) }), Some(&*password))
            }
            Kind::TokenFile(file) => return look_up(client, &file.word()?),
        };
        body.as_object_mut().into_iter().for_each(|members| members.retain(|_, value| !value.is_null()));
        let auth = client.put(&path, &body)?.body.get_mut("auth").map(Value::take).unwrap_or_default();
        // Only now: an agent that is restarted before the server answers still finds the file.
        used.into_iter().for_each(Credential::remove);
        Ok(auth)
    }

    /// Whether somebody has put another token into the file of `token_file`.
    pub(super) fn has_other_token(&mut self, token: &Secret<String>) -> bool {
        let Kind::TokenFile(file) = &mut self.kind else { return false };
        file.word().is_ok_and(|found| found.expose() != token.expose())
    }
}

/// What the server knows of a token, in the shape of a log-in.
fn look_up(client: &Client, token: &Secret<String>) -> Result<Value, CliError> {
    let answer = client.with_token(token)?.get("auth/token/lookup-self", &[])?;
    let body = answer.map(|answer| answer.body).unwrap_or_default();
    let data = &body["data"];
    let seconds =
        super::token::seconds_left(data).ok_or_else(|| CliError::Unexpected("the token has no `ttl`".into()))?;
    Ok(json!({
        "client_token": token.expose(), "lease_duration": seconds, "renewable": data["renewable"], "num_uses": data["num_uses"],
    }))
}

/// A file with a credential. While the file is missing or empty, what it held last counts.
struct Credential {
    path: PathBuf,
    removes: bool,
    follows_links: bool,
    last: Option<Secret<String>>,
}

impl Credential {
    fn at(path: String) -> Self {
        Self { path: path.into(), removes: false, follows_links: false, last: None }
    }

    fn text(&mut self) -> Result<&str, CliError> {
        match read(&self.path) {
            Ok(text) => Ok(self.last.insert(text).expose()),
            Err(error) => match &self.last {
                Some(last) => Ok(last.expose()),
                None => Err(CliError::file(&self.path, "cannot read", &error)),
            },
        }
    }

    /// The text without blanks around it.
    fn word(&mut self) -> Result<Secret<String>, CliError> {
        Ok(Secret::new(pasted(self.text()?).to_owned()))
    }

    /// Removes the file if that is wanted, unless it has the next credential already.
    fn remove(&self) {
        let is_used = |text: Secret<String>| self.last.as_ref().is_some_and(|last| last.expose() == text.expose());
        if !self.removes || !read(&self.path).is_ok_and(is_used) {
            return;
        }
        let path = if self.follows_links { fs::canonicalize(&self.path) } else { Ok(self.path.clone()) };
        if let Err(error) = path.and_then(fs::remove_file) {
            tracing::warn!("{}", super::cause(&CliError::file(&self.path, "cannot remove", &error)));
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

/// A secret id that comes wrapped.
struct Wrapping {
    /// The request that must have made the wrapping token.
    path: String,
    /// The last token, which opens only once, and what was in it.
    opened: Option<(Secret<String>, Secret<String>)>,
}

impl Wrapping {
    fn open(&mut self, client: &Client, token: Secret<String>) -> Result<String, CliError> {
        if let Some((_, id)) = self.opened.as_ref().filter(|(opened, _)| opened.expose() == token.expose()) {
            return Ok(id.expose().clone());
        }
        let about = client.put("sys/wrapping/lookup", &json!({ "token": token.expose() }))?.body;
        let made_by = about["data"]["creation_path"].as_str().unwrap_or_default();
        if made_by != trim(&self.path) {
            return Err(CliError::Local(format!(
                "the wrapping token was made by `{made_by}`, not by `{}`: somebody may have replaced it",
                self.path
            )));
        }
        let answer = client.with_token(&token)?.put("sys/wrapping/unwrap", &json!({}))?.body;
        let id = answer["data"]["secret_id"].as_str();
        let id = id.ok_or_else(|| CliError::Unexpected("the wrapping token holds no secret id".into()))?;
        self.opened = Some((token, Secret::new(id.to_owned())));
        Ok(id.to_owned())
    }
}
