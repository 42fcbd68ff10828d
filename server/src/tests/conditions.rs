//! The conditions of rules on second factors, tickets and clusters, through the enforcement point.

pub(super) mod remote;
mod replay;
mod strict;
mod tickets;

use std::cell::RefCell;
use std::rc::Rc;

use keyward_api::conditions::Missing;
use keyward_cedar::{Document, Language};
use keyward_core::audit::record::AuditContext;
use keyward_core::error::Refusal;
use keyward_core::identity::token::{self, Token};
use keyward_core::pipeline::pep;
use keyward_core::runtime::worker::Worker;
use keyward_core::tables::rules::change::Edit;
use keyward_core::tables::rules::rows::Text;
use keyward_model::Id;
use keyward_state::tenant::Tenant;
use serde_json::{Value, json};

use crate::testing::{on_a_node, records, request_with};

const DB: &str = "secret/data/prod/payments/db";
const URI: &str = "keyward+kv2://secret/prod/payments/db";
const TICKET: (&str, &str) = ("keyward-ticket", "https://tracker.example.com/INC-1842");

/// A token, and the further headers of its requests.
#[derive(Clone)]
struct Client<'a> {
    worker: &'a Rc<Worker>,
    token: String,
    headers: Vec<(&'static str, String)>,
}

struct Answer {
    status: u16,
    body: Value,
    headers: Vec<(String, String)>,
}

impl Answer {
    #[track_caller]
    fn ok(self) -> Value {
        assert!(self.status < 300, "{}: {}", self.status, self.body);
        self.body
    }

    /// The status, and the condition that clients read.
    fn missing(&self) -> (u16, Option<Missing>) {
        let headers = self.headers.iter().map(|(name, value)| (name.parse().unwrap(), value.parse().unwrap()));
        let headers: http::HeaderMap = headers.collect();
        (self.status, Missing::of(&keyward_api::error::Codes::read(self.status, &headers, &self.body)))
    }

    fn header(&self, name: &str) -> Option<&str> {
        self.headers.iter().find(|(known, _)| known == name).map(|(_, value)| value.as_str())
    }
}

impl<'a> Client<'a> {
    /// The root token of a node that has the secret [`DB`].
    async fn root(worker: &'a Rc<Worker>) -> Self {
        let root = Self { worker, token: "root".into(), headers: Vec::new() };
        root.post(DB, json!({ "data": { "password": "s3cr3t" } })).await.ok();
        root.post("sys/auth/userpass", json!({ "type": "userpass" })).await.ok();
        root
    }

