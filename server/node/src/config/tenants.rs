//! The `[tenants]` section: restrictions of all tenants other than `default`.

use keyward_outbound::InternalAddresses;
use serde::{Deserialize, Serialize};

/// Settings for tenants. Those of the node that makes a call apply.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Tenants {
    /// Addresses and networks that the server may call for a tenant, although they are not public.
    pub destinations: Vec<String>,
}

impl Tenants {
    /// The parsed destinations; none if one is malformed.
    pub fn internal_addresses(&self) -> InternalAddresses {
        self.parse().unwrap_or_default()
    }

    pub(super) fn check(&self) -> Result<(), String> {
        self.parse().map(drop).map_err(|entry| {
            format!(
                "tenants.destinations has \"{entry}\": each entry is an IP address or a network, like \
                 \"10.0.0.7:5432\" or \"10.0.0.0/8\""
            )
        })
    }

    fn parse(&self) -> Result<InternalAddresses, &str> {
        InternalAddresses::parse(self.destinations.iter().map(String::as_str))
    }
}
