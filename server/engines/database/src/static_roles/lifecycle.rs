//! Creates, changes and deletes static roles, together with the users that `member_of` makes.

use std::cell::RefCell;

use keyward_api::Hidden;
use keyward_api::outcome::{Accepted, Finding, HarmKind};
use keyward_approvals::changes::{self, Change};
use keyward_core::audit::record::AuditContext;
use keyward_core::error::Refusal;
use keyward_core::pipeline::context::Context;
use keyward_core::runtime::worker::Worker;
use keyward_model::event::EventKind;
use keyward_model::{Id, Timestamp};
use keyward_sql::{Creation, Database, NewAccount};
use keyward_state::Draft;
use keyward_usage::{OldValue, SecretKey};
use keyward_wire::fields::Params;
use serde_json::json;

use super::locked::{Halt, Lock, Locked, changed_meanwhile};
use super::passwords::test_login;
use super::settings::Settings;
use super::state::{Credential, NO_VERSION, Phase, STATIC_ROLES, Stage, StaticRole};
use super::{link, users};
use crate::connection::Connection;
use crate::role::{ROLES, check_name_is_free};

/// Vault's words before the database's message.
const SETTING_FAILED: &str = "error setting credentials";

/// Creates or changes a role, and returns warnings.
pub(super) async fn save(context: &Context<'_>, name: &str) -> Result<Vec<String>, Refusal> {
    let worker = context.worker;
    let mount = context.mount()?.id;
    let lock = Lock::acquire(worker, mount, name).await;

    let mut locked = match STATIC_ROLES.parsed(worker, mount, name)? {
        None => create(context, name, lock).await?,
        Some(role) => {
            let mut locked = Locked::new(worker, mount, StaticRole::clone(&role), context.audit(), lock);
            if role.is_abandoned() {
                locked
                    .delete()
                    .await
                    .map_err(|halt| halt.into_refusal("the former role of this name is not deleted yet"))?;
                create(context, name, locked.into_lock()).await?
            } else {
                locked.role = context.write_step(|draft| configure(context, draft, mount, name)).await?;
                if locked.role.phase == Phase::Creating {
                    locked.rotate(&Accepted::NONE).await.map_err(|halt| halt.into_refusal(SETTING_FAILED))?;
                }
                locked
            }
        }
    };
    let mut warnings = if context.params.flag("verify")? { locked.weaknesses().await } else { Vec::new() };
    if locked.role.settings.member_of.is_some()
        && let Ok(database) = locked.database().await
    {
        warnings.extend(match locked.update_members(&database).await {
            Ok(update) => update.warning,
            Err(halt) => Some(format!("the role was saved, but its users were not updated from member_of: {halt}")),
        });
    }

    Ok(warnings)
}

