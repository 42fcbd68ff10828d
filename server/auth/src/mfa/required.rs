//! Whose logins need a second factor: those of a person who has enrolled, and those that an enforcement names.

use keyward_api::mfa;
use keyward_api::routes::mfa::REQUIRE_MFA;
use keyward_api::team::SecondFactor;
use keyward_core::error::Refusal;
use keyward_core::identity::subjects::records::Entity;
use keyward_core::identity::subjects::rows as subjects;
use keyward_core::pipeline::context::Context;
use keyward_core::pipeline::declared::respond;
use keyward_core::pipeline::endpoint::{AuditSpec, Effect, Endpoint, Handler};
use keyward_core::pipeline::login::is_valid_name;
use keyward_core::pipeline::names::{self, Kind};
use keyward_core::rows::{Applied, Rows};
use keyward_core::runtime::worker::Worker;
use keyward_core::tables::mounts::{Mount, MountTable};
use keyward_model::Id;
use keyward_policy::Operation;
use keyward_state::Draft;
use keyward_wire::response::ApiResponse;

use super::config::{Config, Enforcement, Method};
use super::enforcements::check_count;
use super::factors::Factors;
use crate::members::require_right;

pub(super) const REQUIRE: Endpoint = Endpoint {
    name: "sys.mfa.require",
    effect: Effect::Neutral,
    audit: AuditSpec::config("login enforcement"),
    handler: Handler::Async(|context, who| Box::pin(require(context, who))),
    ..Endpoint::WRITE.serving(&REQUIRE_MFA)
};

/// The second factor of an entity; `None` if it neither has nor needs one.
///
/// # Errors
/// A row cannot be read.
pub fn second_factor(worker: &Worker, entity: Id) -> Result<Option<SecondFactor>, Refusal> {
    let state = &mut Applied::of(worker)?;
    let Some(entity) = subjects::entity(state, entity)? else { return Ok(None) };
    let config = Config::get(state)?;
    let factors = Factors::get(state, &config, entity.id)?;

    let has_app = !factors.active.is_empty();
    if !is_asked(state, &worker.tables()?.mounts, &config, &entity, &factors)? {
        return Ok(has_app.then_some(SecondFactor::NotAsked));
    }
    Ok(Some(if has_app || factors.has_external { SecondFactor::Asked } else { SecondFactor::Missing }))
}

/// Whether every login of `entity` needs a second factor.
pub(super) fn is_asked(
    rows: &mut impl Rows,
    mounts: &MountTable,
    config: &Config,
    entity: &Entity,
    factors: &Factors,
) -> Result<bool, Refusal> {
    let aliases = subjects::aliases_of(rows, entity.id)?;
    for mount in aliases.iter().filter_map(|alias| mounts.by_id(alias.place.mount)) {
        if by_enrolment(mount, factors).is_none() && config.enforced(rows, mount, entity)?.is_empty() {
            return Ok(false);
        }
    }
    Ok(!aliases.is_empty())
}

/// Whether a person's logins need a code of their own app, whatever their groups and the enforcements are.
pub(crate) fn has_enrolled(draft: &mut Draft<'_>, entity: Id) -> Result<bool, Refusal> {
    let config = Config::get(draft)?;
    Ok(Factors::get(draft, &config, entity)?.is_asked)
}

/// Makes logins ask for an enforced app even after `entity` leaves the enforcement's group. Returns false if a factor
/// is enforced at `mount`, and the entity has no app.
pub(crate) fn keep_asking(draft: &mut Draft<'_>, mount: &Mount, entity: Id) -> Result<bool, Refusal> {
    let config = Config::get(draft)?;
    let entity = subjects::entity(draft, entity)?.ok_or(Refusal::Absent)?;
    let mut factors = Factors::get(draft, &config, entity.id)?;
    if factors.is_asked || config.enforced(draft, mount, &entity)?.is_empty() {
        return Ok(true);
    }
    if factors.active.is_empty() {
        return Ok(false);
    }

    factors.is_asked = true;
    factors.put(draft, entity.id)?;
    Ok(true)
}

/// The enforcement that a person's own enrolment stands for at `mount`, with its name.
pub(super) fn by_enrolment(mount: &Mount, factors: &Factors) -> Option<(String, Enforcement)> {
    if !factors.is_asked || !mount.admits_people() {
        return None;
    }
    let methods = factors.active.iter().map(|factor| factor.method).collect();
    Some(("enrolled".to_owned(), Enforcement::new(Id::ZERO, methods)))
}

/// Writes the enforcement for a group or a person. It only adds to one that exists, so it needs no approval.
async fn require(context: &Context<'_>, who: &str) -> Result<ApiResponse, Refusal> {
    let party = names::resolve(context.worker, who)?;
    if party.kind == Kind::Machine {
        return Err(Refusal::malformed("a machine cannot give a code: name a group or a person"));
    }
    let id = party.id.ok_or(Refusal::malformed("this user or role has no entity: name a group of these people"))?;

    let plain = format!("require-{}", party.name.to_lowercase());
    let name = if is_valid_name(&plain) { plain } else { format!("require-{id}") };
    let path = format!("identity/mfa/login-enforcement/{name}");
    require_right(context, Operation::Update, &path)?;
    context.name_object(&path, "");

    let decide = |draft: &mut Draft<'_>| {
        let mut config = Config::get(draft)?;
        if config.methods.is_empty() {
            config.methods.push(Method::built_in(Id::random(draft.entropy())));
        }

        let new = Enforcement::new(Id::random(draft.entropy()), config.methods.iter().map(|it| it.id).collect());
        let enforcement = config.enforcements.entry(name.clone()).or_insert(new);
        let named = if party.kind == Kind::Group { &mut enforcement.groups } else { &mut enforcement.entities };
        if !named.contains(&id) {
            named.push(id);
        }

        check_count(config.enforcements.len())?;
        config.put(draft)
    };
    let written = mfa::Enforcement { path };
    context.write_with_response(decide, |()| respond(&REQUIRE_MFA, &written)).await
}
