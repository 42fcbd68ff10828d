//! Reads, changes and deletes issuers, and chooses the default one.

use keyward_api::outcome::{Finding, HarmKind};
use keyward_approvals::changes::{self, Change};
use keyward_core::error::Refusal;
use keyward_core::pipeline::context::Context;
use keyward_core::pipeline::listing;
use keyward_core::pipeline::login::is_valid_name;
use keyward_model::Id;
use keyward_policy::Operation;
use keyward_state::Draft;
use keyward_wire::fields::{Field, Params};
use keyward_wire::response::{ApiResponse, ResponseBody};
use serde_json::{Map, Value, json};

use crate::authority::{Authority, DEFAULT, Issuer};
use crate::issuance::request;
use crate::issuance::response::respond;
use crate::renewal::Renewal;
use crate::role::{ROLES, Role};
use crate::x509::{Algorithm, colon_hex, usage};
use crate::{failure, keys, urls};

/// The object in audit records and requests for approval.
pub(crate) const OBJECT: &str = "pki issuer";

const DER_TYPE: &str = "application/pkix-cert";
const PEM_TYPE: &str = "application/pem-certificate-chain";
const USAGES: [&str; 4] = ["crl-signing", "issuing-certificates", "ocsp-signing", "read-only"];
const TEMPLATING: &str = "enable_aia_url_templating";
const FOLLOWS: &str = "default_follows_latest_issuer";
const AUTO_RENEW: &str = "auto_renew";
pub(crate) const DEFAULT_FIELDS: &[Field] = &[Field::text(DEFAULT), Field::bool(FOLLOWS), Field::bool(AUTO_RENEW)];
pub(crate) const FIELDS: &[Field] = &[
    Field::captured("issuer_ref"),
    Field::text("issuer_name"),
    Field::texts("manual_chain"),
    Field::text("leaf_not_after_behavior"),
    Field::texts("usage").restricts(),
    Field::text("revocation_signature_algorithm"),
    Field::bool(TEMPLATING),
    Field::group(urls::FIELDS),
];

/// Serves the default issuer's certificate or chain, in the form that the path names.
pub(crate) fn publish_default(context: &Context<'_>, _: &str) -> Result<ApiResponse, Refusal> {
    let authority = Authority::of(context)?;
    let path = context.relative_path();
    let issuer = match authority.issuer(DEFAULT) {
        Ok(issuer) => issuer,
        Err(why) if matches!(path, "cert/ca" | "cert/ca_chain") => return Err(Refusal::malformed(why)),
        Err(_) => return Ok(ApiResponse::no_content()),
    };

    let certificate = &issuer.certificate;
    let chain = || chain_of(&authority, issuer).concat().trim_end().to_owned();
    let mut data = match path {
        "ca" | "cert/ca/raw" => return Ok(raw(DER_TYPE, &certificate.der)),
        "ca/pem" | "cert/ca/raw/pem" => return Ok(raw(PEM_TYPE, certificate.pem.as_bytes())),
        "ca_chain" => return Ok(raw(DER_TYPE, chain().as_bytes())),
        "cert/ca_chain" => json!({ "certificate": chain(), "ca_chain": chain() }),
        _ => json!({ "certificate": certificate.pem }),
    };
    data["authority_key_id"] = colon_hex(&certificate.authority_key_id).into();
    data["revocation_time"] = 0.into();
    data["revocation_time_rfc3339"] = "".into();
    Ok(ApiResponse::data(&data))
}

/// Serves an issuer's certificate, in the form that the path names.
pub(crate) fn publish(context: &Context<'_>, reference: &str) -> Result<ApiResponse, Refusal> {
    let authority = Authority::of(context)?;
    let issuer = authority.issuer(reference).map_err(failure)?;
    Ok(match context.relative_path().rsplit('/').next() {
        Some("der") => raw(DER_TYPE, &issuer.certificate.der),
        Some("pem") => raw(PEM_TYPE, pem_of(issuer).as_bytes()),
        _ => ApiResponse::data(&public_part(&authority, issuer)),
    })
}

pub(crate) fn list(context: &Context<'_>, _: &str) -> Result<ApiResponse, Refusal> {
    let authority = Authority::of(context)?;
    let info = |issuer: &Issuer| {
        json!({
            "issuer_name": issuer.name, "is_default": authority.config.default_issuer == Some(issuer.id),
            "key_id": uuid(issuer.key), "serial_number": colon_hex(&issuer.certificate.serial),
        })
    };
    list_response(context, &authority.issuers.iter().map(|issuer| (issuer.id.to_uuid(), info(issuer))).collect())
}

pub(crate) fn read(context: &Context<'_>, reference: &str) -> Result<ApiResponse, Refusal> {
    let authority = Authority::of(context)?;
    Ok(ApiResponse::data(&describe(&authority, authority.issuer(reference).map_err(failure)?)))
}

