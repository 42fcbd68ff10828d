//! `pki init`. Each step looks first and replaces nothing, so a second run completes an interrupted one.

use clap::Args;
use keyward_api::error::Code;
use keyward_api::routes::engines::GET_ENGINES;
use keyward_model::{Clock as _, SystemClock, Timestamp};
use keyward_sdk::{Client, Error, Method};
use serde_json::{Value, json};

use super::{Mount, texts};
use crate::command::Session;
use crate::error::CliError;

// The server renews an intermediate that has these names.
pub(super) const ROOT: &str = "keyward-root";
pub(super) const INTERMEDIATE: &str = "keyward-intermediate";
pub(super) const YEAR_S: i64 = 365 * 86_400;
const URL_LISTS: [&str; 3] = ["issuing_certificates", "crl_distribution_points", "ocsp_servers"];

/// Arguments of `pki init`.
#[derive(Args)]
#[command(after_help = "Examples:\n  keyward pki init example.internal\n  keyward pki init example.internal -acme")]
pub(crate) struct Init {
    #[command(flatten)]
    mount: Mount,
    /// The server's address for ACME clients, and in certificates if it is http:// [default: the one that this command uses]
    #[arg(long, value_name = "URL")]
    url: Option<String>,
    /// Let anybody who controls a name in the domain get its certificate with ACME, without a token
    #[arg(long)]
    acme: bool,
    /// Let callers of the role add any IP address to a certificate
    #[arg(long)]
    allow_ip_sans: bool,
    /// The role gets this name, and allows the domain and all names below it
    #[arg(value_parser = parse_domain)]
    domain: String,
}

pub(super) struct Setup<'a> {
    pub(super) session: &'a mut Session,
    pub(super) client: &'a Client,
    pub(super) mount: &'a Mount,
    pub(super) domain: &'a str,
}

/// The settings in which the roles for tokens and for ACME differ.
#[derive(Clone, Copy)]
struct RoleLimits {
    key_type: &'static str,
    allow_ip_sans: bool,
    allow_wildcards: bool,
}

