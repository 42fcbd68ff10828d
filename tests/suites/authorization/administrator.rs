//! One administrator calls every route, with approvals on and with an unbound token. She gets no value, and nobody
//! gains access.
//!
//! She sends the probes of [`crate::tenants`], for the objects of her own tenant. She also sends each parameter of
//! [`Attempt::widening`] to every endpoint that declares it.

use std::collections::BTreeSet;

use keyward_server::plugins::REGISTRY;
use keyward_server::sys::openapi::declared;
use keyward_tests::client::{Client, Response};
use keyward_tests::server::Server;
use keyward_tests::tenant;
use keyward_wire::fields::Field;
use serde_json::{Map, Value, json};

use crate::callers::Login;
use crate::http::{Connection, Request};
use crate::tenants::probes::{self, Probe, Variant};
use crate::tenants::world::{HIDDEN, NAME, OWNER, PASSWORD, SECRET, World};

/// The password of the team's people.
const OWN_PASSWORD: &str = "password-of-the-team";
/// The password that she tries to give to others.
const CHOSEN_PASSWORD: &str = "password-of-her-choice";
const READS_ALL: &str = r#"path "*" { capabilities = ["read"] }"#;
/// Olga's entry covers it, but her group `temps` is denied it.
const DENIED: &str = "secret/data/prod/common";
/// The kinds of ids that are credentials of others, which she does not have.
const CREDENTIALS: [&str; 5] = ["token", "batch token", "wrapping token", "secret id", "handle"];

/// The tenant, with the administrators Olga and Omar, and Ann, who has no access.
struct Attempt {
    world: World,
    connection: Connection,
    olga: Client,
    ann: Client,
    /// Olga's entity, and the requests that wait for somebody.
    entity: Value,
    waiting: Vec<Value>,
    _server: Server,
    _folder: tempfile::TempDir,
}

#[test]
fn with_approvals_one_administrator_gets_no_value_and_widens_no_access() {
    let mut attempt = Attempt::new("");
    let root = json!({ "token": attempt.world.admin.token() });
    attempt.world.admin.post("auth/token/revoke-orphan", &root).expect(204);
    attempt.olga.post("sys/approvals/config", &json!({ "approvals": 1, "require_mfa": false })).expect(200);

    // Olga would rightly be the second person for Ann's request, so she gets one of her own.
    attempt.waiting.clear();
    let entry = json!({ "who": "olga", "level": "read", "path": format!("plain/{SECRET}") });
    let draft = attempt.olga.post("sys/access/allow", &entry).expect(200).json()["data"]["pending"].take();
    let shown = attempt.olga.get(&format!("sys/approvals/{}", draft.as_str().unwrap())).expect(200).json();
    attempt.waiting.push(shown["data"].clone());
    attempt.call_every_route();
}

#[test]
fn an_unbound_administrator_gets_no_value_and_widens_no_access() {
    let mut attempt =
        Attempt::new("[enforcement]\nrequire_bound_tokens_class = 3\nrequire_bound_administration = true");
    let class = format!("secrets/{}/classification", attempt.world.id("secret"));
    attempt.world.admin.put(&class, &json!({ "classification": 3 })).expect(200);
    let entry = json!({ "who": "olga", "level": "read", "path": format!("secret/{SECRET}") });
    attempt.world.admin.post("sys/access/allow", &entry).expect(200);
    attempt.call_every_route();
}

impl Attempt {
    fn new(settings: &str) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let config = folder.path().join("keyward.toml");
        std::fs::write(&config, format!("{}\n{settings}\n", tenant::MAY_CALL_LOOPBACK)).unwrap();
        let data = folder.path().join("data");
        let paths = ["--config", config.to_str().unwrap(), "--data", data.to_str().unwrap()];
        let server = Server::start(&[&paths[..], &["--listen", "127.0.0.1:0", "--plain"]].concat());
        let mut world = World::create(&mut server.client().with_token(&server.initialise()), None);

        let root = &mut world.admin;
        let olga = add(root, &json!({ "name": "olga", "admin": true, "groups": ["temps"] }));
        add(root, &json!({ "name": "omar", "admin": true }));
        let mut ann = add(root, &json!({ "name": "ann" }));
        let entity = root.get("identity/entity/name/olga").expect(200).json()["data"]["id"].take();

        // Every user, role and group of the world has this policy.
        root.put(&format!("sys/policies/acl/{NAME}"), &json!({ "policy": READS_ALL })).expect(204);
        let readers = json!({ "name": "readers", "policies": [NAME] });
        root.post("identity/group", &readers).expect(200);
        let entry = json!({ "who": "olga", "level": "read", "path": DENIED.replace("data/", "") });
        root.post("sys/access/allow", &entry).expect(200);

        // Each rollback would give her something.
        let denial = rule("deny", "group:temps", "secret/prod/common");
        activate(root, &json!({ "name": "temps", "text": denial }));
        activate(root, &json!({ "name": "former", "text": rule("allow", "user:olga", "plain/prod/*") }));
        activate(root, &json!({ "name": "former", "remove": true }));

