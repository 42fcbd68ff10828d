//! Fills a Vault with one of everything that its snapshot can hold.

use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use serde_json::{Value, json};

use super::Vault;
use crate::client::Client;
use crate::suite;

/// The text of the policy `app`, which all tokens and logins have.
pub const POLICY: &str =
    "path \"secret/data/app/*\" { capabilities = [\"read\"] }\npath \"old/*\" { capabilities = [\"read\"] }\n";
/// The password of `ann` at `auth/people/`, and of `bob` at `auth/guarded/`, where a second factor is needed.
pub const PASSWORD: &str = "Ann's pass phrase";

/// The credentials issued while filling a Vault. Tokens are in the long form.
pub struct Filled {
    /// A child of the root token with a TTL of 10 h (at most 20 h), `team=app` and two cubbyhole entries, bound to
    /// loopback.
    pub token: String,
    /// A child of `token`.
    pub child: String,
    /// An orphan with two of three uses left.
    pub counted: String,
    /// A token of the role `nightly`, with a period of two hours; renewed once.
    pub periodic: String,
    /// A revoked token.
    pub revoked: String,
    /// A batch token.
    pub batch: String,
    /// A response-wrapping token.
    pub wrapping: String,
    /// The role ID of `web` at `auth/approle/`.
    pub role_id: String,
    /// A secret ID of that role, with four of five uses left.
    pub secret_id: String,
    /// The token from a login with `role_id` and `secret_id`.
    pub approle_token: String,
    /// The token from a login of `ann`, whose entity `ann` is in the group `team`, a member of `company`.
    pub user_token: String,
    /// A JWT for the role `ci` at `auth/jwt/`, which maps to the external group `builders`.
    pub jwt: String,
    /// The token from a login with `jwt`.
    pub jwt_token: String,
    /// A certificate for the role `web` at `auth/cert/`.
    pub certificate: Certificate,
    /// A certificate for the same role that is on the CRL `revoked`.
    pub revoked_certificate: Certificate,
    /// The lease of the account `deploy`, made by the engine at `ssh/`.
    pub lease_id: String,
}

/// A client's certificate.
pub struct Certificate {
    /// PEM.
    pub certificate: String,
    /// PEM.
    pub key: String,
}

/// Fills `vault`. Nothing that it configures makes Vault connect anywhere.
///
/// | mount | content |
/// |---|---|
/// | `secret/`, KV 2 | `app/db` (1 destroyed, 2 deleted, 3), `app/few` (3 and 4 are kept; settings), `app/Grüße an alle`, `app/planned` (metadata only) |
/// | `team/kv/`, KV 2 | settings; `note`, written after the keyring was rotated |
/// | `old/`, KV 1 | `plain`, `deep/_er/name` |
/// | `pki/`, `signer/`, `ssh/` | other engines |
pub fn fill(vault: &Vault) -> Filled {
    let mut root = Root(vault.client());
    root.secrets();
    root.rules();
    let (certificate, revoked_certificate) = root.certificates();
    root.kubernetes(&vault.address, &certificate.certificate);
    let (jwt, jwt_token) = root.jwt();
    let (role_id, secret_id, approle_token) = root.approle();
    let user_token = root.people();

    let bound = json!({ "allowed_policies": "app,maker", "token_bound_cidrs": "127.0.0.0/8" });
    root.post("auth/token/roles/bound", bound);
    let params = json!({ "policies": ["app", "maker"], "ttl": "10h", "explicit_max_ttl": "20h", "display_name": "app", "meta": { "team": "app" } });
    let token = root.token("auth/token/create/bound", params);
    let mut holder = Root(root.0.with_token(&token));
    holder.post("cubbyhole/one", json!({ "a": "b" }));
    holder.post("cubbyhole/more/two", json!({ "a": "b" }));
    let child = holder.token("auth/token/create", json!({ "policies": ["app"], "ttl": "5h", "renewable": false }));
    let counted = root.token("auth/token/create-orphan", json!({ "policies": ["app"], "num_uses": 3 }));
    root.0.with_token(&counted).get("secret/data/app/db").expect(200);
    let periodic = root.token("auth/token/create/nightly", json!({ "policies": ["app"] }));
    root.post("auth/token/renew", json!({ "token": periodic }));
    let revoked = root.token("auth/token/create", json!({ "policies": ["app"] }));
    root.post("auth/token/revoke", json!({ "token": revoked }));
    let batch = root.token("auth/token/create", json!({ "policies": ["app"], "type": "batch" }));
    let wrapped = root.0.call_with("GET", "old/plain", &[("X-Vault-Wrap-TTL", "1h")], None).expect(200).json();

    root.post("sys/mounts/ssh", json!({ "type": "ssh" }));
    root.post("ssh/roles/once", json!({ "key_type": "otp", "default_user": "deploy", "cidr_list": "127.0.0.0/8" }));
    let lease_id = text(&root.post("ssh/creds/once", json!({ "ip": "127.0.0.1" }))["lease_id"]);
    root.post("sys/rotate", json!({}));
    root.post("team/kv/data/note", json!({ "data": { "term": 2 }, "options": { "cas": 0 } }));
    let wrapping = text(&wrapped["wrap_info"]["token"]);
    Filled {
        token,
        child,
        counted,
        periodic,
        revoked,
        batch,
        wrapping,
        role_id,
        secret_id,
        approle_token,
        user_token,
        jwt,
        jwt_token,
        certificate,
        revoked_certificate,
        lease_id,
    }
}

