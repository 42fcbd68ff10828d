//! A token role: its parameters and the constraints on the tokens created through it.

use std::borrow::Cow;

use keyward_core::error::Refusal;
use keyward_core::identity::token::ttl::SECOND;
use keyward_model::text::glob;
use keyward_policy::sanitize_policies;
use keyward_wire::cidr::Cidr;
use keyward_wire::fields::{Field, Input, Params};
use keyward_wire::gotext;
use keyward_wire::json::Kind as Json;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::membership;
use crate::text::set;

/// The parameters of a role.
pub(in crate::token) const FIELDS: &[Field] = &[
    Field::captured("role_name"),
    Field::group(Role::FIELDS),
    Field::texts("bound_cidrs"),
    Field::duration("explicit_max_ttl"),
    Field::duration("period"),
    Field::texts("token_bound_cidrs"),
    Field::duration("token_explicit_max_ttl"),
    Field::duration("token_period"),
    Field::text("token_type"),
    Field::texts("token_scopes").restricts().refused("a token role has none: give 'scopes' when creating a token"),
    Field::bool("token_strictly_bind_ip").refused("give a token role token_bound_cidrs"),
];

keyward_wire::settings! {
    /// A stored token role.
    #[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
    #[serde(default)]
    pub(in crate::token) struct Role {
        pub(super) allowed_policies: Vec<String>,
        pub(super) allowed_policies_glob: Vec<String>,
        pub(super) disallowed_policies: Vec<String>,
        pub(super) disallowed_policies_glob: Vec<String>,
        /// `None`: never set.
        pub(in crate::token) allowed_entity_aliases: Option<Vec<String>>,
        pub(in crate::token) orphan: bool,
        #[param(restricts)]
        pub(in crate::token) renewable: bool = true,
        pub(in crate::token) path_suffix: String,
        /// Seconds; 0 for none.
        pub(in crate::token) period_s: i64 as manual,
        /// Seconds; 0 for none.
        pub(in crate::token) explicit_max_ttl_s: i64 as manual,
        pub(in crate::token) bound_cidrs: Vec<String> as manual,
        #[param(rename("token_no_default_policy"))]
        pub(in crate::token) no_default_policy: bool,
        /// 0 for unlimited.
        #[param(rename("token_num_uses"))]
        pub(in crate::token) uses: i64,
        pub(super) kind: Kind as manual = Kind::DefaultService,
        /// Settings last given under their legacy name (`period`, `bound_cidrs` …). Reads return them under that name too.
        pub(super) by_old_name: Vec<Cow<'static, str>> as manual,
    }
}

/// The type of token that a role issues.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum Kind {
    /// Always service tokens.
    Service,
    /// Always batch tokens.
    Batch,
    /// The requested type, by default service tokens.
    DefaultService,
    /// The requested type, by default batch tokens.
    DefaultBatch,
}

impl Kind {
    const ALL: [(&'static str, Self); 4] = [
        ("service", Self::Service),
        ("batch", Self::Batch),
        ("default-service", Self::DefaultService),
        ("default-batch", Self::DefaultBatch),
    ];

    fn read(params: &Params<'_>) -> Result<Option<Self>, Refusal> {
        let given = match params.get("token_type") {
            None => return Ok(None),
            Some(Input::Json(raw)) if raw.kind() == Json::Null => {
                return Err(Refusal::malformed("Invalid 'token_type' value: null"));
            }
            Some(_) => params.text("token_type")?,
        };
        let found = Self::ALL.iter().find(|(name, _)| *name == given).map(|(_, kind)| *kind);
        let unknown = || Refusal::malformed(format!("invalid 'token_type' value {}", gotext::quote(&given)));
        found.map(Some).ok_or_else(unknown)
    }

    fn name(self) -> &'static str {
        Self::ALL.iter().find(|(_, kind)| *kind == self).map_or("", |(name, _)| name)
    }
}

