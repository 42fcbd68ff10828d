//! The `[egress]` section: the networks that calls with a secret may reach.

use std::net::IpAddr;

use educe::Educe;
use ipnet::IpNet;
use serde::{Deserialize, Serialize};

/// Settings of calls that use a secret. Those of the node that makes a call apply.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, Educe)]
#[educe(Default)]
#[serde(deny_unknown_fields, default)]
pub struct Egress {
    /// Networks and addresses, other than public ones, that egress rules may name.
    pub private_networks: Vec<String>,
    /// A relayed call ends when no data has moved for this many seconds.
    // A language model may think for ten minutes before its first byte.
    #[educe(Default = 600)]
    pub stream_idle_timeout_s: u64,
}

/// The greatest `stream_idle_timeout_s`: a day.
const STREAM_IDLE_S_MAX: u64 = 86_400;

impl Egress {
    /// Returns `private_networks`, parsed.
    pub fn networks(&self) -> Vec<IpNet> {
        self.private_networks.iter().filter_map(|entry| parse(entry)).collect()
    }

    pub(super) fn check(&self) -> Result<(), String> {
        if !(1..=STREAM_IDLE_S_MAX).contains(&self.stream_idle_timeout_s) {
            return Err(format!("egress.stream_idle_timeout_s must be between 1 and {STREAM_IDLE_S_MAX}"));
        }
        match self.private_networks.iter().find(|entry| parse(entry).is_none()) {
            Some(entry) => Err(format!(
                "egress.private_networks has \"{entry}\": each entry is one network or IP address, like \"10.0.0.0/8\""
            )),
            None => Ok(()),
        }
    }
}

pub(super) fn parse(entry: &str) -> Option<IpNet> {
    let entry = entry.trim();
    entry.parse().ok().or_else(|| entry.parse::<IpAddr>().ok().map(IpNet::from))
}

#[cfg(test)]
mod tests {
    use crate::config::Config;

    #[test]
    fn private_networks_are_networks_or_addresses() {
        let config = Config::parse("[egress]\nprivate_networks = ['10.0.0.0/8', ' ::1 ']").unwrap();
        assert_eq!(format!("{:?}", config.egress.networks()), "[10.0.0.0/8, ::1/128]");
        for entry in ["corp.example", "10.0.0.0/33", "10.0.0.0/8,fd00::/8", ""] {
            let error = Config::parse(&format!("[egress]\nprivate_networks = ['{entry}']")).unwrap_err().to_string();
            assert!(error.starts_with("line 2: egress.private_networks has"), "{error}");
        }
    }
}
