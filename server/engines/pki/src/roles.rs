//! Reads, writes and deletes roles.

use ipnet::IpNet;
use keyward_core::error::Refusal;
use keyward_core::pipeline::context::Context;
use keyward_core::pipeline::login::is_valid_name;
use keyward_core::runtime::events::change::Kind;
use keyward_core::runtime::events::mark_resource;
use keyward_policy::Operation;
use keyward_state::Draft;
use keyward_wire::fields::Params;
use keyward_wire::response::ApiResponse;
use serde_json::{Value, json};

use crate::authority::{Authority, DEFAULT};
use crate::failure;
use crate::issuance::extensions::{self, Policy};
use crate::issuance::response::respond;
use crate::issuance::{limits, request};
use crate::role::{ROLES, Role};
use crate::x509::{KeyKind, parse_time};

pub(crate) fn read(context: &Context<'_>, name: &str) -> Result<ApiResponse, Refusal> {
    let role = Role::find(context.worker, context.mount()?.id, name)?.ok_or(Refusal::Absent)?;
    Ok(ApiResponse::data(&describe(&role)))
}

/// A patch keeps the settings that it leaves out, and a write resets them, except as [`narrow_defaults`] says.
pub(crate) async fn write(context: &Context<'_>, name: &str) -> Result<ApiResponse, Refusal> {
    if !is_valid_name(name) {
        return Err(Refusal::UnsupportedPath);
    }

    let mount = context.mount()?.id;
    request::check_size(context)?;

    let authority = Authority::find(context.worker, mount)?;
    let decide = |draft: &mut Draft<'_>| -> Result<(Role, Vec<String>), Refusal> {
        let mut role = match context.request.operation {
            Operation::Patch => {
                ROLES.get(draft, mount, name)?.ok_or(Refusal::malformed("Unable to fetch role entry to patch"))?
            }
            _ => Role::default(),
        };
        let mut warnings = Vec::new();
        apply(context.params, &authority, &mut role, &mut warnings)?;
        if context.request.operation != Operation::Patch && context.request.is_from_keyward() {
            narrow_defaults(context.params, ROLES.get(draft, mount, name)?.as_ref(), &mut role)?;
        }

        ROLES.put(draft, mount, name, &role)?;
        mark_resource(draft, mount, name, Kind::VersionCreated)?;
        Ok((role, warnings))
    };
    context.write_with_response(decide, |(role, warnings)| Ok(respond(&describe(&role), warnings))).await
}

pub(crate) async fn delete(context: &Context<'_>, name: &str) -> Result<ApiResponse, Refusal> {
    let mount = context.mount()?.id;
    let decide = |draft: &mut Draft<'_>| {
        if !ROLES.exists(draft, mount, name)? {
            return Ok(());
        }
        mark_resource(draft, mount, name, Kind::SecretDestroyed)?;
        ROLES.remove(draft, mount, name)
    };
    context.write_no_content(decide).await
}

fn apply(
    params: &Params<'_>,
    authority: &Authority,
    role: &mut Role,
    warnings: &mut Vec<String>,
) -> Result<(), Refusal> {
    role.apply(params)?;

    // Policies with qualifiers come as one text with a JSON list, which must not be split at its commas.
    if let Ok(Some(text)) = params.string("policy_identifiers")
        && let Ok(policies) = serde_json::from_str::<Vec<Policy>>(&text)
    {
        role.policy_identifiers = policies.iter().filter_map(|policy| serde_json::to_string(policy).ok()).collect();
    }

    for policy in role.policy_identifiers.iter().filter(|policy| !policy.is_empty()) {
        extensions::policy(policy).map_err(failure)?;
    }

    normalize(role).map_err(Refusal::malformed)?;
    if role.no_store && std::mem::take(&mut role.generate_lease) {
        let text = "mutually exclusive values no_store=true and generate_lease=true were both specified; \
                    no_store=true takes priority";
        warnings.push(text.to_owned());
    }

    let signs_with = match authority.issuer(&role.issuer_ref) {
        Ok(issuer) => issuer.certificate.public_key.kind.map_or("", KeyKind::name),
        Err(why) => {
            warnings.push(format!("Issuing Certificate was set to {}, which cannot issue yet: {why}", role.issuer_ref));
            role.key_type.as_str()
        }
    };
    match role.signature_bits {
        _ if signs_with != "rsa" => {}
        0 => role.signature_bits = 256,
        256 | 384 | 512 => {}
        bits => return Err(Refusal::malformed(format!("unsupported hash signature algorithm: {bits}"))),
    }

    warnings.extend(extensions::unknown_usages(role));
    let mut templates: Vec<&String> = Vec::new();
    if role.allowed_domains_template {
        templates.extend(&role.allowed_domains);
    }
    if role.allowed_uri_sans_template {
        templates.extend(&role.allowed_uri_sans);
    }
    warnings.extend(templates.into_iter().filter_map(|pattern| keyward_policy::template::warning(pattern)));
    Ok(())
}