/// A patch keeps the settings that it leaves out, and a write resets them.
pub(crate) async fn write(context: &Context<'_>, reference: &str) -> Result<ApiResponse, Refusal> {
    request::check_size(context)?;
    let mut warnings = Vec::new();

    let mut id = Id::ZERO;
    let mut old_name = String::new();
    let change = |_: &mut Draft<'_>, authority: &mut Authority| -> Result<(), Refusal> {
        let mut issuer = authority.issuer(reference).map_err(failure)?.clone();
        id = issuer.id;
        old_name = issuer.name.clone();
        if context.request.operation != Operation::Patch {
            // Resetting the settings must not undo a revocation.
            let revoked = issuer.revoked;
            issuer = Issuer::new(id, "", issuer.certificate);
            issuer.revoked = revoked;
            issuer.issues_certificates = revoked.is_none();
        }
        apply(context.params, authority, &mut issuer)?;
        authority.issuers.iter_mut().filter(|old| old.id == id).for_each(|old| old.clone_from(&issuer));
        Ok(())
    };
    let authority = Authority::write(context, change).await?;
    let issuer = authority.issuer(&id.to_uuid()).map_err(failure)?;
    if issuer.name != old_name {
        warnings.extend(orphaned_roles(context, &[old_name])?);
    }

    warnings.extend(urls::template_warning(&issuer.urls, &authority.config));
    Ok(respond(&describe(&authority, issuer), warnings))
}

pub(crate) async fn delete(context: &Context<'_>, reference: &str) -> Result<ApiResponse, Refusal> {
    let mount = context.mount()?;
    if context.request.is_guarded() {
        ensure_unused(context, Some(reference))?;
    }

    let mut names = Vec::new();
    let change = |draft: &mut Draft<'_>, authority: &mut Authority| -> Result<(), Refusal> {
        let Ok(issuer) = authority.issuer(reference) else { return Ok(()) };
        let id = issuer.id;
        let summary = format!("delete the issuer {}issuer/{} {}", mount.path, id.to_uuid(), issuer.name);
        changes::gate(draft, context.authorizer()?, &Change::new(OBJECT, summary.trim_end()))?;
        names = references(authority, issuer);
        authority.issuers.retain(|issuer| issuer.id != id);
        authority.issuers.iter_mut().for_each(|issuer| issuer.manual_chain.retain(|member| *member != id));
        Ok(())
    };
    Authority::write(context, change).await?;

    let mut warnings = orphaned_roles(context, &names)?;
    if names.iter().any(|name| name == DEFAULT) {
        warnings.insert(0, "The deleted issuer was the default issuer: set another with config/issuers.".into());
    }
    Ok(if warnings.is_empty() { ApiResponse::ok_empty() } else { ApiResponse::with_warnings(warnings) })
}

/// Deletes all issuers and keys.
pub(crate) async fn delete_all(context: &Context<'_>) -> Result<ApiResponse, Refusal> {
    if !context.permit.sudo() {
        return Err(Refusal::Denied);
    }
    if context.request.is_guarded() {
        ensure_unused(context, None)?;
    }

    let mount = context.mount()?;
    let change = |draft: &mut Draft<'_>, authority: &mut Authority| {
        let ids = authority.keys.drain(..).map(|key| key.id).chain(authority.issuers.drain(..).map(|it| it.id));
        let ids: Vec<u8> = ids.flat_map(|id| id.0).collect();
        let change = Change::new(keys::OBJECT, format!("destroy all keys and issuers of {}", mount.path));
        if ids.is_empty() { Ok(()) } else { changes::gate(draft, context.authorizer()?, &change.bound_to(&ids)) }
    };
    Authority::write(context, change).await?;

    let warning = "DELETE /root deletes all keys and issuers; key/:key_ref and issuer/:issuer_ref delete single ones.";
    Ok(ApiResponse::with_warnings(vec![warning.into()]))
}

pub(crate) fn read_default(context: &Context<'_>, _: &str) -> Result<ApiResponse, Refusal> {
    let authority = Authority::of(context)?;
    Ok(ApiResponse::data(&describe_default(&authority)))
}

