//! JSON policies: each becomes one Cedar policy for every pair of its principals and resources, `<id>#0`, `<id>#1` …

mod condition;

mod expr;

mod node;

mod parents;

mod reader;

mod scope;

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;

use cedar_policy::pst::{self, ActionConstraint, Clause, ResourceConstraint, SmolStr};
use cedar_policy::{EntityId, EntityTypeName, EntityUid, Policy};

pub use self::condition::is_purpose;
pub(crate) use self::expr::{is_owner, on_values};
use crate::Action;
use crate::annotations::{TTL_S_MAX, USES_MAX, revalidate};
use crate::builtin::{BuiltinSchema, Kind};
use crate::cedar_text::{PolicyOrigin, finish, validate};
use crate::decision::OfflineTerms;
use crate::document::{CompileContext, Draft, Expansion, LocatedRule};
use crate::rule::{EntityConstraint, GUARD_PREFIX, Scope};
use crate::source::Source;

use expr::{Tree, if_present};
use node::{Member, Node, Value};
use reader::{Reader, find};
use scope::{PrincipalScope, ResourceScope};

const MEMBERS: &[&str] = &[
    "id",
    "effect",
    "principal",
    "principals",
    "actions",
    "resources",
    "conditions",
    "grant",
    "obligations",
    "description",
    "listParents",
    "keepRetention",
    "keepControls",
    "offlineSeconds",
];
/// Maximum number of Cedar policies that one JSON policy may expand to.
const PRODUCT_MAX: usize = 1000;
const PARENTS_REFUSED: &str = "`listParents` needs an `allow` on KV paths, without `classificationMax` or `owner`";
const OFFLINE_REFUSED: &str = "`offlineSeconds` needs an `allow` on whole secrets, with no condition but `notAfter`";
/// The longest `offlineSeconds`: 90 days.
const OFFLINE_S_MAX: i64 = 90 * 86_400;

/// Compiles the document called `name`.
pub(crate) fn read(
    builtin: &BuiltinSchema,
    name: &str,
    source: &Source<'_>,
    compile_context: &CompileContext<'_>,
    mut draft: Draft,
) -> Draft {
    let top = match node::read(source) {
        Ok(top) => top,
        Err(fault) => {
            draft.errors.push(fault);
            return draft;
        }
    };

    let mut seen: BTreeMap<String, u32> = BTreeMap::new();
    for (index, node) in top.items().iter().enumerate() {
        if draft.is_full(source, node.at) {
            break;
        }
        let mut reader = Reader::new(source);

        // No name and no explicit id has a colon, so these cannot collide.
        let default_id = if top.items().len() == 1 { name.to_owned() } else { format!("{name}:{}", index + 1) };
        let policy = policy(&mut reader, builtin, compile_context, node, &default_id, &mut draft);

        let id = id_of(node).map(str::to_owned);
        let line = source.position(node.at).0;
        if let Some(id) = id
            && let Some(first) = seen.insert(id.clone(), line)
        {
            reader.error::<()>(node.at, format!("the id `{id}` is already used at line {first}"));
        }

        // The reader goes on after an error, so the pairs may lack a condition and must not become rules.
        if !reader.errors.is_empty() {
            draft.errors.append(&mut reader.errors);
            continue;
        }

        let mut validated = HashSet::new();
        for Pair { policy, key, only_name, keeps_retention, keeps_controls, offline_s, is_for_owner } in
            policy.into_iter().flatten()
        {
            let origin = PolicyOrigin { source, start: node.at };
            let (line, column) = source.position(node.at);
            if !draft.was_validated && validated.insert(Shape::of(builtin, &policy, key)) {
                validate(builtin, &policy, &origin, &mut draft);
            }

            if let Some(mut rule) = finish(builtin, policy, &origin, &mut draft) {
                rule.only_name = only_name;
                rule.keeps_retention = keeps_retention;
                rule.keeps_controls = keeps_controls;
                rule.is_for_owner = is_for_owner;
                if let Some(age_s) = offline_s {
                    // Nobody checks a condition when a copy is used.
                    if rule.forbids || rule.conditions().has_others {
                        draft.errors.push(source.diagnostic(node.at, OFFLINE_REFUSED));
                    }
                    rule.offline = Some(OfflineTerms { age_s, until: rule.conditions().until });
                }
                origin.lint(&rule, compile_context, &mut draft.warnings);
                draft.rules.push(LocatedRule { rule: Arc::new(rule), line, column });
            }
        }
    }

    draft
}

