//! Mounts backed by local files: a YAML file for development, or a directory of files. Each secret is read as version 1.
//! Only a development server writes, and only to a YAML file that was made writable.

use std::path::{Component, Path, PathBuf};
use std::rc::Rc;
use std::sync::Arc;

use keyward_api::mounts::{StoreChange, StoreInfo, StoreState};
use keyward_core::error::{Problem, Refusal};
use keyward_core::metrics::RouteFamily;
use keyward_core::pipeline::context::Context;
use keyward_core::pipeline::endpoint::Engine;
use keyward_core::pipeline::provider::external::ProviderCache;
use keyward_core::pipeline::provider::{ExternalStore, Provider, ValidatedSettings, external};
use keyward_core::request::Reply;
use keyward_core::runtime::worker::Worker;
use keyward_core::tables::mounts::Mount;
use keyward_model::SecretBytes;
use keyward_node::config::Enforcement;
use keyward_providers::Fault;
use keyward_providers::file::Files;
use keyward_providers::kv::{Change, ChangeResult, Metadata, RequestedVersion, Value};
use keyward_providers::yaml::Yaml;
use serde::{Deserialize, Serialize};

use crate::engines::external::kv2;

/// A YAML file.
pub static YAML: Engine = Engine {
    kind: "yaml",
    family: RouteFamily::StoreOther,
    endpoints: &[kv2::ENDPOINTS],
    fallback: &kv2::OTHER,
    provider: Some(YAML_FILE.provider),
    external_store: Some(&YAML_FILE),
    ..Engine::SECRETS
};
/// A directory with one file per secret.
pub static FILE: Engine =
    Engine { kind: "file", provider: Some(FOLDER.provider), external_store: Some(&FOLDER), ..YAML };

static YAML_FILE: ExternalStore = ExternalStore {
    name: "yaml",
    scheme: "yaml",
    provider: |worker, mount| provider(Kind::Yaml, worker, mount),
    validate: |context, mount, store| Box::pin(validate_settings(Kind::Yaml, context, mount, store)),
    describe: |context, mount| Box::pin(show(Kind::Yaml, context, mount)),
};
static FOLDER: ExternalStore = ExternalStore {
    name: "file",
    scheme: "file",
    provider: |worker, mount| provider(Kind::File, worker, mount),
    validate: |context, mount, store| Box::pin(validate_settings(Kind::File, context, mount, store)),
    describe: |context, mount| Box::pin(show(Kind::File, context, mount)),
};

/// The kind of file-backed mount.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Kind {
    Yaml,
    File,
}

impl Kind {
    /// Returns the configured base directory on this node.
    fn base_directory(self, config: &Enforcement) -> Result<&Path, Refusal> {
        let (folder, unset) = match self {
            Self::Yaml if config.strict => return Err(Refusal::Problem(Problem::PROVIDER_DISABLED)),
            Self::Yaml => (&config.yaml_vault_path, "`enforcement.yaml_vault_path` is not set on this node"),
            Self::File => (&config.file_mount_path, "`enforcement.file_mount_path` is not set on this node"),
        };
        Ok(folder.as_deref().ok_or(Fault::Unavailable(unset))?)
    }
}

/// The stored settings of a mount.
#[derive(Serialize, Deserialize)]
struct Settings {
    /// The path of its files, relative to the configured directory.
    path: String,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    writable: bool,
}

impl Settings {
    /// A backup may bring the setting to a server that is not for development.
    fn is_writable(&self, worker: &Worker) -> bool {
        self.writable && worker.app.is_development()
    }
}

/// The files of a mount.
enum Store {
    Yaml { yaml: Yaml, writable: bool },
    Files(Files),
}

impl Store {
    fn open(kind: Kind, worker: &Worker, settings: &Settings) -> Result<Self, Refusal> {
        let folder = kind.base_directory(&worker.app.config.enforcement)?;
        Ok(match kind {
            Kind::Yaml => {
                Self::Yaml { yaml: Yaml::new(folder, &settings.path), writable: settings.is_writable(worker) }
            }
            Kind::File => Self::Files(Files::new(folder, &settings.path)),
        })
    }

    async fn read(&self, path: &str, selector: RequestedVersion) -> Result<Value, Fault> {
        match self {
            Self::Yaml { yaml, .. } => yaml.read(path, selector).await,
            Self::Files(files) => files.read(path, selector).await,
        }
    }

    async fn metadata(&self, path: &str) -> Result<Metadata, Fault> {
        match self {
            Self::Yaml { yaml, .. } => yaml.metadata(path).await,
            Self::Files(files) => files.metadata(path).await,
        }
    }

    async fn list(&self, folder: &str) -> Result<Vec<String>, Fault> {
        match self {
            Self::Yaml { yaml, .. } => yaml.list(folder).await,
            Self::Files(files) => files.list(folder).await,
        }
    }

    fn writable(&self) -> Result<&Yaml, Fault> {
        match self {
            Self::Yaml { yaml, writable: true } => Ok(yaml),
            _ => Err(READ_ONLY),
        }
    }

    /// Whether secrets can be read now.
    async fn check_readable(&self) -> Result<(), Fault> {
        match self.list("").await {
            Ok(_) | Err(Fault::Absent) => Ok(()),
            Err(fault) => Err(fault),
        }
    }
}

fn provider(kind: Kind, worker: &Worker, mount: &Arc<Mount>) -> Result<Rc<dyn Provider>, Refusal> {
    // For its errors, which a store from the cache would not give.
    kind.base_directory(&worker.app.config.enforcement)?;
    let store = worker
        .app
        .state::<ProviderCache>()
        .get(worker, mount, |settings| Store::open(kind, worker, &decode(&settings)?))?;
    Ok(Rc::new(FileProvider(store)))
}

