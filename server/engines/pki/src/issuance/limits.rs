//! The limits of a role on names, keys and lifetimes. Errors are texts for the caller.

use std::borrow::Cow;

use ipnet::IpNet;
use keyward_core::tables::mounts::Mount;
use keyward_model::text::glob;
use keyward_policy::Subject;
use keyward_wire::duration::format_seconds;

use super::syntax::{is_hostname, is_wildcard_label, to_ascii, uri_host};
use crate::role::Role;
use crate::x509::{KeyKind, Names, TIME_MAX, format_time, parse_time};

/// The most names in a certificate. Each is compared with each pattern of the role.
const CERTIFICATE_NAMES_MAX: usize = 1000;

/// The error is a text for the caller.
pub(crate) fn check_names(role: &Role, caller: Option<&Subject>, names: &Names) -> Result<(), String> {
    let Names { common_name, serial_number, user_ids, dns, emails, ips, uris, others } = names;
    if user_ids.len() + dns.len() + emails.len() + ips.len() + uris.len() + others.len() > CERTIFICATE_NAMES_MAX {
        return Err(format!("a certificate has at most {CERTIFICATE_NAMES_MAX} names"));
    }

    // A verifier written in C may end a name at a zero byte.
    let texts = [common_name, serial_number].into_iter().chain(user_ids).chain(dns).chain(emails);
    if texts.chain(others.iter().filter_map(|(_, text)| text.as_ref())).any(|text| text.contains(char::is_control)) {
        return Err("a name must not contain control characters".to_owned());
    }
    if let Some(name) = dns.iter().chain(emails).find(|name| name.trim() != name.as_str()) {
        return Err(format!("the name {name:?} begins or ends with a space"));
    }

    let domains = patterns(&role.allowed_domains, role.allowed_domains_template, caller);
    if !common_name.is_empty() && !allows_common_name(role, &domains, common_name) {
        let advice = missing_setting(role, &domains, common_name);
        return Err(format!("common name {common_name} not allowed by this role{advice}"));
    }
    if !serial_number.is_empty() && !role.allowed_serial_numbers.iter().any(|it| glob(it, serial_number)) {
        return Err(format!("serial_number {serial_number} not allowed by this role"));
    }
    if let Some(name) = dns.iter().find(|name| name.contains('@') || !allows(role, &domains, name)) {
        let advice = missing_setting(role, &domains, name);
        return Err(format!("subject alternate name {name} not allowed by this role{advice}"));
    }
    if let Some(name) = emails.iter().find(|name| !allows(role, &domains, name)) {
        return Err(format!("email address {name} not allowed by this role"));
    }

    others.iter().try_for_each(|(id, text)| check_other(role, id, text.as_deref().unwrap_or_default()))?;
    for ip in ips {
        if !role.allow_ip_sans {
            return Err(format!("IP Subject Alternative Names are not allowed in this role, but was provided [{ip}]"));
        }
        let mut networks = role.allowed_ip_sans_cidr.iter().filter_map(|network| network.parse::<IpNet>().ok());
        if !role.allowed_ip_sans_cidr.is_empty() && !networks.any(|network| network.contains(&ip.to_canonical())) {
            return Err(format!("the IP address \"{ip}\" is not allowed in this role"));
        }
    }

    check_uris(role, caller, uris)?;
    let allows_user = |id: &str| role.allowed_user_ids.iter().any(|it| it.eq_ignore_ascii_case(id) || glob(it, id));
    match user_ids.iter().find(|id| !allows_user(id)) {
        Some(id) => Err(format!("user_id {id} is not allowed by this role")),
        None => Ok(()),
    }
}

/// Checks the key of a certificate request.
pub(crate) fn check_key(role: &Role, key: KeyKind) -> Result<(), String> {
    let least = if role.key_type == key.name() { role.key_bits } else { 0 };
    let allows_any_type = role.key_type == "any" || role.allow_any_csr_key;
    match key {
        _ if !allows_any_type && role.key_type != key.name() => {
            Err(format!("role requires keys of type {}", role.key_type))
        }
        KeyKind::Rsa(bits) | KeyKind::Ec(bits) if key.bits() < least => {
            Err(format!("role requires a minimum of a {least}-bit key, but CSR's key is {bits} bits"))
        }
        KeyKind::Rsa(..2048) => Err("RSA keys < 2048 bits are unsafe and not supported".to_owned()),
        KeyKind::Rsa(8193..) => Err("RSA keys > 8192 bits are not supported".to_owned()),
        _ => Ok(()),
    }
}

