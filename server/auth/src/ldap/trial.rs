//! `test/<name>`: the searches of a login and its policies, without a token or an entity.

use std::collections::BTreeSet;

use keyward_api::login_test::{LoginTest, PolicySource};
use keyward_api::routes::logins::TEST_LOGIN;
use keyward_connectors::ldap::Password;
use keyward_core::error::Refusal;
use keyward_core::identity::origins;
use keyward_core::identity::subjects::rows;
use keyward_core::pipeline::context::Context;
use keyward_core::pipeline::declared::respond;
use keyward_core::pipeline::login::Logins;
use keyward_core::rows::Applied;
use keyward_policy::sanitize_policies;
use keyward_wire::response::ApiResponse;

use super::accounts::{self, Record};
use super::config::Config;
use super::directory::Fault;
use super::login;
use super::lookup::Lookup;
use super::mappings::Rights;

const NO_ID: &str = "the entry has no readable entryUUID, objectGUID or nsUniqueId, so a later entry with this name would \
                     get the same entity";

pub(super) async fn run(context: &Context<'_>, name: &str) -> Result<ApiResponse, Refusal> {
    let mount = context.mount()?;
    let given = login::check_password(context, context.input(&TEST_LOGIN)?.password.unwrap_or_default())?;
    let config = Config::require(context.worker, mount)?;
    let password = Password::new(given.expose().as_bytes());
    let has_password = password.is_some();
    let lookup = Lookup::new(context, mount, &config, name, password);

    let mut test = LoginTest::default();
    let mut warnings = Vec::new();
    match lookup.run(&mut test.steps).await {
        Ok(user) => {
            if user.id.is_none() {
                warnings.push(NO_ID.to_owned());
            }
            test.password_checked = has_password;
            add_policies(context, &config, user, &mut test)?;
        }
        Err(Fault::Local(Refusal::Forbidden(_))) => test.error = Some("the user is locked after failed logins".into()),
        Err(Fault::Missing(cause) | Fault::User(cause) | Fault::Setup(cause))
            if !has_password && !config.has_service_account() =>
        {
            test.error = Some(format!("{cause}; the mount has no binddn, so try with the user's password"));
        }
        Err(fault) => test.error = Some(fault.cause()?.to_owned()),
    }

    Ok(respond(&TEST_LOGIN, &test)?.and_warn(warnings))
}

fn add_policies(context: &Context<'_>, config: &Config, user: Record, test: &mut LoginTest) -> Result<(), Refusal> {
    let worker = context.worker;
    let mount = context.mount()?;
    let view = &mut Applied::of(worker)?;
    let rights = Rights::of(config, &user, &mut |path| accounts::read(worker, mount, path))?;

    test.error = user.conflict(view, mount, Record::find(worker, mount, &user.alias)?.as_ref())?;
    if rights.settings.policies == ["root"] {
        test.error = Some("auth methods cannot create root tokens".into());
    }

    let policies = sanitize_policies(&config.token.policies, !config.token.no_default_policy);
    for source in std::iter::once(PolicySource { path: "config".into(), policies }).chain(rights.mappings) {
        test.sources.push(PolicySource { path: format!("{}{}", mount.path, source.path), ..source });
    }

    let now = worker.app.barrier.effective_now();
    let names = [user.alias.to_lowercase(), user.name.to_lowercase()];

    // A lock is for one address, which need not be the administrator's.
    let locks = worker.app.state::<Logins>().failures.locked(worker.app.barrier.now());
    if let Some(lock) = locks.iter().find(|lock| lock.mount == mount.id && names.contains(&lock.name))
        && mount.lockout.as_ref().is_none_or(|rules| !rules.disabled)
    {
        let path = format!("sys/locked-users/{}/unlock/{}", mount.accessor, lock.name);
        test.error = Some(format!("the user is locked for an address with failed logins; to unlock, write \"{path}\""));
    }

    let mut ids: Vec<_> = names.iter().map(|name| origins::of_alias(mount.id, name)).collect();
    ids.extend(rows::entity_at(view, mount.id, &user.alias)?);
    if worker.blocks(&ids, now)? {
        test.error = Some("the user is blocked by an incident or an offboarding".into());
    }

    let mut groups = BTreeSet::new();
    if let Some(id) = rows::entity_at(view, mount.id, &user.alias)?
        && let Some(entity) = rows::resolve_entity(view, id)?
    {
        if entity.disabled {
            test.error = Some("the entity is disabled".into());
        }
        // A login replaces the memberships that came from this mount.
        for id in rows::relations(view, entity.id)?.groups {
            if rows::group(view, id)?.and_then(|group| group.alias).is_none_or(|alias| alias.place.mount != mount.id) {
                groups.insert(id);
            }
        }
        test.sources
            .push(PolicySource { path: format!("identity/entity/name/{}", entity.name), policies: entity.policies });
    }

    for name in &rights.groups {
        groups.extend(rows::group_at(view, mount.id, name)?.map(|group| group.id));
    }

    for id in groups.clone() {
        groups.extend(rows::ancestors(view, id)?);
    }

    for id in groups {
        if let Some(group) = rows::group(view, id)? {
            test.sources
                .push(PolicySource { path: format!("identity/group/name/{}", group.name), policies: group.policies });
        }
    }

    test.sources.retain(|source| !source.policies.is_empty());
    test.policies = sanitize_policies(&test.sources.iter().flat_map(|it| &it.policies).collect::<Vec<_>>(), false);
    test.dn = user.dn;
    test.alias = user.alias;
    test.groups = rights.groups.into_iter().collect();
    Ok(())
}
