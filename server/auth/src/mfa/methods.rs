//! `identity/mfa/method`: the settings of TOTP methods.

use std::ops::RangeInclusive;

use keyward_approvals::changes::{self, Change};
use keyward_core::error::Refusal;
use keyward_core::pipeline::context::Context;
use keyward_core::pipeline::endpoint::{AuditSpec, Effect, Endpoint, Handler, Safeguard};
use keyward_core::pipeline::listing;
use keyward_core::pipeline::login::is_valid_name;
use keyward_model::Id;
use keyward_policy::Operation;
use keyward_state::Draft;
use keyward_state::tenant::Tenant;
use keyward_wire::fields::{Field, Params};
use keyward_wire::response::ApiResponse;
use serde_json::{Map, Value, json};

use super::config::{Config, Method};
use super::totp::{Algorithm, Parameters};
use crate::namespace;

/// Most methods.
pub(super) const METHODS_MAX: usize = 32;
/// Most bytes of an issuer, which appears twice in a QR code.
const ISSUER_BYTES_MAX: usize = 128;
/// Seconds of a time step.
const PERIODS_S: RangeInclusive<i64> = 1..=3600;
/// Bytes of a key.
const KEY_SIZES: RangeInclusive<i64> = 10..=128;
/// Pixels of the side of a QR code; 0 for none.
const QR_SIZES: RangeInclusive<i64> = 0..=1024;
/// Wrong codes before a lock; 0 for the default.
const ATTEMPTS: RangeInclusive<i64> = 0..=100;
/// Vault's other types of methods.
const OTHER_TYPES: [&str; 3] = ["duo", "okta", "pingid"];

const FIELDS: &[Field] = &[
    Field::text("algorithm"),
    Field::int("digits"),
    Field::text("issuer"),
    Field::int("key_size"),
    Field::int("max_validation_attempts").restricts(),
    Field::text("method_id"),
    Field::text("method_name"),
    Field::duration("period"),
    Field::int("qr_size"),
    Field::int("skew"),
    Field::bool("enable_self_enrollment").harmless("people can enrol unless a policy denies sys/mfa/enrol"),
];

/// The endpoints below `identity/`.
pub(crate) const ENDPOINTS: &[Endpoint] = &[
    Endpoint { name: "identity.mfa.method.list", pattern: "mfa/method/", ..LIST },
    Endpoint { name: "identity.mfa.totp.list", pattern: "mfa/method/totp/", ..LIST },
    Endpoint {
        name: "identity.mfa.totp.create",
        pattern: "mfa/method/totp",
        effect: Effect::Widens(Safeguard::Approval),
        ..WRITE
    },
    Endpoint { name: "identity.mfa.method.read", pattern: "mfa/method/*", ..READ },
    Endpoint { name: "identity.mfa.totp.read", pattern: "mfa/method/totp/*", ..READ },
    Endpoint { name: "identity.mfa.totp.write", effect: Effect::Widens(Safeguard::Approval), ..WRITE },
    Endpoint {
        name: "identity.mfa.totp.delete",
        effect: Effect::WidensAndDestroys(Safeguard::Approval),
        verbs: &[Operation::Delete],
        handler: Handler::Async(|context, id| Box::pin(delete(context, id))),
        ..WRITE
    },
    Endpoint {
        name: "identity.mfa.method.other",
        pattern: "mfa/method/**",
        verbs: &[Operation::Read, Operation::Update, Operation::Delete, Operation::List],
        handler: Handler::Sync(|_, path| check_type(path).and(Err(Refusal::UnsupportedPath))),
        ..READ
    },
];

const OBJECT: &str = "MFA method";
const READ: Endpoint = Endpoint { audit: AuditSpec::system(OBJECT), handler: Handler::Sync(read), ..Endpoint::READ };
const LIST: Endpoint = Endpoint { verbs: &[Operation::List], handler: Handler::Sync(list), ..READ };
const WRITE: Endpoint = Endpoint {
    fields: FIELDS,
    pattern: "mfa/method/totp/*",
    audit: AuditSpec::config(OBJECT),
    handler: Handler::Async(|context, id| Box::pin(write(context, id))),
    ..Endpoint::WRITE
};

