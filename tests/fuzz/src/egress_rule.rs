//! Egress rules: their URLs, their documents, and matching. Nothing is sent.

use keyward_api::egress::Rule;
use keyward_egress::rule::{self, Destination, Target};

/// Fuzzes the input as the URL of a rule, as a rule in JSON, and as the base of an LDAP search.
pub fn egress_rule(bytes: &[u8]) {
    let text = String::from_utf8_lossy(bytes);
    if let Ok(destination) = Destination::parse(&text) {
        assert_eq!(Destination::parse(&destination.to_string()).as_ref(), Ok(&destination));
        assert_eq!(Destination::of(&destination.clone().into_rule()), destination);
    }
    match serde_json::from_str::<Rule>(&text).map(|rule| rule::normalize(vec![rule])) {
        Ok(Ok(rules)) => assert_eq!(rule::normalize(rules.clone()), Ok(rules)),
        Ok(Err(_)) => {}
        Err(error) => assert!(rule::describe_error(&error).starts_with("line ")),
    }
    let directory = [Destination::parse("ldaps://dir.example/dc=x").unwrap().into_rule()];
    let search = Target::Ldap { host: "dir.example", port: 636, bind_dn: None, search_base: Some(&text) };
    if rule::find(&directory, &search, 0).is_ok() {
        assert!(text.replace(' ', "").to_ascii_lowercase().ends_with("dc=x"));
    }
}

pub(crate) fn corpus() -> Vec<Vec<u8>> {
    let texts = [
        "https://*.example.com:8443/v1/a%20b/",
        "postgres://app%40eu@[fd00::1]/my%20db",
        r"cn=a\,b+sn=c, DC=x",
        r#"{"host":"10.0.0.7","host_ip":true,"port":443,"network":"private","cidrs":["10.0.0.1/8"],"methods":["get"],
            "path_prefix":"/v1/","placements":["header:X-Key","query:k","sign:hmac"],"json_allow":["/id"],
            "sign":{"type":"hmac","header":"x-signature"},"capture_to":"keyward+kv2://secret/a/"}"#,
        r#"{"connector":"ldap","host":"dir.example","port":636,"bind_dn":"cn=a","search_base":"ou=b,dc=x"}"#,
    ];
    texts.map(Vec::from).into()
}
