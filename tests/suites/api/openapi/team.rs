//! Calls the operations of the team, second factors, tenants, and callers without a login.

use keyward_tests::reservation::Port;
use keyward_tests::server::ROOT;
use keyward_tests::verdict::totp;
use serde_json::{Value, json};

use super::client::{Api, with};

const PASSWORD: &str = "a-password-of-my-own";

#[test]
fn team() {
    let mut api = Api::start();
    let ann = json!({ "name": "ann" });
    let ann_token = add_person(&mut api, "ann");
    api.post("addPerson", &json!({ "name": "bob", "groups": ["crew"] }));
    api.call("invitePerson", &json!({ "name": "bob" }));
    api.call("changePerson", &json!({ "name": "bob", "body": { "leave": ["crew"], "auditor": true } }));
    api.call("renamePerson", &json!({ "name": "bob", "body": { "name": "carl" } }));
    api.call("getPerson", &ann);
    assert_eq!(api.call("listPeople", &json!({}))["data"]["members"][1]["name"], "carl");
    api.call("getConnection", &json!({}));

    let entry = json!({ "who": "ann", "level": "read", "path": "secret/prod/" });
    api.post("allowAccess", &with(&entry, &json!({ "until": "30d", "purpose": "test" })));
    assert_eq!(
        api.call("listAccessEntries", &json!({ "who": "ann", "limit": 1 }))["data"]["entries"][0]["level"],
        "read"
    );
    assert_eq!(api.call("searchDirectory", &json!({ "q": "an", "kind": "person" }))["data"]["total"], 1);
    assert!(api.call("showAccess", &ann)["data"]["rights"][0].is_object());
    api.call("reportAccess", &json!({}));
    api.call("renewAccess", &json!({}));
    let file = api.call("exportTeam", &json!({}))["data"]["file"].take();
    let wider = json!({ "file": file.as_str().unwrap().replace("[people]\n", "[people]\ndora = {}\n") });
    assert_eq!(api.post("planTeam", &wider)["data"]["outcome"]["added"], json!(["add the person `dora`"]));
    api.post("applyTeam", &wider);
    api.post("removeAccess", &entry);
    api.refused("removeAccess", &json!({ "body": with(&entry, &json!({ "who": "nobody" })) }));

    api.post("addGroup", &json!({ "name": "support" }));
    assert_eq!(api.call("listGroups", &json!({}))["data"]["groups"][1]["name"], "support");
    api.call("removeGroup", &json!({ "name": "support" }));

    api.token = ann_token;
    api.post("borrowAccess", &json!({ "level": "read", "path": "secret/prod/db", "until": "1h", "reason": "a test" }));
    api.post("changePassword", &json!({ "current_password": PASSWORD, "password": "another-long-password" }));
    api.token = ROOT.to_owned();

    let _closed = set_up_ldap(&api);
    api.call("movePersonToSso", &with(&ann, &json!({ "body": { "sso": "ann" } })));
    api.call("removePerson", &json!({ "name": "carl", "force": true }));

    api.post("addMachine", &json!({ "name": "job", "address": "unused", "until": "90d" }));
    api.call("changeMachine", &json!({ "name": "job", "body": { "passes_on": true } }));
    api.call("rotateMachine", &json!({ "name": "job", "body": { "overlap": "1h" } }));
    api.call("showMachineLines", &json!({ "name": "job", "body": { "address": "unused" } }));
    api.call("renameMachine", &json!({ "name": "job", "body": { "name": "backup" } }));
    api.call("getMachine", &json!({ "name": "backup" }));
    api.call("listMachines", &json!({}));
    api.call("removeMachine", &json!({ "name": "backup" }));

    set_up_ci_job(&api);
    api.call("changeMachineBranch", &json!({ "name": "deploy", "body": { "branch": "release" } }));
    api.assert_all_called("team");
}

#[test]
fn second_factors() {
    let mut api = Api::start();
    api.token = add_person(&mut api, "ann");
    let key = api.call("enrolMfa", &json!({}))["data"]["secret"].take();
    let codes = api.post("confirmMfa", &json!({ "code": totp(key.as_str().unwrap()) }));
    api.post("verifyMfa", &json!({ "code": codes["data"]["recovery_codes"][0] }));
    api.call("replaceRecoveryCodes", &json!({}));
    let status = api.call("getMfaStatus", &json!({}))["data"].take();
    api.post("removeMfa", &json!({ "method": status["factors"][0]["method_id"] }));

    api.token = ROOT.to_owned();
    api.call("requireMfa", &json!({ "who": "ann" }));
    let status = api.call("getEntityMfaStatus", &json!({ "entityId": status["entity_id"] }));
    assert_eq!(status["data"]["asked_at_login"], true);
    api.assert_all_called("mfa");
}

