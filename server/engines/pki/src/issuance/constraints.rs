//! The name constraints of RFC 5280. An issuer refuses names that verifiers would reject.

use std::net::IpAddr;

use ipnet::IpNet;
use keyward_core::error::Refusal;
use keyward_wire::fields::Params;
use x509_parser::asn1_rs::FromDer;
use x509_parser::extensions::{GeneralName, GeneralSubtree, NameConstraints};

use super::syntax::uri_host;
use crate::authority::Issuer;
use crate::x509::{Certificate, Names, der, oid};

/// Whether a constraint covers a name; `None` if it is about another type of name.
type Covers<'a> = dyn Fn(&GeneralName<'_>) -> Option<bool> + 'a;

/// The members of the extension, from the parameters `permitted_…` and `excluded_…`.
pub(crate) fn encode(params: &Params<'_>) -> Result<Vec<u8>, Refusal> {
    let mut out = Vec::new();
    for (number, side) in [(0, "permitted"), (1, "excluded")] {
        let mut subtrees = Vec::new();
        for (tag, kind) in [(2, "dns_domains"), (7, "ip_ranges"), (1, "email_addresses"), (6, "uri_domains")] {
            for text in params.strings(&format!("{side}_{kind}"))?.unwrap_or_default() {
                let bytes = if tag == 7 {
                    text.parse::<IpNet>().ok().map(|net| [octets(net.network()), octets(net.netmask())].concat())
                } else {
                    let has_empty_label = text.contains("..") || text.ends_with('.');
                    (text.bytes().all(|it| it.is_ascii_graphic()) && !has_empty_label).then(|| text.as_bytes().to_vec())
                };
                let bytes =
                    bytes.ok_or_else(|| Refusal::malformed(format!("invalid {side}_{kind} value: {text:?}")))?;
                subtrees.extend(der::sequence(&[&der::implicit(tag, &bytes)]));
            }
        }
        if !subtrees.is_empty() {
            out.extend(der::tagged(number, &subtrees));
        }
    }
    Ok(out)
}

/// Follows the chain from `issuer` upwards. Of several parents, one must allow the names.
pub(super) fn check(issuer: &Certificate, chain: &[&Issuer], names: &Names, is_ca: bool) -> Result<(), String> {
    check_one(issuer, names, is_ca)?;
    let mut child = issuer;
    for _ in 1..chain.len() {
        let is_parent = |it: &&Certificate| {
            let has_no_id = child.authority_key_id.is_empty() || it.key_id.is_empty();
            it.subject == child.issuer && (has_no_id || it.key_id == child.authority_key_id)
        };
        let parents = chain.iter().map(|it| &it.certificate).filter(is_parent);
        let Some(best) = parents.map(|it| check_one(it, names, is_ca).map(|()| it)).reduce(Result::or) else { break };
        child = best?;
    }
    Ok(())
}

fn check_one(issuer: &Certificate, names: &Names, is_ca: bool) -> Result<(), String> {
    let Some(extension) = issuer.extensions.iter().find(|it| it.id == oid::NAME_CONSTRAINTS) else { return Ok(()) };
    let (_, constraints) = NameConstraints::from_der(&extension.value)
        .map_err(|_| "x509: the name constraints of an issuer cannot be read".to_owned())?;
    let may_be_host = !names.common_name.is_empty() && !names.common_name.contains([' ', '@']);
    // Some verifiers would then trust the common name, which no constraint covers.
    if !is_ca && may_be_host && names.encode_alternative().is_ok_and(|members| members.is_empty()) {
        return Err("x509: issuer has name constraints but leaf doesn't have a SAN extension".to_owned());
    }
    for name in &names.dns {
        if !is_dotted(name) {
            return Err(format!("x509: cannot parse dnsName {name:?}"));
        }
        check_name(&constraints, "DNS name", name, &|base| match base {
            GeneralName::DNSName(base) => Some(is_within(name, base)),
            _ => None,
        })?;
    }
    for name in &names.emails {
        let parts = name.split_once('@').filter(|(user, host)| is_dotted(user) && is_dotted(host));
        let (user, host) = parts.ok_or_else(|| format!("x509: cannot parse rfc822Name {name:?}"))?;
        check_name(&constraints, "email address", name, &|base| match base {
            GeneralName::RFC822Name(base) => Some(match base.rsplit_once('@') {
                Some((base_user, base_host)) => user == base_user && host.eq_ignore_ascii_case(base_host),
                None => is_within(host, base),
            }),
            _ => None,
        })?;
    }
    for name in &names.uris {
        let host = uri_host(name).filter(|host| !host.is_empty() && host.parse::<IpAddr>().is_err());
        let mut all = constraints.permitted_subtrees.iter().chain(&constraints.excluded_subtrees).flatten();
        if host.is_none() && all.any(|subtree| matches!(subtree.base, GeneralName::URI(_))) {
            return Err(format!("x509: URI {name:?} has no domain, and cannot be matched against constraints"));
        }
        check_name(&constraints, "URI", name, &|base| match base {
            GeneralName::URI(base) => Some(is_within(host.unwrap_or_default(), base)),
            _ => None,
        })?;
    }
    for ip in &names.ips {
        let bytes = octets(ip.to_canonical());
        check_name(&constraints, "IP address", &ip.to_string(), &|base| {
            let GeneralName::IPAddress(range) = base else { return None };
            let (network, mask) = range.split_at(range.len() / 2);
            let is_inside = bytes.iter().zip(network).zip(mask).all(|((own, net), mask)| (own ^ net) & mask == 0);
            Some(network.len() == bytes.len() && is_inside)
        })?;
    }
    Ok(())
}

fn check_name(constraints: &NameConstraints<'_>, noun: &str, name: &str, covers: &Covers<'_>) -> Result<(), String> {
    let any = |subtrees: Option<&[GeneralSubtree<'_>]>| subtrees?.iter().filter_map(|it| covers(&it.base)).max();
    let why = match (any(constraints.excluded_subtrees.as_deref()), any(constraints.permitted_subtrees.as_deref())) {
        (Some(true), _) => "is excluded by a constraint",
        (_, Some(false)) => "is not permitted by any constraint",
        _ => return Ok(()),
    };
    Err(format!(
        "x509: a root or intermediate certificate is not authorized to sign for this name: {noun} {name:?} {why}"
    ))
}

/// Whether a text is a `dot-atom` of RFC 5322. No other name can be compared safely.
fn is_dotted(text: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"!#$%&'*+-/=?^_`{|}~".contains(&byte);
    text.split('.').all(|part| !part.is_empty() && part.bytes().all(is_allowed))
}

/// A `base` that begins with a dot covers only the names below it.
fn is_within(name: &str, base: &str) -> bool {
    let name = name.to_ascii_lowercase();
    match name.strip_suffix(base.to_ascii_lowercase().as_str()) {
        Some(front) if base.starts_with('.') => !front.is_empty(),
        Some(front) => base.is_empty() || front.is_empty() || front.ends_with('.'),
        None => false,
    }
}

fn octets(ip: IpAddr) -> Vec<u8> {
    match ip {
        IpAddr::V4(ip) => ip.octets().to_vec(),
        IpAddr::V6(ip) => ip.octets().to_vec(),
    }
}