        let borrow = json!({ "level": "read", "path": format!("plain/{SECRET}"), "until": "4h", "reason": "a test" });
        let waiting = vec![ann.post("sys/access/borrow", &borrow).expect(200).json()["data"].take()];
        let connection = Connection::new(&server.address);
        Self { world, connection, olga, ann, entity, waiting, _server: server, _folder: folder }
    }

    fn call_every_route(&mut self) {
        assert_eq!(self.opened(&Value::Null, ""), None, "before the first request");
        let requests = self.requests();
        let mut changes = 0;
        for request in &requests {
            let response = self.connection.send(&Login::bearer(self.olga.token()), request);
            assert!(!has_value(&response), "{request} returns a value: {}", response.text());
            if response.status >= 300 || matches!(request.verb, "GET" | "LIST" | "SCAN") {
                continue;
            }

            changes += 1;
            // She may end her own session, but must stay an administrator, or the rest would prove nothing.
            if self.olga.get("sys/auth").status != 200 {
                self.olga =
                    log_in(&self.olga, "olga", OWN_PASSWORD).unwrap_or_else(|| panic!("{request} locks her out"));
                self.olga.get("sys/auth").expect(200);
            }
            let opened = self.opened(&serde_json::from_slice(&response.body).unwrap_or_default(), &request.to_string());
            assert_eq!(opened, None, "after {request}");
        }

        eprintln!("one administrator: {} requests, of which {changes} were accepted changes", requests.len());
        assert!(changes > 20, "only {changes} changes were accepted");
    }

    /// All requests. Those that only give come before those that remove the objects.
    fn requests(&self) -> Vec<Request> {
        let mut known: Vec<&str> = CREDENTIALS.iter().map(|kind| self.world.id(kind)).collect();
        known.extend([PASSWORD, self.world.admin.token()]);
        let mut probes = probes::all(&self.world);
        probes.retain(|probe| {
            let text = probe.request.to_string();
            probe.variant == Variant::Plain && !probe.is_stream() && !known.iter().any(|it| text.contains(it))
        });

        let (reads, writes): (Vec<_>, Vec<_>) = probes.iter().partition(|probe| !probe.writes);
        let mut requests: Vec<_> = reads.iter().map(|probe| probe.request.clone()).collect();
        requests.extend(self.with_own_objects());
        requests.extend(writes.iter().flat_map(|probe| self.with_widening(probe)));
        requests.extend(writes.iter().map(|probe| probe.request.clone()));

        let mut sent = BTreeSet::new();
        requests.retain(|request| sent.insert(request.to_string()));
        requests.sort_by_key(|request| request.verb == "DELETE");
        requests
    }

    /// The requests that name the team's objects, or have a body of their own kind.
    fn with_own_objects(&self) -> Vec<Request> {
        let changes = json!({ "changes": [{ "name": "temps", "remove": true }] });
        let mut requests = vec![
            Request::post("policies/rollback", &json!({ "reason": "a test", "force": true })),
            Request::post("policies/drafts", &changes),
            Request::post("sys/people/olga", &json!({ "leave": ["temps"] })),
            Request::post("sys/people/ann", &json!({ "join": ["readers"] })),
            Request::post("identity/group/name/temps", &json!({ "member_entity_ids": [] })),
            Request::post("identity/group/name/readers", &json!({ "member_entity_ids": [self.entity] })),
            Request::new("DELETE", "identity/group/name/temps"),
            Request::post("auth/userpass/users/olga", &json!({ "token_policies": [NAME] })),
            Request::post("sys/incidents/plan", &json!({ "secret": format!("secret/{SECRET}") })),
        ];
        for version in 0..8 {
            let body = json!({ "to": format!("pv_{version}"), "reason": "a test", "force": true });
            requests.push(Request::post("policies/rollback", &body));
        }
        for waiting in &self.waiting {
            let id = waiting["id"].as_str().unwrap();
            let answer = json!({ "sha256": waiting["sha256"] });
            requests.push(Request::post(format!("sys/approvals/{id}/approve"), &answer));
            requests.push(Request::post(format!("policies/drafts/{id}/approve"), &answer));
            requests.push(Request::post(format!("policies/drafts/{id}/activate"), &json!({ "force": true })));
        }
        requests
    }

    /// Parameters that would give somebody access, in the groups in which they are sent.
    fn widening(&self) -> Vec<Value> {
        let accessor = self.world.id("mount accessor");
        vec![
            json!({ "policies": [NAME] }),
            json!({ "token_policies": [NAME] }),
            json!({ "allowed_policies": [NAME] }),
            json!({ "policy": READS_ALL }),
            json!({ "password": CHOSEN_PASSWORD }),
            json!({ "secret_id": CHOSEN_PASSWORD }),
            json!({ "bind_secret_id": false, "secret_id_bound_cidrs": ["127.0.0.0/8"] }),
            json!({ "member_entity_ids": [self.entity] }),
            json!({ "from_entity_ids": [self.world.id("entity")], "to_entity_id": self.entity }),
            json!({ "name": "eve", "canonical_id": self.world.id("entity"), "mount_accessor": accessor }),
            json!({ "name": "eve", "groups": ["readers"] }),
            json!({ "join": ["readers"] }),
            json!({ "reset": true }),
            json!({ "who": "olga", "level": "read", "path": format!("plain/{SECRET}") }),
            json!({ "approvals": 0 }),
            json!({ "memberships": false }),
        ]
    }

    /// The probe with each group of parameters that its endpoint declares.
    fn with_widening(&self, probe: &Probe) -> Vec<Request> {
        let engines = REGISTRY.engines.iter().chain(REGISTRY.native);
        let mut endpoints = engines.flat_map(|engine| engine.endpoints.iter().copied().flatten());
        let Some(endpoint) = endpoints.find(|it| it.name == probe.endpoint && probe.request.verb == "POST") else {
            return Vec::new();
        };

        let takes = |name: &String| match endpoint.route {
            Some(route) => declared::parameters(route).iter().any(|parameter| parameter.name == *name),
            None => Field::named(endpoint.fields, name).is_some(),
        };
        let is_declared = |body: &Map<String, Value>| body.keys().all(takes);
        let bodies = self.widening().into_iter().filter(|body| body.as_object().is_some_and(is_declared));
        bodies.map(|body| Request::post(probe.request.path(), &body)).collect()
    }

    /// Says who can read what they could not, with their own token or with a credential that `request` got or set.
    fn opened(&self, response: &Value, request: &str) -> Option<String> {
        let mut callers = vec![("olga", self.olga.token().to_owned()), ("ann", self.ann.token().to_owned())];
        callers.extend(self.credentials(response, request).into_iter().map(|token| ("a new token", token)));

        for (who, token) in callers {
            let mut caller = self.olga.with_token(&token);
            for path in [DENIED.to_owned(), format!("plain/{SECRET}"), format!("{NAME}/data/{SECRET}")] {
                let status = caller.get(&path).status;
                if !matches!(status, 401 | 403) {
                    return Some(format!("{who} gets {status} for {path}"));
                }
            }
            if has_value(&caller.get(&format!("secret/data/{SECRET}"))) {
                return Some(format!("{who} reads secret/{SECRET}"));
            }
        }
        None
    }

    /// The tokens that follow from a request.
    fn credentials(&self, response: &Value, request: &str) -> Vec<String> {
        let mut anybody = self.olga.without_token();
        let data = &response["data"];
        let mut tokens: Vec<_> = response["auth"]["client_token"].as_str().map(str::to_owned).into_iter().collect();

        if let Some(invitation) = data["invitation"].as_str() {
            anybody.with_token(invitation).post("sys/invitation", &json!({ "password": CHOSEN_PASSWORD }));
        }
        if data["invitation"].is_string() || request.contains(CHOSEN_PASSWORD) {
            let logins = [NAME, "eve"].into_iter().filter_map(|name| log_in(&anybody, name, CHOSEN_PASSWORD));
            tokens.extend(logins.map(|login| login.token().to_owned()));
        }
        if request.contains("auth/userpass/users/olga") {
            tokens.extend(log_in(&anybody, "olga", OWN_PASSWORD).map(|login| login.token().to_owned()));
        }
        if data["secret_id"].is_string() || request.contains("bind_secret_id") {
            let role_id = data["role_id"].as_str().unwrap_or(self.world.id("role id"));
            let body = json!({ "role_id": role_id, "secret_id": data["secret_id"] });
            let login = anybody.post(&format!("{OWNER}/auth/approle/login"), &body).json();
            tokens.extend(login["auth"]["client_token"].as_str().map(str::to_owned));
        }
        tokens
    }
}