#[test]
fn tenants() {
    let mut api = Api::start();
    let shop = json!({ "name": "shop" });
    let settings = json!({ "bytes_max": 1_000_000, "custom_metadata": { "team": "shop" }, "wrap_ttl": "1h" });
    assert_eq!(api.call("createTenant", &with(&shop, &json!({ "body": settings })))["data"]["admin"]["ttl"], 3600);
    api.call("inviteTenant", &shop);
    api.call("tuneTenant", &with(&shop, &json!({ "body": { "secrets_max": 5 } })));
    api.call("listTenants", &json!({ "list": "true", "limit": 1 }));
    api.call("getTenants", &json!({}));
    for id in ["getTenant", "suspendTenant", "revokeTenantLeases", "resumeTenant"] {
        assert_eq!(api.call(id, &shop)["data"]["limits"]["secrets_max"], 5, "{id}");
    }

    // The command `write` sends only texts, and null clears a setting.
    let loose = json!({ "tokens_max": "7", "secrets_max": null, "custom_metadata": "team=till" });
    let tuned = api.set_up("sys/tenants/shop/tune", &loose)["data"].take();
    assert_eq!([&tuned["limits"]["tokens_max"], &tuned["limits"]["secrets_max"]], [7, 0]);
    assert_eq!(tuned["custom_metadata"], json!({ "team": "till" }));

    api.call("deleteTenant", &with(&shop, &json!({ "force": true })));
    api.assert_all_called("tenants");
}

#[test]
fn logins() {
    let mut api = Api::start();
    let sso = json!({ "name": "sso" });
    let domain = json!({ "domain": "example.org" });
    let shop = json!({ "name": "shop" });
    let issuer = json!({ "issuer": "https://login.example", "public_keys": [public_key()], "max_lifetime": "2h",
        "policies": ["app"], "groups_claim": "groups", "group_policies": { "ops": "app" }, "mfa_amr": ["otp"] });
    api.call("writeOauthIssuer", &with(&sso, &json!({ "body": issuer })));
    api.call("writeTrustDomain", &with(&domain, &json!({ "body": { "bundle_pem": authority() } })));
    let workload = json!({ "spiffe_id": "spiffe://example.org/shop", "scopes": ["secrets.read"] });
    api.call("writeWorkload", &with(&shop, &json!({ "body": workload })));

    // Null takes the policies away, and leaves the settings that the request does not name.
    api.set_up("sys/oauth/issuers/sso", &json!({ "policies": null }));
    let issuer = api.call("getOauthIssuer", &sso)["data"].take();
    assert_eq!((&issuer["policies"], &issuer["max_lifetime"]), (&json!([]), &json!(7200)));
    api.call("getTrustDomain", &domain);
    api.call("getWorkload", &shop);
    for id in ["listOauthIssuers", "listTrustDomains", "listWorkloads"] {
        api.call(id, &json!({ "list": "true" }));
    }

    let denial = api.post("denyCredential", &json!({ "issuer": "sso", "jti": "one" }));
    api.post("denyCredential", &json!({ "spiffe_id": "spiffe://example.org/shop", "issued_before": "1700000000" }));
    assert!(api.call("listCredentialDenials", &json!({}))["data"]["entries"][1].is_object());
    api.call("removeCredentialDenial", &json!({ "id": denial["data"]["id"] }));
    for (id, arguments) in [("deleteWorkload", shop), ("deleteTrustDomain", domain), ("deleteOauthIssuer", sso)] {
        api.call(id, &arguments);
    }

    let _closed = set_up_ldap(&api);
    let trial = api.call("testLogin", &json!({ "mount": "ldap", "user": "ann", "body": { "password": PASSWORD } }));
    assert!(trial["data"]["error"].is_string(), "{trial}");
    api.assert_all_called("logins");
}

/// Adds a person who accepts the invitation, and returns the token of her login.
fn add_person(api: &mut Api, name: &str) -> String {
    let text = |value: &Value| value.as_str().unwrap().to_owned();
    api.token = text(&api.post("addPerson", &json!({ "name": name }))["data"]["invitation"]);
    api.call("getInvitation", &json!({}));
    api.post("acceptInvitation", &json!({ "password": PASSWORD }));

    api.token = ROOT.to_owned();
    text(&api.set_up(&format!("auth/userpass/login/{name}"), &json!({ "password": PASSWORD }))["auth"]["client_token"])
}

/// Writes the objects of the GitHub job `deploy`, with a fixed key. `addMachine` would ask GitHub for its keys.
fn set_up_ci_job(api: &Api) {
    api.set_up("sys/auth/github-deploy", &json!({ "type": "jwt" }));
    api.set_up("auth/github-deploy/config", &json!({ "jwt_validation_pubkeys": [public_key()] }));
    let role = json!({ "role_type": "jwt", "user_claim": "repository_id", "bound_audiences": ["keyward"],
        "bound_claims": { "repository_id": "7", "ref": "refs/heads/main" } });
    api.set_up("auth/github-deploy/role/deploy", &role);

    let entity = api.set_up("identity/entity/name/deploy", &json!({ "metadata": { "kind": "machine" } }));
    let methods = api.server.client().get("sys/auth").expect(200).json();
    let accessor = &methods["data"]["github-deploy/"]["accessor"];
    let alias = json!({ "name": "7", "mount_accessor": accessor, "canonical_id": entity["data"]["id"] });
    api.set_up("identity/entity-alias", &alias);
}

/// Enables an LDAP method whose directory does not answer, and returns its port.
fn set_up_ldap(api: &Api) -> Port {
    let closed = Port::reserve();
    api.set_up("sys/auth/ldap", &json!({ "type": "ldap" }));
    api.set_up("auth/ldap/config", &json!({ "url": format!("ldaps://{}", closed.address()), "userdn": "dc=a" }));
    closed
}

fn public_key() -> String {
    rcgen::KeyPair::generate().unwrap().public_key_pem()
}

fn authority() -> String {
    let mut parameters = rcgen::CertificateParams::default();
    parameters.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
    parameters.self_signed(&rcgen::KeyPair::generate().unwrap()).unwrap().pem()
}
