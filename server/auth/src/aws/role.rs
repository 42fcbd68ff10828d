//! `role/<name>`: which IAM principals may log in, and the settings of their tokens.

use keyward_approvals::administration::Administrator;
use keyward_aws::Arn;
use keyward_core::error::Refusal;
use keyward_core::identity::token::Token;
use keyward_core::pipeline::context::Context;
use keyward_core::pipeline::import::{ImportInput, ImportTarget, Prepared, join_notes, unknown_format};
use keyward_core::pipeline::login::{Settings, canonical_name};
use keyward_core::runtime::worker::Worker;
use keyward_core::tables::mounts::Mount;
use keyward_model::Id;
use keyward_state::Draft;
use keyward_wire::fields::{Field, Params};
use keyward_wire::response::ApiResponse;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::client::{self, Client};
use super::identity::Identity;
use super::{accounts, no_ec2};
use crate::entries::{self, Entry, TokenRole};
use crate::logins::meta;
use crate::remote::unavailable_or;
use crate::text::{quoted, set};

const ARNS: &str = "bound_iam_principal_arn";
const IDS: &str = "bound_iam_principal_id";
const RESOLVE: &str = "resolve_aws_unique_ids";
const NOT_BOUND: &str = "failed to renew entry: role no longer bound to ARN";
/// Most ARNs of a role. A write asks IAM for each.
const ARNS_MAX: usize = 256;
/// The restrictions that need EC2's API.
const OF_EC2: &[Field] = &[
    Field::text("inferred_entity_type").refused(NO_EC2),
    Field::text("inferred_aws_region").refused(NO_EC2),
    Field::bool("allow_instance_migration").refused(NO_EC2),
    Field::texts("bound_account_id").refused(NO_EC2),
    Field::texts("bound_ami_id").refused(NO_EC2),
    Field::texts("bound_ec2_instance_id").refused(NO_EC2),
    Field::texts("bound_iam_instance_profile_arn").refused(NO_EC2),
    Field::texts("bound_iam_role_arn").refused(NO_EC2),
    Field::texts("bound_region").refused(NO_EC2),
    Field::texts("bound_subnet_id").refused(NO_EC2),
    Field::texts("bound_vpc_id").refused(NO_EC2),
    Field::bool("disallow_reauthentication").refused(NO_EC2),
    Field::text("role_tag").refused(NO_EC2),
];
const NO_EC2: &str = "it needs the auth type ec2 or an inferred ec2_instance: use bound_iam_principal_arn";

/// A role, stored under the names of its parameters.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Role {
    /// Empty until it is stored.
    pub(super) role_id: String,
    #[serde(rename = "bound_iam_principal_arn")]
    arns: Vec<String>,
    #[serde(rename = "bound_iam_principal_id")]
    ids: Vec<String>,
    /// Whether an ARN without a wildcard stands for the principal that had it at the write.
    #[serde(rename = "resolve_aws_unique_ids")]
    resolves: bool,
    pub(super) token: Settings,
}

/// Whether a role still admits the principal of a token.
#[derive(PartialEq)]
enum Admission {
    Admitted,
    Refused,
    /// It depends on the principal's path, which the token lacks and only IAM knows.
    NeedsPath,
}

impl Role {
    /// Whether a principal may log in. `full_arn` is its ARN with the path, if that is known.
    pub(super) fn admits(&self, arn: &Arn<'_>, id: &str, full_arn: Option<&str>) -> bool {
        let folder = arn.folder();
        let has_id = self.ids.iter().any(|known| known == id);
        self.arns.iter().any(|bound| match bound.strip_suffix('*') {
            // As in Vault, a star alone matches nothing.
            Some(start) => !start.is_empty() && full_arn.unwrap_or(&folder).starts_with(start),
            None if self.resolves => has_id && Arn::parse(bound).is_some_and(|bound| bound.folder() == folder),
            None => bound.strip_prefix(&folder) == Some(arn.name),
        })
    }

    /// Whether the path of a principal decides about it.
    pub(super) fn needs_path(&self, arn: &Arn<'_>) -> bool {
        let folder = arn.folder();
        self.arns.iter().any(|bound| bound.ends_with('*') && bound.starts_with(&folder))
    }

    fn admission(&self, token: &Token) -> Admission {
        let Some((arn, id)) = holder(token) else { return Admission::Refused };
        let full_arn = meta(token, "full_arn");

        if self.admits(&arn, id, full_arn) {
            Admission::Admitted
        } else if full_arn.is_none() && self.needs_path(&arn) {
            Admission::NeedsPath
        } else {
            Admission::Refused
        }
    }