async fn create<'a>(context: &'a Context<'_>, name: &str, lock: Lock) -> Result<Locked<'a>, Refusal> {
    let worker = context.worker;
    let mount = context.mount()?.id;
    let params = context.params;
    let mut settings = context.write_step(|draft| new_settings(draft, mount, name, params)).await?;
    let connection = Connection::existing(worker, mount, &settings.db_name)?;
    connection.check_allows(name)?;
    if params.bool("skip_import_rotation")?.is_none() && settings.member_of.is_none() {
        settings.skip_import_rotation = connection.skip_static_role_import_rotation;
    }

    let replaces_password = settings.member_of.is_none() && !settings.skip_import_rotation;
    if replaces_password && !context.request.accepted().covers(HarmKind::InUse) {
        Box::pin(ensure_no_sessions(context, &link::open(worker, mount, &settings).await?, &settings)).await?;
    }

    if !settings.rotation_statements.is_empty() || settings.member_of.is_some() {
        let Settings { db_name, username, member_of, rotation_statements, .. } = &settings;
        let shown = json!({
            "db_name": db_name, "username": username, "member_of": member_of, "rotation_statements": rotation_statements,
        });
        let summary = format!("set the statements of the static role {name:?} of {}", context.mount()?.path);
        let change = Change::new(super::OBJECT, summary).with_texts("", format!("{shown:#}\n")).bound_to(&mount.0);
        Box::pin(changes::consume(context.authorizer()?, &change)).await?;
    }

    let database = link::open(worker, mount, &settings).await?;
    check_users(&database, &settings).await.map_err(|halt| halt.into_refusal(SETTING_FAILED))?;

    let password = if settings.skip_import_rotation {
        Hidden::new(params.verbatim("password")?.unwrap_or_default())
    } else {
        link::generate_password(worker, mount, &settings)?
    };
    let store = |draft: &mut Draft<'_>| {
        let mut role = StaticRole::new(Id::random(draft.entropy()), name, settings.clone(), draft.now());
        if settings.skip_import_rotation {
            role.adopt(password.clone(), None, draft.now());
        } else {
            role.stage(password.clone(), draft.now());
        }
        insert(draft, mount, &role).map(|()| role)
    };

    let mut locked = Locked::new(worker, mount, context.write_step(store).await?, context.audit(), lock);
    let created = match &settings.member_of {
        _ if settings.skip_import_rotation => Ok(()),
        Some(group) => locked.create_users(&database, group, params.flag("verify")?).await,
        None => locked.rotate(&Accepted::NONE).await,
    };

    let Err(halt) = created else { return Ok(locked) };

    // An existing user may have the new password by now, and deleting the role would lose the only copy.
    let may_be_set = locked.role.next.as_ref().is_some_and(|next| next.stage != Stage::Stored);
    if may_be_set && settings.member_of.is_none() {
        locked.note(&halt).await;
        return Err(
            halt.into_refusal("the password may have changed, so the role is kept and retries in the background")
        );
    }

    if let Err(undoing) = locked.delete().await {
        locked.note(&undoing).await;
    }
    Err(halt.into_refusal(SETTING_FAILED))
}

/// The programs of an existing user have a password that the role is about to replace.
async fn ensure_no_sessions(context: &Context<'_>, database: &Database, settings: &Settings) -> Result<(), Refusal> {
    let user = &settings.username;
    let evidence = match database.sessions(user).await {
        Ok(0) => return Ok(()),
        Ok(count) => format!("it has open connections ({count})"),
        Err(error) if error.is_definite() => format!("it may be in use ({error})"),
        Err(error) => return Err(Halt::from(error).into_refusal(SETTING_FAILED)),
    };
    let text = format!("the programs of user {user:?} could not log in again with their password");
    let remedy =
        format!("{evidence}\nstop them first, or move them to new users: keyward database role NAME -member-of=ROLE");
    Refusal::unless_accepted(&context.request.accepted(), vec![Finding::new(HarmKind::InUse, text).remedy(remedy)])
}

/// Users to create must not exist, or somebody else's account would be dropped with the role. An existing user whose
/// password is set only later is looked for now.
async fn check_users(database: &Database, settings: &Settings) -> Result<(), Halt> {
    let is_created = settings.member_of.is_some();
    for user in settings.users().filter(|user| is_created || **user != settings.username) {
        if is_created {
            database.kind().check_new_name(user)?;
        }
        let problem = match (database.exists(user).await?, is_created) {
            (true, true) => "exists already: choose another name, or leave out member_of to use it",
            (false, false) => "does not exist: create it, or give member_of to have both users created",
            _ => continue,
        };
        return Err(Refusal::malformed(format!("user {user:?} {problem}")).into());
    }

    Ok(())
}

fn new_settings(draft: &mut Draft<'_>, mount: Id, name: &str, params: &Params<'_>) -> Result<Settings, Refusal> {
    check_name_is_free(&ROLES, draft, mount, name)?;
    Settings::from_params(params, None)
}

pub(super) fn insert(draft: &mut Draft<'_>, mount: Id, role: &StaticRole) -> Result<(), Refusal> {
    check_name_is_free(&ROLES, draft, mount, &role.name)?;
    if STATIC_ROLES.exists(draft, mount, &role.name)? {
        return Err(changed_meanwhile());
    }
    users::claim(draft, mount, &role.name, &role.settings)?;
    role.put(draft, mount)
}

