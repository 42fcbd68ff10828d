//! The PKI engine: the limits of roles and issuers, and the controls around them.

use std::rc::Rc;

use keyward_core::runtime::worker::Worker;
use keyward_model::Table;
use serde_json::{Value, json};

use super::changes::Team;
use crate::testing::people::{as_root, person, policy};
use crate::testing::{activate_rules, execute_request, on_a_node, request_with, send_forced, send_request};

const NAME: &str = "web.example.com";
const HOUR: i64 = 3600;

/// A caller's view of the mount `pki/`.
struct Pki<'a>(&'a Rc<Worker>, &'a str);

impl<'a> Pki<'a> {
    /// Creates the issuer `first`, which ends in 100 hours, and the role `web`.
    async fn mount(worker: &'a Rc<Worker>) -> Self {
        as_root(worker, "POST", "sys/mounts/pki", json!({ "type": "pki" })).await;
        let pki = Self(worker, "root");
        let root = json!({ "common_name": "Root", "key_type": "ec", "ttl": "100h", "issuer_name": "first" });
        assert!(!pki.post("root/generate/internal", root).await.to_string().contains("PRIVATE"));
        let role = json!({ "allowed_domains": "example.com", "allow_subdomains": true, "key_type": "ec", "ttl": "1h" });
        pki.post("roles/web", role).await;
        pki
    }

    async fn send(&self, method: &str, path: &str, body: &Value) -> (u16, Value) {
        send_request(self.0, self.1, method, &format!("pki/{path}"), &body.to_string()).await
    }

    async fn post(&self, path: &str, body: Value) -> Value {
        let (status, mut response) = self.send("POST", path, &body).await;
        assert_eq!(status, 200, "{path}: {response}");
        response["data"].take()
    }

    async fn patch(&self, path: &str, body: Value) {
        let headers = [("x-vault-token", self.1), ("content-type", "application/merge-patch+json")];
        let request = request_with(self.0, &headers, "PATCH", &format!("pki/{path}"), &body.to_string());
        let (status, response) = execute_request(self.0, request).await;
        assert_eq!(status, 200, "{path}: {response}");
    }

    async fn refuses(&self, path: &str, body: Value, cause: &str) {
        let (status, response) = self.send("POST", path, &body).await;
        assert!(status >= 400 && response["errors"].to_string().contains(cause), "{path}: {status} {response}");
    }

    /// The body of a request to sign a new key of the mount.
    async fn csr(&self, source: &str, alt_names: &str) -> Value {
        let body = json!({ "common_name": NAME, "alt_names": alt_names, "key_type": "ec" });
        let made = self.post(&format!("intermediate/generate/{source}"), body).await;
        json!({ "csr": made["csr"], "common_name": NAME, "ttl": "1h" })
    }

    async fn hours(&self, body: Value) -> i64 {
        (self.post("issue/web", body).await["expiration"].as_i64().unwrap() - self.0.app.barrier.now().seconds()) / HOUR
    }
}

fn with(field: &str, value: &str) -> Value {
    let mut body = json!({ "common_name": NAME });
    body[field] = value.into();
    body
}

#[test]
fn every_source_of_names_is_limited_and_a_change_applies_at_once() {
    on_a_node(async |worker, _| {
        let pki = Pki::mount(worker).await;
        let foreign = pki.csr("internal", "example.org").await;
        for route in ["sign/web", "issuer/first/sign/web"] {
            pki.refuses(route, foreign.clone(), "example.org not allowed").await;
        }
        for (field, value) in [
            ("common_name", "webexample.com"),
            ("alt_names", "ann@example.org"),
            ("uri_sans", "urn:a"),
            ("other_sans", "1.2.3;utf8:a"),
            ("serial_number", "a"),
            ("user_ids", "a"),
        ] {
            pki.refuses("issue/web", with(field, value), "not allowed").await;
        }
        let rows = || worker.reader().count(Table::Entries).unwrap();
        let before = rows();
        pki.post("issue/web", with("ip_sans", "192.0.2.1")).await;
        pki.patch("roles/web", json!({ "allowed_ip_sans_cidr": "10.0.0.0/8", "no_store": true })).await;
        pki.refuses("issue/web", with("ip_sans", "192.0.2.1"), "not allowed").await;
        pki.post("issue/web", with("ip_sans", "10.0.0.1")).await;
        assert_eq!(rows(), before + 1);
        pki.patch("issuer/first", json!({ "usage": "crl-signing" })).await;
        pki.refuses("issue/web", with("ttl", "1h"), "only had usage").await;
        pki.send("DELETE", "roles/web", &json!({})).await;
        pki.refuses("issue/web", with("ttl", "1h"), "unknown role").await;
    });
}

