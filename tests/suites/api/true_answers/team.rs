//! A random team on a real server, made with the routes that every release has.

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use keyward_tests::client::Client;
use keyward_tests::suite::SeededRng;
use serde_json::{Value, json};

pub(super) const SECRETS: [&str; 4] = ["dev/db", "dev/shop", "prod/db", "prod/shop"];
pub(super) const PATTERNS: [&str; 7] = [
    "secret/*",
    "secret/data/*",
    "secret/data/dev/*",
    "secret/data/prod/*",
    "secret/+/prod/*",
    "secret/data/+/db",
    "secret/data/prod/shop",
];
pub(super) const CAPABILITIES: [&str; 5] =
    [r#""read""#, r#""read""#, r#""read", "update""#, r#""update""#, r#""deny""#];
const POLICIES: [&str; 5] = ["p0", "p1", "p2", "p3", "default"];

/// A person or machine.
pub(super) struct Member {
    pub(super) name: String,
    /// The subjects of `who-can` that stand for it.
    pub(super) subjects: Vec<String>,
    pub(super) entity: String,
    login: (String, Value),
}

impl Member {
    fn new(root: &mut Client, name: &str, subjects: Vec<String>, login: (String, Value)) -> Self {
        let auth = root.post(&login.0, &login.1).expect(200).json()["auth"].take();
        root.post("auth/token/revoke", &json!({ "token": auth["client_token"] })).expect(204);
        Self { name: name.to_owned(), subjects, entity: auth["entity_id"].as_str().unwrap().to_owned(), login }
    }

    pub(super) fn user(root: &mut Client, name: &str, policy: &str) -> Self {
        let password = "correct-horse";
        root.post(&format!("auth/userpass/users/{name}"), &json!({ "password": password, "token_policies": policy }))
            .expect(204);
        let login = (format!("auth/userpass/login/{name}"), json!({ "password": password }));
        Self::new(root, name, vec![format!("userpass user {name}")], login)
    }

    /// If the login is refused, the client has no token.
    pub(super) fn log_in(&self, root: &mut Client) -> Client {
        let response = root.post(&self.login.0, &self.login.1).json();
        root.with_token(response["auth"]["client_token"].as_str().unwrap_or("none"))
    }
}

pub(super) fn pick<T: Copy>(random: &mut SeededRng, of: &[T]) -> T {
    of[random.below(of.len() as u64) as usize]
}

pub(super) fn stanza(pattern: &str, capabilities: &str) -> String {
    format!("path \"{pattern}\" {{ capabilities = [{capabilities}] }}\n")
}

pub(super) fn write_policy(root: &mut Client, name: &str, text: &str) {
    root.put(&format!("sys/policies/acl/{name}"), &json!({ "policy": text })).expect(204);
}

/// Activates the rules as the document `team`, and returns the text of their validation.
pub(super) fn write_rules(root: &mut Client, rules: &Value) -> String {
    let changes = json!({ "changes": [{ "name": "team", "text": rules.to_string() }] });
    let draft = root.post("policies/drafts", &changes).expect(201).json();
    root.post(&format!("policies/drafts/{}/activate", draft["id"].as_str().unwrap()), &json!({})).expect(200);
    draft.to_string()
}

pub(super) fn prepare(root: &mut Client) {
    for method in ["userpass", "approle", "jwt"] {
        root.post(&format!("sys/auth/{method}"), &json!({ "type": method })).expect(204);
    }
    for secret in SECRETS {
        root.post(&format!("secret/data/{secret}"), &json!({ "data": { "k": "v" } })).expect(200);
    }
}

/// Makes a team in which everybody is logged out.
pub(super) fn make(root: &mut Client, random: &mut SeededRng) -> Vec<Member> {
    prepare(root);
    for name in &POLICIES[..4] {
        let text: String = (0..2).map(|_| stanza(pick(random, &PATTERNS), pick(random, &CAPABILITIES))).collect();
        write_policy(root, name, &text);
    }
    let mut members: Vec<_> = ["ann", "bob", "cy"].map(|name| Member::user(root, name, pick(random, &POLICIES))).into();
    root.post("auth/approle/role/deploy", &json!({ "token_policies": pick(random, &POLICIES), "role_id": "r-1" }))
        .expect(204);
    let secret = root.post("auth/approle/role/deploy/secret-id", &json!({})).expect(200).json();
    let login =
        ("auth/approle/login".to_owned(), json!({ "role_id": "r-1", "secret_id": secret["data"]["secret_id"] }));
    members.push(Member::new(root, "deploy", vec!["approle role deploy".into()], login));
    let mut inner = vec![add_single_sign_on(root, random, &mut members)];
    for name in ["developers", "staff"] {
        let ids: Vec<_> = members.iter().filter(|_| random.below(3) == 0).map(|it| &it.entity).collect();
        inner.retain(|_| random.below(2) == 0);
        let group = json!({ "name": name, "policies": pick(random, &POLICIES), "member_entity_ids": ids, "member_group_ids": inner });
        inner.push(root.post("identity/group", &group).expect(200).json()["data"]["id"].take());
    }
    let change = json!({ "name": "cy", "disabled": random.below(3) == 0 });
    assert!(root.post(&format!("identity/entity/id/{}", members[2].entity), &change).status < 300);
    let principals = [
        "user:ann",
        "user:cy",
        "workload:deploy",
        "workload:00ugina",
        "group:oncall",
        "group:developers",
        "group:staff",
        "policy:p0",
    ];
    let rule = |number: usize| {
        json!({
            "id": format!("r{number}"),
            "effect": pick(random, &["allow", "allow", "deny"]),
            "principal": pick(random, &principals),
            "actions": [pick(random, &["secrets:read", "secrets:read", "secrets:write"])],
            "resources": [pick(random, &["secret/*", "secret/dev/*", "secret/prod/*", "secret/prod/db"])],
            "conditions": { "notAfter": pick(random, &["2001-01-01T00:00:00Z", "2200-01-01T00:00:00Z", "2201-01-01T00:00:00Z"]) },
        })
    };
    write_rules(root, &(0..6).map(rule).collect());
    members
}

/// Returns the id of the provider's group.
fn add_single_sign_on(root: &mut Client, random: &mut SeededRng, members: &mut Vec<Member>) -> Value {
    root.post("sys/mounts/signer", &json!({ "type": "transit" })).expect(204);
    root.post("signer/keys/sso", &json!({ "type": "ecdsa-p256" }));
    let key = root.get("signer/keys/sso").expect(200).json()["data"]["keys"]["1"]["public_key"].take();
    root.post("auth/jwt/config", &json!({ "jwt_validation_pubkeys": [key], "jwt_supported_algs": "ES256" }));
    let role = json!({ "role_type": "jwt", "user_claim": "sub", "groups_claim": "groups", "bound_audiences": "kw" });
    root.post("auth/jwt/role/all", &role);
    let accessor = root.get("sys/auth/jwt").expect(200).json()["data"]["accessor"].take();
    let group = json!({ "name": "oncall", "type": "external", "policies": pick(random, &POLICIES) });
    let id = root.post("identity/group", &group).expect(200).json()["data"]["id"].take();
    root.post("identity/group-alias", &json!({ "name": "oncall", "mount_accessor": accessor, "canonical_id": id }))
        .expect(200);
    for (name, group) in [("gina", "oncall"), ("hal", "other")] {
        let email = format!("{name}@example.com");
        let claims = json!({ "sub": format!("00u{name}"), "email": email, "aud": "kw", "groups": [group], "nbf": 1, "exp": 7_000_000_000_u64 });
        let text = [json!({ "alg": "ES256" }), claims].map(|part| URL_SAFE_NO_PAD.encode(part.to_string())).join(".");
        let request = json!({ "input": STANDARD.encode(&text), "marshaling_algorithm": "jws" });
        let signed = root.post("signer/sign/sso", &request).expect(200).json();
        let signature = signed["data"]["signature"].as_str().unwrap().trim_start_matches("vault:v1:");
        let login = ("auth/jwt/login".to_owned(), json!({ "role": "all", "jwt": format!("{text}.{signature}") }));
        members.push(Member::new(root, &email, vec![format!("machine:jwt/00u{name}"), "jwt role all".into()], login));
    }
    id
}
