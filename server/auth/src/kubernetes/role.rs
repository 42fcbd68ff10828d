//! `role/<name>`: which service accounts may log in, and the settings of their tokens.

use keyward_core::error::Refusal;
use keyward_core::identity::token::Token;
use keyward_core::pipeline::login::Settings;
use keyward_core::runtime::worker::Worker;
use keyward_core::tables::mounts::Mount;
use keyward_core::tables::parsed;
use keyward_model::text::{glob, without_mark};
use keyward_wire::fields::{Field, Params};
use saphyr_parser::{Event, Parser};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::entries;
use crate::entries::{Entry, TokenRole};
use crate::logins::meta;

const NAMES: &str = "bound_service_account_names";
const NAMESPACES: &str = "bound_service_account_namespaces";
const SELECTOR: &str = "bound_service_account_namespace_selector";
/// Maximum size of a namespace selector in bytes.
const SELECTOR_BYTES_MAX: usize = 4096;

keyward_wire::settings! {
    /// A role, stored under the names of its parameters.
    #[derive(Serialize, Deserialize)]
    pub(super) struct Role {
        #[serde(rename = "bound_service_account_names")]
        #[param(rename(NAMES))]
        pub(super) names: Vec<String>,
        #[serde(rename = "bound_service_account_namespaces")]
        #[param(rename(NAMESPACES))]
        pub(super) namespaces: Vec<String>,
        #[serde(rename = "bound_service_account_namespace_selector")]
        #[param(rename(SELECTOR))]
        selector: String,
        #[serde(default, skip_serializing_if = "String::is_empty")]
        pub(super) audience: String,
        pub(super) alias_name_source: AliasSource as manual,
        pub(super) token: Settings as manual,
    }
}

#[derive(Clone, Copy, Default, Serialize, Deserialize)]
pub(super) enum AliasSource {
    #[default]
    #[serde(rename = "serviceaccount_uid")]
    Uid,
    #[serde(rename = "serviceaccount_name")]
    Name,
}

/// The settings that say which pods a role admits. None of this is secret.
pub struct PodRole {
    /// `NAMESPACE/SERVICE_ACCOUNT`, if the role names just one and makes that the alias.
    pub account: Option<String>,
    /// The audience that a token needs; empty for any.
    pub audience: String,
    /// The API server of the cluster.
    pub host: String,
    /// Its CA, in PEM.
    pub authority: String,
}

/// Reads a role; `None` if it or the configuration is missing. It checks no right.
///
/// # Errors
/// A row cannot be read.
pub fn pod_role(worker: &Worker, mount: &Mount, name: &str) -> Result<Option<PodRole>, Refusal> {
    let Some(role) = entries::find::<Role>(worker, mount, name)? else { return Ok(None) };
    let Some(config) = parsed::load::<super::config::Config>(worker, mount.id, entries::CONFIG)? else {
        return Ok(None);
    };

    let account = match (role.namespaces.as_slice(), role.names.as_slice(), role.alias_name_source) {
        ([namespace], [account], AliasSource::Name) if role.selector.is_empty() => {
            Some(format!("{namespace}/{account}"))
        }
        _ => None,
    };
    Ok(Some(PodRole {
        account,
        audience: role.audience.clone(),
        host: config.public.kubernetes_host.clone(),
        authority: config.public.kubernetes_ca_cert.clone(),
    }))
}

impl TokenRole for Role {
    fn obstacle(&self, _: &Worker, _: &Mount, token: &Token) -> Result<Option<&'static str>, Refusal> {
        let lacks = |patterns: &[String], key: &str| {
            meta(token, key).is_some_and(|value| !patterns.iter().any(|pattern| glob(pattern, value)))
        };
        // Only the API server knows the labels of a namespace.
        let is_unbound = lacks(&self.names, "service_account_name")
            || (self.selector.is_empty() && lacks(&self.namespaces, "service_account_namespace"));
        Ok(is_unbound.then_some("their role no longer admits their service account"))
    }

    fn source_cluster(worker: &Worker, mount: &Mount) -> Result<Option<String>, Refusal> {
        let config = parsed::load::<super::config::Config>(worker, mount.id, entries::CONFIG)?;
        Ok(config.and_then(|config| config.public.source_cluster.clone()))
    }

    fn token(&self) -> &Settings {
        &self.token
    }
}

impl Entry for Role {
    const FOLDER: &'static str = "role";

    const PARAMETERS: &'static [Field] =
        &[Field::group(entries::ROLE_FIELDS), Field::group(Self::FIELDS), Field::text("alias_name_source")];

    fn update(&mut self, params: &Params<'_>, mount: &Mount, _: &str) -> Result<Vec<String>, Refusal> {
        let warnings = entries::update_token(params, mount, &mut self.token)?;
        self.apply(params)?;
        self.check().map_err(Refusal::malformed)?;

        self.alias_name_source = match params.string("alias_name_source")?.as_deref() {
            None | Some("") => self.alias_name_source,
            Some("serviceaccount_uid") => AliasSource::Uid,
            Some("serviceaccount_name") => AliasSource::Name,
            Some(_) => {
                return Err(Refusal::malformed(
                    "invalid alias_name_source, must be one of: serviceaccount_uid, serviceaccount_name",
                ));
            }
        };
        Ok(warnings)
    }

    fn to_response(&self) -> Value {
        entries::role_response(self, Value::Null)
    }
}

impl Role {
    /// Parses the JSON or YAML selector into the labels that a namespace must have. Returns `None` unless it is a
    /// non-empty `matchLabels`.
    pub(super) fn labels(&self) -> Option<Vec<[String; 2]>> {
        // Each scalar with the depth of its mapping.
        let mut depth = 0;
        let mut scalars = Vec::new();
        for event in Parser::new_from_str(without_mark(&self.selector)) {
            match event.ok()?.0 {
                Event::MappingStart(..) if depth < 2 => depth += 1,
                Event::MappingEnd => depth -= 1,
                Event::Scalar(text, ..) => scalars.push((depth, text.into_owned())),
                Event::MappingStart(..) | Event::SequenceStart(..) | Event::Alias(..) => return None,
                _ => {}
            }
        }

        let [(1, first), labels @ ..] = scalars.as_slice() else { return None };
        let is_plain = first == "matchLabels" && !labels.is_empty() && labels.iter().all(|(depth, _)| *depth == 2);

        // An empty selector, or one with conditions that are not read, would admit too many namespaces.
        if !is_plain {
            return None;
        }
        Some(labels.as_chunks::<2>().0.iter().map(|pair| pair.clone().map(|(_, text)| text)).collect())
    }

    fn check(&self) -> Result<(), String> {
        if self.names.is_empty() {
            return Err(format!("\"{NAMES}\" can not be empty"));
        }
        if self.namespaces.is_empty() && self.selector.is_empty() {
            return Err(format!("\"{NAMESPACES}\" can not be empty if \"{SELECTOR}\" is not set"));
        }
        if [&self.names, &self.namespaces].iter().any(|list| list.len() > 1 && list.iter().any(|name| name == "*")) {
            return Err("can not mix \"*\" with values".into());
        }
        if !self.selector.is_empty() && (self.selector.len() > SELECTOR_BYTES_MAX || self.labels().is_none()) {
            return Err(format!(
                "invalid \"{SELECTOR}\" configured: give matchLabels only, in {SELECTOR_BYTES_MAX} bytes at most"
            ));
        }

        Ok(())
    }
}
