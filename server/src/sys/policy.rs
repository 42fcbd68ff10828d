//! ACL policies: `sys/policies/acl`, and the older `sys/policy`.

pub mod import;

mod text;

mod write;

use std::cmp::Ordering;

use keyward_core::error::Refusal;
use keyward_core::pipeline::context::Context;
use keyward_core::pipeline::endpoint::{Act, Endpoint, Told};
use keyward_core::tables::policies;
use keyward_core::tables::policies::Stored;
use keyward_model::{Table, Timestamp};
use keyward_policy::{Ask, Operation};
use keyward_wire::answer::Answer;
use keyward_wire::fields::Field;
use serde_json::{Value, json};

/// Parameters of `sys/policy`. `sys/policies/acl` takes all but the last.
const FIELDS: [Field; 9] = [
    Field::bool("allow_slashes_in_identity_templates"),
    Field::bool("allow_wildcards_in_identity_templates"),
    Field::int("cas"),
    Field::bool("cas_required"),
    Field::time("expiration"),
    Field::captured("name"),
    Field::text("policy"),
    Field::duration("ttl"),
    Field::text("rules"),
];

const DETAILED: [Field; 2] = [Field::bool("list"), Field::captured("name")];

/// The two APIs for ACL policies.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Face {
    /// `sys/policies/acl`.
    Acl,
    /// `sys/policy`.
    Old,
}

impl Face {
    fn fields(self) -> &'static [Field] {
        let [known @ .., _] = &FIELDS;
        match self {
            Self::Acl => known,
            Self::Old => &FIELDS,
        }
    }
}

/// Policy endpoints.
pub const ENDPOINTS: &[Endpoint] = &[
    Endpoint {
        name: "sys.policies.acl.read",
        at: "policies/acl/**",
        act: Act::Now(|context, name| look(context, Face::Acl, name)),
        ..READ
    },
    Endpoint {
        name: "sys.policies.acl.write",
        at: "policies/acl/**",
        verbs: &[Operation::Update, Operation::Patch, Operation::Delete],
        act: Act::Later(|context, name| Box::pin(change(context, Face::Acl, name))),
        ..WRITE
    },
    Endpoint { name: "sys.policies.acl", at: "policies/acl", verbs: &[], ..READ },
    Endpoint {
        name: "sys.policies.detailed",
        at: "policies/detailed/acl/**",
        verbs: &[Operation::List],
        act: Act::Now(detailed),
        ..READ
    },
    Endpoint { name: "sys.policies.detailed.read", at: "policies/detailed/acl", verbs: &[], ..READ },
    Endpoint {
        name: "sys.policy.list",
        at: "policy",
        verbs: &[Operation::Read],
        act: Act::Now(|context, _| list(context, Face::Old, "", &[])),
        ..READ
    },
    Endpoint {
        name: "sys.policy.read",
        at: "policy/**",
        act: Act::Now(|context, name| look(context, Face::Old, name)),
        ..READ
    },
    Endpoint {
        name: "sys.policy.write",
        at: "policy/**",
        verbs: &[Operation::Update, Operation::Delete],
        act: Act::Later(|context, name| Box::pin(change(context, Face::Old, name))),
        ..WRITE
    },
];

const READ: Endpoint =
    Endpoint { verbs: &[Operation::Read, Operation::List], told: Told::system("policy"), ..Endpoint::READ };
const WRITE: Endpoint = Endpoint { told: Told::config("policy"), ..Endpoint::WRITE };

fn look(context: &Context<'_>, face: Face, name: &str) -> Result<Answer, Refusal> {
    let listing = context.request.operation == Operation::List;
    match name {
        "" if listing || face == Face::Old => list(context, face, name, &[]),
        "" => Err(Refusal::UnsupportedOperation),
        _ if listing => list(context, face, name, face.fields()),
        _ => read(context, face, &named(context, face, name)?),
    }
}

async fn change(context: &Context<'_>, face: Face, given: &str) -> Result<Answer, Refusal> {
    if given.is_empty() {
        return Err(Refusal::UnsupportedOperation);
    }
    let name = named(context, face, given)?;
    match context.request.operation {
        Operation::Delete => delete(context, &name).await,
        _ => write::write(context, face, given, &name).await,
    }
}

/// Returns the normalised policy name, after checking that the caller may access it.
fn named(context: &Context<'_>, face: Face, given: &str) -> Result<String, Refusal> {
    let given = given.strip_suffix('/').unwrap_or(given);
    let name = given.to_lowercase().trim().to_owned();
    if name != given {
        may_by_its_name(context, given, &name)?;
    }
    let reference = policies::reference(&*context.keys()?, &name);
    context.note(|facts| facts.resource_ref = Some(reference));
    context.params.check(face.fields())?;
    Ok(name)
}

/// Policy names are lowercased and trimmed. A caller who uses another spelling also needs access to the normalised
/// path.
fn may_by_its_name(context: &Context<'_>, given: &str, name: &str) -> Result<(), Refusal> {
    let path = context.request.path.trim_end_matches('/');
    let path = format!("{}{name}", path.strip_suffix(given).unwrap_or_default());
    let rights = context.rights()?;
    let ask = Ask {
        operation: context.request.operation,
        path: &path,
        parameters: Some(context.params),
        wrap_ttl: context.request.wrap_ttl,
    };
    if rights.decide(&ask).allowed { Ok(()) } else { Err(Refusal::Denied) }
}