/// The end of a certificate, before the limit of its issuer. The caller's `ttl` may be 0, and `not_after` empty.
pub(super) fn end(
    role: &Role,
    mount: &Mount,
    now: i64,
    ttl: i64,
    not_after: &str,
    warnings: &mut Vec<String>,
) -> Result<i64, String> {
    let fixed = if role.not_after.is_empty() { not_after } else { &role.not_after };
    if ttl > 0 && !fixed.is_empty() {
        return Err(
            "Either ttl or not_after should be provided. Both should not be provided in the same request.".into()
        );
    }

    let ttl = [ttl, role.ttl].into_iter().find(|ttl| *ttl > 0).unwrap_or_else(|| mount.default_lease());
    let max = if role.max_ttl > 0 { role.max_ttl } else { mount.max_lease() };
    let mut capped = |ttl: i64| {
        if ttl > max {
            let ttl = format_seconds(ttl);
            let max = format_seconds(max);
            warnings.push(format!("TTL {ttl:?} is longer than permitted maxTTL {max:?}, so maxTTL is being used"));
        }
        now.saturating_add(ttl.min(max))
    };
    let end = if fixed.is_empty() { capped(ttl) } else { parse_time(fixed)? }.min(TIME_MAX);
    let is_callers = role.not_after.is_empty() && !not_after.is_empty();

    let latest = match role.not_after_bound.as_str() {
        // Otherwise a caller could exceed the role's `max_ttl` by giving a date in place of a TTL.
        "" if is_callers && role.max_ttl > 0 => return Ok(capped(end - now)),
        "forbid" if is_callers => return Err("not_after_bound is set to forbid. not_after cannot be provided.".into()),
        "ttl-limited" if is_callers => now.saturating_add(ttl.min(max)),
        "" | "permit" | "forbid" | "ttl-limited" => TIME_MAX,
        time => parse_time(time)?,
    };
    if end > latest {
        return Err(format!("the role's not_after_bound allows no end after {}", format_time(latest)));
    }
    Ok(end)
}

/// Splits `<oid>;UTF8:<value>`.
pub(crate) fn parse_other(text: &str) -> Result<(&str, &str), String> {
    let (id, rest) = text.split_once(';').ok_or_else(|| format!("expected a semicolon in other SAN {text:?}"))?;
    let (kind, value) = rest.split_once(':').ok_or_else(|| format!("expected a colon in other SAN {text:?}"))?;
    if !kind.eq_ignore_ascii_case("utf8") && !kind.eq_ignore_ascii_case("utf-8") {
        return Err(format!("only utf8 other SANs are supported; found non-supported type in other SAN {text:?}"));
    }
    Ok((id, value))
}

fn check_other(role: &Role, id: &str, text: &str) -> Result<(), String> {
    let allowed = role.allowed_other_sans.iter().filter_map(|allowed| parse_other(allowed).ok());
    match allowed.filter(|(own, _)| *own == id).map(|(_, pattern)| glob(pattern, text)).max() {
        Some(true) => Ok(()),
        Some(false) => Err(format!("other SAN {text} not allowed for OID {id} by this role")),
        None if role.allowed_other_sans == ["*"] => Ok(()),
        None => Err(format!("other SAN OID {id} not allowed by this role")),
    }
}

fn check_uris(role: &Role, caller: Option<&Subject>, uris: &[String]) -> Result<(), String> {
    let allowed = patterns(&role.allowed_uri_sans, role.allowed_uri_sans_template, caller);
    for uri in uris {
        if role.allowed_uri_sans.is_empty() {
            return Err(format!(
                "URI Subject Alternative Names are not allowed in this role, but were provided: {uri}"
            ));
        }
        if !allowed.iter().any(|pattern| glob(pattern, uri)) {
            return Err(format!(
                "URI Subject Alternative Names were provided which are not valid for this role: {uri}"
            ));
        }
        uri_host(uri).ok_or_else(|| format!("the provided URI Subject Alternative Name {uri:?} is not a valid URI"))?;
    }

    Ok(())
}

