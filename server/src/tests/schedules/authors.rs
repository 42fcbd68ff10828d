//! Schedules and the egress rules of folders end with their author.

use keyward_node::tls::client::ClientCertificate;

use super::*;
use crate::testing::people;
use crate::tests::auth::access_tokens::trust;
use crate::tests::egress_rules::{rules, verdict};

const HOST: &str = "api.example.com";

fn with_policy(test: impl AsyncFnOnce(Caller<'_>)) {
    on_a_node(async |worker, clock| {
        people::policy(worker, "app", r#"path "*" { capabilities = ["create", "read", "update", "sudo"] }"#).await;
        Box::pin(test(Caller::root(worker, clock))).await;
    });
}

impl Caller<'_> {
    /// Lets `token` set a schedule and an egress rule for a new folder.
    async fn author(self, folder: &str, token: &str) {
        let author = Caller { token, ..self };
        self.write(&format!("{folder}/a")).await;
        author.schedule(&format!("{folder}/"), json!({ "interval": "1d", "jitter": "0" })).await;
        author.ok("PUT", &format!("sys/egress/secret/{folder}/"), rules(&[HOST])).await;
        assert_eq!(verdict(self.worker, &format!("secret/{folder}/a"), HOST), "allowed");
        self.after(0).await;
    }

    async fn token_from(self, path: &str, body: Value) -> String {
        self.ok("POST", path, body).await["auth"]["client_token"].as_str().unwrap().to_owned()
    }

    async fn assert_running(self, folder: &str) {
        assert_eq!(self.versions(&format!("{folder}/a")).await, (2, 2), "{folder}");
        assert_eq!(verdict(self.worker, &format!("secret/{folder}/a"), HOST), "allowed");
    }

    async fn assert_ended(self, folder: &str, cause: &str) {
        let (path, name) = (format!("{folder}/a"), format!("secret/{folder}/a"));
        assert_eq!((self.versions(&path).await, verdict(self.worker, &name, HOST)), ((1, 1), "author"), "{folder}");
        let state = self.state(&path).await;
        assert!(state["rotation_status"] == "failed" && state["error"].to_string().contains(cause), "{state}");
        assert!(self.late("").await.contains(&name));
    }
}

#[test]
fn settings_end_with_a_user_also_through_a_child_token_and_a_new_user_of_that_name() {
    with_policy(async |root| {
        let token = people::person(root.worker, "ann", &["app"], &[], false).await.token;
        let ann = Caller { token: &token, ..root };
        root.author("own", &token).await;
        root.author("child", &ann.token_from("auth/token/create", json!({})).await).await;
        root.author("service", &ann.token_from("auth/token/create-orphan", json!({})).await).await;
        root.ok("DELETE", "auth/userpass/users/Ann", Value::Null).await;
        assert_eq!(ann.try_schedule("own/", json!({ "interval": "1d" })).await.0, 403);
        root.author("new", &people::person(root.worker, "ann", &["app"], &[], false).await.token).await;

        root.after(DAY + HOUR).await;
        for (ended, running) in [("own", "service"), ("child", "new")] {
            root.assert_ended(ended, "user or role was deleted").await;
            root.assert_running(running).await;
        }
        let failures = crate::testing::records(root.worker).into_iter().filter(|it| it["event"] == "ROTATION_FAILED");
        assert_eq!((failures.count(), schedules::census(&root.worker.app).given_up), (2, 2));
        let listed = root.ok("GET", "rotations/schedules", Value::Null).await.to_string();
        assert_eq!(listed.matches("was deleted").count(), 2, "{listed}");

        root.schedule("own/", json!({ "interval": "1d", "jitter": "0" })).await;
        root.ok("PUT", "sys/egress/secret/own/", rules(&[HOST])).await;
        root.after(0).await;
        root.assert_running("own").await;
    });
}

#[test]
fn settings_end_with_a_role_its_method_its_entity_or_its_policies() {
    with_policy(async |root| {
        people::policy(root.worker, "closed", r#"path "*" { capabilities = ["deny"] }"#).await;
        let cases = [
            ("a", "DELETE", "auth/a/role/ci", Value::Null, "role was deleted"),
            ("b", "DELETE", "sys/auth/b", Value::Null, "auth method"),
            ("c", "POST", "auth/c/role/ci", json!({ "token_policies": "other" }), "may not rotate"),
            ("d", "POST", "auth/d/role/ci", json!({ "token_policies": "app,closed" }), "may not rotate"),
            ("e", "POST", "identity/entity/id/ID", json!({ "disabled": true }), "disabled"),
            ("f", "DELETE", "identity/entity/id/ID", Value::Null, "deleted"),
        ];
        for (name, method, path, body, _) in cases.clone() {
            root.ok("POST", &format!("sys/auth/{name}"), json!({ "type": "approle" })).await;
            root.ok("POST", &format!("auth/{name}/role/ci"), json!({ "role_id": "id", "token_policies": "app" })).await;
            let made = root.ok("POST", &format!("auth/{name}/role/ci/secret-id"), json!({})).await;
            let login = json!({ "role_id": "id", "secret_id": made["data"]["secret_id"] });
            let auth = root.ok("POST", &format!("auth/{name}/login"), login).await["auth"].take();
            root.author(name, auth["client_token"].as_str().unwrap()).await;
            root.ok(method, &path.replace("ID", auth["entity_id"].as_str().unwrap()), body).await;
            assert_eq!(verdict(root.worker, &format!("secret/{name}/a"), HOST), "author", "{name}");
        }
        root.ok("POST", "auth/token/roles/ci", json!({ "allowed_policies": "app" })).await;
        root.author("role", &root.token_from("auth/token/create/ci", json!({})).await).await;
        root.ok("DELETE", "auth/token/roles/ci", Value::Null).await;
        root.after(DAY + HOUR).await;
        for (name, .., cause) in cases {
            root.assert_ended(name, cause).await;
        }
        root.assert_ended("role", "role was deleted").await;
    });
}

#[test]
fn settings_end_with_an_issuer_or_a_denial_but_not_with_a_logout() {
    with_policy(async |root| {
        let scope = "secrets.admin secrets.rotate secrets.promote secrets.write secrets.read_metadata";
        let claims = |name: &str| json!({ "sub": name, "jti": name, "scope": scope });
        root.author("issuer", &trust(root.worker).await.token(root.worker, &claims("issuer"))).await;
        root.ok("DELETE", "sys/oauth/issuers/sso", Value::Null).await;
        root.assert_ended("issuer", "issuer").await;

        let key = trust(root.worker).await;
        for name in ["subject", "jti"] {
            root.author(name, &key.token(root.worker, &claims(name))).await;
            let entry = root.ok("POST", "sys/oauth/denied", json!({ "issuer": "sso", name: name })).await;
            root.ok("DELETE", &format!("sys/oauth/denied/{}", entry["data"]["id"].as_str().unwrap()), Value::Null)
                .await;
        }
        let token = key.token(root.worker, &claims("logout"));
        root.author("logout", &token).await;
        Caller { token: &token, ..root }.ok("POST", "auth/token/revoke-self", json!({})).await;
        root.after(DAY + HOUR).await;
        for name in ["issuer", "subject", "jti"] {
            root.assert_ended(name, "denied").await;
        }
        root.assert_running("logout").await;
        root.ok("POST", "sys/oauth/issuers/sso", json!({ "policies": "other" })).await;
        assert_eq!(root.state("logout/a").await["rotation_status"], "failed");
    });
}

#[test]
fn settings_end_when_a_role_no_longer_admits_their_author() {
    with_policy(async |root| {
        let key = trust(root.worker).await;
        let keys = root.ok("GET", "sys/oauth/issuers/sso", Value::Null).await["data"]["public_keys"].take();
        let account = json!({ "namespace": "shop", "serviceaccount": { "name": "job", "uid": "1" } });
        let jwt = key.token(root.worker, &json!({ "iss": "cluster", "kubernetes.io": account }));
        let cluster = json!({
            "kubernetes_host": "https://cluster.invalid", "pem_keys": keys, "issuer": "cluster",
            "local_validation": true, "disable_local_ca_jwt": true,
        });
        let (names, namespaces) = ("bound_service_account_names", "bound_service_account_namespaces");
        let pod = json!({ names: "j*", namespaces: "shop", "audience": "keyward.secrets" });
        let job = json!({ "role_type": "jwt", "user_claim": "sub", "bound_audiences": "keyward.secrets" });
        for (kind, config, mut role, bound) in [
            ("kubernetes", cluster.clone(), pod.clone(), names),
            ("kubernetes", cluster, pod, namespaces),
            ("jwt", json!({ "jwt_validation_pubkeys": keys }), job, "bound_subject"),
        ] {
            root.ok("POST", &format!("sys/auth/{bound}"), json!({ "type": kind })).await;
            root.ok("POST", &format!("auth/{bound}/config"), config).await;
            role["token_policies"] = json!("app");
            root.ok("POST", &format!("auth/{bound}/role/ci"), role.clone()).await;
            let token = root.token_from(&format!("auth/{bound}/login"), json!({ "role": "ci", "jwt": jwt })).await;
            root.author(bound, &token).await;
            role[bound] = json!("other");
            root.ok("POST", &format!("auth/{bound}/role/ci"), role).await;
            root.assert_ended(bound, "no longer admits").await;
        }
    });
}

#[test]
fn settings_end_with_a_revoked_certificate() {
    with_policy(async |root| {
        let (key, mut params) = (rcgen::KeyPair::generate().unwrap(), rcgen::CertificateParams::default());
        let (start, end) = (rcgen::date_time_ymd(2020, 1, 1), rcgen::date_time_ymd(2100, 1, 1));
        (params.serial_number, params.not_after) = (Some(7_u64.into()), end);
        params.is_ca = rcgen::IsCa::ExplicitNoCa;
        let leaf = params.self_signed(&key).unwrap();
        root.ok("POST", "sys/auth/cert", json!({ "type": "cert" })).await;
        root.ok("POST", "auth/cert/certs/job", json!({ "certificate": leaf.pem(), "token_policies": "app" })).await;
        let mut request = request_with(root.worker, &[], "POST", "auth/cert/login", "{}");
        request.certificate = ClientCertificate::new(std::slice::from_ref(leaf.der())).map(Rc::new);
        let (_, login) = execute_request(root.worker, request).await;
        root.author("job", login["auth"]["client_token"].as_str().unwrap()).await;

        let revoked = rcgen::RevokedCertParams {
            serial_number: 7_u64.into(),
            revocation_time: start,
            reason_code: None,
            invalidity_date: None,
        };
        let list = rcgen::CertificateRevocationListParams {
            this_update: start,
            next_update: end,
            crl_number: 1_u64.into(),
            issuing_distribution_point: None,
            revoked_certs: vec![revoked],
            key_identifier_method: rcgen::KeyIdMethod::Sha256,
        };
        let list = list.signed_by(&rcgen::Issuer::new(params, key)).unwrap().pem().unwrap();
        root.ok("POST", "auth/cert/crls/all", json!({ "crl": list })).await;
        root.assert_ended("job", "certificate is revoked").await;
    });
}

#[test]
fn an_author_needs_a_lasting_right_and_a_stopped_schedule_is_named() {
    with_policy(async |root| {
        let token = people::person(root.worker, "ann", &[], &[], false).await.token;
        let ann = Caller { token: &token, ..root };
        let entry =
            |path: &str, until: Option<&str>| json!({ "who": "ann", "level": "write", "path": path, "until": until });
        let stopped = async || root.ok("GET", "sys/deadlines", Value::Null).await["data"]["stopped_schedules"].take();
        root.write("prod/a").await;

        root.ok("POST", "sys/access/allow", entry("secret/", Some("4h"))).await;
        for path in ["prod/", "prod/a"] {
            let (status, response) = ann.try_schedule(path, json!({ "interval": "1d" })).await;
            assert!(status == 403 && response.to_string().contains("when your access ends"), "{response}");
        }

        root.ok("POST", "sys/access/allow", entry("secret/prod/", None)).await;
        ann.schedule("prod/a", json!({ "interval": "1d" })).await;
        root.clock.advance(DAY);
        assert_eq!(stopped().await, Value::Null);

        root.ok("POST", "sys/access/remove", entry("secret/prod/", None)).await;
        let named = stopped().await;
        assert!(named[0]["what"].as_str().unwrap().starts_with("secret/prod/a: the schedule has stopped"), "{named}");
    });
}

#[test]
fn settings_end_when_their_author_leaves_the_group_that_gave_the_right() {
    with_policy(async |root| {
        let ann = people::person(root.worker, "ann", &[], &[], false).await;
        root.ok("POST", "identity/group/name/ops", json!({ "policies": ["app"], "member_entity_ids": [ann.entity] }))
            .await;
        root.author("prod", &ann.token).await;

        root.ok("POST", "identity/group/name/ops", json!({ "member_entity_ids": [] })).await;
        root.after(DAY + HOUR).await;
        root.assert_ended("prod", "may not rotate").await;
    });
}

#[test]
fn a_removal_names_the_settings_that_would_stop() {
    with_policy(async |root| {
        root.author("prod", &people::person(root.worker, "ann", &["app"], &[], false).await.token).await;

        let (status, refusal) = root.send("DELETE", "sys/people/ann", Value::Null).await;
        let findings = refusal["findings"].as_array().unwrap();
        assert_eq!((status, findings.len()), (409, 2), "{refusal}");
        assert!(findings.iter().all(|it| it["kind"] == "in-use" && it["secret"] == "secret/prod/"), "{refusal}");
        assert_eq!(verdict(root.worker, "secret/prod/a", HOST), "allowed");

        root.ok("DELETE", "sys/people/ann?force=in-use", Value::Null).await;
        assert_eq!(verdict(root.worker, "secret/prod/a", HOST), "author");
    });
}

#[test]
fn an_offboarding_blocks_at_once_and_its_settings_wait_for_a_successor() {
    with_policy(async |root| {
        people::person(root.worker, "ben", &["app"], &[], false).await;
        for name in ["ann", "carl"] {
            root.author(name, &people::person(root.worker, name, &["app"], &[], false).await.token).await;
        }
        let waiting = |incident: &Value| -> Vec<Value> {
            let rows = incident["data"]["rows"].as_array().unwrap().iter();
            rows.filter(|row| row["actions"][0] == "hand_over").map(|row| row["id"].clone()).collect()
        };

        let handed = json!({ "principal": "carl", "offboard": true, "successor": "ben" });
        assert_eq!(waiting(&root.ok("POST", "sys/incidents", handed).await).len(), 0);

        let incident = root.ok("POST", "sys/incidents", json!({ "principal": "ann", "offboard": true })).await;
        assert_eq!(verdict(root.worker, "secret/ann/a", HOST), "author");
        let items = waiting(&incident);
        assert_eq!(items.len(), 2, "{incident}");

        let keep = format!("sys/incidents/{}/keep", incident["data"]["summary"]["id"].as_str().unwrap());
        assert_eq!(waiting(&root.ok("POST", &keep, json!({ "items": items, "successor": "ben" })).await).len(), 0);
        root.ok("DELETE", "sys/people/ann", Value::Null).await;

        root.after(DAY + HOUR).await;
        for name in ["ann", "carl"] {
            root.assert_running(name).await;
        }
    });
}

#[test]
fn an_entry_that_has_ended_is_allowed_again_only_with_a_new_end() {
    with_policy(async |root| {
        people::person(root.worker, "ann", &[], &[], false).await;
        let entry = |until: Option<&str>| json!({ "who": "ann", "level": "read", "path": "secret/", "until": until });
        root.ok("POST", "sys/access/allow", entry(Some("1h"))).await;
        root.clock.advance(DAY);

        let (status, refusal) = root.send("POST", "sys/access/allow", entry(None)).await;
        assert!(status == 400 && refusal.to_string().contains("-until"), "{refusal}");
        assert_eq!(
            root.ok("POST", "sys/access/allow", entry(Some("never"))).await["data"]["entry"]["until"],
            Value::Null
        );
    });
}