/// The rules that a document expands to, and the bytes that they repeat.
pub(crate) fn expansion(source: &Source<'_>) -> Expansion {
    let Ok(top) = node::read(source) else { return Expansion::default() };
    let of_policy = |policy: &Node| {
        let Value::Object(members) = &policy.value else { return Expansion::default() };
        let named = |names: &'static [&str]| members.iter().filter(move |member| names.contains(&&*member.name));
        let count = |names| named(names).map(|member| member.node.items().len()).sum::<usize>().max(1);

        let resources = named(&["resources"]).flat_map(|member| member.node.items());
        let parents =
            if named(&["listParents"]).next().is_some() { resources.map(parents::count_max).sum() } else { 0 };
        let rules = count(&["principal", "principals"]).saturating_mul(count(&["resources"]) + parents);
        let repeated: usize = named(&["conditions", "obligations"]).map(|member| member.node.size()).sum();
        Expansion { rules, bytes: repeated.saturating_mul(rules - 1) }
    };
    top.items().iter().map(of_policy).fold(Expansion::default(), Expansion::plus)
}

/// The Cedar policy for one principal and one resource.
struct Pair {
    policy: Policy,
    key: Option<String>,
    only_name: Option<Arc<str>>,
    keeps_retention: bool,
    keeps_controls: bool,
    offline_s: Option<u32>,
    is_for_owner: bool,
}

/// The part of a pair that Cedar's validator looks at. Validation takes most of the time, and pairs of one policy with the same
/// shape have the same result.
#[derive(PartialEq, Eq, Hash)]
struct Shape {
    principal: EntityConstraint,
    resource: EntityConstraint,
    key: Option<String>,
}

impl Shape {
    fn of(builtin: &BuiltinSchema, policy: &Policy, key: Option<String>) -> Self {
        // IDs matter only if they are not ASCII: the validator warns about confusable characters in them.
        let anonymous = |side: EntityConstraint| {
            let entity = side.entity.map(|entity| match entity.id().unescaped().is_ascii() {
                true => EntityUid::from_type_name_and_id(entity.type_name().clone(), EntityId::new("")),
                false => entity,
            });
            EntityConstraint { entity, ..side }
        };
        let Scope { principal, resource, .. } = Scope::of(builtin, policy);
        Self { principal: anonymous(principal), resource: anonymous(resource), key }
    }
}

fn id_of(node: &Node) -> Option<&str> {
    let Value::Object(members) = &node.value else { return None };
    match &find(members, "id")?.value {
        Value::Text(id) => Some(id),
        _ => None,
    }
}

