//! The settings of an issuer of access tokens.

use std::collections::BTreeMap;

use keyward_api::envelope::{KeyList, ListQuery};
use keyward_api::external::{self, IssuerChange};
use keyward_api::route::Route;
use keyward_api::routes::logins;
use keyward_core::error::Refusal;
use keyward_core::identity::external::denied;
use keyward_core::pipeline::context::Context;
use keyward_wire::duration;
use serde::{Deserialize, Serialize};

use super::access::{self, Access};
use super::entries::{Entry, replace};
use super::keys::Location;
use super::profile::{Preset, Profile};
use super::spiffe_id::SCHEME;
use crate::jwt::second_factor::TrustedClaims;
use crate::membership;

/// The most issuers of a tenant.
const ISSUERS_MAX: usize = 32;
/// The largest settings of an issuer or a trust domain.
pub(super) const ISSUER_BYTES_MAX: usize = 64 << 10;
/// The longest `iss`, `sub`, `client_id`, `jti` or `act.sub`. Audit records have them. Exceeding the limit gives 401.
pub(super) const CLAIM_BYTES_MAX: usize = 512;
/// The longest lifetime that an issuer's tokens may be given, in seconds.
pub(super) const ACCESS_TOKEN_LIFETIME_S_MAX: i64 = 24 * 3600;
const LIFETIME_DEFAULT_S: i64 = 3600;
const INVALID_LIFETIME: &str = "max_lifetime must be from 1s to 24h";

const ALGORITHMS: [&str; 5] = ["ES256", "ES384", "EdDSA", "PS256", "RS256"];

/// An OAuth authorization server. An empty text is a setting that is not used.
#[derive(Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Issuer {
    pub(super) issuer: String,
    jwks_url: String,
    ca_pem: String,
    public_keys: Vec<String>,
    pub(super) algorithms: Vec<String>,
    pub(super) allow_untyped: bool,
    pub(super) max_lifetime: i64,
    pub(super) tenant_claim: String,
    pub(super) subject_type: SubjectType,
    /// `None` only before the first write.
    pub(super) subject_prefix: Option<String>,
    pub(super) groups_claim: String,
    /// Names of policies, with commas between them.
    pub(super) group_policies: BTreeMap<String, String>,
    pub(super) entity_mount_accessor: String,
    pub(super) entity_claim: String,
    #[serde(flatten)]
    pub(super) profile: Profile,
    #[serde(flatten)]
    pub(super) access: Access,
    #[serde(flatten)]
    pub(super) second_factor: TrustedClaims,
}

impl Default for Issuer {
    fn default() -> Self {
        Self {
            issuer: String::new(),
            jwks_url: String::new(),
            ca_pem: String::new(),
            public_keys: Vec::new(),
            algorithms: ALGORITHMS.map(str::to_owned).into(),
            allow_untyped: false,
            max_lifetime: LIFETIME_DEFAULT_S,
            tenant_claim: String::new(),
            subject_type: SubjectType::Auto,
            subject_prefix: None,
            groups_claim: String::new(),
            group_policies: BTreeMap::new(),
            entity_mount_accessor: String::new(),
            entity_claim: "sub".into(),
            profile: Profile::default(),
            access: Access::default(),
            second_factor: TrustedClaims::default(),
        }
    }
}

/// Whether an issuer's subjects are people.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum SubjectType {
    /// They are, unless the subject is the client itself (RFC 9068, section 2.2).
    Auto,
    User,
    Workload,
}

impl SubjectType {
    const fn name(self) -> &'static str {
        match self {
            Self::Auto => "auto",
            Self::User => "user",
            Self::Workload => "workload",
        }
    }

    fn parse(name: &str) -> Result<Self, Refusal> {
        let known = [Self::Auto, Self::User, Self::Workload].into_iter().find(|known| known.name() == name);
        known.ok_or(Refusal::malformed("subject_type is auto, user or workload"))
    }
}

impl Entry for Issuer {
    type Description = external::Issuer;
    type Change = IssuerChange;

