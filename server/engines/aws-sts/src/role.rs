//! `roles/<name>`: the kind of credentials that a caller gets, and their rights.

use std::collections::BTreeMap;
use std::sync::Arc;

use keyward_approvals::changes::{self, Change};
use keyward_core::error::{Problem, Refusal};
use keyward_core::formats;
use keyward_core::pipeline::context::Context;
use keyward_core::pipeline::import::{Importer, Prepared, state_of, unknown_format};
use keyward_core::pipeline::login::is_valid_name;
use keyward_core::request::is_strict_object;
use keyward_core::rows::folder::Folder;
use keyward_core::runtime::worker::Worker;
use keyward_core::tables::mounts::Mount;
use keyward_core::tables::parsed::Parsed;
use keyward_leases::Limits;
use keyward_state::Draft;
use keyward_wire::fields::{Field, Params};
use keyward_wire::response::ApiResponse;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use crate::{no_users, signing};

pub(crate) const ROLES: Folder<Role> = Folder::new("roles").since(formats::AWS);

pub(crate) const ASSUMED_ROLE: &str = "assumed_role";
pub(crate) const FEDERATION_TOKEN: &str = "federation_token";
const SESSION_TOKEN: &str = "session_token";
const DEFAULT_TTL_S: i64 = 3600;
/// Most bytes of a role as JSON. STS takes far smaller policies.
const ROLE_BYTES_MAX: usize = 64 << 10;
/// Most groups of a role, as of an IAM user. Each costs calls to IAM.
const GROUPS_MAX: usize = 10;
pub(crate) const FIELDS: &[Field] =
    &[Field::text("name"), Field::text("arn"), Field::group(Role::FIELDS), Field::group(OF_USERS)];

const OF_USERS: &[Field] = &[
    Field::pairs("iam_tags").refused(ONLY_USERS).checked_by_handler(),
    Field::text("permissions_boundary_arn").refused(ONLY_USERS).checked_by_handler(),
    Field::text("policy").refused(ONLY_USERS).checked_by_handler(),
    Field::text("user_path").refused(ONLY_USERS).checked_by_handler(),
];
const ONLY_USERS: &str = "it is for the credential type iam_user";

pub(crate) const IMPORTER: Importer = Importer {
    prefix: "roles/",
    object: "imported settings of an AWS engine",
    read_state: |draft, at| ROLES.get(draft, at.mount.id, at.name)?.as_ref().map(state_of).transpose(),
    prepare: |at, given| {
        let (params, note) = given.params(FIELDS)?;
        let mut row = is_name(at.name).then(Role::default).ok_or_else(unknown_format)?;
        row.update(&params)?;
        let state = Some(state_of(&row)?);
        Ok(Prepared { state, note, ..Prepared::new(move |draft| ROLES.put(draft, at.mount.id, at.name, &row)) })
    },
    remove: |draft, at| ROLES.remove(draft, at.mount.id, at.name),
    keeps_removals: false,
    audit: None,
};

keyward_wire::settings! {
    /// A role, stored under the names of its parameters.
    #[derive(Serialize, Deserialize)]
    pub(crate) struct Role {
        pub(crate) credential_type: String,
        pub(crate) role_arns: Vec<String>,
        #[param(restricts)]
        pub(crate) policy_arns: Vec<String>,
        #[param(restricts)]
        pub(crate) policy_document: String,
        #[param(restricts)]
        pub(crate) iam_groups: Vec<String>,
        #[param(restricts)]
        pub(crate) session_tags: BTreeMap<String, String>,
        #[param(restricts)]
        pub(crate) external_id: String,
        #[param(restricts)]
        pub(crate) mfa_serial_number: String,
        default_sts_ttl: i64 as duration,
        #[param(restricts)]
        max_sts_ttl: i64 as duration,
        /// Dropped with the parsed row, so when the role changes or the node is sealed.
        #[serde(skip)]
        pub(crate) signing_keys: signing::Cache as manual,
    }
}

/// Checks that a role exists and gives credentials without parameters.
///
/// # Errors
/// It does not, with a code of the native API.
pub fn check_role(worker: &Worker, mount: &Mount, name: &str) -> Result<(), Refusal> {
    Role::without_parameters(worker, mount, name).map(drop)
}

impl Role {
    pub(crate) fn without_parameters(worker: &Worker, mount: &Mount, name: &str) -> Result<Arc<Parsed<Self>>, Refusal> {
        let role = if is_name(name) { ROLES.parsed(worker, mount.id, name)? } else { None };
        let role = role.ok_or(Refusal::explained(Problem::SECRET_NOT_FOUND, "the mount has no role of this name"))?;
        if (role.credential_type == ASSUMED_ROLE && role.role_arns.len() != 1)
            || (role.credential_type == SESSION_TOKEN && !role.mfa_serial_number.is_empty())
        {
            let why = "this role needs a role_arn or an mfa_code, which only the mount's `creds/` takes";
            return Err(Refusal::explained(Problem::PROVIDER_NOT_SUPPORTED, why));
        }
        Ok(role)
    }

    pub(crate) fn limits(&self, mount: &Mount) -> Limits {
        Limits::of(mount, if self.default_sts_ttl > 0 { self.default_sts_ttl } else { DEFAULT_TTL_S }, self.max_sts_ttl)
    }

