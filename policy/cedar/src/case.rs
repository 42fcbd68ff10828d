//! Converts a request into Cedar's input: a Cedar request and the entities that rules may read.

use std::collections::{HashMap, HashSet};

use cedar_policy::{Context, Entities, Entity, EntityUid, Request, RestrictedExpression as Value};
use keyward_model::Fraction;
use serde_json::Map;

use crate::ask::{Ask, Attributes, Circumstances, Place, Principal, PrincipalKind, Resource, Sender};
use crate::ground::{Ground, Kind, ground};
use crate::question::members;
use crate::{Action, Home};

/// The value of `mfa_age_s` when no second factor was verified.
const NO_MFA_AGE_S: i64 = 999_999;

/// A Cedar request with its entities.
pub(crate) struct Case {
    pub(crate) action: Action,
    pub(crate) principal: Name,
    pub(crate) resource: Name,
    pub(crate) request: Request,
    pub(crate) entities: Entities,
}

/// An entity and all of its ancestors.
#[derive(Clone, Debug)]
pub(crate) struct Name {
    pub(crate) uid: EntityUid,
    pub(crate) above: HashSet<EntityUid>,
}

pub(crate) type Attribute = (String, Value);

impl Case {
    /// Converts a request. Members of `changes` override those of its context; `null` removes one.
    ///
    /// # Errors
    /// The request does not match the schema.
    pub(crate) fn of(home: &Home, ask: &Ask<'_>, changes: &Map<String, serde_json::Value>) -> Result<Self, String> {
        let mut context = context(ask.circumstances);
        if !changes.is_empty() {
            context.retain(|(name, _)| !changes.contains_key(name));
            context.extend(members(changes)?);
        }
        Self::new(home, ask.principal, ask.action, ask.resource, context)
    }

    /// Like [`Self::of`], but takes a context that has not been validated yet.
    pub(crate) fn new(
        home: &Home,
        principal: &Principal,
        action: Action,
        resource: Resource<'_>,
        context: Vec<Attribute>,
    ) -> Result<Self, String> {
        let ground = ground().ok_or("cannot parse the built-in schema")?;
        let named = || {
            let mut entities = tenants(ground, home, principal)?;
            let principal = self::principal(ground, home, principal, &mut entities)?;
            let resource = self::resource(ground, home, resource, &mut entities)?;
            Some((principal, resource, entities))
        };
        let (principal, resource, entities) = named().ok_or("an attribute has no value")?;
        let asked = ground.entity(Kind::Action, action.name());
        let (who, what) = (principal.uid.clone(), resource.uid.clone());
        let context = Context::from_pairs(context).map_err(|error| error.to_string())?;
        let request =
            Request::new(who, asked, what, context, Some(ground.schema())).map_err(|error| error.to_string())?;
        // These entities match the schema, as a test checks. Validating them here would double the cost of a decision.
        let entities = ground.actions.clone().add_entities(entities, None).map_err(|error| error.to_string())?;
        Ok(Self { action, principal, resource, request, entities })
    }
}

fn tenants(ground: &Ground, home: &Home, principal: &Principal) -> Option<Vec<Entity>> {
    let tenant = |name: &str, suspended| {
        let attributes = HashMap::from([("suspended".to_owned(), Value::new_bool(suspended))]);
        Entity::new(ground.entity(Kind::Tenant, name), attributes, HashSet::new()).ok()
    };
    let foreign = principal.tenant.as_deref().filter(|name| *name != home.tenant);
    let mut tenants = vec![tenant(&home.tenant, home.suspended)?];
    if let Some(name) = foreign {
        tenants.push(tenant(name, false)?);
    }
    Some(tenants)
}

/// Groups and teams always belong to the rule set's tenant, even if the principal does not.
fn principal(ground: &Ground, home: &Home, principal: &Principal, entities: &mut Vec<Entity>) -> Option<Name> {
    let tenant = principal.tenant.as_deref().unwrap_or(&home.tenant);
    let home_of = ground.entity(Kind::Tenant, tenant);
    let kind = match principal.kind {
        PrincipalKind::User => Kind::User,
        PrincipalKind::Workload => Kind::Workload,
    };
    let groups = principal.groups.iter().map(|name| ground.named(Kind::Group, &home.tenant, name));
    let teams = principal.teams.iter().map(|name| ground.named(Kind::Team, &home.tenant, name));
    let mut above: HashSet<_> = groups.chain(teams).chain([home_of.clone()]).collect();
    let mut attributes = HashMap::from([
        ("tenant".to_owned(), Value::new_entity_uid(home_of.clone())),
        ("disabled".to_owned(), Value::new_bool(principal.disabled)),
    ]);
    if kind == Kind::Workload {
        // Workloads with no known environment get the unnamed one, which contains no secret.
        let name = principal.environment.as_deref().unwrap_or_default();
        let environment = ground.named(Kind::Environment, tenant, name);
        let tier = HashMap::from([("tier".to_owned(), Value::new_string(name.to_owned()))]);
        entities.push(Entity::new(environment.clone(), tier, HashSet::from([home_of])).ok()?);
        attributes.insert("environment".to_owned(), Value::new_entity_uid(environment.clone()));
        above.insert(environment);
    }
    let uid = ground.named(kind, tenant, &principal.name);
    entities.push(Entity::new(uid.clone(), attributes, above.clone()).ok()?);
    Some(Name { uid, above })
}