    const PREFIX: &'static [u8] = b"oauth-issuer/";
    const NOUN: &'static str = "issuer";
    const COUNT_MAX: usize = ISSUERS_MAX;
    const BYTES_MAX: usize = ISSUER_BYTES_MAX;
    const LIST: &'static Route<ListQuery, KeyList> = &logins::LIST_OAUTH_ISSUERS;
    const GET: &'static Route<(), Self::Description, 1> = &logins::GET_OAUTH_ISSUER;
    const WRITE: &'static Route<Self::Change, (), 1> = &logins::WRITE_OAUTH_ISSUER;
    const DELETE: &'static Route<(), (), 1> = &logins::DELETE_OAUTH_ISSUER;

    fn grants(&self) -> Vec<String> {
        let mut grants = membership::policy_grants(&self.access.policies_with(Vec::new()));
        for (group, names) in &self.group_policies {
            grants.extend(names.split(',').map(|name| format!("the policy `{name}` to the members of `{group}`")));
        }
        if !self.entity_mount_accessor.is_empty() {
            grants
                .push(format!("the entities of `{}` by the claim `{}`", self.entity_mount_accessor, self.entity_claim));
        }
        grants
    }

    fn update(&mut self, context: &Context<'_>, name: &str, mut change: IssuerChange) -> Result<(), Refusal> {
        self.update_profile(context, &mut change)?;

        replace(&mut self.issuer, change.issuer);
        replace(&mut self.jwks_url, change.jwks_url);
        replace(&mut self.ca_pem, change.ca_pem);
        replace(&mut self.public_keys, change.public_keys);
        replace(&mut self.algorithms, change.algorithms);
        replace(&mut self.allow_untyped, change.allow_untyped);
        replace(&mut self.tenant_claim, change.tenant_claim);
        replace(&mut self.groups_claim, change.groups_claim);
        replace(&mut self.group_policies, change.group_policies);
        replace(&mut self.entity_mount_accessor, change.entity_mount_accessor);
        replace(&mut self.entity_claim, change.entity_claim);
        replace(&mut self.max_lifetime, change.max_lifetime.as_deref().map(parse_lifetime).transpose()?);
        replace(&mut self.subject_type, change.subject_type.as_deref().map(SubjectType::parse).transpose()?);
        self.subject_prefix = change.subject_prefix.or(self.subject_prefix.take()).or_else(|| Some(format!("{name}:")));
        self.public_keys.retain(|key| !key.is_empty());

        for names in self.group_policies.values_mut() {
            *names = access::policies(&names.split(',').map(str::to_owned).collect::<Vec<_>>())?.join(",");
        }

        self.access.update(change.policies.as_deref(), change.no_default_policy, change.source_cluster.as_deref())?;
        replace(&mut self.second_factor.mfa_amr, change.mfa_amr);
        replace(&mut self.second_factor.mfa_acr, change.mfa_acr);
        self.second_factor.check()?;

        let has_mount = |tables: &keyward_core::tables::Tables| {
            tables.mounts.iter().any(|mount| mount.is_auth() && mount.accessor == self.entity_mount_accessor)
        };
        if !self.entity_mount_accessor.is_empty() && !has_mount(&*context.worker.tables()?) {
            return Err(Refusal::malformed("entity_mount_accessor is not the accessor of an auth method"));
        }
        self.check().map_err(Refusal::malformed)
    }

    fn describe(self) -> external::Issuer {
        external::Issuer {
            issuer: self.issuer,
            jwks_url: self.jwks_url,
            ca_pem: self.ca_pem,
            public_keys: self.public_keys,
            algorithms: self.algorithms,
            allow_untyped: self.allow_untyped,
            tenant_claim: self.tenant_claim,
            groups_claim: self.groups_claim,
            group_policies: self.group_policies,
            entity_mount_accessor: self.entity_mount_accessor,
            entity_claim: self.entity_claim,
            max_lifetime: self.max_lifetime,
            subject_type: self.subject_type.name().to_owned(),
            subject_prefix: self.subject_prefix.unwrap_or_default(),
            preset: self.profile.preset,
            audience: self.profile.audience,
            subject_claim: self.profile.subject_claim,
            client_id_claim: self.profile.client_id_claim,
            token_id_claim: self.profile.token_id_claim,
            scope_claim: self.profile.scope_claim,
            policies: self.access.policies,
            no_default_policy: self.access.no_default_policy,
            source_cluster: self.access.source_cluster,
            mfa_amr: self.second_factor.mfa_amr,
            mfa_acr: self.second_factor.mfa_acr,
        }
    }