fn decode(settings: &SecretBytes) -> Result<Settings, Refusal> {
    serde_json::from_slice(settings.expose()).map_err(|error| Refusal::damaged("settings of a folder", error))
}

/// The files of a mount, for one request.
struct FileProvider(Arc<Store>);

impl Provider for FileProvider {
    fn read<'a>(&'a self, _: &'a Worker, path: &'a str, selector: RequestedVersion) -> Reply<'a, Value> {
        Box::pin(async move { Ok(self.0.read(path, selector).await?) })
    }

    fn metadata<'a>(&'a self, _: &'a Worker, path: &'a str) -> Reply<'a, Metadata> {
        Box::pin(async move { Ok(self.0.metadata(path).await?) })
    }

    fn list<'a>(&'a self, _: &'a Worker, folder: &'a str) -> Reply<'a, Vec<String>> {
        Box::pin(async move { Ok(self.0.list(folder).await?) })
    }

    fn check_writable(&self) -> Result<(), Fault> {
        self.0.writable().map(drop)
    }

    fn counts_versions(&self) -> bool {
        false
    }

    fn change<'a>(&'a self, worker: &'a Worker, path: &'a str, change: Change<'a>) -> Reply<'a, ChangeResult> {
        Box::pin(async move { Ok(self.0.writable()?.change(path, change, worker.app.barrier.now()).await?) })
    }
}

const READ_ONLY: Fault = Fault::Unsupported("these secrets are files; change them there");

/// Validates the settings in a request by checking that the files can be read.
async fn validate_settings(
    kind: Kind,
    context: &Context<'_>,
    mount: Option<&Arc<Mount>>,
    store: &StoreChange,
) -> Result<ValidatedSettings, Refusal> {
    let folder = kind.base_directory(&context.worker.app.config.enforcement).map_err(|refusal| match (refusal, kind) {
        (Refusal::Store(_), Kind::Yaml) => Refusal::malformed(
            "YAML files can be used once `enforcement.yaml_vault_path` in the configuration of each node names their directory",
        ),
        (Refusal::Store(_), Kind::File) => Refusal::malformed(
            "files can be used once `enforcement.file_mount_path` in the configuration of each node names their directory",
        ),
        (refusal, _) => refusal,
    })?;

    let before = mount.map(|mount| decode(&external::settings(context.worker, mount)?)).transpose()?;
    let StoreChange { writable, .. } = *store;
    if *store != (StoreChange { path: store.path.clone(), writable, ..StoreChange::default() }) {
        return Err(Refusal::malformed("for files, `store` has only the members `path` and `writable`"));
    }
    if writable == Some(true) && (kind != Kind::Yaml || !context.worker.app.is_development()) {
        return Err(Refusal::malformed("only a YAML file on a development server (--dev) can be writable"));
    }

    // A request with only `writable` keeps the path.
    let path = match (&before, &store.path) {
        (Some(before), None) if writable.is_some() => before.path.clone(),
        (_, given) => path(kind, folder, given.as_deref().unwrap_or_default().trim())?,
    };

    let locations = [before.as_ref().map(|before| before.path.clone()).unwrap_or_default(), path.clone()];
    let settings = Settings { path, writable: writable.unwrap_or(before.is_some_and(|before| before.writable)) };

    let found = Store::open(kind, context.worker, &settings)?.check_readable().await;
    found.map_err(|fault| {
        let full_path = folder.join(&settings.path);
        Refusal::malformed(match fault {
            Fault::Unavailable(why) | Fault::Forbidden(why) => {
                format!("nothing was changed: {}: {why}", full_path.display())
            }
            Fault::Protocol(why) => format!("nothing was changed: {why}"),
            fault => format!("nothing was changed: {fault}"),
        })
    })?;

    let settings = serde_json::to_vec(&settings).map_err(Refusal::internal)?;
    let name = if kind == Kind::Yaml { YAML.kind } else { FILE.kind };
    Ok(ValidatedSettings {
        kind: name,
        version: Some("2"),
        scheme: None,
        is_other_engine: false,
        locations,
        settings: SecretBytes::new(settings),
    })
}

/// Returns the `path` of a request's settings, relative to the configured directory.
fn path(kind: Kind, folder: &Path, path: &str) -> Result<String, Refusal> {
    if path.is_empty() && kind == Kind::Yaml {
        return Err(Refusal::malformed("`store.path` must name a YAML file, like `secrets.yaml`"));
    }

    // Accept absolute paths too, since users tend to paste them.
    let below = PathBuf::from(path);
    let below = below.strip_prefix(folder).unwrap_or(&below);

    // A root or `..` would let a mount serve other files of the node.
    let stays_inside = below.components().all(|part| matches!(part, Component::Normal(_) | Component::CurDir));
    if stays_inside && let Some(below) = below.to_str() {
        return Ok(below.to_owned());
    }
    let text = format!("`store.path` must lie below {}: give it relative to that directory", folder.display());
    Err(Refusal::malformed(text))
}

/// The settings of a mount, and whether its files can be read now.
async fn show(kind: Kind, context: &Context<'_>, mount: &Arc<Mount>) -> Result<StoreInfo, Refusal> {
    let worker = context.worker;
    let settings = decode(&external::settings(worker, mount)?)?;
    let found = match Store::open(kind, worker, &settings) {
        Ok(store) => store.check_readable().await,
        Err(Refusal::Store(fault)) => Err(*fault),
        Err(refusal) => return Err(refusal),
    };

    let state = match found {
        Ok(()) => StoreState { ready: true, ..StoreState::default() },
        Err(fault) => StoreState::failing(fault.to_string()),
    };
    let writable = settings.is_writable(worker).then_some(true);
    Ok(StoreInfo { path: Some(settings.path), writable, state, ..StoreInfo::default() })
}