/// Expands one JSON policy into Cedar policies. On `None`, the error is recorded in the reader.
fn policy(
    reader: &mut Reader<'_>,
    builtin: &BuiltinSchema,
    compile_context: &CompileContext<'_>,
    node: &Node,
    default_id: &str,
    draft: &mut Draft,
) -> Option<Vec<Pair>> {
    let members = reader.members(node, "a policy", MEMBERS)?;

    let mut needed = |names: &[&str]| {
        let found: Vec<_> = members.iter().filter(|member| names.contains(&&*member.name)).collect();
        match found[..] {
            [] => reader.error(node.at, format!("the policy has no `{}`", names[0])),
            [member] => Some(&member.node),
            // The reader has already reported the duplicate member.
            [first, second, ..] if first.name == second.name => None,
            [_, second, ..] => {
                reader.error(second.at, format!("`{}` and `{}` are both set: use only one", names[0], names[1]))
            }
        }
    };
    let effect = needed(&["effect"]);
    let principals = needed(&["principal", "principals"]);
    let [actions, resources] = ["actions", "resources"].map(|name| needed(&[name]));

    // Every member is read before any is required, so that all errors are reported at once.
    let id = read_id(reader, node, members, default_id);

    // After an invalid effect, the remaining checks are the stricter ones of a permit.
    let denies = effect.is_some_and(|node| is_denial(reader, node));

    let principals = all(principals.and_then(|node| reader.texts(node, "principals")), |given| {
        scope::principal(reader, compile_context, given, denies)
    });
    let named_count = principals.as_ref().map_or(0, Vec::len);
    let principals = principals.map(|named| scope::with_bound(named, &draft.bindings, denies));

    let resolved_resources = &mut draft.resolved_resources;
    let resources = all(resources.and_then(|node| reader.texts(node, "resources")), |given| {
        scope::resource(reader, compile_context, given, resolved_resources)
    });

    let given_actions = actions.and_then(|node| reader.texts(node, "actions"));
    let actions = all(given_actions.clone(), |given| scope::actions(reader, given, denies));

    let mut clauses = find(members, "conditions").map(|node| condition::read(reader, node, denies)).unwrap_or_default();

    let mut annotations = BTreeMap::new();
    for name in ["grant", "obligations"] {
        let Some(node) = find(members, name) else { continue };
        if denies {
            reader.error::<()>(node.at, format!("`{name}` is not allowed on a `deny`, which grants nothing"));
        } else if name == "grant" {
            grant(reader, node, &mut annotations);
        } else {
            obligations(reader, node, &mut annotations);
        }
    }

    let id = id?;
    let principals = principals?;
    let resources = resources?;
    let actions = actions?;

    let is_for_owner = principals.iter().any(|principal| principal.given == scope::OWNER);
    if is_for_owner {
        // The test for the owner is a condition of every pair, so it would also limit other principals.
        if denies || principals.len() > 1 {
            return reader.error(node.at, "`owner` must be the only principal of an `allow`");
        }
        clauses.insert(0, is_owner());
    }

    // A condition on a secret's attributes limits the scope to secrets. No `deny` has one, and a value such as
    // `resource.example.com` must not take folders out of its scope.
    let reads_secret = !denies && (is_for_owner || clauses.iter().any(|it| it.to_string().contains("resource.")));
    for ((at, given), (named, is_explicit)) in given_actions?.iter().zip(&actions) {
        // A shorthand such as `secrets:metadata` may include actions that do not apply.
        if *is_explicit
            && let Some(action) = named.first()
            && let Some(other) = first_inapplicable(builtin, *action, &principals, &resources, reads_secret)
        {
            reader.error::<()>(*at, format!("`{given}` can never apply to `{other}`"));
        }
    }

    let keeps_retention = permit_flag(reader, members, "keepRetention", denies)?;
    let keeps_controls = permit_flag(reader, members, "keepControls", denies)?;
    let offline_s = offline_seconds(reader, members);

    let mut parents = Vec::new();
    if let Some(node) = find(members, "listParents")
        && reader.boolean(node, "listParents")?
    {
        // A folder has no class and no owner, so such a condition could not hold for a parent.
        if denies || reads_secret {
            return reader.error(node.at, PARENTS_REFUSED);
        }
        for resource in &resources {
            let Some(found) = parents::of(compile_context.tenant, resource) else {
                return reader.error(node.at, PARENTS_REFUSED);
            };
            parents.extend(found);
        }
    }

    if named_count * (resources.len() + parents.len()) > PRODUCT_MAX {
        return reader.error(
            node.at,
            format!("more than {PRODUCT_MAX} pairs of principals and resources: use groups or folders"),
        );
    }

    let mut listed: Vec<Action> = Vec::new();
    for action in actions.iter().flat_map(|(actions, _)| actions) {
        if !listed.contains(action) {
            listed.push(*action);
        }
    }
    let listed: Option<Vec<_>> = listed.iter().map(|action| scope::entity(Kind::Action, action.name())).collect();
    let action = ActionConstraint::In(listed?);
    let list = ActionConstraint::In(vec![scope::entity(Kind::Action, Action::List.name())?]);
    let source = SmolStr::new(format!("json:{id}@{}", compile_context.revision));

    let pairs = principals.iter().flat_map(|principal| resources.iter().map(move |resource| (principal, resource)));
    let above = principals.iter().flat_map(|principal| parents.iter().map(move |parent| (principal, parent)));
    let policies = pairs.chain(above).enumerate().map(|(n, (principal, resource))| {
        let id = format!("{id}#{n}");
        let effect = if denies { pst::Effect::Forbid } else { pst::Effect::Permit };
        let scope = if reads_secret { secrets_only(resource.scope.clone())? } else { resource.scope.clone() };

        let mut annotations = annotations.clone();
        // No decision reads these two, and Cedar starts its parser for each.
        if !draft.was_validated {
            annotations.insert("id".to_owned(), SmolStr::new(&id));
            annotations.insert("source".to_owned(), source.clone());
        }

        let key = resource.key.as_deref().map(|key| of_key(key, denies));
        let clauses = key.into_iter().chain(clauses.iter().cloned()).map(Clause::When);
        // A parent may only be listed, whatever the policy's own actions are.
        let action = if resource.only_name.is_some() { &list } else { &action };

        let template = pst::Template::new(&*id, effect, principal.scope.clone(), action.clone(), scope);
        let template = template.with_annotations(annotations).try_with_clauses(clauses).ok()?;
        let policy = Policy::from_pst(pst::Policy::Static(template.try_into().ok()?)).ok()?;

        Some(Pair {
            policy,
            key: resource.key.clone(),
            only_name: resource.only_name.clone(),
            keeps_retention,
            keeps_controls,
            offline_s,
            is_for_owner,
        })
    });

    let policies: Option<Vec<_>> = policies.collect();
    policies.or_else(|| reader.error(node.at, "this policy cannot be converted to Cedar"))
}

