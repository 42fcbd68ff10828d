//! Roles for dynamic accounts: `roles/<name>`.

use keyward_api::outcome::{Finding, HarmKind};
use keyward_approvals::changes::{self, Change};
use keyward_core::error::Refusal;
use keyward_core::pipeline::context::Context;
use keyward_core::rows::folder::Folder;
use keyward_core::tables::mounts::Mount;
use keyward_leases::Limits;
use keyward_model::Id;
use keyward_sql::{Creation, STATEMENTS_BYTES_MAX};
use keyward_state::Draft;
use keyward_wire::fields::{Field, Params};
use keyward_wire::response::ApiResponse;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::issue;
use crate::params::{self, set};
use crate::static_roles::STATIC_ROLES;

/// The dynamic roles. None has the name of a static role.
pub const ROLES: Folder<Role> = Folder::new("roles").limited();

/// The most unrevoked accounts of a role that sets no `max_accounts`.
pub const ACCOUNTS_DEFAULT: u64 = 100_000;
/// The most bytes of `revocation_statements`, which every lease has a copy of.
const REVOCATION_BYTES_MAX: usize = 16 * 1024;

pub(crate) const FIELDS: &[Field] = &[
    Field::captured("name"),
    Field::group(Role::FIELDS),
    Field::pairs("credential_config"),
    Field::text("credential_type"),
    Field::int("max_accounts").restricts(),
    Field::bool("verify"),
];

keyward_wire::settings! {
    /// A role. Fields are named after its parameters; zero and empty mean unset.
    #[derive(Debug, Serialize, Deserialize)]
    pub struct Role {
        /// The name of its connection.
        pub db_name: String,
        default_ttl: i64 as duration,
        max_ttl: i64 as duration,
        creation_statements: Vec<String>,
        pub(crate) revocation_statements: Vec<String>,
        /// Only stored and reported, as with Vault's plugins for these databases.
        #[param(harmless("Vault does not run them either"))]
        rollback_statements: Vec<String>,
        pub(crate) renew_statements: Vec<String>,
        pub(crate) password_policy: String as manual,
        member_of: String,
        max_accounts: u64 as manual,
    }
}

impl Role {
    /// Applies the parameters of a write.
    ///
    /// # Errors
    /// A parameter is invalid, or contradicts another.
    pub fn update(&mut self, params: &Params<'_>) -> Result<(), Refusal> {
        self.apply_only(params, &params::is_plain)?;
        self.db_name = self.db_name.trim().to_owned();
        self.member_of = self.member_of.trim().to_owned();
        if self.db_name.is_empty() {
            return Err(Refusal::malformed("database name is required"));
        }

        set(&mut self.password_policy, params::password_policy(params)?);
        let max_accounts = params.int("max_accounts")?.map(u64::try_from).transpose();
        set(&mut self.max_accounts, max_accounts.map_err(|_| Refusal::malformed("max_accounts cannot be negative"))?);

        for (name, statements, bytes_max) in [
            ("creation_statements", &mut self.creation_statements, STATEMENTS_BYTES_MAX),
            ("revocation_statements", &mut self.revocation_statements, REVOCATION_BYTES_MAX),
            ("rollback_statements", &mut self.rollback_statements, STATEMENTS_BYTES_MAX),
            ("renew_statements", &mut self.renew_statements, STATEMENTS_BYTES_MAX),
        ] {
            set(statements, params::statements(params, name)?);
            if statements.iter().map(String::len).sum::<usize>() > bytes_max {
                return Err(Refusal::malformed(format!("{name} may have at most {bytes_max} bytes")));
            }
        }

        if !self.member_of.is_empty() && !self.creation_statements.is_empty() {
            return Err(Refusal::malformed(
                "a role has either member_of or creation_statements: set the other to \"\"",
            ));
        }

        Ok(())
    }

    /// Stores it.
    ///
    /// # Errors
    /// A static role has the name, or the row cannot be written.
    pub fn put(&self, draft: &mut Draft<'_>, mount: Id, name: &str) -> Result<(), Refusal> {
        check_name_is_free(&STATIC_ROLES, draft, mount, name)?;
        ROLES.put(draft, mount, name, self)
    }

    /// The TTLs of its leases.
    pub fn limits(&self, mount: &Mount) -> Limits {
        Limits::of(mount, self.default_ttl, self.max_ttl)
    }

