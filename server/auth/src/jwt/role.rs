//! `role/<name>`: which of the issuer's JWTs may log in, and the settings of the resulting tokens.

use std::collections::{BTreeMap, BTreeSet};

use keyward_api::outcome::{Finding, HarmKind};
use keyward_core::error::Refusal;
use keyward_core::identity::token::Token;
use keyward_core::pipeline::login::Settings;
use keyward_core::runtime::worker::Worker;
use keyward_core::tables::engine::LoginForm;
use keyward_core::tables::mounts::Mount;
use keyward_core::tables::parsed;
use keyward_model::Id;
use keyward_state::Draft;
use keyward_wire::fields::{Field, Params};
use keyward_wire::gotext::quote;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::config::Config;
use super::second_factor::TrustedClaims;
use crate::entries;
use crate::entries::{Entry, TokenRole};
use crate::mfa::Placement;
use crate::text::unsupported;

keyward_wire::settings! {
    /// A role. Fields are named after the API parameters; lists that were never set are returned as null.
    #[derive(Serialize, Deserialize)]
    pub(super) struct Role {
        pub(super) role_type: Kind as manual,
        pub(super) bound_audiences: Option<Vec<String>>,
        pub(super) bound_subject: String,
        pub(super) bound_claims: Option<BTreeMap<String, Value>> as manual,
        pub(super) bound_claims_type: Matching as manual,
        pub(super) user_claim: String,
        pub(super) user_claim_json_pointer: bool,
        pub(super) groups_claim: String,
        pub(super) claim_mappings: Option<BTreeMap<String, String>>,
        pub(super) clock_skew_leeway: i64 as signed_duration,
        pub(super) expiration_leeway: i64 as signed_duration,
        pub(super) not_before_leeway: i64 as signed_duration,
        pub(super) allowed_redirect_uris: Option<Vec<String>>,
        pub(super) oidc_scopes: Option<Vec<String>>,
        #[param(restricts)]
        pub(super) max_age: i64 as duration,
        #[serde(flatten)]
        pub(super) second_factor: TrustedClaims as manual,
        /// Stored for clients that compare it. Tokens are never logged.
        verbose_oidc_logging: bool,
        pub(super) token: Settings as manual,
    }
}

#[derive(Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Kind {
    /// For the browser flow only.
    #[default]
    Oidc,
    Jwt,
}

/// How bound claims are compared.
#[derive(Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Matching {
    #[default]
    String,
    Glob,
}

impl TokenRole for Role {
    fn obstacle(&self, _: &Worker, _: &Mount, token: &Token) -> Result<Option<&'static str>, Refusal> {
        // The token has the subject only if that is its alias.
        let knows_subject = self.user_claim == "sub" && token.imported.is_none();
        if !knows_subject || self.bound_subject.is_empty() {
            return Ok(None);
        }

        let has_other_subject = token.login.as_ref().is_some_and(|login| login.alias != self.bound_subject);
        Ok(has_other_subject.then_some("their role no longer admits their subject"))
    }

    fn source_cluster(worker: &Worker, mount: &Mount) -> Result<Option<String>, Refusal> {
        let config = parsed::load::<Config>(worker, mount.id, entries::CONFIG)?;
        Ok(config.and_then(|config| config.public.source_cluster.clone()))
    }

    fn form(&self) -> LoginForm {
        if self.role_type == Kind::Jwt { LoginForm::Machine } else { LoginForm::Browser }
    }

    fn token(&self) -> &Settings {
        &self.token
    }
}

impl Entry for Role {
    const FOLDER: &'static str = "role";