/// Replaces Vault's defaults, which allow `localhost` and wildcards, for Keyward's own clients. A role allows them only
/// if its names ask for them, or if the `stored` role did: a repeated write must not stop the renewal of a certificate.
fn narrow_defaults(params: &Params<'_>, stored: Option<&Role>, role: &mut Role) -> Result<(), Refusal> {
    if params.bool("allow_localhost")?.is_none() {
        let is_named = role.allowed_domains.iter().any(|domain| domain.eq_ignore_ascii_case("localhost"));
        role.allow_localhost = is_named || stored.is_some_and(|stored| stored.allow_localhost);
    }

    if params.bool("allow_wildcard_certificates")?.is_none() {
        let is_named = role.allow_bare_domains && role.allowed_domains.iter().any(|domain| domain.starts_with("*."));
        role.allow_wildcard_certificates =
            is_named || role.allow_any_name || stored.is_some_and(|stored| stored.allow_wildcard_certificates);
    }
    Ok(())
}

/// Checks a role, and fills in the defaults that depend on other settings.
fn normalize(role: &mut Role) -> Result<(), String> {
    if role.max_ttl > 0 && role.ttl > role.max_ttl {
        return Err(r#""ttl" value must be less than "max_ttl" value"#.to_owned());
    }

    if !matches!(role.key_type.as_str(), "any" | "ed25519") {
        let key_type = &role.key_type;
        let bits = role.key_bits;
        let invalid = |why| format!("error setting keyBits {bits} on role for keyType {key_type}: {why}");
        role.key_bits = KeyKind::new(key_type, bits).map_err(invalid)?.bits();
    }

    if role.issuer_ref.is_empty() {
        role.issuer_ref = DEFAULT.to_owned();
    }

    if !matches!(role.serial_number_source.as_str(), "" | "json" | "json-csr") {
        return Err(format!("unknown serial_number_source {}", role.serial_number_source));
    }

    extensions::extended_usages(role)?;
    if role.allowed_other_sans != ["*"] {
        for other in &role.allowed_other_sans {
            limits::parse_other(other).map_err(|why| format!("error parsing allowed_other_sans: {why}"))?;
        }
    }

    if let Some(network) = role.allowed_ip_sans_cidr.iter().find(|network| network.parse::<IpNet>().is_err()) {
        return Err(format!("error parsing allowed_ip_sans_cidr: {network:?} is not a network"));
    }

    if !role.not_after.is_empty() {
        parse_time(&role.not_after)?;
    }
    if !matches!(role.not_after_bound.as_str(), "" | "permit" | "forbid" | "ttl-limited") {
        parse_time(&role.not_after_bound)?;
    }
    normalize_validations(&mut role.cn_validations).map_err(|why| format!("cn_validations value incorrect: {why}"))
}

fn normalize_validations(all: &mut Vec<String>) -> Result<(), String> {
    if all.is_empty() {
        *all = Role::default().cn_validations;
    }

    all.iter_mut().for_each(|name| name.make_ascii_lowercase());
    for (index, name) in all.iter().enumerate() {
        match name.as_str() {
            _ if all[..index].contains(name) => return Err(format!("`{name}` specified multiple times")),
            "disabled" if all.len() > 1 => {
                return Err("cannot specify `disabled` along with `email` or `hostname`".to_owned());
            }
            "disabled" | "email" | "hostname" => {}
            _ => return Err(format!("unknown type: `{name}`")),
        }
    }

    Ok(())
}

fn describe(role: &Role) -> Value {
    let mut data = json!(role);
    data["allow_token_displayname"] = false.into();
    // OpenBao's limits appear only where they are used.
    if let Value::Object(members) = &mut data {
        members.retain(|name, _| match name.as_str() {
            "allowed_ip_sans_cidr" => !role.allowed_ip_sans_cidr.is_empty(),
            "not_after_bound" => !role.not_after_bound.is_empty(),
            _ => true,
        });
    }
    data
}