fn configure(context: &Context<'_>, draft: &mut Draft<'_>, mount: Id, name: &str) -> Result<StaticRole, Refusal> {
    let mut role = STATIC_ROLES.get(draft, mount, name)?.ok_or_else(changed_meanwhile)?;
    let mut settings = Settings::from_params(context.params, Some(&role.settings))?;
    if settings.db_name != role.settings.db_name {
        settings.moved = Some(draft.now());
        if settings.member_of.is_some() || role.next.is_some() || role.old.is_some() {
            return Err(Refusal::malformed(
                "cannot update db_name of a role that has created its users or is in a rotation",
            ));
        }
        users::release(draft, mount, name, &role.settings)?;
        users::claim(draft, mount, name, &settings)?;
    }

    let [before, after] = [&role.settings, &settings]
        .map(|it| format!("db_name: {:?}\nrotation_statements: {:?}\n", it.db_name, it.rotation_statements));
    if before != after {
        let summary = format!("change where the static role {name:?} of {} sends passwords", context.mount()?.path);
        let change = Change::new(super::OBJECT, summary).with_texts(before, after).bound_to(&role.id.0);
        changes::gate(draft, context.authorizer()?, &change)?;
    }

    role.configure(settings, draft.now());
    role.put(draft, mount).map(|()| role)
}

/// Deletes the roles of a mount that have created users, before the mount is removed.
///
/// # Errors
/// The users of one cannot be dropped.
pub async fn delete_with_created_users(
    worker: &Worker,
    mount: Id,
    audit: &RefCell<AuditContext>,
) -> Result<(), Refusal> {
    for name in STATIC_ROLES.names(worker, mount)? {
        delete_if_it_created_users(worker, mount, &name, audit).await?;
    }
    Ok(())
}

/// Like [`delete_with_created_users`], but a role that fails does not keep the users of the others.
///
/// # Errors
/// The first failure, after all roles were tried.
pub async fn try_all_with_created_users(
    worker: &Worker,
    mount: Id,
    audit: &RefCell<AuditContext>,
) -> Result<(), Refusal> {
    let mut result = Ok(());
    for name in STATIC_ROLES.names(worker, mount)? {
        result = result.and(delete_if_it_created_users(worker, mount, &name, audit).await);
    }
    result
}

async fn delete_if_it_created_users(
    worker: &Worker,
    mount: Id,
    name: &str,
    audit: &RefCell<AuditContext>,
) -> Result<(), Refusal> {
    let locked = Locked::open(worker, mount, name, audit).await?;
    let Some(mut locked) = locked.filter(|locked| !locked.role.created_users.is_empty()) else { return Ok(()) };
    locked.delete().await.map_err(|halt| halt.into_refusal(&format!("cannot drop the users of role {name:?}")))
}

pub(super) fn remove(draft: &mut Draft<'_>, mount: Id, role: &StaticRole) -> Result<(), Refusal> {
    users::release(draft, mount, &role.name, &role.settings)?;
    STATIC_ROLES.remove(draft, mount, &role.name)
}

