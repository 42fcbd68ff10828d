//! The `[telemetry]` section: traces for an OpenTelemetry collector.

use std::path::PathBuf;

use educe::Educe;
use keyward_outbound::Address;
use serde::{Deserialize, Serialize};

/// The path for spans below a base URL.
const TRACES_PATH: &str = "/v1/traces";
/// Maximum length of `telemetry.service_name`.
const SERVICE_NAME_BYTES_MAX: usize = 255;

/// Settings of traces and metrics.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, Educe)]
#[educe(Default)]
#[serde(deny_unknown_fields, default)]
pub struct Telemetry {
    /// The collector's OTLP/HTTP URL, with or without `/v1/traces`. If unset, no span is recorded.
    pub otlp_endpoint: Option<String>,
    /// The share of requests without a `traceparent` that are recorded, from 0 to 1.
    #[educe(Default = 0.01)]
    pub sample_rate: f64,
    /// File with headers for the collector, one `Name: value` per line.
    pub headers_file: Option<PathBuf>,
    /// PEM file with the certificate authority of the collector.
    pub ca_file: Option<PathBuf>,
    /// The `service.name` of the spans.
    #[educe(Default = "keyward")]
    pub service_name: String,
    /// Whether the metrics that alerts for Vault use are also exported, under Vault's names.
    pub vault_metrics: bool,
}

impl Telemetry {
    /// Returns the collector's address and the path for spans.
    ///
    /// # Errors
    /// `otlp_endpoint` is unusable. The message does not quote it, since it may hold a password.
    pub fn collector(&self) -> Result<Option<(Address, String)>, String> {
        let Some(url) = self.otlp_endpoint.as_deref().map(str::trim) else { return Ok(None) };
        if !url.split_once("://").is_some_and(|(scheme, _)| matches!(&*scheme.to_lowercase(), "http" | "https")) {
            return Err("telemetry.otlp_endpoint must be the URL of an OTLP/HTTP receiver, like \
                        \"http://collector.example:4318\""
                .into());
        }

        let unusable = |why: &str| format!("telemetry.otlp_endpoint cannot be used: {why}");
        let (address, path) = Address::parse_resource_allowing_http(url).map_err(unusable)?;
        if path.contains('?') {
            return Err(unusable("it must not contain a query; put keys in telemetry.headers_file"));
        }

        let path = path.trim_end_matches('/');
        Ok(Some((address, format!("{}{TRACES_PATH}", path.strip_suffix(TRACES_PATH).unwrap_or(path)))))
    }

    pub(super) fn check(&self) -> Result<(), String> {
        if !(0.0..=1.0).contains(&self.sample_rate) {
            return Err("telemetry.sample_rate must be from 0 to 1: 0.01 records one request in a hundred".into());
        }
        let name = &self.service_name;
        if name.trim().is_empty() || name.len() > SERVICE_NAME_BYTES_MAX || name.contains(char::is_control) {
            return Err(format!("telemetry.service_name must be one line of 1 to {SERVICE_NAME_BYTES_MAX} bytes"));
        }
        if self.ca_file.is_some() && self.collector()?.is_some_and(|(address, _)| !address.is_https()) {
            return Err("telemetry.ca_file has no effect: telemetry.otlp_endpoint does not begin with https://".into());
        }
        self.collector().map(drop)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::Config;

    #[test]
    fn endpoint_is_a_base_url_or_the_url_for_traces() {
        for (url, path) in [
            ("http://collector.test:1", "/v1/traces"),
            ("http://collector.test:1/ ", "/v1/traces"),
            ("http://collector.test:1/v1/traces", "/v1/traces"),
            ("https://collector.test/otlp/v1/traces/", "/otlp/v1/traces"),
            ("https://collector.test/otlp", "/otlp/v1/traces"),
        ] {
            let config = Config::parse(&format!("[telemetry]\notlp_endpoint = '{url}'\nsample_rate = 1")).unwrap();
            assert_eq!(config.telemetry.collector().unwrap().unwrap().1, path, "{url}");
        }
        assert_eq!(Telemetry::default().collector(), Ok(None));
    }

    #[test]
    fn errors_name_the_setting_and_no_password() {
        for (settings, expected) in [
            ("otlp_endpoint = 'collector.test:1'", "line 2: telemetry.otlp_endpoint must be the URL"),
            ("otlp_endpoint = 'grpc://collector.test:1'", "OTLP/HTTP"),
            ("otlp_endpoint = 'https://me:hunter2@collector.test'", "must not contain a user name or password"),
            ("otlp_endpoint = 'https://collector.test/v1/traces?key=hunter2'", "must not contain a query"),
            ("otlp_endpoint = 'http://collector.test'\nca_file = 'ca.pem'", "line 3: telemetry.ca_file has no effect"),
            ("sample_rate = 10", "line 2: telemetry.sample_rate must be from 0 to 1"),
            ("sample_rate = nan", "must be from 0 to 1"),
            ("sample_rate = '1%'", "`telemetry.sample_rate` must be a number from 0 to 1"),
            ("service_name = ''", "telemetry.service_name must be"),
        ] {
            let error = Config::parse(&format!("[telemetry]\n{settings}")).unwrap_err().to_string();
            assert!(error.contains(expected) && !error.contains("hunter2"), "{settings}: {error}");
        }
    }
}