impl Role {
    /// Applies the given parameters and leaves other settings unchanged. `max_s` is the mount's maximum lease TTL.
    /// Returns warnings.
    ///
    /// # Errors
    /// A parameter is invalid, or the parameters conflict.
    pub(super) fn update(&mut self, params: &Params<'_>, max_s: i64) -> Result<Vec<String>, Refusal> {
        self.apply(params)?;
        let lists = [
            &mut self.allowed_policies,
            &mut self.allowed_policies_glob,
            &mut self.disallowed_policies,
            &mut self.disallowed_policies_glob,
        ];
        for names in lists.into_iter().chain(&mut self.allowed_entity_aliases) {
            *names = sanitize_policies(names, false);
        }

        if let Some(suffix) = params.string("path_suffix")? {
            check_suffix(&suffix)?;
        }

        let mut warnings = Vec::new();
        let period = self.read_with_legacy_name("period", &mut warnings, |name| Ok(params.duration(name)?))?;
        set(&mut self.period_s, period);

        let explicit_max =
            self.read_with_legacy_name("explicit_max_ttl", &mut warnings, |name| Ok(params.duration(name)?))?;
        set(&mut self.explicit_max_ttl_s, explicit_max);

        let bounds = self.read_with_legacy_name("bound_cidrs", &mut warnings, |name| networks(params, name))?;
        set(&mut self.bound_cidrs, bounds);
        set(&mut self.kind, Kind::read(params)?);
        self.check()?;

        // This warning makes the status 200. Vault repeats it on later writes only if the legacy name set the TTL.
        let is_legacy = self.by_old_name.iter().any(|name| name == "explicit_max_ttl");
        if self.explicit_max_ttl_s > max_s && (explicit_max.is_some() || is_legacy) {
            warnings.push(format!(
                "Given explicit max TTL of {} is greater than system/mount allowed value of {max_s} seconds; tokens get the \
                 smaller one",
                self.explicit_max_ttl_s
            ));
        }

        Ok(warnings)
    }

    /// Reads a parameter under its `token_`-prefixed name or its legacy name. The prefixed name takes precedence.
    fn read_with_legacy_name<T>(
        &mut self,
        old: &'static str,
        warnings: &mut Vec<String>,
        read: impl Fn(&str) -> Result<Option<T>, Refusal>,
    ) -> Result<Option<T>, Refusal> {
        let new = format!("token_{old}");
        let by_new = read(&new)?;
        let by_old = read(old)?;
        if by_new.is_some() || by_old.is_some() {
            self.by_old_name.retain(|name| name != old);
        }

        match (by_new, by_old) {
            (Some(value), by_old) => {
                if by_old.is_some() {
                    warnings.push(format!(
                        "Both '{new}' and deprecated '{old}' value supplied, ignoring the deprecated value"
                    ));
                }
                Ok(Some(value))
            }
            (None, Some(value)) => {
                self.by_old_name.push(Cow::Borrowed(old));
                Ok(Some(value))
            }
            (None, None) => Ok(None),
        }
    }

    fn check(&self) -> Result<(), Refusal> {
        if self.uses < 0 {
            return Err(Refusal::malformed("error parsing role fields: 'token_num_uses' cannot be negative"));
        }

        let conflict = match self.kind {
            Kind::Service | Kind::DefaultService | Kind::DefaultBatch => return Ok(()),
            Kind::Batch if !self.orphan => "non-orphan tokens",
            Kind::Batch if self.period_s != 0 => "periodic tokens",
            Kind::Batch if self.renewable => "renewable tokens",
            Kind::Batch if self.explicit_max_ttl_s != 0 => "tokens with an explicit max TTL",
            Kind::Batch if self.uses != 0 => "tokens with limited use count",
            Kind::Batch => return Ok(()),
        };
        Err(Refusal::malformed(format!("'token_type' cannot be 'batch' when role is set to generate {conflict}")))
    }