    pub(crate) fn creation(&self) -> Creation<'_> {
        match &*self.member_of {
            "" => Creation::Statements(&self.creation_statements),
            role => Creation::MemberOf(role),
        }
    }

    pub(crate) fn accounts_max(&self) -> u64 {
        if self.max_accounts == 0 { ACCOUNTS_DEFAULT } else { self.max_accounts }
    }

    /// The settings that decide what runs as the database's administrator.
    fn statements(&self) -> String {
        let shown = json!({
            "db_name": self.db_name,
            "member_of": self.member_of,
            "creation_statements": self.creation_statements,
            "renew_statements": self.renew_statements,
            "revocation_statements": self.revocation_statements,
        });
        format!("{shown:#}\n")
    }

    fn to_response(&self) -> Value {
        let mut data = json!({
            "creation_statements": self.creation_statements,
            "credential_type": "password",
            "db_name": self.db_name,
            "default_ttl": self.default_ttl,
            "max_ttl": self.max_ttl,
            "renew_statements": self.renew_statements,
            "revocation_statements": self.revocation_statements,
            "rollback_statements": self.rollback_statements,
        });
        if !self.password_policy.is_empty() {
            data["credential_config"] = json!({ "password_policy": self.password_policy });
        }
        if !self.member_of.is_empty() {
            data["member_of"] = json!(self.member_of);
        }
        if self.max_accounts > 0 {
            data["max_accounts"] = json!(self.max_accounts);
        }
        data
    }
}

pub(crate) fn read(context: &Context<'_>, name: &str) -> Result<ApiResponse, Refusal> {
    let role = ROLES.parsed(context.worker, context.mount()?.id, name)?.ok_or(Refusal::Absent)?;
    Ok(ApiResponse::data(&role.to_response()))
}

pub(crate) async fn write(context: &Context<'_>, name: &str) -> Result<ApiResponse, Refusal> {
    let mount = context.mount()?;
    let merge = |draft: &mut Draft<'_>, is_trial: bool| {
        check_name_is_free(&STATIC_ROLES, draft, mount.id, name)?;
        let stored = ROLES.get(draft, mount.id, name)?;
        let before = stored.as_ref().map(Role::statements).unwrap_or_default();
        let mut role = stored.unwrap_or_default();
        role.update(context.params)?;
        let after = role.statements();

        // A new role counts too, or deleting the old one first would avoid the approval.
        if before != after {
            let summary = format!("set the statements of the role {name:?} of {}", mount.path);
            let change = Change::new("database role", summary).with_texts(before, after).bound_to(&mount.id.0);
            let pass = if is_trial { changes::check } else { changes::gate };
            pass(draft, context.authorizer()?, &change)?;
        }

        Ok::<_, Refusal>(role)
    };

    let mut warnings = Vec::new();
    if context.params.flag("verify")? {
        let role = context.write_step(|draft| merge(draft, true)).await?;
        warnings.extend(issue::try_role(context, mount, name, &role).await?);
    }

    let render = |()| Ok(ApiResponse::no_content().and_warn(warnings.clone()));
    context.write_with_response(|draft| merge(draft, false)?.put(draft, mount.id, name), render).await
}

/// Deletes a role. Its leases run until they expire, and cannot be renewed.
pub(crate) async fn delete(context: &Context<'_>, name: &str) -> Result<ApiResponse, Refusal> {
    let mount = context.mount()?.id;
    let accepted = context.request.accepted();
    if !accepted.covers(HarmKind::InUse) && ROLES.parsed(context.worker, mount, name)?.is_some() {
        let leases = keyward_leases::unrevoked(context.worker, mount, keyward_leases::Scope::Role(name))?;
        let mut evidence = Vec::from_iter((leases > 0).then(|| format!("it has accounts ({leases})")));
        evidence.extend(Box::pin(crate::readers::evidence(context, name)).await?);
        if !evidence.is_empty() {
            let text = "the role is in use, and its programs could neither renew an account nor get one";
            let remedy = format!(
                "{}\nremove them first, then: keyward lease revoke -sync -prefix {}creds/{name}",
                evidence.join("; "),
                context.mount()?.path
            );
            Refusal::unless_accepted(&accepted, vec![Finding::new(HarmKind::InUse, text).remedy(remedy)])?;
        }
    }
    context.write_no_content(|draft| ROLES.remove(draft, mount, name)).await
}

/// `others` are the roles of the other kind.
pub(crate) fn check_name_is_free<T>(
    others: &Folder<T>,
    draft: &mut Draft<'_>,
    mount: Id,
    name: &str,
) -> Result<(), Refusal> {
    if others.exists(draft, mount, name)? {
        return Err(Refusal::malformed("Role and Static Role names must be unique"));
    }
    Ok(())
}
