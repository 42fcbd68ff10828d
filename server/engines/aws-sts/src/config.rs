//! `config/`: how a mount reaches AWS.

use std::sync::{Arc, OnceLock};

use keyward_api::Hidden;
use keyward_aws::{Access, Connection, Credentials, Host, UNSUPPORTED};
use keyward_core::error::Refusal;
use keyward_core::identity::token::ttl::SECOND;
use keyward_core::pipeline::context::Context;
use keyward_core::pipeline::import::{Importer, Prepared, join_notes, state_of};
use keyward_core::pipeline::probe::Probe;
use keyward_core::rows::folder::Folder;
use keyward_core::runtime::app::App;
use keyward_core::runtime::state::NodeState;
use keyward_core::runtime::worker::Worker;
use keyward_core::runtime::{destinations, pause};
use keyward_core::tables::mounts::Mount;
use keyward_core::tables::parsed::Parsed;
use keyward_leases::Limits;
use keyward_leases::username::{self, Fields, Username};
use keyward_state::Draft;
use keyward_wire::duration::{self, format_seconds};
use keyward_wire::fields::{Field, Params};
use keyward_wire::response::ApiResponse;
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::role::ROLES;

const ROOTS: Folder<Root> = Folder::new("config");
const USER_LEASES: Folder<UserLease> = Folder::new("config");

const ROOT: &str = "root";
const LEASE: &str = "lease";
/// Vault's default, because trust policies may ask for its names.
const TEMPLATE: &str = concat!(
    r#"{{ if (eq .Type "STS") }}{{ printf "vault-%s-%s"  (unix_time) (random 20) | truncate 32 }}{{ else }}"#,
    r#"{{ printf "vault-%s-%s-%s" (printf "%s-%s" (.DisplayName) (.PolicyName) | truncate 42) (unix_time) "#,
    "(random 20) | truncate 64 }}{{ end }}",
);
const FIELDS: &[Field] = &[
    Field::text("access_key"),
    Field::text("credential_source"),
    Field::text("iam_endpoint"),
    Field::int("max_retries"),
    Field::text("secret_key"),
    Field::text("sts_endpoint"),
    Field::text("sts_region"),
    Field::text("region"),
    Field::texts("sts_fallback_endpoints"),
    Field::texts("sts_fallback_regions"),
    Field::text("username_template"),
];
pub(crate) const ROOT_FIELDS: &[Field] = &[
    Field::group(FIELDS),
    Field::group(UNSUPPORTED),
    Field::duration("identity_token_ttl").harmless("identity_token_audience is refused").unless("3600"),
];
pub(crate) const LEASE_FIELDS: &[Field] = &[Field::duration("lease"), Field::duration("lease_max").restricts()];

pub(crate) const ROOT_IMPORTER: Importer = Importer {
    prefix: "config/root",
    object: "imported settings of an AWS engine",
    read_state: |draft, at| ROOTS.get(draft, at.mount.id, ROOT)?.as_ref().map(state_of).transpose(),
    prepare: |at, given| {
        let (params, note) = given.params(FIELDS)?;
        params.admit(UNSUPPORTED).map_err(Refusal::malformed)?;
        let mut row = Root::default();
        row.update(&params, &at.worker.app)?;
        let note = join_notes(note, row.access.access_key.is_empty().then(|| NO_KEY.to_owned()));
        let state = Some(state_of(&row)?);
        Ok(Prepared { state, note, ..Prepared::new(move |draft| ROOTS.put(draft, at.mount.id, ROOT, &row)) })
    },
    remove: |draft, at| ROOTS.remove(draft, at.mount.id, ROOT),
    keeps_removals: false,
    audit: None,
};

const NO_KEY: &str = "it has no key, so it needs the server's own AWS identity; on EC2, set credential_source";

