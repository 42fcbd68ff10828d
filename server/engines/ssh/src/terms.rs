//! Decides the content of a certificate from the request and the role, for `sign` and `issue` alike.

use std::collections::{BTreeMap, BTreeSet};

use keyward_api::error::Code;
use keyward_core::error::Refusal;
use keyward_core::pipeline::context::Context;
use keyward_policy::Subject;
use keyward_wire::fields::Params;

use crate::role::{Role, options};

/// OpenSSH reads no certificate with more principals.
const PRINCIPALS_MAX: usize = 256;
/// The most bytes in the key id, the principals, the options and the extensions together.
const TEXT_BYTES_MAX: usize = 32 << 10;
const NO_ENTITY: &str = "default_extension templating enabled with at least one extension requiring identity \
                         templating. However, this request lacked identity entity information, causing one or more \
                         extensions to be skipped from the generated certificate.";

/// The content that a role permits.
pub(crate) struct Terms {
    pub(crate) is_host: bool,
    /// Empty for the role's format.
    pub(crate) key_id: String,
    pub(crate) principals: Vec<String>,
    pub(crate) ttl_s: i64,
    pub(crate) critical_options: BTreeMap<String, String>,
    pub(crate) extensions: BTreeMap<String, String>,
    pub(crate) warnings: Vec<String>,
}

/// The reason why a role does not permit a key.
pub(crate) enum KeyFault {
    Type,
    Size,
}

impl Terms {
    pub(crate) fn decide(context: &Context<'_>, role: &Role) -> Result<Self, Refusal> {
        let params = context.params;
        let identity = context.worker.identity(context.session()?)?;
        let subject = identity.as_ref().map(|identity| &identity.subject);
        let key_id = params.text("key_id")?.into_owned();
        if !key_id.is_empty() && !role.allow_user_key_ids {
            return Err(Refusal::malformed("setting key_id is not allowed by role"));
        }

        let is_host = match params.string("cert_type")?.as_deref().unwrap_or("user") {
            "user" if role.allow_user_certificates => false,
            "host" if role.allow_host_certificates => true,
            kind @ ("user" | "host") => {
                return Err(Refusal::malformed(format!("cert_type '{kind}' is not allowed by role")));
            }
            _ => return Err(Refusal::malformed("cert_type must be either 'user' or 'host'")),
        };

        let mut warnings = Vec::from_iter(role.sha1_warning());
        let terms = Self {
            is_host,
            key_id,
            principals: principals(&params.text("valid_principals")?, role, is_host, subject)?,
            ttl_s: ttl_s(context, role)?,
            critical_options: critical_options(params, role)?,
            extensions: extensions(params, role, subject, &mut warnings)?,
            warnings,
        };
        terms.check_texts()?;
        Ok(terms)
    }

    fn check_texts(&self) -> Result<(), Refusal> {
        let options = self.critical_options.iter().chain(&self.extensions).flat_map(|(name, value)| [name, value]);
        let names = || self.principals.iter().chain([&self.key_id]);
        if names().chain(options).map(String::len).sum::<usize>() > TEXT_BYTES_MAX {
            return Err(Refusal::malformed("key_id, principals, options and extensions have more than 32 KiB"));
        }
        if names().any(|name| name.contains(char::is_control)) {
            return Err(Refusal::malformed("key_id or a principal has a control character"));
        }
        Ok(())
    }
}

/// Applies `allowed_user_key_lengths` to a [family](crate::keys::family).
pub(crate) fn check_key(role: &Role, (family, bits): (&str, i64)) -> Result<(), KeyFault> {
    let mut result = if role.allowed_user_key_lengths.is_empty() { Ok(()) } else { Err(KeyFault::Type) };
    for (name, lengths) in &role.allowed_user_key_lengths {
        let has_size = match (family, name.as_str()) {
            ("rsa", "rsa" | "ssh-rsa") | ("dsa", "dsa" | "ssh-dss") | ("ecdsa", "ec" | "ecdsa") => {
                lengths.contains(&bits)
            }
            // These names imply the size.
            ("ed25519", "ed25519" | "ssh-ed25519") => !lengths.is_empty(),
            ("ecdsa", curve) if curve == format!("ecdsa-sha2-nistp{bits}") => !lengths.is_empty(),
            _ => continue,
        };
        result = if has_size { Ok(()) } else { result.or(Err(KeyFault::Size)) };
    }

    result
}

