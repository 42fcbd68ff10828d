//! `ssh`: has a key signed, and runs OpenSSH with it. It also takes the flags of `vault ssh -mode=ca`.

use std::collections::BTreeSet;
use std::io::{self, IsTerminal as _};
use std::path::PathBuf;
use std::process::{Command, Stdio};

use clap::Args;
use keyward_api::error::Code;
use keyward_api::mounts::MOUNT_LOOKUP;
use keyward_model::{Entropy as _, OsEntropy};
use keyward_platform::{SecretFile, process};
use keyward_sdk::Client;
use serde_json::{Value, json};
use ssh_key::private::Ed25519Keypair;
use ssh_key::{Certificate, LineEnding, PrivateKey};
use zeroize::Zeroizing;

use crate::command::Session;
use crate::error::CliError;
use crate::shared::responses::strings;
use crate::terminal::text::trim;

/// A host checks a certificate only at the login.
const LOGIN_TTL: &str = "5m";
/// The extensions of a login with a plain key.
const USUAL_EXTENSIONS: &[&str] =
    &["permit-pty", "permit-agent-forwarding", "permit-port-forwarding", "permit-user-rc", "permit-X11-forwarding"];

/// Arguments of `ssh`.
#[derive(Args)]
#[command(
    after_help = "Flags of keyward come first. The exit code is that of ssh.\n\nExamples:\n  keyward ssh deploy@web1\n  keyward ssh -role=admin -p 2222 root@web1 uptime"
)]
pub(crate) struct Arguments {
    /// The role that signs [env: KEYWARD_SSH_ROLE] [default: the only one for users that you may use]
    #[arg(long, value_name = "NAME")]
    role: Option<String>,
    /// The mount of the SSH engine
    #[arg(long, alias = "mount-point", default_value = "ssh", value_name = "PATH")]
    mount: String,
    /// The names in the certificate, separated by commas [default: the account of the login]
    #[arg(long, value_name = "NAMES")]
    valid_principals: Option<String>,
    /// The lifetime of the certificate [default: 5m; with -no-exec, the role's]
    #[arg(long, value_name = "DURATION")]
    ttl: Option<String>,
    /// Use this key [default: a new Ed25519 key for this connection]
    #[arg(long, value_name = "FILE")]
    private_key_path: Option<String>,
    /// Its public half [default: the same name with .pub]
    #[arg(long, value_name = "FILE")]
    public_key_path: Option<String>,
    /// Print the certificate of your own key, and do not connect
    #[arg(long)]
    no_exec: bool,
    /// Accept only hosts with a certificate of this mount [env: KEYWARD_SSH_HOST_KEY_MOUNT_POINT]
    #[arg(long, value_name = "PATH")]
    host_key_mount_point: Option<String>,
    /// The hosts for which that mount is trusted [env: KEYWARD_SSH_HOST_KEY_HOSTNAMES] [default: *]
    #[arg(long, value_name = "PATTERNS")]
    host_key_hostnames: Option<String>,
    /// The program to run [env: KEYWARD_SSH_EXECUTABLE] [default: ssh]
    #[arg(long, value_name = "FILE")]
    ssh_executable: Option<String>,
    /// As in `vault`: `ca`
    #[arg(long, hide = true)]
    mode: Option<String>,
    /// As in `vault`: the option of ssh with this name
    #[arg(long, hide = true)]
    strict_host_key_checking: Option<String>,
    /// As in `vault`: the option of ssh with this name
    #[arg(long, hide = true)]
    user_known_hosts_file: Option<String>,
    /// The arguments of ssh: its options, USER@HOST, and a command
    #[arg(required = true, value_name = "DESTINATION")]
    rest: Vec<String>,
}

