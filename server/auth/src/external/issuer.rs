//! The settings of an issuer of access tokens.

use std::collections::BTreeMap;

use keyward_core::error::Refusal;
use keyward_core::identity::external::denied;
use keyward_core::pipeline::context::Context;
use keyward_wire::fields::Field;
use serde::{Deserialize, Serialize};

use super::access::{self, Access};
use super::entries::Entry;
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

const ALGORITHMS: [&str; 5] = ["ES256", "ES384", "EdDSA", "PS256", "RS256"];

keyward_wire::settings! {
    /// An OAuth authorization server. An empty text is a setting that is not used.
    #[derive(Serialize, Deserialize)]
    #[serde(default)]
    pub(super) struct Issuer {
        pub(super) issuer: String,
        jwks_url: String,
        ca_pem: String,
        public_keys: Vec<String>,
        pub(super) algorithms: Vec<String> = ALGORITHMS.map(str::to_owned).into(),
        pub(super) allow_untyped: bool,
        pub(super) max_lifetime: i64 as duration = LIFETIME_DEFAULT_S,
        pub(super) tenant_claim: String,
        pub(super) subject_type: SubjectType as manual = SubjectType::Auto,
        /// `None` only before the first write.
        pub(super) subject_prefix: Option<String>,
        pub(super) groups_claim: String,
        /// Names of policies, with commas between them.
        pub(super) group_policies: BTreeMap<String, String>,
        pub(super) entity_mount_accessor: String,
        pub(super) entity_claim: String = "sub".into(),
        #[serde(flatten)]
        pub(super) profile: Profile as manual,
        #[serde(flatten)]
        pub(super) access: Access as manual,
        #[serde(flatten)]
        pub(super) second_factor: TrustedClaims as manual,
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

impl Entry for Issuer {
    const PREFIX: &'static [u8] = b"oauth-issuer/";
    const NOUN: &'static str = "issuer";
    const COUNT_MAX: usize = ISSUERS_MAX;
    const BYTES_MAX: usize = ISSUER_BYTES_MAX;
    const PARAMETERS: &'static [Field] = &[
        Field::group(Self::FIELDS),
        Field::group(Profile::FIELDS),
        Field::group(Access::FIELDS),
        Field::group(TrustedClaims::FIELDS),
        Field::text("subject_type"),
        Field::text("source_cluster"),
        Field::NO_OTHERS,
    ];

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

    fn update(&mut self, context: &Context<'_>, name: &str) -> Result<(), Refusal> {
        let params = context.params;
        self.update_profile(context)?;
        self.apply(params)?;
        self.subject_prefix.get_or_insert_with(|| format!("{name}:"));
        self.public_keys.retain(|key| !key.is_empty());

        self.subject_type = match params.string("subject_type")?.as_deref() {
            None => self.subject_type,
            Some("auto") => SubjectType::Auto,
            Some("user") => SubjectType::User,
            Some("workload") => SubjectType::Workload,
            Some(_) => return Err(Refusal::malformed("subject_type is auto, user or workload")),
        };
        for names in self.group_policies.values_mut() {
            *names = access::policies(&names.split(',').map(str::to_owned).collect::<Vec<_>>())?.join(",");
        }

        self.access.update(params)?;
        self.second_factor.update(params)?;

        let has_mount = |tables: &keyward_core::tables::Tables| {
            tables.mounts.iter().any(|mount| mount.is_auth() && mount.accessor == self.entity_mount_accessor)
        };
        if !self.entity_mount_accessor.is_empty() && !has_mount(&*context.worker.tables()?) {
            return Err(Refusal::malformed("entity_mount_accessor is not the accessor of an auth method"));
        }
        self.check().map_err(Refusal::malformed)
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
    fn update_profile(&mut self, context: &Context<'_>) -> Result<(), Refusal> {
        let identifying = |profile: &Profile| (profile.subject().to_owned(), profile.token_id_claim.clone());
        let before = identifying(&self.profile);

        let name = context.params.text("preset")?;
        if name != self.profile.preset
            && let Some(preset) = Preset::named(&name)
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

        self.profile.update(context.params)?;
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
            return Err("max_lifetime must be from 1s to 24h".into());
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

/// Whether a text can identify somebody in rules and audit records.
pub(super) fn is_claim(text: &str) -> bool {
    (1..=CLAIM_BYTES_MAX).contains(&text.len()) && !text.contains(char::is_control)
}