fn resource(ground: &Ground, home: &Home, resource: Resource<'_>, entities: &mut Vec<Entity>) -> Option<Name> {
    let tenant = ground.entity(Kind::Tenant, &home.tenant);
    let mut attributes = HashMap::from([("tenant".to_owned(), Value::new_entity_uid(tenant.clone()))]);
    let (uid, mut above) = match resource {
        Resource::Secret(place, known) => {
            attributes.extend(secret(ground, home, known));
            (
                ground.named(Kind::Secret, &home.tenant, &format!("{}{}", root(place), place.path)),
                above(ground, home, place),
            )
        }
        Resource::Folder(place) if place.path.is_empty() => {
            (ground.named(Kind::Mount, &home.tenant, &root(place)), HashSet::new())
        }
        Resource::Folder(place) => (
            ground.named(Kind::Folder, &home.tenant, &format!("{}{}/", root(place), place.path)),
            above(ground, home, place),
        ),
        Resource::PolicySet => (ground.entity(Kind::PolicySet, &home.tenant), HashSet::new()),
        Resource::AuditLog => (ground.entity(Kind::AuditLog, &home.tenant), HashSet::new()),
    };
    above.insert(tenant);
    entities.push(Entity::new(uid.clone(), attributes, above.clone()).ok()?);
    Some(Name { uid, above })
}

fn root(place: Place<'_>) -> String {
    format!("{}://{}/", place.scheme, place.mount)
}

/// Returns the folders, mount and environment of a location. Derived from the path alone, whether or not it exists.
fn above(ground: &Ground, home: &Home, place: Place<'_>) -> HashSet<EntityUid> {
    let root = root(place);
    let environment = place.path.split('/').next().unwrap_or_default();
    let folders = place.path.match_indices('/').map(|(end, _)| format!("{root}{}/", &place.path[..end]));
    folders
        .map(|folder| ground.named(Kind::Folder, &home.tenant, &folder))
        .chain([
            ground.named(Kind::Mount, &home.tenant, &root),
            ground.named(Kind::Environment, &home.tenant, environment),
        ])
        .collect()
}

fn secret(ground: &Ground, home: &Home, known: &Attributes) -> impl Iterator<Item = Attribute> {
    let owner = known.owner_team.as_deref().map(|team| ground.named(Kind::Team, &home.tenant, team));
    [
        ("classification".to_owned(), Value::new_long(known.classification.into())),
        ("egress_only".to_owned(), Value::new_bool(known.egress_only)),
        ("rotation_active".to_owned(), Value::new_bool(known.rotation_active)),
    ]
    .into_iter()
    .chain(owner.map(|team| ("owner_team".to_owned(), Value::new_entity_uid(team))))
}

/// Builds the attributes of the Cedar context.
pub(crate) fn context(known: &Circumstances<'_>) -> Vec<Attribute> {
    let mut now = Vec::with_capacity(24);
    known.now.write_rfc3339(&mut now, Fraction::Millis);
    let method = match known.sender {
        Sender::Unbound => "none",
        Sender::Dpop => "dpop",
        Sender::Mtls => "mtls",
    };
    let mut context = Members(Vec::with_capacity(12));
    context.put("now", Some(Value::new_datetime(String::from_utf8_lossy(&now))));
    context.put("mfa", Some(Value::new_bool(known.mfa_age_s.is_some())));
    context.put("mfa_age_s", Some(Value::new_long(known.mfa_age_s.unwrap_or(NO_MFA_AGE_S))));
    context
        .put("sender", record([("method", text(method)), ("bound", Value::new_bool(known.sender != Sender::Unbound))]));
    context.put("version_pinned", Some(Value::new_bool(known.version_pinned)));
    context.put("purpose", known.purpose.map(text));
    context.put("channel", known.channel.map(text));
    // An IPv4-mapped IPv6 address would not match any IPv4 range.
    context.put("source_ip", known.source_ip.map(|address| Value::new_ip(address.to_canonical().to_string())));
    context.put("source_cluster", known.source_cluster.map(text));
    context.put("key", known.key.map(text));
    context.put("alias", known.alias.map(text));
    context.put("actor", known.actor.map(text));
    let ticket = known.ticket.and_then(|of| record([("id", text(of.id)), ("verified", Value::new_bool(of.verified))]));
    context.put("ticket", ticket);
    let destination = known.destination.and_then(|to| {
        record([("connector", text(to.connector)), ("host", text(to.host)), ("port", Value::new_long(to.port.into()))])
    });
    context.put("destination", destination);
    let emergency = known.emergency.and_then(|of| {
        record([
            ("reason_len", Value::new_long(of.reason_len)),
            ("approvals", Value::new_long(of.approvals)),
            ("duration_minutes", Value::new_long(of.duration_minutes)),
        ])
    });
    context.put("emergency", emergency);
    context.0
}

/// A record under construction.
struct Members(Vec<Attribute>);

impl Members {
    fn put(&mut self, name: &str, value: Option<Value>) {
        self.0.extend(value.map(|value| (name.to_owned(), value)));
    }
}

fn text(value: &str) -> Value {
    Value::new_string(value.to_owned())
}

fn record<const N: usize>(members: [(&str, Value); N]) -> Option<Value> {
    Value::new_record(members.map(|(name, value)| (name.to_owned(), value))).ok()
}
