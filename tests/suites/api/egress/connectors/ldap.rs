use keyward_tests::slapd::{ALICE_PASSWORD, PASSWORD, PEOPLE, SERVICE, Slapd};
use serde_json::{Value, json};

use super::{Fixture, merged, other_ca};

#[test]
fn binds_and_searches_stay_within_the_rule() {
    let Some(slapd) = Slapd::start() else { return };
    let mut it = Fixture::start("ldap");
    it.store("good", &json!({ "password": PASSWORD, "note": "x" }));
    it.store("wrong", &json!({ "value": "not-the-right-password" }));
    it.store("empty", &json!({ "password": "" }));
    let (port, start_tls_port) = (slapd.ldaps_port(), slapd.ldap_port());
    let rule = json!({ "port": port, "bind_dn": SERVICE, "search_base": PEOPLE, "tls": { "ca_pem": slapd.ca() } });
    let bind = json!({ "host": "127.0.0.1", "port": port, "bind_dn": SERVICE, "password_slot": "login", "op": "bind" });
    let search = |changes: Value| {
        let search = merged(&json!({ "base": PEOPLE, "filter": "(uid=*)" }), &changes);
        merged(&bind, &json!({ "op": "search", "search": search }))
    };

    // None of these may reach a bind.
    let start_tls = merged(&bind, &json!({ "port": start_tls_port }));
    it.allow(&rule, &json!({ "tls": { "ca_pem": other_ca() }, "scheme": "ldap", "port": start_tls_port }));
    it.fails("good", &start_tls, "EGRESS_TLS_FAILED");
    it.allow(&rule, &json!({ "tls": { "ca_pem": other_ca() } }));
    it.fails("good", &bind, "EGRESS_TLS_FAILED");
    it.allow(&rule, &json!({}));
    it.fails("empty", &bind, "SLOT_VALUE_UNSAFE");
    it.fails("good", &merged(&bind, &json!({ "password_slot": "other" })), "SLOT_UNDEFINED");
    it.fails("good", &merged(&bind, &json!({ "bind_dn": format!("uid=alice,{PEOPLE}") })), "EGRESS_NOT_ALLOWED");
    for base in ["dc=example,dc=org", "", r"cn=a\,ou=people,dc=example,dc=org"] {
        it.fails("good", &search(json!({ "base": base })), "EGRESS_NOT_ALLOWED");
    }
    for filter in ["(uid=a", "(userPassword=a*)", "(!(2.5.4.35=a))", "(:2.5.13.17:=a)"] {
        it.fails("good", &search(json!({ "filter": filter })), "INVALID_FIELD");
    }
    it.fails("good", &search(json!({ "size_limit": 101 })), "INVALID_FIELD");
    assert!(!slapd.log().contains("BIND"), "{}", slapd.log());

    assert_eq!(it.body("good#password", &bind), json!({ "result_code": 0 }));
    let refused = it.call("wrong", &search(json!({})));
    assert_eq!((&refused["status"], &refused["body"]), (&json!(49), &json!({ "result_code": 49, "entries": [] })));

    let all = it.body("good", &search(json!({ "filter": "(|(uid=*)(ou=groups))" })))["entries"].clone();
    assert_eq!(all.as_array().unwrap().len(), 3, "neither the alias nor the referral is followed: {all}");
    let of =
        |uid: &str| &all.as_array().unwrap().iter().find(|it| it["attributes"]["uid"][0] == uid).unwrap()["attributes"];
    assert_eq!(of("service")["description"], json!(["it is [REDACTED:login]"]));
    assert_eq!(of("bob")["jpegPhoto"], json!([{ "base64": "/9j/" }]));
    assert!(!all.to_string().contains("userPassword"), "{all}");
    for (names, expected) in [
        (json!(["cn", "USERPASSWORD"]), json!({ "cn": ["alice"] })),
        (json!(["2.5.4.35", "userPassword;lang-de"]), json!({})),
    ] {
        let found = it.body("good", &search(json!({ "filter": "(uid=alice)", "attributes": names })));
        assert_eq!(found["entries"], json!([{ "dn": format!("uid=alice,{PEOPLE}"), "attributes": expected }]));
    }
    let referred = it.call("good", &search(json!({ "base": format!("ou=remote,{PEOPLE}") })));
    assert_eq!(referred["body"], json!({ "result_code": 10, "entries": [] }));
    for (changes, options) in [
        (json!({ "size_limit": 1 }), json!({})),
        (json!({ "attributes": ["cn"] }), json!({ "response": { "max_bytes": 130 } })),
    ] {
        let cut = it.call_with("good", &search(changes), &options);
        assert!(cut["truncated"] == true && cut["body"]["entries"].as_array().unwrap().len() == 1, "{cut}");
    }

    it.allow(&rule, &json!({ "scheme": "ldap", "port": start_tls_port }));
    assert_eq!(it.body("good", &start_tls), json!({ "result_code": 0 }));
    it.allow(&rule, &json!({ "json_allow": ["/entries/0/dn"] }));
    assert_eq!(
        it.body("good", &search(json!({ "filter": "(uid=service)" }))),
        json!({ "entries": [{ "dn": SERVICE }] })
    );
    it.allow(&rule, &json!({ "response_mode": "status_only" }));
    assert_eq!(it.body("good", &search(json!({}))), Value::Null);
    it.allow(&rule, &json!({ "search_base": null }));
    it.fails("good", &search(json!({})), "EGRESS_NOT_ALLOWED");

    let (url, bind_dn) = (format!("ldaps://127.0.0.1:{port}"), format!("-bind-dn={SERVICE}"));
    let within = format!("-search-base={PEOPLE}");
    it.allow_by_command(&["secret/t/good", &url, &bind_dn, &within, "-target-ca-cert=trusted"], &slapd.ca());
    let base = format!("-base={PEOPLE}");
    let (code, stdout, stderr) = it.exec(&[&url, "(uid=alice)", "cn", "-secret=secret/t/good", &bind_dn, &base]);
    assert_eq!(code, 0, "{stderr}");
    let found: Value = serde_json::from_slice(&stdout).unwrap();
    assert_eq!(found["entries"][0]["attributes"], json!({ "cn": ["alice"] }));
    it.assert_no_leak(&[PASSWORD, ALICE_PASSWORD]);
}
