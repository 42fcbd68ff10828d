//! A role: the limits and the fixed parts of certificates.

use std::sync::Arc;

use keyward_core::error::Refusal;
use keyward_core::rows::folder::Folder;
use keyward_core::runtime::worker::Worker;
use keyward_model::Id;
use keyward_wire::fields::{Field, Params};
use serde::{Deserialize, Serialize};

use crate::authority::DEFAULT;

pub(crate) const ROLES: Folder<Role> = Folder::new("roles").limited();

/// Declares each setting once. A group names the type, its `Field` and its getter in `Params`.
macro_rules! settings {
    ($($type:ty, $field:ident, $getter:ident { $($name:ident = $default:expr,)* })*) => {
        /// The settings have the names and types of the API. Durations are seconds.
        #[derive(Clone, PartialEq, Serialize, Deserialize)]
        #[serde(default)]
        pub(crate) struct Role {
            $($(pub(crate) $name: $type,)*)*
        }

        impl Default for Role {
            fn default() -> Self {
                Self { $($($name: $default,)*)* }
            }
        }

        impl Role {
            pub(crate) const FIELDS: &[Field] =
                &[Field::captured("name"), Field::text("backend"), $($(Field::$field(stringify!($name)),)*)*];

            /// Takes the `wanted` settings that the parameters have.
            pub(crate) fn apply(&mut self, params: &Params<'_>, wanted: &dyn Fn(&str) -> bool) -> Result<(), Refusal> {
                $(for (name, setting) in [$((stringify!($name), &mut self.$name),)*] {
                    if wanted(name) {
                        set(setting, params.$getter(name)?);
                    }
                })*
                Ok(())
            }
        }
    };
}

settings! {
    bool, bool, bool {
        allow_any_name = false,
        allow_bare_domains = false,
        allow_glob_domains = false,
        allow_ip_sans = true,
        allow_localhost = true,
        allow_subdomains = false,
        allow_wildcard_certificates = true,
        allowed_domains_template = false,
        allowed_uri_sans_template = false,
        basic_constraints_valid_for_non_ca = false,
        client_flag = true,
        code_signing_flag = false,
        email_protection_flag = false,
        enforce_hostnames = true,
        generate_lease = false,
        no_store = false,
        require_cn = true,
        server_flag = true,
        use_csr_common_name = true,
        use_csr_sans = true,
        use_pss = false,
    }
    Vec<String>, texts, strings {
        allowed_domains = Vec::new(),
        allowed_ip_sans_cidr = Vec::new(),
        allowed_other_sans = Vec::new(),
        allowed_serial_numbers = Vec::new(),
        allowed_uri_sans = Vec::new(),
        allowed_user_ids = Vec::new(),
        cn_validations = texts(&["email", "hostname"]),
        country = Vec::new(),
        ext_key_usage = Vec::new(),
        ext_key_usage_oids = Vec::new(),
        key_usage = texts(&["DigitalSignature", "KeyAgreement", "KeyEncipherment"]),
        locality = Vec::new(),
        organization = Vec::new(),
        ou = Vec::new(),
        policy_identifiers = Vec::new(),
        postal_code = Vec::new(),
        province = Vec::new(),
        street_address = Vec::new(),
    }
    String, text, string {
        issuer_ref = DEFAULT.to_owned(),
        key_type = "rsa".to_owned(),
        not_after = String::new(),
        not_after_bound = String::new(),
        serial_number_source = "json-csr".to_owned(),
    }
    i64, int, int {
        key_bits = 0,
        signature_bits = 0,
    }
    i64, duration, duration {
        max_ttl = 0,
        not_before_duration = 30,
        ttl = 0,
    }
}

impl Role {
    /// Returns a role of the applied state, from the cache.
    pub(crate) fn find(worker: &Worker, mount: Id, name: &str) -> Result<Option<Arc<Self>>, Refusal> {
        ROLES.cached(worker, mount, name, &|| ROLES.find(worker, mount, name))
    }

    /// A role that allows every name and key, and has no extended key usage.
    pub(crate) fn unlimited() -> Self {
        Self {
            allow_any_name: true,
            enforce_hostnames: false,
            require_cn: false,
            server_flag: false,
            client_flag: false,
            allowed_other_sans: texts(&["*"]),
            allowed_serial_numbers: texts(&["*"]),
            allowed_uri_sans: texts(&["*"]),
            allowed_user_ids: texts(&["*"]),
            cn_validations: texts(&["disabled"]),
            key_type: "any".to_owned(),
            ..Self::default()
        }
    }
}

fn set<T>(setting: &mut T, value: Option<impl Into<T>>) {
    if let Some(value) = value {
        *setting = value.into();
    }
}

fn texts(texts: &[&str]) -> Vec<String> {
    texts.iter().copied().map(str::to_owned).collect()
}