    fn with(&self, (name, value): (&'static str, &str)) -> Self {
        let mut client = self.clone();
        client.headers.push((name, value.to_owned()));
        client
    }

    async fn send(&self, method: &str, path: &str, body: &str) -> Answer {
        let mut fields = vec![("x-vault-token", self.token.as_str()), ("content-type", "application/json")];
        fields.extend(self.headers.iter().map(|(name, value)| (*name, value.as_str())));
        let request = Rc::new(request_with(self.worker, &fields, method, path, body));
        let response = pep::enforce(self.worker, &request).await.unwrap();
        let headers =
            response.headers.iter().map(|(name, value)| (name.to_string(), value.to_str().unwrap().to_owned()));
        let (status, headers) = (response.status, headers.collect());
        Answer { status, headers, body: serde_json::from_slice(&response.body(Id::ZERO)).unwrap_or_default() }
    }

    async fn get(&self, path: &str) -> Answer {
        self.send("GET", path, "").await
    }

    async fn post(&self, path: &str, body: Value) -> Answer {
        self.send("POST", path, &body.to_string()).await
    }

    /// Reads a secret by the native API.
    async fn read(&self, uri: &str) -> Answer {
        self.post("secrets/read", json!({ "uri": uri })).await
    }

    /// Creates a draft with one document, and returns its id.
    async fn draft(&self, name: &str, rules: &Value) -> String {
        let text = rules.as_str().map_or_else(|| rules.to_string(), str::to_owned);
        let draft = self.post("policies/drafts", json!({ "changes": [{ "name": name, "text": text }] })).await.ok();
        draft["id"].as_str().unwrap().to_owned()
    }

    async fn activate(&self, name: &str, rules: &Value) {
        let id = self.draft(name, rules).await;
        self.post(&format!("policies/drafts/{id}/activate"), json!({ "force": true })).await.ok();
    }

    /// Logs in a new user who has an ACL policy of the same name.
    async fn person(&self, name: &str, acl: &str) -> Self {
        let policy = format!("{acl}\npath \"none\" {{ capabilities = [\"read\"] }}");
        self.post(&format!("sys/policies/acl/{name}"), json!({ "policy": policy })).await.ok();
        self.post(&format!("auth/userpass/users/{name}"), json!({ "password": "pw", "policies": name })).await.ok();
        let login = self.post(&format!("auth/userpass/login/{name}"), json!({ "password": "pw" })).await.ok();
        Self { token: login["auth"]["client_token"].as_str().unwrap().to_owned(), ..self.clone() }
    }

    /// Changes the token's row, as a step-up or a login would have written it.
    async fn change_token(&self, change: impl Fn(&mut Token)) {
        let key = self.worker.session(&self.token).unwrap().unwrap().key;
        let audit = RefCell::new(AuditContext::for_server(&self.worker.app.barrier));
        let written = self.worker.write(&audit, |draft| -> Result<(), Refusal> {
            let (mut token, group) = token::get(draft, &key)?.unwrap();
            change(&mut token);
            token::put(draft, &key, &token, &group)
        });
        written.await.map(drop).unwrap();
    }

    async fn step_up(&self) {
        let now = self.worker.app.barrier.now();
        self.change_token(|token| token.mfa_at = Some(now)).await;
    }
}

/// A JSON policy for the holders of an ACL policy, on the folder of [`DB`].
fn allow(policy: &str, actions: &[&str], conditions: Value) -> Value {
    let mut rule =
        json!({ "effect": "allow", "principal": format!("policy:{policy}"), "resources": ["prod/payments/*"] });
    (rule["actions"], rule["conditions"]) =
        (actions.iter().map(|name| format!("secrets:{name}")).collect(), conditions);
    rule
}

#[test]
fn a_second_factor_a_ticket_and_a_cluster_meet_their_conditions() {
    on_a_node(async |worker, clock| {
        let root = Client::root(worker).await;
        let ann = root.person("ann", "").await;
        let conditions = json!({ "mfaMaxAgeSeconds": 300, "ticketRequired": true, "sourceCluster": "eu-1" });
        root.activate("pay", &allow("ann", &["read"], conditions)).await;
        let claimed = ann.with(TICKET).with(("keyward-source-cluster", "eu-1"));
        assert_eq!(claimed.get(DB).await.missing(), (403, None), "nothing that the caller can add is enough");

        ann.change_token(|token| token.source_cluster = Some("eu-1".into())).await;
        assert_eq!(ann.get(DB).await.missing(), (403, Some(Missing::Ticket)));
        let malformed = ann.with(("keyward-ticket", "soon")).read(URI).await;
        assert_eq!(malformed.missing(), (403, Some(Missing::Ticket)));
        assert!(malformed.body["detail"].as_str().unwrap().contains("such as INC-1842"), "{}", malformed.body);
        let ann = ann.with(TICKET);
        let (vault, native) = (ann.get(DB).await, ann.read(URI).await);
        assert_eq!(
            (vault.missing(), vault.header("keyward-code")),
            ((403, Some(Missing::SecondFactor)), Some("STEP_UP_REQUIRED"))
        );
        assert_eq!(native.missing(), (401, Some(Missing::SecondFactor)));
        assert_eq!(native.header("www-authenticate"), Some("Bearer error=\"insufficient_user_authentication\""));
        assert_eq!(ann.post("grants", json!({ "uri": URI })).await.missing(), (401, Some(Missing::SecondFactor)));

        ann.step_up().await;
        clock.advance(300);
        assert_eq!(ann.get(DB).await.ok()["data"]["data"]["password"], "s3cr3t");
        let record = records(worker).into_iter().rfind(|record| record["event"] == "SECRET_PERMIT").unwrap();
        assert_eq!((&record["auth"]["mfa"], &record["auth"]["mfa_age_s"]), (&json!(true), &json!(300)), "{record}");
        assert_eq!(
            (&record["source"]["cluster"], &record["correlation_id"]),
            (&json!("eu-1"), &json!("INC-1842")),
            "{record}"
        );
        let explained = ann.post("policies/explain", json!({ "uri": URI })).await.ok();
        assert_eq!(explained["decision"], "allow");
        clock.advance(1);
        assert_eq!(ann.get(DB).await.missing(), (403, Some(Missing::SecondFactor)));
    });
}

#[test]
fn asking_for_a_second_factor_does_not_reveal_whether_a_secret_exists() {
    on_a_node(async |worker, _| {
        let root = Client::root(worker).await;
        let ann = root.person("ann", "").await;
        // A secret that does not exist has class 4, so only one that exists could be read.
        root.activate("pay", &allow("ann", &["read"], json!({ "mfa": true, "classificationMax": 2 }))).await;
        let (existing, absent) = (ann.get(DB).await, ann.get(&format!("{DB}2")).await);
        assert_eq!(existing.missing(), (403, Some(Missing::SecondFactor)));
        assert_eq!((&existing.body, existing.header("keyward-hint")), (&absent.body, absent.header("keyward-hint")));
        assert_eq!(ann.get("secret/data/prod/other").await.missing(), (403, None));
        ann.step_up().await;
        ann.get(DB).await.ok();
        assert_eq!(ann.get(&format!("{DB}2")).await.missing(), (403, None));

        // A token without an entity cannot have a second factor.
        root.post("auth/token/create", json!({ "id": "job", "policies": ["ann"] })).await.ok();
        assert_eq!(Client { token: "job".into(), ..root }.read(URI).await.missing(), (403, None));
    });
}

#[test]
fn each_use_of_a_grant_needs_the_ticket_and_a_recent_second_factor() {
    on_a_node(async |worker, clock| {
        let root = Client::root(worker).await;
        let ann = root.person("ann", "").await;
        root.activate("pay", &allow("ann", &["read"], json!({ "mfaMaxAgeSeconds": 60, "ticketRequired": true }))).await;
        ann.step_up().await;
        let grant =
            ann.with(TICKET).post("grants", json!({ "uri": URI, "max_uses": null, "ttl_seconds": 3600 })).await.ok();
        let holder = ann.with(("keyward-grant", grant["handle"].as_str().unwrap()));
        for _ in 0..2 {
            holder.with(TICKET).read(URI).await.ok();
        }
        assert_eq!(holder.read(URI).await.missing(), (403, Some(Missing::Ticket)));
        clock.advance(61);
        assert_eq!(holder.with(TICKET).read(URI).await.missing(), (401, Some(Missing::SecondFactor)));
        ann.step_up().await;
        holder.with(TICKET).read(URI).await.ok();

        // Without a condition on time the decision is cached, but not for a request without the ticket.
        root.activate("pay", &allow("ann", &["read"], json!({ "ticketRequired": true }))).await;
        holder.with(TICKET).read(URI).await.ok();
        assert_eq!(holder.read(URI).await.missing(), (403, Some(Missing::Ticket)));
    });
}

#[test]
fn the_on_call_rule_permits_a_rotation_and_no_plain_read() {
    on_a_node(async |worker, _| {
        let root = Client::root(worker).await;
        let ann = root.person("ann", "").await;
        let entity = ann.get("auth/token/lookup-self").await.ok()["data"]["entity_id"].take();
        root.post("identity/group", json!({ "name": "payments-oncall", "member_entity_ids": [entity] })).await.ok();
        let rule = json!({ "effect": "allow", "principal": "group:payments-oncall",
            "actions": ["secrets:rotate", "secrets:read-break-glass"],
            "resources": ["prod/payments/*"], "conditions": { "mfa": true, "ticketRequired": true } });
        root.activate("oncall", &rule).await;
        let start = json!({ "uri": URI, "ticket": { "id": "INC-1842" } });
        assert_eq!(ann.post("rotations", json!({ "uri": URI })).await.missing(), (403, Some(Missing::Ticket)));
        assert_eq!(ann.post("rotations", start.clone()).await.missing(), (401, Some(Missing::SecondFactor)));
        ann.step_up().await;
        let started = ann.post("rotations", start).await.ok();
        let ann = ann.with(TICKET);
        ann.get(&format!("rotations/{}", started["id"].as_str().unwrap())).await.ok();
        ann.post("rotations/latest/abort", json!({ "uri": URI })).await.ok();
        assert_eq!(ann.get(DB).await.missing(), (403, None));

        let reader = root.person("reader", r#"path "secret/*" { capabilities = ["read"] }"#).await.with(TICKET);
        reader.step_up().await;
        let may_break_glass = async |client: &Client<'_>| {
            client.post("policies/explain", json!({ "uri": URI, "action": "break_glass" })).await.ok()["decision"]
                == "allow"
        };
        assert_eq!((may_break_glass(&ann).await, may_break_glass(&reader).await), (true, false));
        let who = root.post("policies/who-can", json!({ "uri": URI, "action": "break_glass" })).await.ok();
        assert_eq!(
            who["who"],
            json!([{ "subject": "group payments-oncall", "by": "rule oncall#0", "rule": null, "tokens": null }])
        );
    });
}

#[test]
fn a_rule_that_cannot_be_met_is_refused_when_it_is_written() {
    on_a_node(async |worker, _| {
        let root = Client::root(worker).await;
        let rule = allow("ann", &["read", "read-break-glass"], json!({ "approvals": 2 }));
        let change = json!({ "changes": [{ "name": "pay", "text": rule.to_string() }] });
        let checked = root.post("policies/validate", change.clone()).await.ok();
        assert!(checked["errors"][0]["text"].as_str().unwrap().contains("split it"), "{checked}");
        assert_eq!(root.post("policies/drafts", change).await.body["code"], "POLICY_INVALID");
    });
}

#[test]
fn a_document_that_an_earlier_release_accepted_can_be_written_again() {
    on_a_node(async |worker, _| {
        let root = Client::root(worker).await;
        let (dead, live) = (allow("ann", &["read"], json!({ "channel": ["api"] })), allow("ann", &["list"], json!({})));
        let document = Document { name: "pay".into(), language: Language::Json, text: dead.to_string() };
        let (text, _) =
            Text::of(&Tenant::DEFAULT, document, 1, &|mount| (mount == "secret").then(|| "keyward+kv2".to_owned()))
                .unwrap();
        super::core::rules::apply(worker, &[("pay", Edit::Write(text))]).await.unwrap();
        for (name, rules, is_valid) in
            [("pay", json!([live, dead]), true), ("pay", json!([dead, dead]), false), ("new", json!([dead]), false)]
        {
            let change = json!({ "changes": [{ "name": name, "text": rules.to_string() }] });
            let checked = root.post("policies/validate", change).await.ok();
            assert_eq!(checked["valid"], is_valid, "{checked}");
            let messages = &checked[if is_valid { "warnings" } else { "errors" }];
            assert!(messages.to_string().contains("use one of vault, native"), "{checked}");
        }
        root.activate("pay", &json!([live, dead])).await;
    });
}

#[test]
fn a_ticket_does_not_replace_the_id_of_a_request_in_its_record() {
    on_a_node(async |worker, _| {
        let root = Client::root(worker).await;
        let ann = root.person("ann", "").await.with(TICKET);
        let asked = ann.post("sys/access-requests", json!({ "uri": URI })).await.ok();
        let id = asked["data"]["id"].as_str().unwrap();
        assert!(records(worker).iter().any(|record| record["correlation_id"] == id));
    });
}
