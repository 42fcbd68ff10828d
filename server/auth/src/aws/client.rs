//! `config/client`: how a mount reaches AWS, and which requests it accepts.

use std::collections::HashMap;
use std::sync::{Arc, OnceLock};

use keyward_api::Hidden;
use keyward_approvals::administration::{Administrator, Target};
use keyward_aws::{Access, Connection, Credentials, Host, UNSUPPORTED};
use keyward_core::error::Refusal;
use keyward_core::pipeline::context::Context;
use keyward_core::pipeline::import::{ImportInput, ImportTarget, Prepared};
use keyward_core::pipeline::probe::Probe;
use keyward_core::rows::folder;
use keyward_core::runtime::app::App;
use keyward_core::runtime::state::NodeState;
use keyward_core::runtime::worker::Worker;
use keyward_core::runtime::{destinations, pause};
use keyward_core::tables::mounts::Mount;
use keyward_core::tables::parsed::{self, Parsed};
use keyward_model::Table;
use keyward_state::Draft;
use keyward_wire::fields::{Field, Params};
use keyward_wire::response::ApiResponse;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::entries;
use crate::text::set;

pub(super) const PATH: &str = "config/client";

pub(super) const FIELDS: &[Field] = &[
    Field::text("access_key"),
    Field::text("credential_source"),
    Field::text("iam_endpoint"),
    Field::int("max_retries"),
    Field::text("secret_key"),
    Field::text("sts_endpoint"),
    Field::text("sts_region"),
    Field::texts("allowed_sts_header_values"),
    Field::text("endpoint"),
    Field::text("iam_server_id_header_value").restricts(),
    Field::bool("use_sts_region_from_client"),
    Field::group(UNSUPPORTED),
    Field::duration("identity_token_ttl").harmless("it applies only with identity_token_audience").unless("3600"),
];

/// The configuration of a mount.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct Client {
    access: Access,
    secret_key: Option<Hidden>,
    pub(super) server_id: String,
    pub(super) allowed_headers: Vec<String>,
    /// Never called. Tools set it with the other endpoints, and read it back.
    ec2_endpoint: String,
    #[serde(skip)]
    connection: OnceLock<Connection>,
    /// The ARNs of roles with their paths, by canonical ARN and unique id. A role's path never changes.
    #[serde(skip)]
    pub(super) full_arns: Mutex<HashMap<(String, String), String>>,
}

/// The mounts without a configuration share the default one.
impl NodeState for Client {}

impl Client {
    pub(super) fn or_default<'a>(stored: Option<&'a Parsed<Self>>, app: &'a App) -> &'a Self {
        stored.map_or_else(|| app.state::<Self>(), |stored| &**stored)
    }

    pub(super) fn connection(&self, app: &App) -> &Connection {
        self.connection.get_or_init(|| {
            let host = Host {
                tenant: destinations::restriction(app),
                is_strict: app.config.enforcement.strict,
                clock: Arc::clone(app.barrier.clock()),
            };
            Connection::new(&self.access, self.secret_key.as_ref().map(Hidden::expose), host)
        })
    }

    fn update(&mut self, params: &Params<'_>, app: &App) -> Result<(), Refusal> {
        self.access.update(params, FIELDS).map_err(Refusal::malformed)?;
        set(&mut self.secret_key, params.verbatim("secret_key")?.map(Hidden::new));
        set(&mut self.server_id, params.string("iam_server_id_header_value")?);
        set(&mut self.allowed_headers, params.strings("allowed_sts_header_values")?);
        set(&mut self.ec2_endpoint, params.string("endpoint")?);
        self.connection(app).check().map_err(|error| Refusal::malformed(error.to_string()))
    }
}

pub(super) fn find(worker: &Worker, mount: &Mount) -> Result<Option<Arc<Parsed<Client>>>, Refusal> {
    parsed::load(worker, mount.id, PATH)
}

pub(super) fn read(context: &Context<'_>, _: &str) -> Result<ApiResponse, Refusal> {
    let client = find(context.worker, context.mount()?)?.ok_or(Refusal::Absent)?;
    let mut data = client.access.describe(&["region", "sts_fallback_endpoints", "sts_fallback_regions"]);
    data["allowed_sts_header_values"] = json!(Some(&client.allowed_headers).filter(|names| !names.is_empty()));
    data["endpoint"] = json!(client.ec2_endpoint);
    data["iam_server_id_header_value"] = json!(client.server_id);
    Ok(ApiResponse::data(&data))
}

pub(super) async fn write(context: &Context<'_>) -> Result<ApiResponse, Refusal> {
    let administrator = Administrator::of(context)?;
    let decide = |draft: &mut Draft<'_>| {
        let mut client: Client = entries::get(draft, context.mount()?.id, PATH)?.unwrap_or_default();
        client.update(context.params, &context.worker.app)?;
        entries::put_trust(context, &administrator, draft, PATH, &client)
    };
    context.write_no_content(decide).await
}

pub(super) async fn delete(context: &Context<'_>) -> Result<ApiResponse, Refusal> {
    let mount = context.mount()?;
    let administrator = Administrator::of(context)?;
    let decide = |draft: &mut Draft<'_>| {
        let key = folder::tree(mount.id).key(draft.keyring(), PATH);
        draft.remove(Table::Entries, &key)?;
        administrator.note(draft, Target::Mount(mount.id), format_args!("deleted `{}{PATH}`", mount.path))
    };
    context.write_no_content(decide).await
}

pub(super) async fn rotate(context: &Context<'_>) -> Result<ApiResponse, Refusal> {
    pause::ensure_resumed(context.worker)?;
    let mount = context.mount()?;
    let current = find(context.worker, mount)?.ok_or(Refusal::malformed("the mount has no access key to rotate"))?;

    let store = async |key: &Credentials| {
        let decide = |draft: &mut Draft<'_>| {
            current.confirm(draft)?;
            let mut client: Client = entries::get(draft, mount.id, PATH)?.unwrap_or_default();
            client.access.access_key = key.id().to_owned();
            client.secret_key = Some(Hidden::new(key.secret().expose()));
            entries::put(draft, mount.id, PATH, &client)
        };
        context.write(decide).await
    };

    let rotated = current.connection(&context.worker.app).rotate_key(store).await;
    let (id, warning) = rotated.map_err(|error| crate::remote::refusal(error.into()))??;
    Ok(ApiResponse::data(&json!({ "access_key": id })).and_warn(Vec::from_iter(warning)))
}

pub(super) fn import<'a>(at: ImportTarget<'a>, given: ImportInput<'a>) -> Result<Prepared<'a>, Refusal> {
    let (params, note) = given.params(FIELDS)?;
    let mut client = Client::default();
    params.admit(UNSUPPORTED).map_err(Refusal::malformed)?;
    client.update(&params, &at.worker.app)?;
    crate::import::prepared_at_any_path(at, client, note)
}

/// Asks STS, with the mount's key if it has one.
pub(super) fn probes<'a>(context: &'a Context<'a>, mount: &'a Mount) -> Result<Vec<Probe<'a>>, Refusal> {
    let app = &context.worker.app;
    let stored = find(context.worker, mount)?;
    if stored.is_none() && entries::names::<super::role::Role>(context.worker, mount)?.is_empty() {
        return Ok(Vec::new());
    }
    Ok(vec![Probe::new(mount, PATH, async move {
        let connection = Client::or_default(stored.as_deref(), app).connection(app);
        if connection.has_own_key() { connection.account().await.map(drop) } else { connection.reach_sts().await }
    })])
}