/// `fallback` is the issuer if the request names none.
pub(crate) async fn set_default(context: &Context<'_>, fallback: &str) -> Result<ApiResponse, Refusal> {
    request::check_size(context)?;
    let mut warnings = Vec::new();
    let reference = context.params.string(DEFAULT)?.unwrap_or(fallback.into());
    if matches!(&*reference, "" | DEFAULT) {
        return Err(Refusal::malformed("Invalid issuer specification; must be non-empty and can't be 'default'."));
    }

    let change = |_: &mut Draft<'_>, authority: &mut Authority| -> Result<(), Refusal> {
        let missing = |why| Refusal::malformed(format!("Error resolving issuer reference: {why}"));
        authority.config.default_issuer = Some(authority.issuer(&reference).map_err(missing)?.id);
        let follows = &mut authority.config.default_follows_latest_issuer;
        *follows = context.params.bool(FOLLOWS)?.unwrap_or(*follows);

        if let Some(renews) = context.params.bool(AUTO_RENEW)? {
            authority.config.auto_renew = Some(renews);
            if renews && Renewal::of(authority).is_none() {
                let text = "auto_renew needs a default intermediate whose parent can issue in the same mount";
                return Err(Refusal::malformed(text));
            }
        }

        Ok(())
    };
    let authority = Authority::write(context, change).await?;
    if authority.issuer(DEFAULT).is_ok_and(|issuer| issuer.key.is_none()) {
        warnings.push("The default issuer has no key, so it signs no certificate and no CRL: import its key.".into());
    }
    Ok(respond(&describe_default(&authority), warnings))
}

pub(crate) fn describe(authority: &Authority, issuer: &Issuer) -> Value {
    let mut data = public_part(authority, issuer);
    urls::describe(&issuer.urls, TEMPLATING, &mut data);
    data["key_id"] = uuid(issuer.key).into();
    data["manual_chain"] = uuids(&issuer.manual_chain);
    data["leaf_not_after_behavior"] = issuer.leaf_not_after_behavior.as_str().into();
    data["usage"] = usage_of(issuer).into();
    data["revocation_signature_algorithm"] = issuer.revocation_signature_algorithm.as_str().into();
    data["revoked"] = issuer.revoked.is_some().into();

    if let Some(revoked) = issuer.revoked {
        data["revocation_time"] = revoked.seconds().into();
        data["revocation_time_rfc3339"] = revoked.rfc3339().into();
    }

    data
}

pub(crate) fn usage_of(issuer: &Issuer) -> String {
    let all = USAGES.into_iter().zip([issuer.signs_crls, issuer.issues_certificates, issuer.signs_ocsp, true]);
    all.filter(|(_, has)| *has).map(|(name, _)| name).collect::<Vec<_>>().join(",")
}

pub(crate) fn check_name(authority: &Authority, id: Id, name: &str) -> Result<(), Refusal> {
    check_any_name("issuer", name, authority.issuer(name).is_ok_and(|other| other.id != id))
}

/// Checks the name of a key or an issuer, which may be empty.
pub(crate) fn check_any_name(noun: &str, name: &str, is_taken: bool) -> Result<(), Refusal> {
    if name.eq_ignore_ascii_case(DEFAULT) {
        Err(Refusal::malformed(format!("reserved keyword 'default' can not be used as {noun} name")))
    } else if !name.is_empty() && !is_valid_name(name) {
        Err(Refusal::malformed(format!("{noun} name contained invalid characters")))
    } else if is_taken {
        Err(Refusal::malformed(format!("{noun} name already in use")))
    } else {
        Ok(())
    }
}

pub(crate) fn list_response(context: &Context<'_>, info: &Map<String, Value>) -> Result<ApiResponse, Refusal> {
    let mut ids: Vec<String> = info.keys().cloned().collect();
    ids.sort_unstable();
    listing::with_info(context, ids, |id| Ok(info[id].clone()))
}

pub(crate) fn uuid(id: Option<Id>) -> String {
    id.map(Id::to_uuid).unwrap_or_default()
}

/// Vault writes an empty list of ids as null.
pub(crate) fn uuids(ids: &[Id]) -> Value {
    if ids.is_empty() { Value::Null } else { ids.iter().map(|id| id.to_uuid()).collect() }
}

fn apply(params: &Params<'_>, authority: &Authority, issuer: &mut Issuer) -> Result<(), Refusal> {
    if let Some(name) = params.string("issuer_name")? {
        check_name(authority, issuer.id, name.trim())?;
        issuer.name = name.trim().to_owned();
    }

    if let Some(behavior) = params.string("leaf_not_after_behavior")? {
        if !matches!(&*behavior, "err" | "truncate" | "permit" | "always_enforce_err") {
            return Err(Refusal::malformed(
                "Unknown value for field `leaf_not_after_behavior`. Possible values are `always_enforce_err`, `err`, \
                 `truncate`, and `permit`.",
            ));
        }
        issuer.leaf_not_after_behavior = behavior.into_owned();
    }

    if let Some(usages) = params.strings("usage")? {
        set_usages(issuer, &usages).map_err(Refusal::malformed)?;
    }

    if let Some(name) = params.string("revocation_signature_algorithm")? {
        issuer.revocation_signature_algorithm = match Algorithm::named(&name) {
            Some(known) if issuer.certificate.public_key.kind.is_some_and(|kind| kind.can_sign(known)) => known.name(),
            Some(_) => return Err(failure(format!("unable to use the key of this issuer to sign with {name}"))),
            None if name.is_empty() => String::new(),
            None => return Err(Refusal::malformed(format!("Unknown signature algorithm value: {name}"))),
        };
    }

    if let Some(references) = params.strings("manual_chain")? {
        issuer.manual_chain.clear();
        for reference in references {
            let id = if reference == "self" { issuer.id } else { authority.issuer(&reference).map_err(failure)?.id };
            if issuer.manual_chain.is_empty() && id != issuer.id {
                let text = format!("expected first cert in chain to be a self-reference, but was: {reference}");
                return Err(Refusal::malformed(text));
            }
            if !issuer.manual_chain.contains(&id) {
                issuer.manual_chain.push(id);
            }
        }
    }

    urls::apply(params, TEMPLATING, &mut issuer.urls)
}

