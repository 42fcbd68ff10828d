//! `issue`, `sign` and `sign-verbatim`.

use std::sync::Arc;

use keyward_api::error::Code;
use keyward_core::error::Refusal;
use keyward_core::pipeline::certificates::Requester;
use keyward_core::pipeline::context::Context;
use keyward_model::event::LeaseDetails;
use keyward_wire::fields::{Field, Params};
use keyward_wire::response::ApiResponse;

use crate::authority::{Authority, DEFAULT};
use crate::issuance::request;
use crate::issuance::response::{Format, respond};
use crate::issuance::{Signer, Unsigned, extensions};
use crate::resources::require_acl;
use crate::role::Role;
use crate::x509::{Csr, KeyKind, colon_hex, der, format_time, oid};
use crate::{certificates, logins, offload};

pub(crate) const FIELDS: &[Field] = &[
    Field::group(request::FIELDS),
    Field::captured("role"),
    Field::text("issuer_ref"),
    Field::texts("user_ids"),
    Field::bool("remove_roots_from_chain"),
    Field::text("cert_metadata").refused("leave it out"),
];
pub(crate) const SIGN_FIELDS: &[Field] = &[Field::group(FIELDS), Field::text("csr")];
pub(crate) const VERBATIM_FIELDS: &[Field] = &[Field::group(SIGN_FIELDS), Field::group(ROLE_FIELDS)];

/// Besides `csr`, these are settings of a role.
/// The settings of a role that a verbatim request chooses.
const ROLE_FIELDS: &[Field] = &[
    Field::texts("key_usage"),
    Field::texts("ext_key_usage"),
    Field::texts("ext_key_usage_oids"),
    Field::int("signature_bits"),
    Field::bool("use_pss"),
];

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Mode {
    Issue,
    Sign,
    Verbatim,
}

/// Only [`Mode::Verbatim`] works with an empty `role_name`.
pub(crate) async fn create(context: &Context<'_>, mode: Mode, role_name: &str) -> Result<ApiResponse, Refusal> {
    let worker = context.worker;
    let params = context.params;
    let issuer = context.relative_path().strip_prefix("issuer/").and_then(|rest| rest.split('/').next());
    if mode == Mode::Verbatim || issuer.is_some() {
        require_acl(context)?;
    }
    request::check_size(context)?;

    let mut warnings = Vec::new();
    let role = find_role(context, mode, role_name)?;
    let format = Format::of(params)?;
    let authority = Authority::of(context)?;
    let in_body = params.text("issuer_ref")?;
    let chosen = issuer.unwrap_or(if role_name.is_empty() { &*in_body } else { role.issuer_ref.as_str() });
    let signer =
        Signer::new(worker, context.mount()?.id, &authority, if chosen.is_empty() { DEFAULT } else { chosen })?;
    if !matches!(&*in_body, "" | DEFAULT) && !authority.issuer(&in_body).is_ok_and(|it| it.id == signer.issuer.id) {
        warnings.push("issuer_ref is ignored: the role or the path chooses the issuer".into());
    }

    let csr = if mode == Mode::Issue { None } else { Some(request::csr(params, &role)?) };
    let kind = match &csr {
        Some(csr) => csr.kind,
        None if role.key_type == "any" => {
            return Err(Refusal::malformed("role key type \"any\" not allowed for issuing certificates, only signing"));
        }
        None => KeyKind::new(&role.key_type, role.key_bits).map_err(Refusal::malformed)?,
    };

    let names = request::names(params, &role, csr.as_ref())?;
    // Roles without this setting may issue a nameless certificate, as in Vault.
    if role.allow_any_csr_key && names.texts().is_empty() {
        return Err(Refusal::malformed("the common_name field is required unless there is an alternative name"));
    }
    let (now, end) = request::period(context, &role, &mut warnings)?;
    let has_templates = role.allowed_domains_template || role.allowed_uri_sans_template;
    let identity = if has_templates { worker.identity(context.session()?)? } else { None };
    // A refused name is the more useful error.
    let limited = signer.limit_end(end, false);
    let caller = identity.as_ref().map(|identity| &identity.subject);
    let mut unsigned = Unsigned::new(&role, caller, names, now, *limited.as_ref().unwrap_or(&end))?;
    limited?;
    if let Some(csr) = &csr {
        apply_csr(params, mode, &role, csr, &mut unsigned, &mut warnings)?;
    }
    unsigned.extensions.add_purposes(&role, kind).map_err(Refusal::malformed)?;

    let mut key = None;
    let public = match &csr {
        Some(csr) => &csr.public_key,
        None => key.insert(offload::generate(worker, kind).await?).public(),
    };
    let new = signer.sign(worker, unsigned, public, csr.as_ref()).await?;
    Box::pin(logins::gate(context, &new.der, csr.as_ref().map(|csr| &csr.public_key), end - now)).await?;

    let own_end = new.not_after.min(signer.issuer.certificate.not_after);
    if let Some(end) = signer.chain.validity.end().filter(|end| *end < own_end) {
        warnings
            .push(format!("the certificate stops working at {}, when an issuer in its chain ends", format_time(end)));
    }

    // This is no refusal, because clients that trust a lower issuer accept the certificate.
    let unusable = signer.chain.path.iter().filter(|link| !link.certificate.may_sign_certificates());
    warnings.extend(unusable.map(|link| crate::bundle::missing_key_usage(&link.certificate)));

    let mut data = format.describe(&new, &signer, params.flag("remove_roots_from_chain")?);
    data["authority_key_id"] = colon_hex(&signer.issuer.certificate.key_id).into();
    if let Some(key) = &key {
        format.add_key(&mut data, "certificate", key)?;
    }

    let response = respond(&data, warnings);
    if role.no_store {
        // Only the audit record tells an incident how long the certificate works.
        let ttl_s = u64::try_from(new.not_after.saturating_sub(now)).unwrap_or_default();
        let life = LeaseDetails { id: "".into(), ttl_s, renewable: false };
        context.update_audit(|audit| audit.details.get_or_insert_default().lease = Some(life));
        return Ok(response);
    }

    let requester = Requester::of(context)?;
    let stored = new.to_store(Some(role_name).filter(|name| !name.is_empty()), &requester);

    Ok(match certificates::commit(context, &stored, role.generate_lease).await? {
        Some(lease) => lease.add_to(response),
        None => response,
    })
}