pub(super) fn run(session: &mut Session, client: &Client, arguments: &Init) -> Result<(), CliError> {
    let mount = &arguments.mount;
    let address = mount_address(client, mount, arguments.url.as_deref())?;
    if mount.is_visible(client)? {
        return configure(session, client, arguments, &address);
    }

    let name = mount.name();
    let policy = format!(r#"path "{name}/*" {{ capabilities = ["create", "read", "update", "patch", "list"] }}"#);
    let repeat = format!("to continue, repeat this command with a policy that has: {policy}");
    let body = json!({ "type": "pki", "config": { "max_lease_ttl": 10 * YEAR_S } });
    if let Err(error) = client.post(&format!("sys/mounts/{name}"), &body) {
        if let Error::Refused(refusal) = &error
            && refusal.is(Code::PATH_IN_USE)
        {
            session.output.hint(&format!("if {name}/ is a PKI engine, the token has no rights in it; {repeat}"));
        }
        return Err(error.into());
    }

    session.output.print_status(&format!("enabled the PKI engine at {name}/"))?;
    let result = configure(session, client, arguments, &address);
    if let Err(error) = &result {
        let repeat = if error.names_remedy() { "repeat this command once it is allowed" } else { repeat.as_str() };
        session.output.hint(&format!("{name}/ stays mounted, but its setup is incomplete; {repeat}"));
    }

    result
}

fn configure(session: &mut Session, client: &Client, arguments: &Init, address: &str) -> Result<(), CliError> {
    let Init { mount, domain, .. } = arguments;
    let mut setup = Setup { session, client, mount, domain };
    let address = setup.address(address, arguments.url.is_some())?;
    let plain = setup.plain_address(&address)?;
    setup.authority(plain.as_deref())?;
    setup
        .role(domain, RoleLimits { key_type: "ec", allow_ip_sans: arguments.allow_ip_sans, allow_wildcards: false })?;
    let directory = if arguments.acme { Some(setup.acme(&address)?) } else { None };
    let summary = json!({ "mount": mount.name(), "role": domain, "url": address, "acme_directory": directory });
    session.output.print_details(&summary, &[])?;
    session.output.hint(&format!("next: keyward pki issue{} web.{domain} -out=tls/", mount.flag()));
    Ok(())
}

impl Setup<'_> {
    pub(super) fn read(&self, below: &str) -> Result<Value, CliError> {
        Ok(self.mount.read(self.client, below)?)
    }

    pub(super) fn post(&self, below: &str, body: &Value) -> Result<Value, CliError> {
        Ok(self.client.post(&self.mount.path(below), body)?.body["data"].clone())
    }

    pub(super) fn report(&mut self, text: &str) -> Result<(), CliError> {
        self.session.output.print_status(text)
    }

    /// Returns the mount's address, which is `wanted` unless it has one.
    fn address(&self, wanted: &str, is_explicit: bool) -> Result<String, CliError> {
        let stored = self.read("config/cluster")?;
        let set = |name: &str| stored[name].as_str().filter(|url| !url.is_empty());
        let address = set("path").unwrap_or(wanted).to_owned();
        if is_explicit && address != wanted {
            let path = self.mount.path("config/cluster");
            return Err(CliError::Usage(format!(
                "the engine has the address {address}; to change it: keyward write {path} path={wanted}"
            )));
        }

        if set("path").is_none() {
            self.post("config/cluster", &json!({ "path": address }))?;
        }
        Ok(address)
    }

    /// Returns the mount's address for verifiers, which fetch CRLs and OCSP responses only with plain HTTP.
    fn plain_address(&mut self, address: &str) -> Result<Option<String>, CliError> {
        let engines = match self.client.find(&GET_ENGINES.with(&())) {
            Err(Error::Refused(refusal)) if refusal.status == 403 => None,
            other => other?,
        };
        let wanted = match engines.as_ref().and_then(|engines| engines.pki_url.as_deref()) {
            Some(listener) => Some(mount_address(self.client, self.mount, Some(listener))?),
            None => address.starts_with("http://").then(|| address.to_owned()),
        };

        let cluster = self.read("config/cluster")?;
        match (cluster["aia_path"].as_str().unwrap_or_default(), wanted) {
            (stored, _) if stored.starts_with("http://") => return Ok(Some(stored.to_owned())),
            ("", Some(wanted)) => {
                self.post("config/cluster", &json!({ "aia_path": wanted }))?;
                return Ok(Some(wanted));
            }
            (stored, Some(wanted)) => {
                let path = self.mount.path("config/cluster");
                self.report(&format!(
                    "verifiers cannot fetch {stored}; correct it: keyward write {path} aia_path={wanted}"
                ))?;
                let rotate = format!("keyward pki rotate{} -intermediate", self.mount.flag());
                self.report(&format!("then replace an intermediate that has the old address: {rotate}"))?;
            }
            (_, None) => self.report(
                "added no CRL or OCSP address, because verifiers need plain HTTP: give the server a listener with \
                 `pki_url`, and repeat this command",
            )?,
        }

        Ok(None)
    }

    fn authority(&mut self, address: Option<&str>) -> Result<(), CliError> {
        let listed = self.read("issuers/")?;
        let issuers: Vec<&Value> = texts(&listed["keys"]).into_iter().map(|id| &listed["key_info"][id]).collect();
        if issuers.is_empty() {
            let mut body = self.ca_parameters("Root CA", 10);
            body["issuer_name"] = ROOT.into();
            let root = self.post("root/generate/internal", &body)?;
            self.report(&format!("created the root {ROOT}, valid until {}", expiry(&root)))?;
        } else {
            let Some(default) = issuers.iter().find(|issuer| issuer["is_default"] == true) else {
                return Err(CliError::Usage(format!(
                    "the engine has issuers, but no default one; choose it: keyward write {} default=ISSUER",
                    self.mount.path("config/issuers")
                )));
            };

            if default["issuer_name"] == INTERMEDIATE && self.add_urls(address)? {
                let rotate = format!("keyward pki rotate{} -intermediate", self.mount.flag());
                return self.report(&format!("kept the issuers; `{rotate}` makes one that has these addresses"));
            }
            if default["issuer_name"] != ROOT || issuers.iter().any(|issuer| issuer["issuer_name"] == INTERMEDIATE) {
                return self.report("kept the issuers and their CRL and OCSP addresses");
            }
        }

        // The addresses come first, because a certificate gets them when it is signed.
        self.add_urls(address)?;
        let id = self.intermediate(ROOT, "Intermediate CA")?;
        self.post(&format!("issuer/{id}"), &json!({ "issuer_name": INTERMEDIATE })).map(drop)
    }

    /// Returns whether it added the addresses, which it does only if there are none.
    fn add_urls(&mut self, address: Option<&str>) -> Result<bool, CliError> {
        let Some(address) = address else { return Ok(false) };
        let urls = self.read("config/urls")?;
        let has_none = URL_LISTS.iter().all(|list| texts(&urls[*list]).is_empty());
        if has_none {
            let body = json!({
                "issuing_certificates": "{{cluster_aia_path}}/issuer/{{issuer_id}}/der",
                "crl_distribution_points": "{{cluster_aia_path}}/issuer/{{issuer_id}}/crl/der",
                "ocsp_servers": "{{cluster_aia_path}}/ocsp",
                "enable_templating": true,
            });
            self.post("config/urls", &body)?;
            self.report(&format!("certificates name their CRL and OCSP responder below {address}"))?;
        }

        Ok(has_none)
    }

    /// Creates an intermediate and makes it the default. Returns its id.
    pub(super) fn intermediate(&mut self, root: &str, title: &str) -> Result<String, CliError> {
        let mut body = self.ca_parameters(title, 5);
        body["csr"] = self.post("intermediate/generate/internal", &body)?["csr"].clone();
        body["max_path_length"] = 0.into();
        let signed = self.post(&format!("issuer/{root}/sign-intermediate"), &body)?;
        let imported = self.post("intermediate/set-signed", &json!({ "certificate": signed["certificate"] }))?;
        let id = imported["imported_issuers"][0].as_str();
        let id = id.ok_or_else(|| CliError::Unexpected("the intermediate was not imported".into()))?;
        self.post("config/issuers", &json!({ "default": id }))?;
        self.report(&format!("created the intermediate {INTERMEDIATE}, valid until {}", expiry(&signed)))?;
        Ok(id.to_owned())
    }

    /// Unlike `ttl`, `not_after` is not cut to the limit of a mount that exists already.
    pub(super) fn ca_parameters(&self, title: &str, years: i64) -> Value {
        let end = Timestamp(0).plus_seconds(SystemClock.now().seconds() + years * YEAR_S);
        // A common name has at most 64 characters.
        let room = (63 - title.len()).min(48);
        let name = format!("{:.room$} {title}", self.domain);
        json!({ "common_name": name, "exclude_cn_from_sans": true, "key_type": "ec", "not_after": end.rfc3339() })
    }

    fn role(&mut self, name: &str, limits: RoleLimits) -> Result<(), CliError> {
        let RoleLimits { key_type, allow_ip_sans, allow_wildcards } = limits;
        let path = format!("roles/{name}");
        let stored = self.read(&path)?;
        if allow_ip_sans && stored["allow_ip_sans"] == false {
            self.client.write(Method::Patch, &self.mount.path(&path), &json!({ "allow_ip_sans": true }))?;
            return self.report(&format!("the role {name} now allows IP addresses"));
        }
        if !stored.is_null() {
            return self.report(&format!("kept the role {name}"));
        }

        let body = json!({
            "allowed_domains": [self.domain],
            "allow_bare_domains": true,
            "allow_subdomains": true,
            "allow_localhost": false,
            "allow_wildcard_certificates": allow_wildcards,
            "allow_ip_sans": allow_ip_sans,
            "key_type": key_type,
            // By default, cert-manager sends an RSA key and no common name.
            "allow_any_csr_key": true,
            "require_cn": false,
            "ttl": "2160h",
            "max_ttl": "8760h",
        });
        let response = self.client.post(&self.mount.path(&path), &body)?;
        self.session.output.warnings(&response.body);
        self.report(&format!("created the role {name}"))
    }

    /// Returns the directory. Its role is a second one, because ACME clients choose the type of their keys.
    fn acme(&mut self, address: &str) -> Result<String, CliError> {
        let role = format!("{}_acme", self.domain);
        // An ACME client gets a wildcard only if it proves control of the domain's DNS.
        self.role(&role, RoleLimits { key_type: "any", allow_ip_sans: false, allow_wildcards: true })?;

        let mut config = self.read("config/acme")?;
        let policy = format!("role:{role}");
        let mut roles = texts(&config["allowed_roles"]);
        if config["enabled"] != true {
            // The defaults would open every role, every issuer and every name.
            let mut body = json!({ "enabled": true, "allowed_roles": [role], "default_directory_policy": policy });
            if texts(&config["allowed_issuers"]) == ["*"] {
                body["allowed_issuers"] = json!(["default"]);
            }
            config = self.post("config/acme", &body)?;
        } else if roles != ["*"] && !roles.contains(&role.as_str()) {
            roles.push(&role);
            self.post("config/acme", &json!({ "allowed_roles": roles }))?;
        }

        let below = if config["default_directory_policy"] == policy { String::new() } else { format!("/roles/{role}") };
        let directory = format!("{address}{below}/acme/directory");
        self.report(&format!("the ACME directory is {directory}"))?;
        Ok(directory)
    }
}