    const PARAMETERS: &'static [Field] = &[
        Field::group(entries::ROLE_FIELDS),
        Field::group(Self::FIELDS),
        Field::group(TrustedClaims::FIELDS),
        Field::text("role_type"),
        Field::map("bound_claims"),
        Field::text("bound_claims_type"),
        Field::text("callback_mode").refused("use 'client'").checked_by_handler(),
        Field::texts("oauth2_metadata").refused("the provider's tokens are not stored"),
        Field::bool("token_policies_template_claims").restricts().refused("use claim_mappings and a templated policy"),
        Field::bool("oidc_disable_confirmation").harmless("it applies only to other callback modes"),
        Field::int("poll_interval").harmless("it applies only to other callback modes"),
    ];

    /// `role_type` and `bound_claims_type` return to their defaults if they are not given, as in OpenBao.
    fn update(&mut self, params: &Params<'_>, mount: &Mount, _: &str) -> Result<Vec<String>, Refusal> {
        self.role_type = match &*params.text("role_type")? {
            "" | "oidc" => Kind::Oidc,
            "jwt" => Kind::Jwt,
            other => return Err(Refusal::malformed(format!("invalid 'role_type': {other}"))),
        };

        let mut warnings = entries::update_token(params, mount, &mut self.token)?;
        self.bound_claims_type = match &*params.text("bound_claims_type")? {
            "" | "string" => Matching::String,
            "glob" => Matching::Glob,
            other => return Err(Refusal::malformed(format!("invalid 'bound_claims_type': {other}"))),
        };

        if let Some(object) = params.map("bound_claims")? {
            self.bound_claims =
                serde_json::from_str(&object).map_err(|_| Refusal::malformed("invalid 'bound_claims'"))?;
        }

        self.apply(params)?;
        self.second_factor.update(params)?;
        check_callback_mode(params)?;
        self.check().map_err(Refusal::malformed)?;
        if self.verbose_oidc_logging {
            warnings.push("verbose_oidc_logging has no effect: the cause of each failed login is always logged".into());
        }
        Ok(warnings)
    }

    fn harm(&self, draft: &mut Draft<'_>, mount: Id, name: &str) -> Result<Option<String>, Refusal> {
        let config = entries::get::<Config>(draft, mount, entries::CONFIG)?;
        Ok(config.filter(Config::is_open).and_then(|_| self.harm_at_open_issuer(name)))
    }

    fn exposure(&self, before: Option<&Self>, name: &str) -> Option<Finding> {
        let earlier = before.map(Self::policies_for_anybody).unwrap_or_default();
        let given: Vec<&str> = self.policies_for_anybody().difference(&earlier).copied().collect();
        if given.is_empty() {
            return None;
        }

        let text = format!(
            "the role `{name}` binds only the audience, which many issuers let any caller choose, so all their \
             callers would get `{}`",
            given.join("`, `")
        );
        Some(Finding::new(HarmKind::Exposes, text).remedy("name the caller in `bound_subject` or `bound_claims`"))
    }

    fn placement(&self) -> Option<Placement> {
        Some(Placement {
            entity: json!({ "user_claim": self.user_claim, "user_claim_json_pointer": self.user_claim_json_pointer }),
            // Without its scope, a provider leaves the claim out.
            groups: json!({ "groups_claim": self.groups_claim, "oidc_scopes": self.oidc_scopes.as_deref().unwrap_or_default() }),
        })
    }

    fn to_response(&self) -> Value {
        let constant = json!({
            "callback_mode": "client",
            "oauth2_metadata": null,
            "oidc_disable_confirmation": false,
            "token_policies_template_claims": false,
        });
        entries::role_response(self, constant)
    }
}

impl Role {
    pub(super) fn audiences(&self) -> &[String] {
        self.bound_audiences.as_deref().unwrap_or_default()
    }

    /// Returns its harm if its issuer is [open](Config::is_open).
    pub(super) fn harm_at_open_issuer(&self, name: &str) -> Option<String> {
        (self.role_type == Kind::Jwt && !self.binds_caller()).then(|| {
            format!(
                "the role `{name}` admits anybody's job, because a job chooses its audience at this issuer, so its \
                 logins are refused; revoke its tokens, and add `repository_id` (GitHub) or `project_id` (GitLab) to \
                 its `bound_claims`"
            )
        })
    }

    /// The policies that it gives to everybody who has a token for its audience. Every login gets `default`.
    fn policies_for_anybody(&self) -> BTreeSet<&str> {
        if self.role_type != Kind::Jwt || self.binds_caller() {
            return BTreeSet::new();
        }
        self.token.policies.iter().map(String::as_str).filter(|policy| *policy != "default").collect()
    }

    /// Whether it has a bound besides the audience.
    fn binds_caller(&self) -> bool {
        !self.bound_subject.is_empty()
            || self.bound_claims.as_ref().is_some_and(|claims| !claims.is_empty())
            || !self.token.bound_cidrs.is_empty()
    }

    fn check(&self) -> Result<(), String> {
        for value in self.bound_claims.iter().flatten().flat_map(|(_, bound)| items(bound)) {
            if self.bound_claims_type == Matching::Glob && !value.is_string() {
                return Err(format!("claim is not a string: {value}"));
            }
            if value.is_object() || value.is_array() {
                return Err("a bound claim is a string, a number, a boolean or a list of them; name a nested claim by a JSON pointer, like /job/env".into());
            }
        }

        let mut targets = BTreeSet::new();
        for (_, target) in self.claim_mappings.iter().flatten() {
            // A renewal finds its role under this key, so a claim must not choose it.
            if target == "role" {
                return Err("metadata key \"role\" is reserved and may not be a mapping destination".into());
            }
            if !targets.insert(target) {
                return Err(format!("multiple keys are mapped to metadata key {}", quote(target)));
            }
        }

        if self.user_claim.is_empty() {
            return Err("a user claim must be defined on the role".into());
        }

        // Without a bound, every token of the issuer would log in, which at a shared issuer is anybody's.
        let is_unbound = self.audiences().is_empty() && !self.binds_caller();
        match self.role_type {
            Kind::Oidc if self.allowed_redirect_uris.as_ref().is_none_or(Vec::is_empty) => {
                Err("'allowed_redirect_uris' must be set if 'role_type' is 'oidc' or unspecified.".into())
            }
            Kind::Jwt if is_unbound => {
                Err("must have at least one bound constraint when creating/updating a role".into())
            }
            Kind::Oidc | Kind::Jwt => Ok(()),
        }
    }
}

/// The items of a list, or a single value as a list of one.
pub(super) fn items(value: &Value) -> &[Value] {
    value.as_array().map_or(std::slice::from_ref(value), Vec::as_slice)
}

fn check_callback_mode(params: &Params<'_>) -> Result<(), Refusal> {
    match &*params.text("callback_mode")? {
        "" | "client" => Ok(()),
        "direct" | "device" => Err(unsupported("this callback_mode", "use 'client'")),
        other => Err(Refusal::malformed(format!("invalid 'callback_mode': {other}"))),
    }
}
