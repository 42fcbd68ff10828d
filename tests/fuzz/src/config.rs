//! The server's configuration: its file and its variables.

use keyward_node::config::{Config, Flags};

/// Fuzzes a configuration file, and each line as a variable. An accepted configuration passes its check again.
pub(crate) fn config(bytes: &[u8]) {
    let text = String::from_utf8_lossy(bytes);
    if let Ok(config) = Config::parse(&text) {
        config.check().expect("an accepted configuration is valid");
    }
    let variables: Vec<_> = text.lines().filter_map(|line| line.split_once('=')).collect();
    let find = |name: &str| variables.iter().find(|(known, _)| *known == name).map(|(_, value)| value.into());
    if let Ok(flags) = Flags::from_variables(find) {
        drop(Config::parse_with("", flags));
    }
}

pub(crate) fn corpus() -> Vec<Vec<u8>> {
    let files = [
        include_str!("../../../deploy/deb/keyward.toml"),
        include_str!("../../../deploy/container/keyward.toml"),
        "[cluster]\npeers = ['a:8201', 'b:8201', '[::1]:8201']\nsecret_file = '/k'\nleader_timeout_ms = 3000",
        "[seal]\nkind = 'aws_kms'\n[seal.aws_kms]\nkey_id = 'alias/keyward'\nregion = 'eu-central-1'",
        "[seal]\nkind = 'pkcs11'\npkcs11 = { library = '/l.so', token_label = 'a', key_label = 'b', pin_file = '/p' }",
        "[audit.kafka]\nbrokers = ['k:9093']\ntopic = 't'\ntls = true\nsasl_mechanism = 'plain'\nusername = 'u'\n\
         password_file = '/p'",
        "[audit.http]\nurl = 'https://loki.example:3100'\nformat = 'loki'\nheaders = { X-Scope-OrgID = 'a' }",
        "[telemetry]\notlp_endpoint = 'http://c.example:4318'\nsample_rate = 0.01\n[limits]\nheader_timeout_s = 70",
        "[enforcement]\npdp_url = 'https://localhost:3592'\npdp_mode = 'shadow'",
        "[backup]\ninterval_s = 3600\ndestination = 's3://bucket/a'\ns3_region = 'eu-central-1'",
        "[lisen]\nadress = 1",
        "SECRETS_API_REQUIRE_AUTH=true\nTENANT_ID=acme\nGRANT_TTL_DEFAULT=60\nENVIRONMENT=prod",
        "VAULT_URL=https://a.example\nVAULT_TOKEN=t\nPUBLIC_BASE_URLS=https://a,https://b\nPDP_MODE=off",
    ];
    files.map(Vec::from).into()
}