#[test]
fn keywards_clients_allow_localhost_and_wildcards_only_on_request() {
    on_a_node(async |worker, _| {
        let pki = Pki::mount(worker).await;
        let subdomains = json!({ "allowed_domains": "example.com", "allow_subdomains": true });
        let named = json!({ "allowed_domains": "localhost,*.example.com", "allow_bare_domains": true });
        let declined =
            json!({ "allow_any_name": true, "allow_localhost": false, "allow_wildcard_certificates": false });

        // Each case: the role, its settings, and whether it then allows `localhost` and wildcards.
        for (name, settings, allowed) in [
            ("new", subdomains.clone(), [false, false]),
            ("new", subdomains.clone(), [false, false]),
            ("given", json!({ "allow_localhost": true, "allow_wildcard_certificates": true }), [true, true]),
            ("named", named, [true, true]),
            ("any", json!({ "allow_any_name": true }), [false, true]),
            // This role was made with Vault's defaults.
            ("web", subdomains, [true, true]),
            ("web", declined, [false, false]),
        ] {
            let (status, role) = send_forced(worker, "POST", &format!("pki/roles/{name}"), &settings.to_string()).await;
            assert_eq!(status, 200, "{role}");
            let found = ["allow_localhost", "allow_wildcard_certificates"].map(|flag| role["data"][flag].as_bool());
            assert_eq!(found, allowed.map(Some), "{name}: {settings}");
        }

        pki.patch("roles/new", json!({ "key_type": "ec", "key_bits": 256, "ttl": "1h" })).await;
        for (name, setting) in [("*.example.com", "allow_wildcard_certificates"), ("localhost", "allow_localhost")] {
            for field in ["common_name", "alt_names"] {
                pki.refuses("issue/new", with(field, name), &format!("patch the role with {setting}=true")).await;
            }
            pki.patch("roles/new", json!({ setting: true })).await;
            pki.post("issue/new", with("common_name", name)).await;
        }

        let (_, foreign) = pki.send("POST", "issue/new", &with("common_name", "*.example.org")).await;
        assert_eq!(foreign["errors"], json!(["common name *.example.org not allowed by this role"]));
    });
}