/// Logs in.
///
/// # Errors
/// The server refuses the certificate, or ssh fails.
pub(crate) fn run(session: &mut Session, arguments: &Arguments) -> Result<(), CliError> {
    if arguments.mode.as_ref().is_some_and(|mode| !mode.eq_ignore_ascii_case("ca")) {
        return Err(CliError::Usage("Keyward has only -mode=ca, and no one-time passwords (otp) for SSH".into()));
    }

    let client = session.client()?.plain();
    let mount = trim(&arguments.mount);
    let program =
        setting(session, arguments.ssh_executable.as_deref(), "SSH_EXECUTABLE").unwrap_or_else(|| "ssh".into());

    // The files exist until ssh has ended.
    let mut files = Vec::new();
    let (identity, public_key) = key(session, arguments, &mut files)?;
    let role = setting(session, arguments.role.as_deref(), "SSH_ROLE").map_or_else(|| only_role(&client, mount), Ok)?;
    let principals = arguments.valid_principals.clone().map_or_else(|| account(&program, &arguments.rest), Ok)?;
    let request = json!({ "public_key": public_key, "valid_principals": principals });
    let response = sign(&client, &format!("{mount}/sign/{role}"), request, arguments)?;
    if arguments.no_exec {
        return session.output.envelope(&response, &response["data"]);
    }

    session.output.warnings(&response);
    if !has_extensions(certificate(&response)?) && io::stdin().is_terminal() {
        session.output.hint(&format!("note: for a terminal, the role {role} needs permit-pty in default_extensions"));
    }

    let mut options = host_options(session, &client, arguments, &mut files)?;
    options.push(format!("CertificateFile=\"{}\"", store(&mut files, certificate(&response)?)?));

    // The keys of an agent would use up the host's limit of attempts.
    options.push("IdentitiesOnly=yes".to_owned());
    let mut ssh = Command::new(&program);
    ssh.arg("-i").arg(identity).args(options.iter().flat_map(|option| ["-o", option.as_str()])).args(&arguments.rest);

    // A signal that ended this process would leave the connection open and its key behind.
    let status = process::outlive(&mut ssh).map_err(|error| CliError::file(program.as_ref(), "cannot run", &error))?;
    let code = u8::try_from(process::exit_code(status)).ok();
    if status.success() { Ok(()) } else { Err(CliError::Quiet(code.unwrap_or(u8::MAX))) }
}

fn setting(session: &Session, flag: Option<&str>, variable: &str) -> Option<String> {
    flag.map(str::to_owned).or_else(|| session.env.find(variable).map(|found| found.value))
}

fn store(files: &mut Vec<SecretFile>, content: &str) -> Result<String, CliError> {
    let file = SecretFile::new(content.as_bytes());
    let file = file.map_err(|error| CliError::Local(format!("cannot create a file for ssh: {error}")))?;
    let path = file.path();
    files.push(file);
    Ok(path)
}

/// The path of the private key, and the public key.
fn key(session: &Session, arguments: &Arguments, files: &mut Vec<SecretFile>) -> Result<(PathBuf, String), CliError> {
    let expand = |path: &str| match path.strip_prefix("~/").zip(session.env.home()) {
        Some((rest, home)) => home.join(rest),
        None => PathBuf::from(path),
    };

    let public = arguments.public_key_path.as_deref();
    let private = match arguments.private_key_path.as_deref().or(public.map(|path| path.trim_end_matches(".pub"))) {
        Some(path) => path,
        // `vault` takes the first.
        None if arguments.no_exec => ["~/.ssh/id_rsa", "~/.ssh/id_ed25519", "~/.ssh/id_ecdsa"]
            .into_iter()
            .find(|path| expand(&format!("{path}.pub")).exists())
            .ok_or_else(|| CliError::Usage("-no-exec signs a key of yours: give -public-key-path".into()))?,
        None => {
            let (private, public) =
                new_key().map_err(|error| CliError::Local(format!("cannot generate a key: {error}")))?;
            return Ok((store(files, &private)?.into(), public));
        }
    };

    let path = expand(&public.map_or_else(|| format!("{private}.pub"), str::to_owned));
    let text = keyward_sdk::files::read_text(&path).map_err(CliError::unreadable(&path))?;
    if text.contains("PRIVATE KEY-") {
        return Err(CliError::Usage(format!("{} is a private key, and was not sent: give its .pub", path.display())));
    }
    Ok((expand(private), text))
}

/// A new Ed25519 key: the private half in PEM, and the public half as a line.
fn new_key() -> Result<(Zeroizing<String>, String), ssh_key::Error> {
    let mut seed = Zeroizing::new([0_u8; 32]);
    OsEntropy.fill(seed.as_mut_slice());
    let key = PrivateKey::from(Ed25519Keypair::from_seed(&seed));
    Ok((key.to_openssh(LineEnding::LF)?, key.public_key().to_openssh()? + "\n"))
}

/// An extension permits something, such as a terminal. A text that is no certificate has none.
fn has_extensions(certificate: &str) -> bool {
    Certificate::from_openssh(certificate.trim()).is_ok_and(|certificate| !certificate.extensions().is_empty())
}

/// The account as which ssh logs in, which its options and its configuration can choose.
fn account(program: &str, rest: &[String]) -> Result<String, CliError> {
    let plain = rest.first().filter(|first| !first.starts_with('-') && !first.contains("://"));
    if let Some((user, _)) = plain.and_then(|first| first.rsplit_once('@')) {
        return Ok(user.to_owned());
    }
    let output = Command::new(program).arg("-TG").args(rest).stdin(Stdio::null()).stderr(Stdio::inherit()).output();
    let output = output.map_err(|error| CliError::file(program.as_ref(), "cannot run", &error))?;
    let settings = String::from_utf8_lossy(&output.stdout);
    let user = settings.lines().find_map(|line| line.strip_prefix("user ")).map(str::to_owned);
    user.ok_or_else(|| CliError::Usage("ssh does not accept these arguments: give USER@HOST".into()))
}