    /// Returns the data of a read response.
    pub(super) fn to_response(&self, name: &str) -> Value {
        let old = |name: &str| self.by_old_name.iter().any(|old| old == name);
        let mut rendered = json!({
            "allowed_entity_aliases": self.allowed_entity_aliases,
            "allowed_policies": self.allowed_policies,
            "allowed_policies_glob": self.allowed_policies_glob,
            "disallowed_policies": self.disallowed_policies,
            "disallowed_policies_glob": self.disallowed_policies_glob,
            "explicit_max_ttl": if old("explicit_max_ttl") { self.explicit_max_ttl_s } else { 0 },
            "name": name,
            "orphan": self.orphan,
            "path_suffix": self.path_suffix,
            "period": if old("period") { self.period_s } else { 0 },
            "renewable": self.renewable,
            "token_explicit_max_ttl": self.explicit_max_ttl_s,
            "token_no_default_policy": self.no_default_policy,
            "token_period": self.period_s,
            "token_type": self.kind.name(),
        });
        if !self.bound_cidrs.is_empty() {
            rendered["token_bound_cidrs"] = json!(self.bound_cidrs);
            if old("bound_cidrs") {
                rendered["bound_cidrs"] = json!(self.bound_cidrs);
            }
        }

        if self.uses != 0 {
            rendered["token_num_uses"] = json!(self.uses);
        }
        rendered
    }

    /// Returns the effective explicit max TTL for a `requested` one, both in nanoseconds; 0 for none.
    pub(in crate::token) fn explicit_max(&self, requested: i64, warn: impl FnOnce(String)) -> i64 {
        Self::stricter("Explicit max TTL", requested, self.explicit_max_ttl_s, warn)
    }

    /// Like [`Self::explicit_max`], for the period.
    pub(in crate::token) fn period(&self, requested: i64, warn: impl FnOnce(String)) -> i64 {
        Self::stricter("Period", requested, self.period_s, warn)
    }

    fn stricter(what: &str, requested: i64, own_s: i64, warn: impl FnOnce(String)) -> i64 {
        let least = lesser(requested, own_s.saturating_mul(SECOND));
        if requested > 0 && own_s > 0 {
            let seconds = least / SECOND;
            warn(format!(
                "{what} specified both during creation call and in role; using the lesser value of {seconds} seconds"
            ));
        }
        least
    }

