//! The context of a command: environment, flags and output, and the clients built from them.

use std::fs;
use std::net::TcpStream;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use keyward_model::Secret;
use keyward_sdk::{Authority, Client, DpopSigner, Identity, Options, Setting, StepUp, Target, Trust, parse_address};
use keyward_wire::duration;

use crate::args::Global;
use crate::dry_run::{DryRun, Form};
use crate::env::{DEFAULT_ADDRESS, Environment, Token};
use crate::error::CliError;
use crate::headers::{custom_headers, ticket_header};
use crate::output::{Format, FormatName, Output, Sink};
use crate::program::Program;
use crate::{dpop_key, input, step_up};

const TIMEOUT: Duration = Duration::from_secs(60);
/// How long one of several addresses may take to accept a connection.
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);

/// The context of a command.
pub(crate) struct Session {
    /// The environment variables.
    pub(crate) env: Environment,
    /// The common flags.
    pub(crate) global: Global,
    /// The output streams.
    pub(crate) output: Output,
    format: FormatName,
    /// Shared by the command's clients, so that it asks for a code once.
    step_up: StepUp,
}

impl Session {
    /// Determines the output format; other settings are resolved when needed.
    ///
    /// # Errors
    /// The format is unknown.
    pub(crate) fn new(env: Environment, mut global: Global) -> Result<Self, CliError> {
        let name = match (global.format, env.find("FORMAT")) {
            (Some(format), _) => format,
            (None, None) => FormatName::Table,
            (None, Some(found)) => <FormatName as clap::ValueEnum>::from_str(&found.value, true).map_err(|_| {
                CliError::Usage(format!("`{}` must be table, json or yaml, not `{}`", found.origin, found.value))
            })?,
        };
        let format = match name {
            FormatName::Table | FormatName::Csv | FormatName::Env => Format::Table,
            FormatName::Json => Format::Json,
            FormatName::Yaml => Format::Yaml,
        };
        if global.non_interactive {
            input::disable_prompts();
        }
        if global.is_dry_run() {
            input::start_dry_run();
        }
        if let Some(ticket) = env.choose(global.ticket.as_deref(), "--ticket", "TICKET")
            && !ticket.value.is_empty()
        {
            global.header.push(ticket_header(&ticket.value));
        }
        let step_up = step_up::hook(env.clone());
        let output = Output::standard(format, global.field.take());
        Ok(Self { env, global, output, format: name, step_up })
    }

    /// Whether the user chose CSV, which reports write themselves.
    pub(crate) const fn is_csv(&self) -> bool {
        matches!(self.format, FormatName::Csv)
    }

    /// Whether the user chose a `.env` file, which `kv get` writes itself.
    pub(crate) const fn is_env(&self) -> bool {
        matches!(self.format, FormatName::Env)
    }

    /// A client with the current token.
    ///
    /// # Errors
    /// As [`Client::with`].
    pub(crate) fn client(&self) -> Result<Client, CliError> {
        match self.env.token()? {
            Some(Token { value, origin }) => self.connect(Some(value), Some(origin)),
            None => self.connect(None, None),
        }
    }

    /// A client with this token, or none.
    ///
    /// # Errors
    /// As [`Client::with`].
    pub(crate) fn client_with(&self, token: Option<Secret<String>>) -> Result<Client, CliError> {
        self.connect(token, None)
    }

    /// The server's address: from a flag, a variable, a server on this machine, or the default.
    pub(crate) fn address(&self) -> Setting {
        let Self { env, global, .. } = self;
        let local = || {
            let local = env.local_server().filter(|_| env.program() == Program::Keyward)?;
            let origin = match local.config {
                Some(_) => local.origin(),
                None => format!("the server last started here ({})", local.origin()),
            };
            Some(Setting { value: local.address, origin })
        };
        let default = || Setting { value: DEFAULT_ADDRESS.into(), origin: "the default".into() };
        env.choose(global.address.as_deref(), "--address", "ADDR")
            .map(first_reachable)
            .or_else(local)
            .unwrap_or_else(default)
    }