/// Reads the `id` of a policy, or takes `default_id`. Neither may look like that of a guard.
fn read_id<'a>(reader: &mut Reader<'_>, policy: &Node, members: &'a [Member], default_id: &'a str) -> Option<&'a str> {
    let Some(node) = find(members, "id") else {
        if default_id.starts_with(GUARD_PREFIX) {
            let text = format!("the policy needs an `id`: names that begin with `{GUARD_PREFIX}` are reserved");
            return reader.error(policy.at, text);
        }
        return Some(default_id);
    };

    let id = reader.text(node, "id")?;
    if !is_id(id) {
        let text = format!("`{id}`: an id is 1 to 63 of a-z, 0-9 and -, and does not begin with `guard`");
        return reader.error(node.at, text);
    }
    Some(id)
}

/// Whether `effect` is `deny`. Records an error unless it is that or `allow`.
fn is_denial(reader: &mut Reader<'_>, effect: &Node) -> bool {
    let Some(text) = reader.text(effect, "effect") else { return false };
    if text != "allow" && text != "deny" {
        reader.error::<()>(effect.at, "`effect`: expected `allow` or `deny`");
    }
    text == "deny"
}

/// Reads a boolean member that only an `allow` can have. On `None`, the error is recorded in the reader.
fn permit_flag(reader: &mut Reader<'_>, members: &[Member], name: &str, denies: bool) -> Option<bool> {
    let Some(node) = find(members, name) else { return Some(false) };
    if denies {
        return reader.error(node.at, format!("`{name}` needs an `allow`"));
    }
    reader.boolean(node, name)
}

/// Reads `offlineSeconds`. An error is recorded in the reader.
fn offline_seconds(reader: &mut Reader<'_>, members: &[Member]) -> Option<u32> {
    let seconds = reader.number(find(members, "offlineSeconds")?, "offlineSeconds", 1..=OFFLINE_S_MAX)?;
    u32::try_from(seconds).ok()
}

/// Reads every item, so that all errors are reported. Returns `None` if any item fails.
fn all<T, R>(given: Option<Vec<T>>, read: impl FnMut(T) -> Option<R>) -> Option<Vec<R>> {
    let read: Vec<_> = given?.into_iter().map(read).collect();
    read.into_iter().collect()
}

fn is_id(id: &str) -> bool {
    let plain = id.bytes().all(|b| matches!(b, b'a'..=b'z' | b'0'..=b'9' | b'-'));
    plain && (1..=63).contains(&id.len()) && !id.starts_with('-') && !id.starts_with(GUARD_PREFIX.trim_end_matches('.'))
}

/// `context.key == "…"`. A forbid also matches requests for the whole secret.
fn of_key(key: &str, forbids: bool) -> Tree {
    let same = expr::binary(expr::context("key"), pst::BinaryOp::Eq, expr::text(key));
    if_present("key", same, forbids)
}

/// Adds `resource is Secret` to a scope, as required by conditions that read a secret's attributes.
fn secrets_only(scope: ResourceConstraint) -> Option<ResourceConstraint> {
    Some(match scope {
        ResourceConstraint::In(entity) => ResourceConstraint::IsIn(scope::kind(Kind::Secret)?, entity),
        other => other,
    })
}