fn principals(given: &str, role: &Role, is_host: bool, subject: Option<&Subject>) -> Result<Vec<String>, Refusal> {
    let commas = role.allow_commas_in_identity_templates == Some(true);
    let requested = match subject {
        _ if is_host || given.contains(|c: char| c != ',' && !c.is_whitespace()) => given.to_owned(),
        _ if !(role.default_user_template && role.default_user.contains("{{")) => role.default_user.clone(),
        Some(subject) => {
            render(&role.default_user, subject, commas).map_err(|text| Refusal::MalformedAs500(text.into()))?
        }
        None => {
            let why =
                "the role's default_user is a template, and this token has no entity: log in, or give valid_principals";
            return Err(Refusal::malformed(why));
        }
    };
    if requested.len() > TEXT_BYTES_MAX || split(&requested).len() > PRINCIPALS_MAX {
        return Err(Refusal::malformed(format!(
            "a certificate has at most {PRINCIPALS_MAX} principals, of 32 KiB in all"
        )));
    }

    let (setting, is_template) = if is_host {
        (&role.allowed_domains, role.allowed_domains_template)
    } else {
        (&role.allowed_users, role.allowed_users_template)
    };
    let rendered = match subject {
        Some(subject) if is_template => render(setting, subject, commas).map_err(Refusal::malformed)?,
        _ => setting.clone(),
    };

    let requested = split(&requested);
    let allowed = split(&rendered);
    if requested.is_empty() && !role.allow_empty_principals {
        return Err(Refusal::malformed("empty valid principals not allowed by role"));
    }
    if !requested.is_empty() && allowed.is_empty() {
        return Err(Refusal::malformed("role is not configured to allow any principals"));
    }

    // The setting is compared before it is rendered, so that a `*` in an identity cannot allow every name.
    if setting != "*" {
        for name in &requested {
            let is_listed = allowed.contains(name) && (!is_host || role.allow_bare_domains);
            let is_below = |domain: &&str| name.strip_suffix(*domain).is_some_and(|start| start.ends_with('.'));
            let is_subdomain = is_host && role.allow_subdomains && allowed.iter().any(is_below);
            if !is_listed && !is_subdomain {
                return Err(Refusal::malformed(format!("{name} is not a valid value for valid_principals")));
            }
        }
    }

    Ok(requested.into_iter().map(str::to_owned).collect())
}

fn ttl_s(context: &Context<'_>, role: &Role) -> Result<i64, Refusal> {
    let mount = context.mount()?;
    let requested = context.params.duration("ttl")?;
    let max = if role.max_ttl > 0 { role.max_ttl } else { mount.max_lease() };
    // hvac sends an empty TTL where its caller gives none.
    match requested.filter(|ttl| *ttl > 0) {
        Some(ttl) if ttl > max => {
            Err(Refusal::malformed_as(Code::TTL_TOO_LONG, format!("ttl is larger than maximum allowed {max}")))
        }
        Some(ttl) => Ok(ttl),
        None => Ok(max.min(if role.ttl > 0 { role.ttl } else { mount.default_lease() })),
    }
}

fn critical_options(params: &Params<'_>, role: &Role) -> Result<BTreeMap<String, String>, Refusal> {
    let given = options(params, "critical_options")?;
    match unlisted(&given, &role.allowed_critical_options) {
        _ if given.is_empty() => Ok(role.default_critical_options.clone()),
        Some(names) if !role.allowed_critical_options.is_empty() => {
            Err(Refusal::malformed(format!("critical options not on allowed list: [{names}]")))
        }
        _ => Ok(given),
    }
}

fn extensions(
    params: &Params<'_>,
    role: &Role,
    subject: Option<&Subject>,
    warnings: &mut Vec<String>,
) -> Result<BTreeMap<String, String>, Refusal> {
    let mut extensions = options(params, "extensions")?;
    if role.allowed_extensions != "*"
        && let Some(names) = unlisted(&extensions, &role.allowed_extensions)
    {
        return Err(Refusal::malformed(format!("extensions [{names}] are not on allowed list")));
    }
    if !extensions.is_empty() {
        return Ok(extensions);
    }

    for (name, value) in &role.default_extensions {
        let value = match subject {
            _ if !(role.default_extensions_template && value.contains("{{")) => value.clone(),
            Some(subject) => render(value, subject, true).map_err(Refusal::malformed)?,
            None => continue,
        };
        extensions.insert(name.clone(), value);
    }

    warnings.extend((extensions.len() < role.default_extensions.len()).then(|| NO_ENTITY.to_owned()));
    Ok(extensions)
}

/// The names that a list lacks, separated by spaces.
fn unlisted(given: &BTreeMap<String, String>, list: &str) -> Option<String> {
    let listed: BTreeSet<&str> = list.split(',').collect();
    let names: Vec<&str> = given.keys().map(String::as_str).filter(|name| !listed.contains(name)).collect();
    (!names.is_empty()).then(|| names.join(" "))
}

fn split(list: &str) -> BTreeSet<&str> {
    list.split(',').map(str::trim).filter(|item| !item.is_empty()).collect()
}

/// Fills in identity templates. A value may be a list only with `commas`: people often choose their own names and
/// the claims that become metadata, and `x,root` would be two principals.
fn render(template: &str, subject: &Subject, commas: bool) -> Result<String, String> {
    let failed = |why: &str| format!("template '{template}' could not be rendered -> {why}");
    let mut pieces = template.split("{{");
    let mut rendered = pieces.next().unwrap_or_default().to_owned();
    for piece in pieces {
        let (directive, rest) = piece.split_once("}}").ok_or_else(|| failed("unbalanced templating characters"))?;
        let value = subject.value(directive.trim());
        let value = value.ok_or_else(|| failed("no value could be found for one of the template directives"))?;
        if value.contains(['*', '+']) {
            return Err(failed("globs and wildcards are not allowed in template result"));
        }
        if value.contains(',') && !commas {
            return Err(failed("a value has a comma, which needs allow_commas_in_identity_templates"));
        }
        rendered.extend([value, rest]);
    }

    Ok(rendered)
}