pub(crate) const LEASE_IMPORTER: Importer = Importer {
    prefix: "config/lease",
    read_state: |draft, at| USER_LEASES.get(draft, at.mount.id, LEASE)?.as_ref().map(state_of).transpose(),
    prepare: |at, given| {
        let (params, note) = given.params(LEASE_FIELDS)?;
        let row = UserLease::parse(&params)?;
        let state = Some(state_of(&row)?);
        Ok(Prepared { state, note, ..Prepared::new(move |draft| USER_LEASES.put(draft, at.mount.id, LEASE, &row)) })
    },
    remove: |draft, at| USER_LEASES.remove(draft, at.mount.id, LEASE),
    ..ROOT_IMPORTER
};

/// The configuration of a mount.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Root {
    access: Access,
    secret_key: Option<Hidden>,
    username_template: String,
    #[serde(skip)]
    connection: OnceLock<Connection>,
}

/// The TTLs of IAM users. As in Vault, they do not apply to temporary credentials.
#[derive(Serialize, Deserialize)]
struct UserLease {
    lease: String,
    lease_max: String,
}

/// The mounts without a configuration share the default one.
impl NodeState for Root {}

impl Root {
    pub(crate) fn find(worker: &Worker, mount: &Mount) -> Result<Option<Arc<Parsed<Self>>>, Refusal> {
        ROOTS.parsed(worker, mount.id, ROOT)
    }

    pub(crate) fn or_default<'a>(stored: Option<&'a Parsed<Self>>, app: &'a App) -> &'a Self {
        stored.map_or_else(|| app.state::<Self>(), |stored| &**stored)
    }

    pub(crate) fn connection(&self, app: &App) -> &Connection {
        self.connection.get_or_init(|| {
            let host = Host {
                tenant: destinations::restriction(app),
                is_strict: app.config.enforcement.strict,
                clock: Arc::clone(app.barrier.clock()),
            };
            Connection::new(&self.access, self.secret_key.as_ref().map(Hidden::expose), host)
        })
    }

    /// Generates the name of a federated user, or else of an IAM user or a role's session.
    pub(crate) fn username(
        &self,
        app: &App,
        is_federated: bool,
        display_name: &str,
        role: &str,
    ) -> Result<Username, Refusal> {
        let (kind, bytes_max) = if is_federated { ("\"STS\"", 32) } else { ("\"IAM\"", 64) };
        let template = self.template().replace(".Type", kind).replace(".PolicyName", ".RoleName");
        let fields = Fields { display_name: &clean_name(display_name), role, now: app.barrier.now() };
        let name = username::generate(&template, fields, bytes_max, app.barrier.entropy());
        let name = name.map_err(|why| Refusal::malformed(format!("invalid username_template: {why}")))?;
        Ok(Username { text: clean_name(name.text.trim()), is_unique: name.is_unique })
    }

    fn template(&self) -> &str {
        if self.username_template.is_empty() { TEMPLATE } else { &self.username_template }
    }

    fn update(&mut self, params: &Params<'_>, app: &App) -> Result<(), Refusal> {
        self.access.update(params, FIELDS).map_err(Refusal::malformed)?;
        if let Some(key) = params.verbatim("secret_key")? {
            self.secret_key = Some(Hidden::new(key));
        }
        if let Some(template) = params.string("username_template")? {
            self.username_template = template.into_owned();
            self.username(app, false, "token", "role").or_else(|_| self.username(app, true, "token", "role"))?;
        }
        self.connection(app).check().map_err(|error| Refusal::malformed(error.to_string()))
    }
}

impl UserLease {
    fn parse(params: &Params<'_>) -> Result<Self, Refusal> {
        let read = |name: &str| {
            params
                .duration(name)?
                .map(format_seconds)
                .ok_or_else(|| Refusal::malformed(format!("'{name}' is a required parameter")))
        };
        Ok(Self { lease: read("lease")?, lease_max: read("lease_max")? })
    }
}

pub(crate) fn user_limits(worker: &Worker, mount: &Mount) -> Result<Limits, Refusal> {
    let Some(set) = USER_LEASES.parsed(worker, mount.id, LEASE)? else { return Ok(Limits::of(mount, 0, 0)) };
    let seconds = |text: &str| duration::parse(text).map(|nanos| nanos / SECOND).map_err(Refusal::malformed);
    Ok(Limits::of(mount, seconds(&set.lease)?, seconds(&set.lease_max)?))
}