struct Root(Client);

impl Root {
    #[expect(clippy::needless_pass_by_value, reason = "every body is made for its one request")]
    fn post(&mut self, path: &str, body: Value) -> Value {
        let response = self.0.post(path, &body);
        assert!(response.status < 300, "{path}: {}", response.text());
        if response.body.is_empty() { Value::Null } else { response.json() }
    }

    fn token(&mut self, path: &str, body: Value) -> String {
        text(&self.post(path, body)["auth"]["client_token"])
    }

    /// Enables an auth method and returns its accessor.
    fn enable(&mut self, path: &str, mount: Value) -> String {
        self.post(&format!("sys/auth/{path}"), mount);
        text(&self.0.get(&format!("sys/auth/{path}")).expect(200).json()["data"]["accessor"])
    }

    fn secrets(&mut self) {
        let config =
            json!({ "default_lease_ttl": "1h", "max_lease_ttl": "2h", "audit_non_hmac_request_keys": ["path"] });
        self.post("sys/mounts/old", json!({ "type": "kv", "config": config }));
        self.post("old/plain", json!({ "a": "b" }));
        self.post("old/deep/_er/name", json!({ "ttl": "5m", "n": 1 }));
        for path in ["secret", "team/kv"] {
            self.post(&format!("sys/mounts/{path}"), json!({ "type": "kv-v2", "description": "of the team" }));
            let ready = || (self.0.get(&format!("{path}/config")).status == 200).then_some(());
            suite::wait_for("KV 2 serves", Duration::from_secs(60), ready);
        }
        self.post(
            "team/kv/config",
            json!({ "max_versions": 7, "cas_required": true, "delete_version_after": "1000h" }),
        );
        for n in 1..=3 {
            self.post(
                "secret/data/app/db",
                json!({ "data": { "password": format!("db-{n}"), "port": 5432, "hosts": ["a", null] } }),
            );
        }
        self.post("secret/destroy/app/db", json!({ "versions": [1] }));
        self.post("secret/delete/app/db", json!({ "versions": [2] }));
        let few = json!({ "max_versions": 2, "cas_required": true, "delete_version_after": "500h", "custom_metadata": { "owner": "app" } });
        self.post("secret/metadata/app/few", few);
        for n in 1..=4 {
            self.post("secret/data/app/few", json!({ "data": { "n": n }, "options": { "cas": n - 1 } }));
        }
        self.post("secret/data/app/Gr%C3%BC%C3%9Fe%20an%20alle", json!({ "data": { "clé": "ü ✓", "fraction": 0.1 } }));
        self.post("secret/metadata/app/planned", json!({ "max_versions": 1 }));
    }