fn allows_common_name(role: &Role, domains: &[Cow<'_, str>], name: &str) -> bool {
    let form = if name.contains('@') { "email" } else { "hostname" };
    let has_form = role.cn_validations.is_empty() || role.cn_validations.iter().any(|allowed| allowed == form);
    role.cn_validations == ["disabled"] || (has_form && allows(role, domains, name))
}

/// Decides on a host name or an email address.
fn allows(role: &Role, domains: &[Cow<'_, str>], name: &str) -> bool {
    let host = name.split_once('@').map_or(name, |(_, host)| host);
    let is_wildcard = host.contains('*');
    let (wildcard, base) = if is_wildcard { host.split_once('.').unwrap_or((host, "")) } else { ("", host) };
    let may_be_wildcard = role.allow_wildcard_certificates && host == name && wildcard.matches('*').count() == 1;
    if host.is_empty() || base.contains(['@', '*']) || (is_wildcard && !may_be_wildcard) {
        return false;
    }

    let is_well_formed = || {
        (!is_wildcard || is_wildcard_label(wildcard))
            && (base.is_empty() || to_ascii(base).is_ok_and(|ascii| is_hostname(&ascii)))
    };
    if role.enforce_hostnames && !is_well_formed() {
        return false;
    }

    let is_below =
        |domain: &str| role.allow_subdomains && base.strip_suffix(domain).is_some_and(|it| it.ends_with('.'));
    let is_in = |domain: &str| {
        (role.allow_bare_domains && (name.eq_ignore_ascii_case(domain) || host.eq_ignore_ascii_case(domain)))
            || is_below(domain)
            || (role.allow_subdomains && is_wildcard && base.eq_ignore_ascii_case(domain))
            || (role.allow_glob_domains
                && domain.contains('*')
                && glob(&domain.to_ascii_lowercase(), &name.to_ascii_lowercase()))
    };
    role.allow_any_name
        || (role.allow_localhost && ["localhost", "localdomain"].into_iter().any(|it| base == it || is_below(it)))
        || domains.iter().any(|domain| is_in(domain))
}

/// The end of the error for a name that only the lack of wildcards or of `localhost` stops; empty for any other name.
fn missing_setting(role: &Role, domains: &[Cow<'_, str>], name: &str) -> &'static str {
    if allows(role, domains, name) {
        ""
    } else if allows(&Role { allow_wildcard_certificates: true, ..role.clone() }, domains, name) {
        "; to allow it, patch the role with allow_wildcard_certificates=true"
    } else if allows(&Role { allow_localhost: true, ..role.clone() }, domains, name) {
        "; to allow it, patch the role with allow_localhost=true"
    } else {
        ""
    }
}

/// A role's patterns for one caller. A template without a value allows nothing.
fn patterns<'a>(all: &'a [String], has_templates: bool, caller: Option<&Subject>) -> Vec<Cow<'a, str>> {
    let filled = all.iter().filter(|pattern| !pattern.is_empty()).filter_map(|pattern| {
        if has_templates && pattern.contains("{{") {
            fill(pattern, caller?).map(Cow::Owned)
        } else {
            Some(Cow::Borrowed(pattern.as_str()))
        }
    });
    filled.collect()
}

/// An empty value or one with `*` would widen the pattern, so it counts as missing.
fn fill(template: &str, caller: &Subject) -> Option<String> {
    let mut pieces = template.split("{{");
    let mut out = pieces.next()?.to_owned();
    for piece in pieces {
        let (directive, text) = piece.split_once("}}")?;
        out.extend([caller.value(directive.trim()).filter(|value| !value.is_empty() && !value.contains('*'))?, text]);
    }
    Some(out).filter(|out| !out.contains("}}"))
}
