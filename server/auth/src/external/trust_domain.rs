//! The settings of a SPIFFE trust domain, whose name is that of its entry.

use keyward_core::error::Refusal;
use keyward_core::pipeline::context::Context;
use keyward_wire::fields::Field;
use serde::{Deserialize, Serialize};

use super::entries::Entry;
use super::issuer::ISSUER_BYTES_MAX;
use super::keys::Location;
use super::spiffe_id::{SCHEME, is_domain};

/// The most trust domains of a tenant.
const TRUST_DOMAINS_MAX: usize = 32;

keyward_wire::settings! {
    /// The trust bundle of a domain.
    #[derive(Serialize, Deserialize)]
    #[serde(default)]
    pub(super) struct TrustDomain {
        bundle_pem: String,
        bundle_url: String,
        ca_pem: String,
    }
}

impl Entry for TrustDomain {
    const PREFIX: &'static [u8] = b"spiffe-domain/";
    const NOUN: &'static str = "trust domain";
    const COUNT_MAX: usize = TRUST_DOMAINS_MAX;
    const BYTES_MAX: usize = ISSUER_BYTES_MAX;
    const PARAMETERS: &'static [Field] = &[Field::group(Self::FIELDS), Field::NO_OTHERS];

    fn update(&mut self, context: &Context<'_>, name: &str) -> Result<(), Refusal> {
        if !is_domain(name) {
            return Err(Refusal::malformed("the name must be that of the trust domain, such as example.org"));
        }
        self.apply(context.params)?;
        if self.bundle_pem.is_empty() == self.bundle_url.is_empty() {
            return Err(Refusal::malformed("set exactly one of bundle_pem and bundle_url"));
        }
        Ok(())
    }

    fn selector(&self, name: &str) -> String {
        format!("{SCHEME}{name}")
    }

    fn location(&self) -> Option<Location> {
        Some(if self.bundle_url.is_empty() {
            Location::BundlePem(self.bundle_pem.clone())
        } else {
            Location::Bundle { url: self.bundle_url.clone(), ca_pem: self.ca_pem.clone() }
        })
    }
}