    fn update(&mut self, params: &Params<'_>) -> Result<(), Refusal> {
        self.apply(params)?;
        // Vault's older form.
        match params.string("arn")?.filter(|arn| !arn.is_empty()) {
            Some(arn) if arn.contains(":role/") => {
                (self.credential_type, self.role_arns) = (ASSUMED_ROLE.into(), vec![arn.into_owned()])
            }
            Some(_) => return Err(no_users("a policy as arn, which is for the credential type iam_user")),
            None => {}
        }
        if self.credential_type == "iam_user" {
            return Err(no_users("the credential type iam_user"));
        }
        if let Some(name) = OF_USERS.iter().map(Field::name).find(|name| params.is_set(name)) {
            return Err(no_users(&format!("{name}, which is for the credential type iam_user")));
        }
        if !self.policy_document.is_empty() {
            let document: Map<String, Value> = serde_json::from_str(&self.policy_document)
                .map_err(|error| Refusal::malformed(format!("cannot parse policy document: {error}")))?;
            // The parser keeps only the last of two conditions with the same operator, which would widen the policy.
            if !is_strict_object(self.policy_document.as_bytes()) {
                return Err(Refusal::malformed("cannot parse policy document: it repeats a key, or exceeds a limit"));
            }
            self.policy_document = Value::Object(document).to_string();
        }
        self.fault()
            .map_or(Ok(()), |why| Err(Refusal::malformed(format!("error(s) validating supplied role data: {why}"))))
    }

    /// The settings that decide what its sessions may do.
    fn rights(&self) -> String {
        let shown = json!({
            "credential_type": self.credential_type,
            "role_arns": self.role_arns,
            "policy_arns": self.policy_arns,
            "policy_document": self.policy_document,
            "iam_groups": self.iam_groups,
            "session_tags": self.session_tags,
        });
        format!("{shown:#}\n")
    }

    fn fault(&self) -> Option<String> {
        let has_policy =
            !(self.policy_document.is_empty() && self.policy_arns.is_empty() && self.iam_groups.is_empty());
        let of_roles = [
            ("role_arns", self.role_arns.len()),
            ("session_tags", self.session_tags.len()),
            ("external_id", self.external_id.len()),
        ];
        Some(match (self.credential_type.as_str(), of_roles.into_iter().find(|(_, length)| *length > 0)) {
            ("", _) => "did not supply credential_type".into(),
            (other, _) if ![ASSUMED_ROLE, FEDERATION_TOKEN, SESSION_TOKEN].contains(&other) => {
                format!("unrecognized credential type: {other}")
            }
            (SESSION_TOKEN, _) if has_policy => {
                "cannot supply a policy or role when using credential_type session_token".into()
            }
            (FEDERATION_TOKEN | SESSION_TOKEN, Some((name, _))) => {
                format!("cannot supply {name} when credential_type isn't assumed_role")
            }
            _ if self.max_sts_ttl > 0 && self.default_sts_ttl > self.max_sts_ttl => {
                r#""default_sts_ttl" value must be less than or equal to "max_sts_ttl" value"#.into()
            }
            _ if self.iam_groups.len() > GROUPS_MAX => format!("iam_groups has at most {GROUPS_MAX} items"),
            _ if json!(self).to_string().len() > ROLE_BYTES_MAX => format!("a role has at most {ROLE_BYTES_MAX} bytes"),
            _ => return None,
        })
    }
}

/// Unlike other names, that of a role may have `@`.
pub(crate) fn is_name(text: &str) -> bool {
    is_valid_name(&text.replace('@', "."))
}

pub(crate) fn read(context: &Context<'_>, name: &str) -> Result<ApiResponse, Refusal> {
    let role = ROLES.parsed(context.worker, context.mount()?.id, name)?.ok_or(Refusal::Absent)?;
    let mut data = json!({ "iam_tags": null, "permissions_boundary_arn": "", "user_path": "" });
    for (name, value) in json!(**role).as_object().into_iter().flatten() {
        data[name] = if [json!([]), json!({})].contains(value) { Value::Null } else { value.clone() };
    }
    Ok(ApiResponse::data(&data))
}

pub(crate) async fn write(context: &Context<'_>, name: &str) -> Result<ApiResponse, Refusal> {
    let mount = context.mount()?.id;
    let decide = |draft: &mut Draft<'_>| {
        let mut role: Role = ROLES.get(draft, mount, name)?.unwrap_or_default();
        let before = role.rights();
        role.update(context.params)?;
        let after = role.rights();
        if before != after {
            let summary = format!("set the rights of the role {name:?} of {}", context.mount()?.path);
            let change = Change::new(crate::ROLE, summary).with_texts(before, after).bound_to(&mount.0);
            changes::gate(draft, context.authorizer()?, &change)?;
        }
        ROLES.put(draft, mount, name, &role)
    };
    context.write_with_response(decide, |()| Ok(ApiResponse::no_content())).await
}

pub(crate) async fn delete(context: &Context<'_>, name: &str) -> Result<ApiResponse, Refusal> {
    let mount = context.mount()?.id;
    context.write_with_response(|draft| ROLES.remove(draft, mount, name), |()| Ok(ApiResponse::no_content())).await
}