/// Lists a page of `items`, with their `key_info`.
pub(super) fn list_response(context: &Context<'_>, mut items: Map<String, Value>) -> Result<ApiResponse, Refusal> {
    let mut names: Vec<String> = items.keys().cloned().collect();
    names.sort_unstable();
    let keys = listing::page(context, names)?;
    if keys.is_empty() {
        return Err(Refusal::Absent);
    }
    items.retain(|key, _| keys.contains(key));
    Ok(ApiResponse::data(&json!({ "key_info": items, "keys": keys })))
}

fn check_type(path: &str) -> Result<(), Refusal> {
    match path.split('/').next().filter(|kind| OTHER_TYPES.contains(kind)) {
        Some(kind) => Err(Refusal::malformed(format!("the MFA method type `{kind}` is not supported: use `totp`"))),
        None => Ok(()),
    }
}

fn list(context: &Context<'_>, _: &str) -> Result<ApiResponse, Refusal> {
    let methods = Config::load(context)?.methods;
    list_response(
        context,
        methods.iter().map(|method| (method.id.to_uuid(), describe(context.worker.app.tenant(), method))).collect(),
    )
}

fn read(context: &Context<'_>, id: &str) -> Result<ApiResponse, Refusal> {
    check_type(id)?;
    let config = Config::load(context)?;
    Ok(ApiResponse::data(&describe(context.worker.app.tenant(), at_path(&config, id).ok_or(Refusal::Absent)?)))
}

/// Finds a method by the one spelling of its id, so that a policy on the path holds.
fn at_path<'a>(config: &'a Config, id: &str) -> Option<&'a Method> {
    config.methods.iter().find(|method| method.id.to_uuid() == id)
}

fn describe(tenant: &Tenant, method: &Method) -> Value {
    json!({
        "algorithm": method.parameters.algorithm.name(),
        "digits": method.parameters.digits,
        "id": method.id.to_uuid(),
        "issuer": method.issuer,
        "key_size": method.key_size,
        "max_validation_attempts": method.max_validation_attempts,
        "name": method.name,
        "namespace_id": namespace::id(tenant),
        "namespace_path": namespace::path(tenant),
        "period": method.parameters.period,
        "qr_size": method.qr_size,
        "skew": method.parameters.skew,
        "type": "totp",
    })
}

/// Creates a method, or replaces the settings of the one with this id or name. As in Vault, a setting that is left out
/// gets its default.
async fn write(context: &Context<'_>, id: &str) -> Result<ApiResponse, Refusal> {
    let given = parse(context.params)?;
    let id = if id.is_empty() { context.params.text("method_id")? } else { id.into() };
    let decide = |draft: &mut Draft<'_>| {
        let mut config = Config::get(draft)?;
        let named = config.find(&given.name);
        let before = if id.is_empty() { named } else { Some(at_path(&config, &id).ok_or(Refusal::Absent)?) };
        if named.is_some_and(|named| Some(named) != before) {
            let name = &given.name;
            let text = format!("a login MFA method configuration with the method name {name} already exists");
            return Err(Refusal::malformed(text));
        }

        let name = match before {
            Some(before) if given.name.is_empty() => before.name.clone(),
            _ => given.name.clone(),
        };
        let method = Method {
            id: before.map_or_else(|| Id::random(draft.entropy()), |before| before.id),
            name,
            ..given.clone()
        };

        // The other settings do not affect existing keys, which have their own copy of the parameters.
        if let Some(before) = before
            && before.max_validation_attempts < method.max_validation_attempts
        {
            let change = Change::new(OBJECT, format!("allow more wrong codes for the MFA method {}", before.label()));
            let texts = |method| format!("{:#}\n", describe(context.worker.app.tenant(), method));
            changes::gate(draft, context.authorizer()?, &change.with_texts(texts(before), texts(&method)))?;
        }

        let id = method.id;
        context.name_object(&format!("identity/mfa/method/totp/{}", id.to_uuid()), &method.name);
        match config.methods.iter().position(|other| other.id == id) {
            Some(index) => config.methods[index] = method,
            None if config.methods.len() >= METHODS_MAX => {
                return Err(Refusal::malformed(format!("there are {METHODS_MAX} MFA methods: delete one first")));
            }
            None => config.methods.push(method),
        }

        config.put(draft)?;
        Ok(id)
    };

    let render = |written: Id| {
        Ok(if id.is_empty() {
            ApiResponse::data(&json!({ "method_id": written.to_uuid() }))
        } else {
            ApiResponse::no_content()
        })
    };
    context.write_with_response(decide, render).await
}