/// Returns the first principal or resource to which the schema does not allow this action to apply.
fn first_inapplicable<'a>(
    builtin: &BuiltinSchema,
    action: Action,
    principal: &'a [PrincipalScope],
    resource_scopes: &'a [ResourceScope],
    secrets_only: bool,
) -> Option<&'a str> {
    let action = builtin.entity(Kind::Action, action.name());
    let schema = builtin.schema();
    let principals: Vec<_> = schema.principals_for_action(&action).into_iter().flatten().collect();
    let resources: Vec<_> = schema.resources_for_action(&action).into_iter().flatten().collect();

    let takes = |types: &[&EntityTypeName], kind: &Kind| types.contains(&builtin.type_name(*kind));
    let accepts_resource = |resource: &&ResourceScope| {
        resource.kinds.iter().any(|kind| takes(&resources, kind) && (!secrets_only || *kind == Kind::Secret))
    };

    let principal = principal
        .iter()
        .find(|principal| !principal.kinds.iter().any(|kind| takes(&principals, kind)))
        .map(|principal| &*principal.given);
    principal.or_else(|| {
        resource_scopes.iter().find(|resource| !accepts_resource(resource)).map(|resource| &*resource.given)
    })
}

/// `{"ttlSeconds":300,"maxUses":5,"revalidate":"on_change","renewable":false}`
fn grant(reader: &mut Reader<'_>, node: &Node, annotations: &mut BTreeMap<String, SmolStr>) {
    let Some(members) = reader.members(node, "`grant`", &["ttlSeconds", "maxUses", "revalidate", "renewable"]) else {
        return;
    };

    for member in members {
        let node = &member.node;
        let name = &*member.name;
        let read = match name {
            "ttlSeconds" => reader.number(node, name, 1..=TTL_S_MAX.into()).map(|s| ("ttl_seconds", s.to_string())),
            "maxUses" => reader.number(node, name, 1..=USES_MAX.into()).map(|uses| ("max_uses", uses.to_string())),
            "renewable" => reader.boolean(node, name).map(|yes| (name, yes.to_string())),
            "revalidate" => reader.text(node, name).and_then(|when| match revalidate(when) {
                Ok(_) => Some((name, when.to_owned())),
                Err(expected) => reader.error(node.at, format!("`revalidate`: expected {expected}")),
            }),
            _ => None,
        };
        annotations.extend(read.map(|(name, value)| (name.to_owned(), SmolStr::new(value))));
    }
}

/// `[{"type":"custom","properties":{…}}]`
fn obligations(reader: &mut Reader<'_>, node: &Node, annotations: &mut BTreeMap<String, SmolStr>) {
    for (n, node) in reader.list(node, "obligations").into_iter().flatten().enumerate() {
        let Some(members) = reader.members(node, "an obligation", &["type", "properties"]) else { continue };
        let kind = find(members, "type").and_then(|kind| reader.text(kind, "type"));
        let properties = find(members, "properties").filter(|node| matches!(node.value, Value::Object(_)));
        if kind.is_none() || properties.is_none() {
            reader.error::<()>(node.at, "an obligation needs a `type` and a `properties` object");
        }

        match node.to_json() {
            Some(value) => drop(annotations.insert(format!("obligation_{n}"), SmolStr::new(canonical(&value)))),
            None => reader.error(node.at, "numbers in `properties` must be integers").unwrap_or_default(),
        }
    }
}

/// Serializes canonical JSON: sorted members, no whitespace (RFC 8785; numbers are integers).
pub(crate) fn canonical(value: &serde_json::Value) -> String {
    match value {
        serde_json::Value::Object(members) => {
            let sorted: BTreeMap<_, _> = members.iter().collect();
            let members: Vec<_> = sorted
                .into_iter()
                .map(|(name, value)| format!("{}:{}", serde_json::Value::from(name.as_str()), canonical(value)))
                .collect();
            format!("{{{}}}", members.join(","))
        }
        serde_json::Value::Array(items) => format!("[{}]", items.iter().map(canonical).collect::<Vec<_>>().join(",")),
        plain => plain.to_string(),
    }
}