    fn warning(&self, bound: &str) -> Option<String> {
        let why = match bound.strip_suffix('*') {
            Some(start) if start.is_empty() || start.contains('*') => {
                "matches nobody: only the end of an ARN can be a wildcard"
            }
            Some(start) if start.contains(":assumed-role/") => "matches nobody: bind arn:aws:iam::ACCOUNT:role/NAME",
            Some(start) if start.split(':').nth(4).is_none_or(|account| account.len() < 12) => {
                "names no account, so it admits principals of anybody's AWS account"
            }
            Some(start) if start.split_once(":role/").is_some_and(|(_, rest)| !rest.is_empty()) => {
                "needs iam:GetRole in its account at login, because STS omits the path of a role"
            }
            None if !self.resolves && Arn::parse(bound).is_some_and(|arn| arn.canonical() != bound) => {
                "matches nobody, because STS omits paths: bind it without its path, or resolve unique ids"
            }
            None if Arn::parse(bound).is_none() => "matches nobody: it is not the ARN of an IAM user or role",
            _ => return None,
        };
        Some(format!("{} {why}", quoted(bound)))
    }

    async fn resolve(&mut self, context: &Context<'_>) -> Result<(), Refusal> {
        let mount = context.mount()?;
        let stored = client::find(context.worker, mount)?;
        let client = Client::or_default(stored.as_deref(), &context.worker.app);
        self.ids.clear();

        for bound in self.arns.iter().filter(|bound| !bound.ends_with('*')) {
            let failed = |why: &str| {
                Refusal::malformed(format!("unable to resolve ARN {} to internal ID: {why}", quoted(bound)))
            };
            let arn = Arn::parse(bound).ok_or_else(|| failed("it is not the ARN of an IAM user or role"))?;
            let found = Box::pin(accounts::principal(context, mount, client, &arn)).await.map_err(|why| {
                if why.is_outage {
                    return crate::remote::refusal(why.within(&format!("unable to resolve ARN {}", quoted(bound))));
                }
                failed(&format!(
                    "{why}; the mount needs iam:GetRole and iam:GetUser in that account (for another than its own, \
                     write config/sts/{}), or the role needs {RESOLVE}=false",
                    arn.account
                ))
            })?;
            self.ids.push(found.id);
        }

        Ok(())
    }
}

impl TokenRole for Role {
    fn alias(&self, worker: &Worker, mount: &Mount) -> Result<String, Refusal> {
        Ok(if Identity::of(worker, mount)?.iam_alias == "role_id" { self.role_id.clone() } else { String::new() })
    }

    fn obstacle(&self, _: &Worker, _: &Mount, token: &Token) -> Result<Option<&'static str>, Refusal> {
        let is_refused = self.admission(token) == Admission::Refused;
        Ok(is_refused.then_some("their role no longer admits their IAM principal"))
    }

    fn token(&self) -> &Settings {
        &self.token
    }
}

impl Entry for Role {
    const FOLDER: &'static str = "role";

    const PARAMETERS: &'static [Field] = &[
        Field::text("role"),
        Field::text("auth_type"),
        Field::group(entries::ROLE_FIELDS),
        Field::group(OF_EC2),
        Field::texts(ARNS),
        Field::bool(RESOLVE),
    ];

    fn update(&mut self, params: &Params<'_>, mount: &Mount, _: &str) -> Result<Vec<String>, Refusal> {
        match &*params.text("auth_type")? {
            "" | "iam" => {}
            "ec2" => return Err(no_ec2()),
            other => return Err(Refusal::malformed(format!("unrecognized auth_type: {other}"))),
        }

        // Without its id, a bound ARN would also admit a later principal of the same name.
        let resolves = params.bool(RESOLVE)?.unwrap_or(self.resolves || self.role_id.is_empty());
        if self.resolves && !resolves {
            return Err(Refusal::malformed("changing resolve_aws_unique_ids from true to false is not allowed"));
        }
        self.resolves = resolves;

        set(&mut self.arns, params.strings(ARNS)?);
        if self.arns.is_empty() {
            return Err(Refusal::malformed("at least one bound parameter should be specified on the role"));
        }
        if self.arns.len() > ARNS_MAX {
            return Err(Refusal::malformed(format!("{ARNS} has at most {ARNS_MAX} items")));
        }
        entries::update_token(params, mount, &mut self.token)
    }

    fn own_warnings(&self) -> Vec<String> {
        self.arns.iter().filter_map(|bound| self.warning(bound)).collect()
    }

    fn to_response(&self) -> Value {
        let constant = json!({
            "alias_metadata": {}, "allow_instance_migration": false, "auth_type": "iam", "bound_account_id": [],
            "bound_ami_id": [], "bound_ec2_instance_id": null, "bound_iam_instance_profile_arn": [],
            "bound_iam_role_arn": [], "bound_region": [], "bound_subnet_id": [], "bound_vpc_id": [],
            "disallow_reauthentication": false, "inferred_aws_region": "", "inferred_entity_type": "", "role_tag": "",
        });
        entries::role_response(self, constant)
    }
}