/// Has STS confirm the mount's credentials, and asks IAM if a role needs it.
pub(crate) fn probes<'a>(context: &'a Context<'a>, mount: &'a Mount) -> Result<Vec<Probe<'a>>, Refusal> {
    let worker = context.worker;
    let stored = Root::find(worker, mount)?;
    let names = ROLES.names(worker, mount.id)?;
    if stored.is_none() && names.is_empty() {
        return Ok(Vec::new());
    }

    let mut needs_iam = false;
    for name in &names {
        let role = ROLES.parsed(worker, mount.id, name)?;
        needs_iam |= role.is_some_and(|role| role.has_users() || !role.iam_groups.is_empty());
    }

    Ok(vec![Probe::new(mount, "config/root", async move {
        let connection = Root::or_default(stored.as_deref(), &worker.app).connection(&worker.app);
        connection.account().await?;
        if needs_iam { connection.reach_iam().await } else { Ok(()) }
    })])
}

/// Replaces the characters that AWS does not allow in a name.
pub(crate) fn clean_name(text: &str) -> String {
    text.replace(|c: char| !c.is_ascii_alphanumeric() && !"+=,.@-".contains(c), "_")
}

pub(crate) fn read_root(context: &Context<'_>, _: &str) -> Result<ApiResponse, Refusal> {
    let root = Root::find(context.worker, context.mount()?)?.ok_or(Refusal::Absent)?;
    let mut data = root.access.describe(&["use_sts_region_from_client"]);
    data["username_template"] = json!(root.template());
    Ok(ApiResponse::data(&data))
}

pub(crate) async fn write_root(context: &Context<'_>) -> Result<ApiResponse, Refusal> {
    let mount = context.mount()?.id;
    let decide = |draft: &mut Draft<'_>| {
        let mut root: Root = ROOTS.get(draft, mount, ROOT)?.unwrap_or_default();
        root.update(context.params, &context.worker.app)?;
        ROOTS.put(draft, mount, ROOT, &root)
    };
    context.write_no_content(decide).await
}

pub(crate) async fn rotate(context: &Context<'_>) -> Result<ApiResponse, Refusal> {
    pause::ensure_resumed(context.worker)?;
    let mount = context.mount()?;
    let current =
        Root::find(context.worker, mount)?.ok_or(Refusal::malformed("the mount has no access key to rotate"))?;
    let store = async |key: &Credentials| {
        let decide = |draft: &mut Draft<'_>| {
            current.confirm(draft)?;
            let mut root: Root = ROOTS.get(draft, mount.id, ROOT)?.unwrap_or_default();
            root.access.access_key = key.id().to_owned();
            root.secret_key = Some(Hidden::new(key.secret().expose()));
            ROOTS.put(draft, mount.id, ROOT, &root)
        };
        context.write(decide).await
    };

    let rotated = current.connection(&context.worker.app).rotate_key(store).await;
    let (id, warning) = rotated.map_err(|error| {
        let text = error.to_string();
        if error.is_outage() { Refusal::Unavailable(text.into()) } else { Refusal::malformed(text) }
    })??;
    Ok(ApiResponse::data(&json!({ "access_key": id })).and_warn(Vec::from_iter(warning)))
}

pub(crate) fn read_lease(context: &Context<'_>, _: &str) -> Result<ApiResponse, Refusal> {
    let lease = USER_LEASES.parsed(context.worker, context.mount()?.id, LEASE)?.ok_or(Refusal::Absent)?;
    Ok(ApiResponse::data(&json!(**lease)))
}

pub(crate) async fn write_lease(context: &Context<'_>) -> Result<ApiResponse, Refusal> {
    let mount = context.mount()?.id;
    let lease = UserLease::parse(context.params)?;
    context.write_no_content(|draft| USER_LEASES.put(draft, mount, LEASE, &lease)).await
}