    /// All addresses that the user has named, for a command that outlasts the failure of a node.
    pub(crate) fn addresses(&self) -> Vec<Setting> {
        let named = self.env.choose(self.global.address.as_deref(), "--address", "ADDR");
        named.as_ref().map(split_addresses).unwrap_or_default()
    }

    fn connect(&self, token: Option<Secret<String>>, token_origin: Option<String>) -> Result<Client, CliError> {
        let Self { env, global, .. } = self;
        let value = |given: &Option<String>, flag: &str, name: &str| {
            env.choose(given.as_deref(), flag, name).map(|found| found.value)
        };
        let address = self.address();
        let is_explicit = global.address.is_some() || env.find("ADDR").is_some();
        let (trust, authority) = self.trust(&address, is_explicit)?;
        let certificate = value(&global.client_cert, "--client-cert", "CLIENT_CERT");
        let key = value(&global.client_key, "--client-key", "CLIENT_KEY");
        let identity = match (certificate, key) {
            (Some(certificate), Some(key)) => Some(Identity { certificate, key }),
            (None, None) => None,
            _ => return Err(CliError::Usage("--client-cert and --client-key are given together or not at all".into())),
        };
        let form = match (global.output_curl_string, global.output_policy) {
            (true, _) => Some(Form::Curl),
            (_, true) => Some(Form::Policy),
            _ => None,
        };
        let target = Target {
            address,
            trust,
            identity,
            token,
            namespace: value(&global.namespace, "--namespace", "NAMESPACE").filter(|name| !name.is_empty()),
            wrap_ttl: value(&global.wrap_ttl, "--wrap-ttl", "WRAP_TTL"),
            timeout: self.timeout()?,
        };
        let options = Options {
            headers: custom_headers(&global.header)?,
            proxy: env.find("PROXY_ADDR").or_else(|| env.find("HTTP_PROXY")),
            server_name: env.choose(global.tls_server_name.as_deref(), "--tls-server-name", "TLS_SERVER_NAME"),
            // Only the user's own token is stepped up.
            step_up: token_origin.is_some().then(|| StepUp::clone(&self.step_up)),
            token_origin,
            authority,
            interceptor: form
                .map(|form| DryRun { form, changes: global.changes, headers: global.header.clone() }.interceptor()),
        };
        Ok(Client::with(target, options)?.with_dpop(self.dpop_key()?).on_warning(Some(crate::output::print_warning)))
    }

    /// The key of `-dpop-key`, if one is named.
    ///
    /// # Errors
    /// As [`dpop_key::read`].
    pub(crate) fn dpop_key(&self) -> Result<Option<Arc<DpopSigner>>, CliError> {
        let named = self.env.choose(self.global.dpop_key.as_deref(), "--dpop-key", "DPOP_KEY");
        let named = named.filter(|found| !found.value.is_empty());
        named.map(|found| dpop_key::read(Path::new(&found.value)).map(Arc::new)).transpose()
    }