/// The mount's URL for callers without a token, who name a tenant in the path.
fn mount_address(client: &Client, mount: &Mount, server: Option<&str>) -> Result<String, CliError> {
    let server = server.unwrap_or(client.base().as_str()).trim_end_matches('/');
    if !server.starts_with("https://") && !server.starts_with("http://") {
        return Err(CliError::Usage("give the server's address, as in -url=https://keyward.example.com:8200".into()));
    }
    let tenant = client.target().namespace.clone().or_else(|| {
        let token = client.get("auth/token/lookup-self", &[]).ok()??;
        token.body["data"]["namespace_path"].as_str().map(str::to_owned)
    });
    let tenant =
        tenant.as_deref().map(crate::terminal::text::trim).filter(|name| !["", "root", "default"].contains(name));
    let prefix = tenant.map_or_else(String::new, |name| format!("{name}/"));
    Ok(format!("{server}/v1/{prefix}{}", mount.name()))
}

pub(super) fn expiry(certificate: &Value) -> String {
    Timestamp(0).plus_seconds(certificate["expiration"].as_i64().unwrap_or_default()).rfc3339()
}

fn parse_domain(text: &str) -> Result<String, &'static str> {
    let is_label = |label: &str| {
        (1..=63).contains(&label.len())
            && label.trim_matches('-') == label
            && label.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
    };
    let is_domain = text.len() <= 253 && text.split('.').all(is_label);
    is_domain.then(|| text.to_ascii_lowercase()).ok_or("expected a domain like example.internal")
}