/// Asks IAM before the command, which then checks that the role is still the same.
pub(super) async fn write(context: &Context<'_>, name: &str) -> Result<ApiResponse, Refusal> {
    let params = context.params;
    let mount = context.mount()?;
    let name = canonical_name(context, name)?;
    let before =
        entries::find::<Role>(context.worker, mount, &name)?.map(|stored| Role::clone(&stored)).unwrap_or_default();
    let mut role = before.clone();
    let warnings = role.update(params, mount, &name)?;

    if role.resolves && (!before.resolves || params.get(ARNS).is_some()) {
        role.resolve(context).await?;
    }
    if role.role_id.is_empty() {
        role.role_id = Id::random(context.worker.app.barrier.entropy()).to_uuid();
    }

    let path = format!("{}/{name}", Role::FOLDER);
    let administrator = Administrator::of(context)?;
    let decide = |draft: &mut Draft<'_>| {
        if entries::get::<Role>(draft, mount.id, &path)?.unwrap_or_default() != before {
            return Err(Refusal::unavailable("the role changed during this request; try again"));
        }
        entries::put_trust(context, &administrator, draft, &path, &role)
    };
    let render = |()| Ok(ApiResponse::with_warnings(warnings.clone()).and_warn(role.own_warnings()));
    context.write_with_response(decide, render).await
}

/// The principal of a token, and its unique id.
fn holder(token: &Token) -> Option<(Arn<'_>, &str)> {
    Some((Arn::parse(meta(token, "canonical_arn")?)?, meta(token, "client_user_id").unwrap_or_default()))
}

/// Decides the renewals that [`renew`] cannot, by asking IAM. A token lacks the path if it is from Vault, or if its role
/// needed none at the login.
pub(super) async fn check_path(context: &Context<'_>, mount: &Mount, token: &Token) -> Result<(), Refusal> {
    let role = entries::find::<Role>(context.worker, mount, meta(token, "role").unwrap_or_default())?;
    let Some(role) = role.filter(|role| role.admission(token) == Admission::NeedsPath) else { return Ok(()) };
    let Some((arn, id)) = holder(token) else { return Ok(()) };

    let stored = client::find(context.worker, mount)?;
    let client = Client::or_default(stored.as_deref(), &context.worker.app);
    let full_arn = Box::pin(accounts::full_arn(context, mount, client, &arn, id)).await.map_err(|cause| {
        tracing::warn!(mount = %mount.path, %cause, "renewal rejected");
        let refusal = Refusal::MalformedAs500("failed to renew entry: error looking up full ARN of entity".into());
        unavailable_or(&cause, refusal)
    })?;

    if !role.admits(&arn, id, Some(full_arn.as_str())) {
        return Err(Refusal::MalformedAs500(NOT_BOUND.into()));
    }
    Ok(())
}

pub(super) fn renew(draft: &mut Draft<'_>, mount: &Mount, token: &Token, _: &Context<'_>) -> Result<Settings, Refusal> {
    let role: Role = entries::role_of(draft, mount, token, "role")?;

    // `check_path` has already decided about a token that lacks its path.
    if role.admission(token) == Admission::Refused {
        return Err(Refusal::MalformedAs500(NOT_BOUND.into()));
    }
    Ok(role.token.with_policies_of(token))
}

/// Keeps the role's id, which names aliases, and the unique ids that Vault resolved.
pub(super) fn import<'a>(at: ImportTarget<'a>, given: ImportInput<'a>) -> Result<Prepared<'a>, Refusal> {
    let (params, note) = given.params(&[Field::group(Role::PARAMETERS), Field::text("role_id"), Field::texts(IDS)])?;
    let mut role = Role {
        role_id: params.text("role_id")?.into_owned(),
        ids: params.strings(IDS)?.unwrap_or_default(),
        ..Role::default()
    };
    let warnings = role.update(&params, at.mount, at.name)?;
    params.admit(OF_EC2).map_err(Refusal::malformed)?;
    if role.role_id.is_empty() {
        return Err(unknown_format());
    }

    let note = join_notes(note, warnings.into_iter().chain(role.own_warnings()));
    crate::import::prepared(at, role, note)
}