    /// Chooses the CAs to trust at `address`, and the hints for a failed verification. A local server is verified with
    /// its own CA under any of its addresses. With an explicit address the system's CAs are also trusted, since another
    /// server may be listening there by now.
    fn trust(&self, address: &Setting, is_explicit: bool) -> Result<(Trust, Authority), CliError> {
        let Self { env, global, .. } = self;
        let local = parse_address(address).ok().and_then(|url| env.local_server_at(&url)).unwrap_or_default();
        let origin = local.origin();
        let own = local.ca.filter(|path| path.exists()).map(|path| path.display().to_string());
        let looked = |looked_at: String| Authority { trusted: looked_at, suggested: own.clone() };
        let named = |found: &Setting| -> Result<Authority, CliError> {
            let what = format!("cannot read the authority that {} names,", found.origin);
            let path = Path::new(&found.value);
            fs::metadata(path).map_err(|error| CliError::file(path, &what, &error))?;
            Ok(looked(format!("{} (from {})", found.value, found.origin)))
        };
        if global.tls_skip_verify || env.flag("SKIP_VERIFY")? {
            return Ok((Trust::SkipVerify, Authority::default()));
        }
        if let Some(found) = env.choose(global.ca_cert.as_deref(), "--ca-cert", "CACERT") {
            let authority = named(&found)?;
            return Ok((Trust::File(found.value), authority));
        }
        if let Some(found) = env.find("CACERT_BYTES").filter(|_| global.ca_path.is_none()) {
            return Ok((Trust::Text(found.value), looked(format!("the certificates in {}", found.origin))));
        }
        if let Some(found) = env.choose(global.ca_path.as_deref(), "--ca-path", "CAPATH") {
            let authority = named(&found)?;
            return Ok((Trust::Directory(found.value), authority));
        }
        Ok(match own {
            Some(path) if is_explicit => {
                let looked_at = format!("{path} (from {origin}), and the authorities that this machine knows");
                (Trust::FileOrSystem(path), Authority { trusted: looked_at, suggested: None })
            }
            Some(path) => {
                let looked_at = format!("{path} (from {origin})");
                (Trust::File(path), Authority { trusted: looked_at, suggested: None })
            }
            None => (Trust::System, looked("the authorities that this machine knows".into())),
        })
    }

    /// Warns on a terminal that secrets in the arguments are visible to other users.
    pub(crate) fn warn_exposed(&mut self, names: &[String], alternative: &str) {
        if self.output.err_sink() == Sink::Terminal && !names.is_empty() {
            let names = names.iter().map(|name| format!("`{name}`")).collect::<Vec<_>>().join(", ");
            self.output.hint(&format!(
                "note: {names} appeared on the command line, which `ps` and your shell's history show; {alternative}"
            ));
        }
    }

    /// Uses `format` for piped output, unless the user chose a format.
    pub(crate) fn prefer_in_pipes(&mut self, format: Format) {
        if self.global.format.is_none() && self.env.find("FORMAT").is_none() {
            self.output.prefer_in_pipes(format);
        }
    }

    /// The request timeout; 0 means one second.
    fn timeout(&self) -> Result<Duration, CliError> {
        let Some(found) = self.env.choose(self.global.timeout.as_deref(), "--timeout", "CLIENT_TIMEOUT") else {
            return Ok(TIMEOUT);
        };
        let time = duration::parse(&found.value).ok().and_then(|nanos| u64::try_from(nanos).ok());
        match time.map(Duration::from_nanos) {
            Some(Duration::ZERO) => Ok(Duration::from_secs(1)),
            Some(time) => Ok(time),
            None => Err(CliError::Usage(format!(
                "`{}` must be a time like `90`, `90s` or `5m`, not `{}`",
                found.origin, found.value
            ))),
        }
    }
}

/// Chooses from addresses that are separated by commas, as the client libraries take them: the first that accepts a
/// connection, or else the first.
fn first_reachable(addresses: Setting) -> Setting {
    let all = split_addresses(&addresses);
    let accepts = |address: &&Setting| {
        let sockets = parse_address(address).ok().and_then(|url| url.socket_addrs(|| None).ok()).unwrap_or_default();
        sockets.iter().any(|socket| TcpStream::connect_timeout(socket, PROBE_TIMEOUT).is_ok())
    };
    let chosen = if all.len() > 1 { all.iter().find(accepts) } else { None };
    chosen.or(all.first()).cloned().unwrap_or(addresses)
}

fn split_addresses(addresses: &Setting) -> Vec<Setting> {
    let parts = addresses.value.split(',').map(str::trim).filter(|part| !part.is_empty());
    parts.map(|part| Setting { value: part.into(), origin: addresses.origin.clone() }).collect()
}
