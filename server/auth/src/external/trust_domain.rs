//! The settings of a SPIFFE trust domain, whose name is that of its entry.

use keyward_api::envelope::{KeyList, ListQuery};
use keyward_api::external::{self, TrustDomainChange};
use keyward_api::route::Route;
use keyward_api::routes::logins;
use keyward_core::error::Refusal;
use keyward_core::pipeline::context::Context;
use serde::{Deserialize, Serialize};

use super::entries::{Entry, replace};
use super::issuer::ISSUER_BYTES_MAX;
use super::keys::Location;
use super::spiffe_id::{SCHEME, is_domain};

/// The most trust domains of a tenant.
const TRUST_DOMAINS_MAX: usize = 32;

/// The trust bundle of a domain.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct TrustDomain {
    bundle_pem: String,
    bundle_url: String,
    ca_pem: String,
}

impl Entry for TrustDomain {
    type Description = external::TrustDomain;
    type Change = TrustDomainChange;

    const PREFIX: &'static [u8] = b"spiffe-domain/";
    const NOUN: &'static str = "trust domain";
    const COUNT_MAX: usize = TRUST_DOMAINS_MAX;
    const BYTES_MAX: usize = ISSUER_BYTES_MAX;
    const LIST: &'static Route<ListQuery, KeyList> = &logins::LIST_TRUST_DOMAINS;
    const GET: &'static Route<(), Self::Description, 1> = &logins::GET_TRUST_DOMAIN;
    const WRITE: &'static Route<Self::Change, (), 1> = &logins::WRITE_TRUST_DOMAIN;
    const DELETE: &'static Route<(), (), 1> = &logins::DELETE_TRUST_DOMAIN;

    fn update(&mut self, _: &Context<'_>, name: &str, change: TrustDomainChange) -> Result<(), Refusal> {
        if !is_domain(name) {
            return Err(Refusal::malformed("the name must be that of the trust domain, such as example.org"));
        }

        let TrustDomainChange { bundle_pem, bundle_url, ca_pem } = change;
        replace(&mut self.bundle_pem, bundle_pem);
        replace(&mut self.bundle_url, bundle_url);
        replace(&mut self.ca_pem, ca_pem);
        if self.bundle_pem.is_empty() == self.bundle_url.is_empty() {
            return Err(Refusal::malformed("set exactly one of bundle_pem and bundle_url"));
        }
        Ok(())
    }

    fn describe(self) -> external::TrustDomain {
        let Self { bundle_pem, bundle_url, ca_pem } = self;
        external::TrustDomain { bundle_pem, bundle_url, ca_pem }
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