    fn selector(&self, _: &str) -> String {
        self.issuer.clone()
    }

    fn location(&self) -> Option<Location> {
        let ca_pem = self.ca_pem.clone();
        Some(match (self.public_keys.is_empty(), self.jwks_url.is_empty()) {
            (false, _) => Location::PublicKeys(self.public_keys.clone()),
            (true, false) => Location::Jwks { url: self.jwks_url.clone(), ca_pem },
            (true, true) => Location::Discovery { issuer: self.issuer.clone(), ca_pem },
        })
    }
}

impl Issuer {
    /// A new preset replaces only settings that have their default, and given parameters then replace its own.
    fn update_profile(&mut self, context: &Context<'_>, change: &mut IssuerChange) -> Result<(), Refusal> {
        let identifying = |profile: &Profile| (profile.subject().to_owned(), profile.token_id_claim.clone());
        let before = identifying(&self.profile);

        let name = change.preset.as_deref().unwrap_or_default();
        if name != self.profile.preset
            && let Some(preset) = Preset::named(name)
        {
            self.allow_untyped = true;
            let earlier = Preset::named(&self.profile.preset);
            if self.groups_claim == earlier.map_or("", |it| it.groups_claim) {
                preset.groups_claim.clone_into(&mut self.groups_claim);
            }

            // Rules already name the subjects of an existing issuer, and its lifetime may have been chosen.
            if self.issuer.is_empty() {
                self.max_lifetime = preset.max_lifetime;
                preset.subject_claim.clone_into(&mut self.profile.subject_claim);
            }
        }

        replace(&mut self.profile.preset, change.preset.take());
        replace(&mut self.profile.audience, change.audience.take());
        replace(&mut self.profile.subject_claim, change.subject_claim.take());
        replace(&mut self.profile.client_id_claim, change.client_id_claim.take());
        replace(&mut self.profile.token_id_claim, change.token_id_claim.take());
        replace(&mut self.profile.scope_claim, change.scope_claim.take());
        self.profile.check()?;
        if self.issuer.is_empty() {
            self.profile.subject().clone_into(&mut self.entity_claim);
        }

        if identifying(&self.profile) != before
            && denied::entries(context.worker)?.iter().any(|(_, entry)| entry.issuer == self.issuer)
        {
            return Err(Refusal::malformed(
                "another subject_claim or token_id_claim would admit denied tokens: wait until this issuer's entries \
                 in sys/oauth/denied have expired, or remove them",
            ));
        }

        Ok(())
    }

    fn check(&self) -> Result<(), String> {
        // Trust domains are issuers that begin with `spiffe://`, and share the deny lists.
        if !is_claim(&self.issuer) || self.issuer.starts_with(SCHEME) {
            return Err("issuer must be the `iss` of the tokens, such as https://login.example".into());
        }
        if !self.jwks_url.is_empty() && !self.public_keys.is_empty() {
            return Err("set jwks_url or public_keys, not both".into());
        }
        if self.algorithms.is_empty() || self.algorithms.iter().any(|name| !ALGORITHMS.contains(&name.as_str())) {
            return Err(format!("algorithms must be some of {}", ALGORITHMS.join(", ")));
        }
        if !(1..=ACCESS_TOKEN_LIFETIME_S_MAX).contains(&self.max_lifetime) {
            return Err(INVALID_LIFETIME.into());
        }
        if self.subject_prefix.as_deref().is_some_and(|prefix| !prefix.is_empty() && !is_claim(prefix)) {
            return Err(format!("subject_prefix has at most {CLAIM_BYTES_MAX} bytes, and no control characters"));
        }
        if self.groups_claim.is_empty() && !self.group_policies.is_empty() {
            return Err("group_policies needs groups_claim".into());
        }
        if self.entity_claim.is_empty() {
            return Err("entity_claim must name a claim".into());
        }
        Ok(())
    }
}

fn parse_lifetime(text: &str) -> Result<i64, Refusal> {
    duration::parse(text).map(|nanos| nanos / 1_000_000_000).map_err(|_| Refusal::malformed(INVALID_LIFETIME))
}

/// Whether a text can identify somebody in rules and audit records.
pub(super) fn is_claim(text: &str) -> bool {
    (1..=CLAIM_BYTES_MAX).contains(&text.len()) && !text.contains(char::is_control)
}