/// Finds the role among those that the caller may list, or that the caller's policies or rules name.
fn only_role(client: &Client, mount: &str) -> Result<String, CliError> {
    let data = |path: &str| client.get_body(path, &[]).map(|body| body["data"].clone());
    let may = |capability: &str, path: &str| {
        let held = client.post("sys/capabilities-self", &json!({ "paths": [path] }))?.body["data"][path].take();
        Ok::<_, CliError>(held.as_array().into_iter().flatten().any(|it| it == capability || it == "root"))
    };

    let folder = format!("{mount}/roles/");
    let route = format!("{mount}/sign/");
    let names: BTreeSet<String> = if may("list", &folder)? {
        let listed = client.get_body(&folder, &[("list", "true")])?;
        strings(&listed["data"]["keys"]).map(str::to_owned).collect()
    } else {
        let policies = data("sys/internal/ui/resultant-acl").unwrap_or_default();
        let paths = policies["exact_paths"].as_object().into_iter().flatten();
        let lookup = data(&format!("{MOUNT_LOOKUP}{mount}")).unwrap_or_default();
        let of_rules = strings(&lookup["roles"]);
        paths.filter_map(|(path, _)| path.strip_prefix(&route)).chain(of_rules).map(str::to_owned).collect()
    };

    let mut usable = Vec::new();
    for name in names {
        let role = format!("{folder}{name}");
        if may("update", &format!("{route}{name}"))?
            && (!may("read", &role)? || data(&role)?["allow_user_certificates"] == true)
        {
            usable.push(name);
        }
    }

    match usable.as_slice() {
        [one] => Ok(one.clone()),
        [] => {
            Err(CliError::Usage(format!("found no role for users in {mount}/ that you may use: give -role, or -mount")))
        }
        _ => Err(CliError::Usage(format!("choose a role with -role: {}", usable.join(", ")))),
    }
}

/// Few callers may read their role, so its limits are learnt from its responses.
fn sign(client: &Client, path: &str, mut request: Value, arguments: &Arguments) -> Result<Value, CliError> {
    let send = |request: &Value| Ok::<_, CliError>(client.post(path, request)?.body);
    request["ttl"] = arguments.ttl.as_deref().or((!arguments.no_exec).then_some(LOGIN_TTL)).into();
    let response = match send(&request) {
        Err(CliError::Refused(refusal)) if arguments.ttl.is_none() && refusal.is(Code::TTL_TOO_LONG) => {
            request["ttl"] = Value::Null;
            send(&request)?
        }
        result => result?,
    };

    // `vault` always asks for extensions, so a role that was written for it may permit them and have no defaults.
    if !has_extensions(certificate(&response)?) && (arguments.mode.is_some() || io::stdin().is_terminal()) {
        for names in [USUAL_EXTENSIONS, &USUAL_EXTENSIONS[..1]] {
            request["extensions"] = names.iter().map(|name| (*name, "")).collect();
            if let Ok(extended) = send(&request) {
                return Ok(extended);
            }
        }
    }

    Ok(response)
}

fn certificate(response: &Value) -> Result<&str, CliError> {
    response["data"]["signed_key"]
        .as_str()
        .ok_or_else(|| CliError::Unexpected("the response has no certificate".into()))
}

/// The options by which ssh checks the host's key.
fn host_options(
    session: &Session,
    client: &Client,
    arguments: &Arguments,
    files: &mut Vec<SecretFile>,
) -> Result<Vec<String>, CliError> {
    let Some(mount) = setting(session, arguments.host_key_mount_point.as_deref(), "SSH_HOST_KEY_MOUNT_POINT") else {
        let strict = setting(session, arguments.strict_host_key_checking.as_deref(), "SSH_STRICT_HOST_KEY_CHECKING");
        let file = setting(session, arguments.user_known_hosts_file.as_deref(), "SSH_USER_KNOWN_HOSTS_FILE");
        let given = [("StrictHostKeyChecking", strict), ("UserKnownHostsFile", file)];
        return Ok(given.into_iter().filter_map(|(name, value)| Some(format!("{name}={}", value?))).collect());
    };

    let hosts = setting(session, arguments.host_key_hostnames.as_deref(), "SSH_HOST_KEY_HOSTNAMES");
    let keys = io::read_to_string(client.open(&format!("{}/public_key", trim(&mount)), &[], None)?);
    let keys = keys.map_err(|_| CliError::Unexpected("the public key of the hosts' mount cannot be read".into()))?;
    let hosts = hosts.as_deref().unwrap_or("*");
    let known: String = keys.lines().flat_map(|key| ["@cert-authority ", hosts, " ", key, "\n"]).collect();
    let file = format!("UserKnownHostsFile=\"{}\"", store(files, &known)?);
    Ok(vec![file, "GlobalKnownHostsFile=none".to_owned(), "StrictHostKeyChecking=yes".to_owned()])
}