fn set_usages(issuer: &mut Issuer, usages: &[String]) -> Result<(), String> {
    if usages.iter().any(|usage| !USAGES.contains(&usage.as_str())) {
        let given = usages.join(" ");
        let valid = USAGES.join(",");
        return Err(format!("Unable to parse specified usages: [{given}] - valid values are {valid}"));
    }

    [issuer.signs_crls, issuer.issues_certificates, issuer.signs_ocsp, _] =
        USAGES.map(|name| usages.iter().any(|usage| usage == name));
    if issuer.issues_certificates && issuer.revoked.is_some() {
        return Err("this issuer was revoked, so it cannot issue certificates again: create a new one".to_owned());
    }
    if issuer.signs_crls && issuer.certificate.key_usage & usage::CRL_SIGN == 0 {
        return Err("this issuer's certificate lacks the key usage CRLSign, so it cannot sign CRLs".to_owned());
    }
    Ok(())
}

/// Warns of the roles that use a reference which no longer exists.
fn orphaned_roles(context: &Context<'_>, references: &[String]) -> Result<Vec<String>, Refusal> {
    /// More roles are not read for a warning.
    const ROLES_MAX: usize = 1000;
    let mount = context.mount()?.id;
    let mut used = Vec::new();
    for name in ROLES.names(context.worker, mount)?.iter().take(ROLES_MAX) {
        used.extend(Role::find(context.worker, mount, name)?.map(|role| role.issuer_ref.clone()));
    }
    let counts = references.iter().map(|reference| (used.iter().filter(|it| *it == reference).count(), reference));
    Ok(counts.filter(|(count, _)| *count > 0).map(|(count, name)| format!("{count} roles reference {name}")).collect())
}

/// The names by which a role can choose an issuer.
fn references(authority: &Authority, issuer: &Issuer) -> Vec<String> {
    let default = (authority.config.default_issuer == Some(issuer.id)).then(|| DEFAULT.to_owned());
    [issuer.id.to_uuid(), issuer.name.clone()].into_iter().chain(default).collect()
}

/// Refuses to delete an issuer, or without a reference all, while roles issue with it.
fn ensure_unused(context: &Context<'_>, reference: Option<&str>) -> Result<(), Refusal> {
    let authority = Authority::of(context)?;
    let is_meant =
        |issuer: &&Issuer| reference.is_none_or(|it| authority.issuer(it).is_ok_and(|it| it.id == issuer.id));
    let names: Vec<_> = authority.issuers.iter().filter(is_meant).flat_map(|it| references(&authority, it)).collect();
    let users = orphaned_roles(context, &names)?;
    if users.is_empty() {
        return Ok(());
    }
    let finding = Finding::new(HarmKind::Breaks, format!("{}, and could issue no more certificates", users.join(", ")))
        .remedy("give them another issuer first, as `keyward pki rotate` does");
    Refusal::unless_accepted(&context.request.accepted(), vec![finding])
}

fn public_part(authority: &Authority, issuer: &Issuer) -> Value {
    json!({
        "issuer_id": issuer.id.to_uuid(), "issuer_name": issuer.name,
        "certificate": pem_of(issuer), "ca_chain": chain_of(authority, issuer),
    })
}

fn describe_default(authority: &Authority) -> Value {
    let config = &authority.config;
    let mut data = json!({ DEFAULT: uuid(config.default_issuer), FOLLOWS: config.default_follows_latest_issuer });
    let renews = Renewal::of(authority).is_some();
    if renews || config.auto_renew.is_some() {
        data[AUTO_RENEW] = renews.into();
    }
    data
}

fn chain_of(authority: &Authority, issuer: &Issuer) -> Vec<String> {
    authority.chain(issuer).into_iter().map(pem_of).collect()
}

fn pem_of(issuer: &Issuer) -> String {
    format!("{}\n", issuer.certificate.pem)
}

fn raw(media_type: &'static str, body: &[u8]) -> ApiResponse {
    ApiResponse::new(200, ResponseBody::Text(media_type, body.to_vec()))
}