fn find_role(context: &Context<'_>, mode: Mode, name: &str) -> Result<Arc<Role>, Refusal> {
    let found =
        if name.is_empty() { Some(Arc::default()) } else { Role::find(context.worker, context.mount()?.id, name)? };
    let stored: Arc<Role> =
        found.ok_or_else(|| Refusal::malformed_as(Code::UNKNOWN_ROLE, format!("unknown role: {name}")))?;
    if mode != Mode::Verbatim {
        return Ok(stored);
    }

    let mut role = Role {
        ttl: stored.ttl,
        max_ttl: stored.max_ttl,
        not_after_bound: stored.not_after_bound.clone(),
        not_before_duration: stored.not_before_duration,
        generate_lease: stored.generate_lease,
        no_store: stored.no_store,
        issuer_ref: stored.issuer_ref.clone(),
        ..Role::unlimited()
    };
    role.apply_only(context.params, &|name| Field::named(ROLE_FIELDS, name).is_some())?;
    Ok(Arc::new(role))
}

/// Copies a verbatim request, and warns of the parts that have no effect.
fn apply_csr(
    params: &Params<'_>,
    mode: Mode,
    role: &Role,
    csr: &Csr,
    unsigned: &mut Unsigned,
    warnings: &mut Vec<String>,
) -> Result<(), Refusal> {
    let overridden = [
        ("common_name", "use_csr_common_name", role.use_csr_common_name),
        ("alt_names", "use_csr_sans", role.use_csr_sans),
    ];
    for (field, setting, is_set) in overridden {
        if is_set && !params.text(field)?.is_empty() {
            warnings.push(format!("the {field} field was provided but the role is set with {setting:?} set to true"));
        }
    }

    let basic = csr.extensions.iter().find(|extension| extension.id == oid::BASIC_CONSTRAINTS);
    if mode == Mode::Verbatim {
        if csr.is_ca {
            return Err(Refusal::malformed(
                "refusing to accept CSR with Basic Constraints extension setting isCA=true",
            ));
        }
        unsigned.take_verbatim(csr);
        if let Some(basic) = basic {
            unsigned.extensions.add(oid::BASIC_CONSTRAINTS, basic.is_critical, der::sequence(&[]));
        }
        warnings.extend(extensions::unknown_usages(role));
    } else if basic.is_some() {
        warnings.push("specified CSR contained a Basic Constraints extension that was ignored during issuance".into());
    }

    Ok(())
}