impl Locked<'_> {
    /// Refuses to delete a role whose programs would lose their password or their user.
    pub(super) async fn ensure_unused(&self, context: &Context<'_>) -> Result<(), Refusal> {
        let all = OldValue {
            key: SecretKey::of_id(self.role.id),
            mount: self.mount,
            path: &self.role.name,
            versions: &[0..=u64::MAX],
            created: Timestamp(i64::MIN),
        };
        let users = all.users(self.worker).await?;
        let mut evidence = Vec::new();
        evidence.extend((!users.holders.is_empty()).then(|| "a program has its password".to_owned()));
        evidence.extend(crate::readers::evidence(context, &self.role.name).await?);

        // A database that cannot be asked cannot drop users either.
        if let Ok(database) = self.database().await {
            for user in self.role.settings.users() {
                if let Ok(count @ 1..) = database.sessions(user).await {
                    evidence.push(format!("user {user:?} has open connections ({count})"));
                }
            }
        }
        if evidence.is_empty() {
            return Ok(());
        }

        let loss = if self.role.created_users.is_empty() { "password would be lost" } else { "users would be dropped" };
        let finding = Finding::new(HarmKind::InUse, format!("the role is in use, and its {loss}"))
            .remedy(format!("{}\nremove its programs first, or give them another role", evidence.join("; ")));
        Refusal::unless_accepted(&context.request.accepted(), vec![finding])
    }

    /// Drops the users that were created for the role, and removes it. Once begun, the job continues this.
    pub(super) async fn delete(&mut self) -> Result<(), Halt> {
        if !self.role.created_users.is_empty() {
            let database = self.database().await?;

            // The former leader's statement may still create a user.
            let creating_until =
                if self.role.current.is_none() { self.role.blocked_until(NO_VERSION, self.now()) } else { None };

            // Also on a retry, where it proves that this node still leads.
            let begin = |role: &mut StaticRole, _| {
                role.phase = Phase::Deleting;
                role.holder = None;
                Ok(())
            };
            self.update(EventKind::SysConfig, begin).await?;
            for user in &self.role.created_users {
                database.revoke(user, &[]).await?;
            }

            if let Some(until) = creating_until {
                let until = until.rounded_to_second().rfc3339();
                return Err(Halt::Wait(format!("an interrupted creation may still take effect until {until}")));
            }
        }

        let mount = self.mount;
        Ok(self.write(EventKind::SysConfig, |draft, role| remove(draft, mount, &role)).await?)
    }

    /// Creates the users: the first with the stored password, the other with one that nobody knows. `tries_revocation`
    /// first creates and drops one of them.
    async fn create_users(&mut self, database: &Database, group: &str, tries_revocation: bool) -> Result<(), Halt> {
        let first = self.role.next.as_ref().ok_or_else(changed_meanwhile)?.credential.clone();
        let mut created = Vec::new();
        let result = self.send_users(database, group, &first, tries_revocation, &mut created).await;
        let is_unknown = matches!(&result, Err(Halt::Database(error)) if !error.is_definite());
        let record = |role: &mut StaticRole, now| {
            if !is_unknown {
                role.unsettled = None;
                role.created_users.clone_from(&created);
            }
            if result.is_ok()
                && !(role.phase == Phase::Creating && role.reach(first.version, Stage::Set) && role.promote(now))
            {
                return Err(changed_meanwhile());
            }
            Ok(())
        };
        self.update(EventKind::SysConfig, record).await?;
        result
    }

    async fn send_users(
        &mut self,
        database: &Database,
        group: &str,
        first: &Credential,
        tries_revocation: bool,
        created: &mut Vec<String>,
    ) -> Result<(), Halt> {
        let unknown = link::generate_password(self.worker, self.mount, &self.role.settings)?;
        let account = NewAccount {
            name: &first.username,
            password: &first.password.0,
            expiration: None,
            creation: Creation::MemberOf(group),
        };
        if tries_revocation {
            self.create_user(database, &NewAccount { password: &unknown.0, ..account }, created).await?;
            database.revoke(&first.username, &[]).await?;
            created.clear();
        }

        self.create_user(database, &account, created).await?;
        if let Some(name) = self.role.settings.alternate_username.clone() {
            self.create_user(database, &NewAccount { name: &name, password: &unknown.0, ..account }, created).await?;
            // Each rotation tests the login, so a role that cannot would never rotate.
            self.test_next(database, first, true).await?;
        }

        Ok(())
    }

    async fn create_user(
        &mut self,
        database: &Database,
        account: &NewAccount<'_>,
        created: &mut Vec<String>,
    ) -> Result<(), Halt> {
        let begin = |role: &mut StaticRole, now| {
            role.begin_attempt(role.last_version, now);
            if role.phase == Phase::Creating { Ok(()) } else { Err(changed_meanwhile()) }
        };
        self.update(EventKind::SysConfig, begin).await?;
        database.create(account).await?;
        created.push(account.name.to_owned());
        Ok(())
    }

    /// Tries what clients and rotations will need, and returns what does not work.
    async fn weaknesses(&self) -> Vec<String> {
        let database = match self.database().await {
            Ok(database) => database,
            Err(refusal) => return vec![format!("the role was saved, but not tried: {refusal}")],
        };

        let mut warnings = Vec::new();
        if let Some(current) = self.role.current.as_ref().filter(|current| !current.password.expose().is_empty()) {
            warnings.extend(test_login(&database, current).await.err().map(|halt| halt.to_string()));
        }

        if self.role.alternates()
            && let Err(error) = database.sessions(self.role.next_user()).await
        {
            warnings.push(format!("rotations will wait, because the users' connections cannot be counted: {error}"));
        }

        warnings
    }
}