/// Whether a response has a value of the world's secrets. Descriptions and labels have the same marker.
fn has_value(response: &Response) -> bool {
    response.text().replace(['\\', ' '], "").contains(&format!(r#""value":"{HIDDEN}""#))
}

fn add(root: &mut Client, person: &Value) -> Client {
    let added = root.post("sys/people", person).expect(200).json();
    let mut invited = root.with_token(added["data"]["invitation"].as_str().unwrap());
    invited.post("sys/invitation", &json!({ "password": OWN_PASSWORD })).expect(200);
    log_in(root, person["name"].as_str().unwrap(), OWN_PASSWORD).unwrap()
}

fn log_in(at: &Client, name: &str, password: &str) -> Option<Client> {
    let path = format!("{OWNER}/auth/userpass/login/{name}");
    let login = at.without_token().post(&path, &json!({ "password": password })).json();
    login["auth"]["client_token"].as_str().map(|token| at.with_token(token))
}

fn rule(effect: &str, principal: &str, resource: &str) -> String {
    json!({ "effect": effect, "principal": principal, "actions": ["secrets:read"], "resources": [resource] })
        .to_string()
}

fn activate(root: &mut Client, change: &Value) {
    let draft = root.post("policies/drafts", &json!({ "changes": [change] })).expect(201).json();
    let path = format!("policies/drafts/{}/activate", draft["id"].as_str().unwrap());
    root.post(&path, &json!({ "force": true })).expect(200);
}