pub(super) fn parse(params: &Params<'_>) -> Result<Method, Refusal> {
    let default = Method::built_in(Id::ZERO);
    let name = params.text("method_name")?.into_owned();
    if !name.is_empty() && (!is_valid_name(&name) || Id::from_uuid(&name).is_some()) {
        return Err(Refusal::malformed("method_name has only letters, digits, `_`, `-` and `.`, and is not an id"));
    }

    let issuer = params.string("issuer")?.filter(|issuer| !issuer.is_empty());
    let issuer = issuer.ok_or(Refusal::malformed("issuer must be set"))?.into_owned();
    if issuer.len() > ISSUER_BYTES_MAX {
        return Err(Refusal::malformed(format!("issuer has at most {ISSUER_BYTES_MAX} bytes")));
    }

    let parameters = parameters(params)?;
    let attempts = within("max_validation_attempts", params.int("max_validation_attempts")?, &ATTEMPTS)?;
    Ok(Method {
        name,
        issuer,
        parameters,
        key_size: within("key_size", params.int("key_size")?, &KEY_SIZES)?.unwrap_or(default.key_size),
        qr_size: within("qr_size", params.int("qr_size")?, &QR_SIZES)?.unwrap_or(default.qr_size),
        max_validation_attempts: attempts.filter(|attempts| *attempts > 0).unwrap_or(default.max_validation_attempts),
        is_built_in: false,
        id: default.id,
    })
}

pub(super) fn parameters(params: &Params<'_>) -> Result<Parameters, Refusal> {
    let default = Method::built_in(Id::ZERO);
    let algorithm =
        params.string("algorithm")?.map_or(Some(default.parameters.algorithm), |name| Algorithm::named(&name));

    Ok(Parameters {
        algorithm: algorithm.ok_or(Refusal::malformed("unrecognized algorithm: use SHA1, SHA256 or SHA512"))?,
        digits: match params.int("digits")? {
            None | Some(6) => 6,
            Some(8) => 8,
            Some(_) => return Err(Refusal::malformed("digits can only be 6 or 8")),
        },
        period: within("period", params.duration("period")?, &PERIODS_S)?.unwrap_or(default.parameters.period),
        skew: within("skew", params.int("skew")?, &(0..=1))?.unwrap_or(default.parameters.skew),
    })
}

fn within<T: TryFrom<i64>>(name: &str, given: Option<i64>, range: &RangeInclusive<i64>) -> Result<Option<T>, Refusal> {
    let outside = || Refusal::malformed(format!("{name} must be from {} to {}", range.start(), range.end()));
    let Some(value) = given else { return Ok(None) };
    if !range.contains(&value) {
        return Err(outside());
    }
    T::try_from(value).map(Some).map_err(|_| outside())
}

/// Deletes a method. Its keys no longer count, and leave the row of each entity when that is next written.
async fn delete(context: &Context<'_>, id: &str) -> Result<ApiResponse, Refusal> {
    let decide = |draft: &mut Draft<'_>| {
        let mut config = Config::get(draft)?;
        let Some(before) = at_path(&config, id) else { return Ok(()) };
        let id = before.id;
        if let Some((name, _)) = config.enforcements.iter().find(|(_, enforcement)| enforcement.methods.contains(&id)) {
            return Err(Refusal::malformed(format!("methodID is still used by the login enforcement {name:?}")));
        }

        let summary = format!("delete the MFA method {}, and everybody's keys of it", before.label());
        let text = format!("{:#}\n", describe(context.worker.app.tenant(), before));
        changes::gate(draft, context.authorizer()?, &Change::new(OBJECT, summary).with_texts(text, ""))?;

        config.methods.retain(|method| method.id != id);
        config.put(draft)
    };
    context.write_no_content(decide).await
}
