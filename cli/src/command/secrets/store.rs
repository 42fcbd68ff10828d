//! `secrets store`: the settings and health of the external store behind a mount.

use clap::Args;
use keyward_api::mounts::{StoreAuth, StoreInfo, StoreState};
use keyward_api::parse;
use keyward_model::text::printable;
use serde_json::{Value, json};

use crate::command::Session;
use crate::error::CliError;
use crate::shared::body::given;
use crate::terminal::input;
use crate::terminal::output::text_cell;
use crate::terminal::text::trim;

/// The location of an external store and the server's credentials for it.
#[derive(Args)]
pub(crate) struct StoreFlags {
    /// For `openbao` and `hashicorp`: the URL of the store. For `yaml` and `file`: a path below the directory set in
    /// the server's configuration
    #[arg(long, value_name = "URL")]
    store: Option<String>,
    /// For `yaml` on a development server: writes and deletes change the file
    #[arg(long, value_name = "BOOL")]
    store_writable: Option<bool>,
    /// The path of the KV or database engine in the store
    #[arg(long, value_name = "MOUNT")]
    store_mount: Option<String>,
    /// The namespace in the store
    #[arg(long, value_name = "NAMESPACE")]
    store_namespace: Option<String>,
    /// CA certificates of the store, a local PEM file
    #[arg(long, value_name = "FILE")]
    store_ca_cert: Option<String>,
    /// Mount path of AppRole in the store [default: approle]
    #[arg(long, value_name = "MOUNT")]
    store_auth_mount: Option<String>,
    /// The server's AppRole role ID in the store
    #[arg(long, value_name = "ID")]
    role_id: Option<String>,
    /// A secret id of that AppRole: `-` reads it from standard input, `@FILE` from a file
    #[arg(long, value_name = "-", conflicts_with = "token_file")]
    secret_id: Option<String>,
    /// File with a token for the store, instead of an AppRole; `-` is standard input
    #[arg(long, value_name = "FILE", conflicts_with = "role_id")]
    token_file: Option<String>,
}

/// Arguments of `secrets store`.
#[derive(Args)]
#[command(
    after_help = "Examples:\n  keyward secrets store legacy                                   (shows its location and health)\n  keyward secrets store -role-id=ID -secret-id=- legacy          (sets new credentials)"
)]
pub(crate) struct Store {
    #[command(flatten)]
    elsewhere: StoreFlags,
    /// The mount
    path: String,
}

impl StoreFlags {
    /// The `store` field of a request for a mount of this type; `None` if no flag sets it.
    ///
    /// # Errors
    /// A file cannot be read, or the secret ID was given on the command line.
    pub(super) fn body(&self, engine: &str) -> Result<Option<Value>, CliError> {
        let is_url = self.store.as_ref().is_none_or(|store| store.contains("://"));
        // `secrets store` does not know the engine, so there the form of the value decides.
        let in_files = matches!(engine, "yaml" | "file") || (engine.is_empty() && !is_url);
        let location = if in_files { "path" } else { "address" };

        let mut store = given(json!({
            location: self.store,
            "mount": self.store_mount,
            "namespace": self.store_namespace,
            "auth_mount": self.store_auth_mount,
            "role_id": self.role_id,
            "writable": self.store_writable,
            "ca_cert": self.store_ca_cert.as_deref().map(input::document).transpose()?.as_deref(),
        }));

        let secret = match (&self.secret_id, &self.token_file) {
            (Some(word), _) if word == "-" => Some(("secret_id", input::secret("secret id")?)),
            (Some(word), _) => {
                let file = word.strip_prefix('@').ok_or_else(|| {
                    CliError::Usage(
                        "a secret id in the arguments is visible in the process list: `-secret-id=-` reads it from \
                         standard input, `-secret-id=@FILE` from a file"
                            .into(),
                    )
                })?;
                Some(("secret_id", input::document(file)?))
            }
            (None, Some(file)) => Some(("token", input::document(file)?)),
            (None, None) => None,
        };
        if let Some((name, secret)) = secret {
            store[name] = secret.trim().into();
        }
        Ok((store != json!({})).then_some(store))
    }
}

/// Shows the external store of a mount, or changes its settings.
///
/// # Errors
/// The request fails, or the new settings do not work.
pub(super) fn run(session: &mut Session, arguments: &Store) -> Result<(), CliError> {
    let path = trim(&arguments.path);
    let client = session.client()?;
    let url = format!("sys/mounts/{path}/store");
    if let Some(store) = arguments.elsewhere.body("")? {
        client.plain().post(&url, &store)?;
        return session.output.print_status(&format!("{path}/ now uses the new store settings"));
    }

    let body = client.get_body(&url, &[])?;
    if session.output.wrapped(&body)? {
        return Ok(());
    }

    let data = &body["data"];
    let store: StoreInfo = parse(data)?;
    let rows = [
        ("address", store.address),
        ("path", store.path),
        ("writable", data["writable"].as_bool().map(|writable| writable.to_string())),
        ("mount", store.mount),
        ("namespace", store.namespace),
        ("KV version", store.version.map(|version| version.to_string())),
        ("log-in", store.auth.as_ref().map(describe_login)),
        ("session ends", store.state.as_ref().and_then(|state| state.session_ends.clone())),
        ("state", store.state.as_ref().map(describe_state)),
    ];
    session.output.key_values(data, rows.into_iter().filter_map(|(name, value)| Some((name, printable(&value?)))))
}

fn describe_login(auth: &StoreAuth) -> String {
    match auth.method.as_deref() {
        Some("approle") => {
            format!("AppRole {} at auth/{}", text_cell(auth.role_id.as_deref()), text_cell(auth.mount.as_deref()))
        }
        method => text_cell(method),
    }
}

fn describe_state(state: &StoreState) -> String {
    if state.ready {
        return "answers".to_owned();
    }
    let since = state.since.as_ref().map(|since| format!(" (since {since})")).unwrap_or_default();
    format!("{}{since}", text_cell(state.error.as_deref()))
}