    fn rules(&mut self) {
        self.post("sys/policies/acl/app", json!({ "policy": POLICY }));
        self.post(
            "sys/policies/acl/maker",
            json!({ "policy": "path \"auth/token/create\" { capabilities = [\"update\"] }" }),
        );
        self.post(
            "sys/policies/password/digits",
            json!({ "policy": "length = 8\nrule \"charset\" { charset = \"0123456789\" }" }),
        );
        self.post(
            "sys/quotas/rate-limit/calm",
            json!({ "path": "old/", "rate": 5000, "interval": "2s", "block_interval": "3s" }),
        );
        let nightly = json!({
            "allowed_policies": "app", "disallowed_policies_glob": "admin-*", "orphan": true, "period": "2h", "path_suffix": "first",
            "token_explicit_max_ttl": "100h", "allowed_entity_aliases": "job-*",
        });
        self.post("auth/token/roles/nightly", nightly);
        self.post("auth/token/roles/once", json!({ "renewable": false, "token_num_uses": 1, "token_no_default_policy": true, "token_type": "service" }));
    }

    fn certificates(&mut self) -> (Certificate, Certificate) {
        self.post("sys/mounts/pki", json!({ "type": "pki" }));
        let authority = self
            .post("pki/root/generate/internal", json!({ "common_name": "authority", "key_type": "ec", "ttl": "700h" }));
        self.post("pki/roles/client", json!({ "allow_any_name": true, "key_type": "ec", "ttl": "600h", "ou": "app" }));
        let issued = [(); 2].map(|()| self.post("pki/issue/client", json!({ "common_name": "web.example" })));
        self.post("pki/revoke", json!({ "serial_number": issued[1]["data"]["serial_number"] }));
        let list = self.0.get("pki/cert/crl").expect(200).json();
        self.enable("cert", json!({ "type": "cert" }));
        self.post("auth/cert/config", json!({ "enable_identity_alias_metadata": true }));
        let web = json!({
            "certificate": authority["data"]["certificate"], "allowed_common_names": "web.example", "allowed_dns_sans": "*.example",
            "allowed_organizational_units": "app", "policies": "app", "ttl": "1h", "max_ttl": "3h", "bound_cidrs": "127.0.0.1",
        });
        self.post("auth/cert/certs/web", web);
        self.post("auth/cert/crls/revoked", json!({ "crl": list["data"]["certificate"] }));
        issued
            .map(|one| Certificate {
                certificate: text(&one["data"]["certificate"]),
                key: text(&one["data"]["private_key"]),
            })
            .into()
    }

    /// Vault contacts `host` only during a login.
    fn kubernetes(&mut self, host: &str, certificate: &str) {
        self.enable("kubernetes", json!({ "type": "kubernetes" }));
        let config = json!({
            "kubernetes_host": host, "kubernetes_ca_cert": certificate, "disable_local_ca_jwt": true,
            "token_reviewer_jwt": "eyJhbGciOiJSUzI1NiJ9.eyJzdWIiOiJyZXZpZXdlciJ9.c2lnbmF0dXJl",
        });
        self.post("auth/kubernetes/config", config);
        let role = json!({
            "bound_service_account_names": "web", "bound_service_account_namespaces": "prod,test-*", "audience": "vault",
            "alias_name_source": "serviceaccount_name", "policies": "app", "period": "30m", "num_uses": 9, "bound_cidrs": "10.0.0.0/8",
        });
        self.post("auth/kubernetes/role/web", role);
    }

    fn jwt(&mut self) -> (String, String) {
        self.post("sys/mounts/signer", json!({ "type": "transit" }));
        let key = self.post("signer/keys/ci", json!({ "type": "ecdsa-p256" }));
        let accessor = self.enable("jwt", json!({ "type": "jwt" }));
        let keys = [&key["data"]["keys"]["1"]["public_key"]];
        self.post("auth/jwt/config", json!({ "jwt_validation_pubkeys": keys, "jwt_supported_algs": "ES256", "bound_issuer": "ci", "default_role": "ci" }));
        let role = json!({
            "role_type": "jwt", "user_claim": "sub", "groups_claim": "groups", "bound_audiences": "vault", "bound_subject": "build",
            "bound_claims_type": "glob", "bound_claims": { "ref": ["main", "release/*"] }, "claim_mappings": { "ref": "branch" },
            "clock_skew_leeway": -1, "expiration_leeway": "30s", "token_policies": "app", "token_ttl": "1h",
        });
        self.post("auth/jwt/role/ci", role);
        let group = self.post("identity/group", json!({ "name": "builders", "type": "external", "policies": "maker" }));
        self.post(
            "identity/group-alias",
            json!({ "name": "builders", "mount_accessor": accessor, "canonical_id": group["data"]["id"] }),
        );

        let claims = json!({ "iss": "ci", "sub": "build", "aud": "vault", "ref": "main", "groups": ["builders"], "nbf": 1, "exp": 4_000_000_000_u64 });
        let signed = [json!({ "alg": "ES256" }), claims].map(|part| URL_SAFE_NO_PAD.encode(part.to_string())).join(".");
        let signature =
            self.post("signer/sign/ci", json!({ "input": STANDARD.encode(&signed), "marshaling_algorithm": "jws" }));
        let jwt = format!("{signed}.{}", text(&signature["data"]["signature"]).trim_start_matches("vault:v1:"));
        let token = self.token("auth/jwt/login", json!({ "jwt": jwt }));
        (jwt, token)
    }