#[test]
fn a_template_allows_only_the_callers_own_names() {
    on_a_node(async |worker, _| {
        let pki = Pki::mount(worker).await;
        let role = json!({
            "allowed_domains": "{{identity.entity.metadata.host}}.example.com", "allowed_domains_template": true,
            "allowed_uri_sans": "urn:{{identity.entity.metadata.host}}", "allowed_uri_sans_template": true,
            "allow_bare_domains": true, "allow_glob_domains": true,
        });
        pki.patch("roles/web", role).await;
        pki.refuses("issue/web", with("ttl", "1h"), "not allowed").await;
        policy(worker, "app", r#"path "pki/issue/web" { capabilities = ["update"] }"#).await;
        let token = person(worker, "ann", &["app"], &[], false).await.token;
        let own = as_root(worker, "POST", "auth/token/lookup", json!({ "token": token })).await;
        let entity = format!("identity/entity/id/{}", own["data"]["entity_id"].as_str().unwrap());
        for (host, uri, status) in
            [("web", "urn:web", 200), ("web", "urn:db", 400), ("db", "", 400), ("*", "", 400), ("", "", 400)]
        {
            as_root(worker, "POST", &entity, json!({ "metadata": { "host": host } })).await;
            assert_eq!(Pki(worker, &token).send("POST", "issue/web", &with("uri_sans", uri)).await.0, status, "{host}");
        }
    });
}

#[test]
fn the_role_and_the_issuer_limit_the_lifetime() {
    on_a_node(async |worker, clock| {
        let pki = Pki::mount(worker).await;
        pki.refuses("issue/web", with("ttl", "200h"), "beyond the expiration").await;
        for (behavior, hours) in [("truncate", 100), ("permit", 200)] {
            pki.patch("issuer/first", json!({ "leaf_not_after_behavior": behavior })).await;
            assert_eq!(pki.hours(with("ttl", "200h")).await, hours);
        }
        let never = with("not_after", "9999-12-31T23:59:59Z");
        assert_eq!(pki.post("issue/web", never.clone()).await["expiration"], 253_402_300_799_i64);
        pki.patch("roles/web", json!({ "max_ttl": "5h" })).await;
        assert_eq!((pki.hours(with("ttl", "9h")).await, pki.hours(never.clone()).await), (5, 5));
        pki.patch("roles/web", json!({ "not_after_bound": "ttl-limited" })).await;
        pki.refuses("issue/web", never, "not_after_bound").await;
        clock.advance(101 * HOUR);
        pki.refuses("issue/web", with("ttl", "1h"), "the issuer expired").await;
    });
}

#[test]
fn a_rule_denies_every_route_and_allows_none_beyond_the_role() {
    on_a_node(async |worker, _| {
        let body = Pki::mount(worker).await.csr("internal", "").await;
        policy(worker, "app", r#"path "other" { capabilities = ["read"] }"#).await;
        let token = person(worker, "ann", &["app"], &[], false).await.token;
        let routes = "issue/web sign/web sign-verbatim sign-verbatim/web root/sign-intermediate issuer/first/issue/web \
                      issuer/first/sign/web issuer/first/sign-verbatim/web issuer/first/sign-self-issued";
        for (effect, allowed) in [("allow", 2), ("deny", 0)] {
            let rule = json!({
                "id": "a", "effect": effect, "principal": "policy:app", "actions": ["secrets:lease"],
                "resources": ["pki/*"],
            });
            activate_rules(worker, &rule.to_string()).await;
            for (number, route) in routes.split(' ').enumerate() {
                let status = Pki(worker, &token).send("POST", route, &body).await.0;
                assert_eq!(status, if number < allowed { 200 } else { 403 }, "{effect} {route}");
            }
            policy(worker, "app", r#"path "pki/*" { capabilities = ["update"] }"#).await;
        }
    });
}

#[test]
fn an_outside_authority_and_a_deletion_need_an_approval() {
    on_a_node(async |worker, _| {
        let (pki, team, none) = (Pki::mount(worker).await, Team::new(worker).await, Value::Null);
        let (inside, outside) = (pki.csr("internal", "").await, pki.csr("exported", "").await);
        let other = pki.post("root/generate/exported", with("key_type", "ec")).await;
        let first = pki.send("GET", "issuer/first", &json!({})).await.1["data"]["issuer_id"].take();
        team.require(1).await;
        team.passes("POST", "pki/root/sign-intermediate", &inside).await;
        let summary = format!("make {NAME:?} an authority below pki/issuer/{}", first.as_str().unwrap());
        for signer in ["root", "issuer/first"] {
            team.needs_approval("POST", &format!("pki/{signer}/sign-intermediate"), &outside, &summary).await;
            let body = json!({ "certificate": other["certificate"] });
            team.needs_approval("POST", &format!("pki/{signer}/sign-self-issued"), &body, &summary).await;
        }
        for (kind, verb) in [("issuer", "delete the issuer"), ("key", "destroy the PKI key")] {
            let path = format!("pki/{kind}/{}", other[format!("{kind}_id")].as_str().unwrap());
            team.needs_approval("DELETE", &path, &none, &format!("{verb} {path}")).await;
        }
        team.needs_approval("DELETE", "pki/root", &none, "destroy all keys and issuers of pki/").await;
        assert_eq!(pki.send("LIST", "keys", &json!({})).await.0, 404);
    });
}

#[test]
fn missing_features_and_oversized_requests_are_refused_by_name() {
    on_a_node(async |worker, _| {
        let pki = Pki::mount(worker).await;
        let many: Vec<_> = (0..1000).map(|number| format!("{number}.example.com")).collect();
        for (path, body, cause) in [
            ("config/est", json!({}), "EST is not"),
            ("roles/web/scep", json!({}), "SCEP is not"),
            ("cmp", json!({}), "CMP is not"),
            ("root/generate/kms", json!({}), "managed keys"),
            ("config/urls", json!({ "delta_crl_distribution_points": "http://example.com" }), "delta CRLs"),
            ("keys/generate/internal", json!({ "key_type": "ec", "key_bits": 224 }), "P-224"),
            ("keys/generate/internal", json!({ "key_bits": 16384 }), "unsupported bit length"),
            ("issue/web", with("cert_metadata", "eA=="), "cert_metadata"),
            ("issue/web", with("alt_names", &many.join(",")), "at most 1000 names"),
            ("sign/web", with("csr", &"A".repeat(300_000)), "larger than"),
        ] {
            pki.refuses(path, body, cause).await;
        }
    });
}

#[test]
fn who_can_finds_the_routes_without_a_role() {
    on_a_node(async |worker, _| {
        Pki::mount(worker).await;
        for route in ["sign-verbatim", "root/sign-intermediate", "issuer/+/sign-self-issued"] {
            policy(worker, "signer", &format!(r#"path "+/{route}" {{ capabilities = ["update"] }}"#)).await;
            for (name, is_listed) in [(route.rsplit('/').next().unwrap(), true), ("web", false)] {
                let question = json!({ "uri": format!("keyward+pki://pki/{name}"), "action": "issue_lease" });
                let answer = as_root(worker, "POST", "policies/who-can", question).await.to_string();
                assert_eq!(answer.contains("signer"), is_listed, "{route}: {answer}");
            }
        }
    });
}

#[test]
fn an_intermediate_of_a_revoked_issuer_replaces_nothing() {
    for is_installed in [false, true] {
        on_a_node(async |worker, _| {
            let pki = Pki::mount(worker).await;
            let post = async |path: &str, body: Value| Box::pin(as_root(worker, "POST", path, body)).await;
            let second = json!({ "common_name": "Second", "key_type": "ec", "ttl": "100h", "issuer_name": "second" });
            pki.post("root/generate/internal", second).await;
            post("sys/mounts/sub", json!({ "type": "pki" })).await;
            post("sub/roles/web", json!({ "allow_any_name": true, "key_type": "ec" })).await;
            for (issuer, hours) in [("first", 10), ("second", 20)] {
                let mut body = json!({ "common_name": "sub.test", "key_type": "ec", "ttl": hours * HOUR });
                body["csr"] = post("sub/intermediate/generate/internal", body.clone()).await["data"]["csr"].take();
                let signed = pki.post(&format!("issuer/{issuer}/sign-intermediate"), body).await;
                if is_installed {
                    let set =
                        post("sub/intermediate/set-signed", json!({ "certificate": signed["certificate"] })).await;
                    post("sub/config/issuers", json!({ "default": set["data"]["imported_issuers"][0] })).await;
                    post("sub/issue/web", json!({ "common_name": NAME, "ttl": hours * 60 })).await;
                }
            }
            let replaced = async || {
                let report = as_root(worker, "GET", "sys/reports/certificates", json!({})).await;
                report["data"]["rows"].as_array().unwrap().iter().filter(|row| row["status"] == "replaced").count()
            };
            assert_eq!(replaced().await, if is_installed { 2 } else { 1 });
            pki.post("issuer/second/revoke", json!({})).await;
            assert_eq!(replaced().await, 0);
        });
    }
}

/// Gives `mount` a default intermediate for 40 hours below the default issuer of `pki/`, and returns its serial number.
async fn add_intermediate(worker: &Rc<Worker>, mount: &str) -> Value {
    let post = async |path: String, body: Value| Box::pin(as_root(worker, "POST", &path, body)).await["data"].take();
    let mut body = json!({ "common_name": "Sub", "key_type": "ec", "ttl": "40h" });
    body["csr"] = post(format!("{mount}/intermediate/generate/internal"), body.clone()).await["csr"].take();
    let mut signed = post("pki/root/sign-intermediate".to_owned(), body).await;
    let set = post(format!("{mount}/intermediate/set-signed"), json!({ "certificate": signed["certificate"] })).await;
    post(format!("{mount}/config/issuers"), json!({ "default": set["imported_issuers"][0] })).await;
    signed["serial_number"].take()
}

#[test]
fn a_revocation_in_the_mount_of_the_root_reaches_issuance_records_and_reports() {
    on_a_node(async |worker, _| {
        let pki = Pki::mount(worker).await;
        as_root(worker, "POST", "sys/mounts/sub", json!({ "type": "pki" })).await;
        let serial = add_intermediate(worker, "sub").await;
        as_root(worker, "POST", "sub/roles/web", json!({ "allow_any_name": true, "key_type": "ec" })).await;
        let issued = as_root(worker, "POST", "sub/issue/web", with("ttl", "1h")).await;
        pki.post("revoke", json!({ "serial_number": serial })).await;

        assert_eq!(send_request(worker, "root", "POST", "sub/issue/web", &with("ttl", "1h").to_string()).await.0, 400);
        let path = format!("sub/cert/{}", issued["data"]["serial_number"].as_str().unwrap());
        let record = as_root(worker, "GET", &path, json!({})).await;
        assert_eq!(record["data"]["chain_error"], "an issuer in the chain is revoked");
        let report = as_root(worker, "GET", "sys/reports/certificates", json!({})).await;
        let leaf = report["data"]["rows"].as_array().unwrap().iter().find(|row| row["kind"] == "leaf").unwrap();
        assert!(leaf["status"] == "due" && leaf["issuer_revoked"] == true, "{leaf}");
    });
}

#[test]
fn an_issuer_is_due_before_its_role_is_refused_and_when_it_is_revoked() {
    on_a_node(async |worker, clock| {
        let mount = json!({ "type": "pki", "config": { "max_lease_ttl": "1000d" } });
        as_root(worker, "POST", "sys/mounts/pki", mount).await;
        let pki = Pki(worker, "root");
        pki.post("root/generate/internal", json!({ "common_name": "Root", "key_type": "ec", "ttl": "1000d" })).await;
        pki.post("roles/web", json!({ "ttl": "365d", "max_ttl": "1000d" })).await;
        let row =
            async || as_root(worker, "GET", "sys/reports/certificates", json!({})).await["data"]["rows"][0].take();
        clock.advance(-24 * HOUR);
        assert!(row().await["warning"].to_string().contains("verifiers reject it until"));
        clock.advance(541 * 24 * HOUR);
        assert_eq!(row().await["status"], "valid");
        clock.advance(10 * 24 * HOUR);
        assert_eq!(row().await["status"], "due");
        pki.post("issuer/default/revoke", json!({})).await;
        assert_eq!(row().await["warning"], "it issues nothing, because of a revocation");
    });
}

#[test]
fn a_mount_without_the_key_cannot_revoke_the_root_of_another() {
    on_a_node(async |worker, _| {
        let pki = Pki::mount(worker).await;
        for mount in ["sys/mounts/sub", "sys/mounts/other"] {
            as_root(worker, "POST", mount, json!({ "type": "pki" })).await;
        }
        add_intermediate(worker, "sub").await;
        let root = pki.send("GET", "cert/ca", &json!({})).await.1["data"]["certificate"].take();
        let copy = as_root(worker, "POST", "other/issuers/import/cert", json!({ "pem_bundle": root })).await;
        let id = copy["data"]["imported_issuers"][0].as_str().unwrap();
        as_root(worker, "POST", &format!("other/issuer/{id}/revoke"), json!({})).await;
        as_root(worker, "POST", "sub/roles/web", json!({ "allow_any_name": true, "key_type": "ec" })).await;
        assert_eq!(send_request(worker, "root", "POST", "sub/issue/web", &with("ttl", "1h").to_string()).await.0, 200);
    });
}

#[test]
fn an_intermediate_made_by_hand_is_renewed_only_when_asked() {
    on_a_node(async |worker, clock| {
        let pki = Pki::mount(worker).await;
        pki.refuses("config/issuers", json!({ "default": "first", "auto_renew": true }), "auto_renew needs").await;
        add_intermediate(worker, "pki").await;
        pki.patch("issuer/default", json!({ "issuer_name": "sub" })).await;
        clock.advance(30 * HOUR);
        keyward_pki::renew_due(worker).await.unwrap();
        pki.refuses("issue/web", with("ttl", "15h"), "beyond the expiration").await;
        pki.post("config/issuers", json!({ "default": "sub", "auto_renew": true })).await;
        keyward_pki::renew_due(worker).await.unwrap();
        assert_eq!(pki.hours(with("ttl", "15h")).await, 15);
    });
}

#[test]
fn the_intermediate_of_pki_init_lasts_as_long_as_its_root_and_is_revoked_whole() {
    on_a_node(async |worker, clock| {
        let pki = Pki::mount(worker).await;
        let first = add_intermediate(worker, "pki").await;
        pki.patch("issuer/first", json!({ "issuer_name": "keyward-root" })).await;
        pki.patch("issuer/default", json!({ "issuer_name": "keyward-intermediate" })).await;
        let tables = worker.tables().unwrap();
        let mount = tables.mounts.iter().find(|mount| mount.path == "pki/").unwrap();
        let forecast = (keyward_pki::ENGINE.certificates.unwrap().forecasts)(worker, mount).unwrap().remove(0);
        assert!(forecast.renews_itself);
        assert_eq!(forecast.stops_issuing.unwrap().seconds(), worker.app.barrier.now().seconds() + 99 * HOUR);
        for _ in 0..8 {
            clock.advance(10 * HOUR);
            keyward_pki::renew_due(worker).await.unwrap();
            assert_eq!(pki.post("issue/web", with("ttl", "19h")).await["ca_chain"].as_array().unwrap().len(), 2);
        }
        pki.post("issuer/keyward-intermediate/revoke", json!({})).await;
        let record = pki.send("GET", &format!("cert/{}", first.as_str().unwrap()), &json!({})).await.1;
        assert!(record["data"]["revocation_time"].as_i64() > Some(0), "{record}");
    });
}