    /// Returns the effective token type for a `requested` one.
    pub(in crate::token) fn kind<'a>(&self, requested: &'a str) -> &'a str {
        match (self.kind, requested) {
            (Kind::Service, _) => "service",
            (Kind::Batch, _) | (Kind::DefaultBatch, "") => "batch",
            (Kind::DefaultService | Kind::DefaultBatch, _) => requested,
        }
    }

    /// Returns whether a token may be tied to the entity with this lower-case alias.
    pub(in crate::token) fn allows_alias(&self, alias: &str) -> bool {
        self.allowed_entity_aliases.iter().flatten().any(|allowed| glob(&allowed.to_ascii_lowercase(), alias))
    }

    /// Returns whether the role, rather than the caller's policies, determines which policies are allowed.
    pub(in crate::token) fn decides_policies(&self) -> bool {
        [&self.allowed_policies, &self.allowed_policies_glob, &self.disallowed_policies, &self.disallowed_policies_glob]
            .iter()
            .any(|names| !names.is_empty())
    }

    /// Whether its tokens can have only policies that it lists.
    pub(in crate::token) fn lists_policies(&self) -> bool {
        !self.allowed_policies.is_empty() || !self.allowed_policies_glob.is_empty()
    }

    /// What it can give to a token, for [`membership::gate_grants`], including what only `earlier` disallows.
    pub(super) fn grants(&self, earlier: &Self) -> Vec<String> {
        let mut grants = membership::policy_grants(&self.allowed_policies);
        grants.extend(self.allowed_policies_glob.iter().map(|glob| format!("the policies `{glob}`")));
        grants.extend(self.allowed_entity_aliases.iter().flatten().map(|alias| format!("the entity of `{alias}`")));

        if self.lists_policies() {
            let names = earlier.disallowed_policies.iter().filter(|it| !self.disallowed_policies.contains(it));
            let globs =
                earlier.disallowed_policies_glob.iter().filter(|it| !self.disallowed_policies_glob.contains(it));
            grants.extend(names.chain(globs).map(|name| format!("`{name}`, which was disallowed")));
        }
        grants
    }

    /// Returns the policies of a new token. `given` are the requested ones and `parent` the caller's.
    ///
    /// # Errors
    /// A policy is not allowed; the value is the error message.
    pub(in crate::token) fn policies(
        &self,
        given: &[String],
        parent: &[String],
        no_default: bool,
    ) -> Result<Vec<String>, String> {
        let is_banned = |name: &String| {
            self.disallowed_policies.contains(name)
                || self.disallowed_policies_glob.iter().any(|pattern| glob(pattern, name))
        };

        let with_default = !no_default && !self.no_default_policy && !is_banned(&"default".to_owned());
        let allowed = sanitize_policies(&self.allowed_policies, with_default);
        let has_allowed = self.lists_policies();
        let mut policies = match given {
            [] if has_allowed => allowed,
            [] => sanitize_policies(parent, with_default),
            given => {
                let wanted = sanitize_policies(given, with_default);
                let is_allowed = |name: &String| {
                    allowed.contains(name) || self.allowed_policies_glob.iter().any(|pattern| glob(pattern, name))
                };
                if has_allowed && !wanted.iter().all(is_allowed) {
                    let [wanted, allowed, globs] = [&wanted, &allowed, &self.allowed_policies_glob].map(|l| quoted(l));
                    return Err(format!(
                        "token policies ({wanted}) must be subset of the role's allowed policies ({allowed}) or glob \
                         policies ({globs})"
                    ));
                }

                wanted
            }
        };

        // A ban also applies to policies that come from the parent or from the role's own list.
        if let Some(name) = policies.iter().find(|name| is_banned(name)) {
            return Err(format!("token policy {} is disallowed by this role", gotext::quote(name)));
        }

        // The request, the role's list or the parent may name it.
        if no_default {
            policies.retain(|name| name != "default");
        }
        Ok(policies)
    }
}

/// Returns the lesser of two limits, where 0 means unlimited.
pub(in crate::token) fn lesser(one: i64, other: i64) -> i64 {
    if one == 0 || other == 0 { one + other } else { one.min(other) }
}

/// Parses addresses and CIDR blocks into canonical form.
fn networks(params: &Params<'_>, name: &str) -> Result<Option<Vec<String>>, Refusal> {
    let Some(given) = params.strings(name)? else { return Ok(None) };
    let what = if name == "bound_cidrs" { "bound_cidrs" } else { "role fields" };
    let read = |text: &String| Cidr::parse(text).map(|cidr| cidr.to_string());
    let networks = given.iter().map(read).collect::<Result<_, _>>();
    networks.map(Some).map_err(|why| Refusal::malformed(format!("error parsing {what}: {why}")))
}

/// Validates `path_suffix`. The pattern is unanchored, so three consecutive name characters are enough.
fn check_suffix(suffix: &str) -> Result<(), Refusal> {
    let is_word = |c: char| c.is_ascii_alphanumeric() || c == '_';
    let matches_pattern = suffix.split(|c| !is_word(c) && c != '-' && c != '.').any(|part| {
        let first = part.find(is_word);
        let last = part.rfind(is_word);
        first.zip(last).is_some_and(|(first, last)| last - first >= 2)
    });
    if !suffix.is_empty() && !matches_pattern {
        return Err(Refusal::malformed(
            "given role path suffix contains invalid characters; must match \\w[\\w-.]+\\w",
        ));
    }
    if suffix.contains("..") {
        return Err(Refusal::malformed("error registering path suffix: path cannot contain parent references"));
    }
    Ok(())
}

/// Formats names as Go prints a slice of quoted strings.
fn quoted(names: &[String]) -> String {
    let names: Vec<String> = names.iter().map(|name| gotext::quote(name)).collect();
    format!("[{}]", names.join(" "))
}

#[cfg(test)]
mod tests;