fn stored(context: &Context<'_>, name: &str) -> Result<Option<Stored>, Refusal> {
    let keys = context.keys()?;
    let key = policies::key_of(&keys, name);
    let barrier = &context.worker.app.barrier;
    let opened = barrier.read(context.reader(), Table::Policies, &key)?;
    let stored = opened.map(|opened| policies::decode(opened.body.expose())).transpose()?;
    Ok(stored.filter(|stored| !stored.is_expired(barrier.judged_at())))
}

/// Returns the names that start with `prefix`, in the order that Vault clients expect.
fn names(context: &Context<'_>, prefix: &str) -> Result<Vec<String>, Refusal> {
    let (tables, now) = (context.worker.tables()?, context.worker.app.barrier.judged_at());
    let standing = tables.policies.iter().filter(|(name, policy)| name.starts_with(prefix) && !policy.is_expired(now));
    let mut names: Vec<String> = standing.map(|(name, _)| name.clone()).collect();
    names.sort_unstable_by(|a, b| listed_before(a, b));
    Ok(names)
}

/// List order: within a folder, names come first, then subfolders in reverse order.
fn listed_before(a: &str, b: &str) -> Ordering {
    match (a.split_once('/'), b.split_once('/')) {
        (Some((a, below_a)), Some((b, below_b))) if a == b => listed_before(below_a, below_b),
        (Some((a, _)), Some((b, _))) => b.cmp(a),
        (Some(_), None) => Ordering::Greater,
        (None, Some(_)) => Ordering::Less,
        (None, None) => a.cmp(b),
    }
}

/// Lists the names under `prefix`, or all names followed by `root`.
fn list(context: &Context<'_>, face: Face, prefix: &str, fields: &[Field]) -> Result<Answer, Refusal> {
    context.params.check(fields)?;
    let mut names = names(context, prefix)?;
    if prefix.is_empty() {
        names.push("root".into());
    }
    let answer = match face {
        Face::Acl if names.is_empty() => return Err(Refusal::Absent),
        Face::Old if names.is_empty() => Answer::injected(&json!({ "policies": null })),
        Face::Acl => Answer::data(&json!({ "keys": names })),
        Face::Old => Answer::injected(&json!({ "keys": names, "policies": names })),
    };
    Ok(context.with_parameter_warnings(answer, fields))
}

/// Lists policies with their details. Always includes `root`.
fn detailed(context: &Context<'_>, prefix: &str) -> Result<Answer, Refusal> {
    let fields = if prefix.is_empty() { &DETAILED[..1] } else { &DETAILED };
    context.params.check(fields)?;
    let mut names = names(context, prefix)?;
    names.push("root".into());
    let mut info = serde_json::Map::new();
    for name in &names {
        if let Some(shown) = shown(context, name, true)? {
            info.insert(name.clone(), shown);
        }
    }
    Ok(context.with_parameter_warnings(Answer::data(&json!({ "key_info": info, "keys": names })), fields))
}

/// Returns a policy's response data. A plain policy has only name and text, unless `all` is set.
fn shown(context: &Context<'_>, name: &str, all: bool) -> Result<Option<Value>, Refusal> {
    let built_in = |text: &str| Some(Stored { version: 0, ..Stored::new(name, text.to_owned(), Timestamp::default()) });
    let stored = match name {
        "root" => built_in(""),
        "response-wrapping" => built_in(keyward_policy::RESPONSE_WRAPPING_POLICY),
        _ => stored(context, name)?,
    };
    Ok(stored.map(|stored| {
        let mut shown = json!({ "name": stored.name, "policy": stored.text });
        // Older clients compare the response against exactly these two fields.
        if stored.is_plain() && !all {
            return shown;
        }
        shown["version"] = stored.version.into();
        shown["cas_required"] = stored.cas_required.into();
        shown["allow_wildcards_in_identity_templates"] = stored.allow_wildcards_in_templates.into();
        shown["allow_slashes_in_identity_templates"] = stored.allow_slashes_in_templates.into();
        if stored.version > 0 {
            shown["modified"] = stored.modified.rfc3339().into();
        }
        if let Some(at) = stored.expires {
            shown["expiration"] = at.end_rfc3339().into();
        }
        shown
    }))
}

fn read(context: &Context<'_>, face: Face, name: &str) -> Result<Answer, Refusal> {
    let mut shown = shown(context, name, false)?.ok_or(Refusal::Absent)?;
    let answer = match face {
        Face::Acl => Answer::data(&shown),
        Face::Old => {
            let text = shown.as_object_mut().and_then(|map| map.remove("policy")).unwrap_or_default();
            shown["rules"] = text;
            Answer::injected(&shown)
        }
    };
    Ok(context.with_parameter_warnings(answer, face.fields()))
}

async fn delete(context: &Context<'_>, name: &str) -> Result<Answer, Refusal> {
    match name {
        "root" | "response-wrapping" => return Err(Refusal::malformed(format!("cannot delete \"{name}\" policy"))),
        "default" => return Err(Refusal::malformed("cannot delete default policy")),
        _ => {}
    }
    context
        .write_answer(
            |draft| {
                let key = policies::key_of(draft.keyring(), name);
                Ok(draft.remove(Table::Policies, &key)?)
            },
            |()| Ok(Answer::no_content()),
        )
        .await
}

#[cfg(test)]
mod tests;