    fn approle(&mut self) -> (String, String, String) {
        self.enable("approle", json!({ "type": "approle" }));
        let role = json!({
            "token_policies": "app", "token_ttl": "1h", "token_max_ttl": "4h", "secret_id_num_uses": 5, "secret_id_ttl": "48h",
            "secret_id_bound_cidrs": "127.0.0.0/8", "token_bound_cidrs": "127.0.0.0/8",
        });
        self.post("auth/approle/role/web", role);
        self.post(
            "auth/approle/role/open",
            json!({ "bind_secret_id": false, "bound_cidr_list": "10.1.0.0/16", "policies": "app", "period": "1h" }),
        );
        let role_id = text(&self.0.get("auth/approle/role/web/role-id").expect(200).json()["data"]["role_id"]);
        let params = json!({ "metadata": "{\"host\":\"web-1\"}", "cidr_list": "127.0.0.1/32", "token_bound_cidrs": "127.0.0.0/24" });
        let secret_id = text(&self.post("auth/approle/role/web/secret-id", params)["data"]["secret_id"]);
        let token = self.token("auth/approle/login", json!({ "role_id": role_id, "secret_id": secret_id }));
        (role_id, secret_id, token)
    }

    fn people(&mut self) -> String {
        let config = json!({ "default_lease_ttl": "8h", "max_lease_ttl": "24h", "listing_visibility": "unauth" });
        let accessor = self.enable("people", json!({ "type": "userpass", "description": "staff", "config": config }));
        let lockout =
            json!({ "lockout_threshold": "7", "lockout_duration": "10m", "lockout_counter_reset_duration": "5m" });
        self.post("sys/auth/people/tune", json!({ "user_lockout_config": lockout }));
        self.post("auth/people/users/ann", json!({ "password": PASSWORD, "policies": "app", "max_ttl": "12h" }));
        let ann = self
            .post("identity/entity", json!({ "name": "ann", "metadata": { "desk": "7" }, "policies": "maker" }))["data"]
            ["id"]
            .take();
        self.post(
            "identity/entity-alias",
            json!({ "name": "ann", "mount_accessor": accessor, "canonical_id": ann, "custom_metadata": { "a": "b" } }),
        );
        let team = self.post(
            "identity/group",
            json!({ "name": "team", "member_entity_ids": [ann], "metadata": { "floor": "2" } }),
        );
        self.post(
            "identity/group",
            json!({ "name": "company", "member_group_ids": [team["data"]["id"]], "policies": "app" }),
        );

        let accessor = self.enable("guarded", json!({ "type": "userpass", "local": true }));
        self.post(
            "auth/guarded/users/bob",
            json!({ "password": PASSWORD, "token_policies": "app", "token_type": "batch" }),
        );
        let bob = self.post("identity/entity", json!({ "name": "bob" }));
        self.post(
            "identity/entity-alias",
            json!({ "name": "bob", "mount_accessor": accessor, "canonical_id": bob["data"]["id"] }),
        );
        self.post("identity/entity", json!({ "name": "left", "disabled": true }));
        let method = self.post("identity/mfa/method/totp", json!({ "issuer": "company" }));
        let enforcement =
            json!({ "mfa_method_ids": [method["data"]["method_id"]], "auth_method_accessors": [accessor] });
        self.post("identity/mfa/login-enforcement/second", enforcement);
        self.token("auth/people/login/ann", json!({ "password": PASSWORD }))
    }
}

fn text(value: &Value) -> String {
    value.as_str().unwrap_or_else(|| panic!("not a string: {value}")).to_owned()
}
