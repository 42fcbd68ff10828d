//! Incidents about tokens that have each made another token and a certificate.
//!
//! The block must end the other token at once. The certificate shows that a new leader continues the containment.

use std::time::Duration;

use serde_json::{Value, json};

use super::certificates;
use super::oracles::Verdict;
use super::oracles::access::{REVOCATION, Terms, VALIDITY};
use super::parts::credentials::{Bearer, Pool};
use super::parts::requests::{self, Request, accepted, post, success, text};
use crate::session::{CANARY, Session};
use crate::workload::{Context, Entry, Workload};

const CONTAINMENT: &str = "containment";
const POLICY: &str = r#"path "auth/token/create*" { capabilities = ["update"] }
path "authority/issue/web" { capabilities = ["update"] }"#;

pub(super) const ENTRY: Entry = Entry {
    name: "incidents",
    about: "opens incidents about tokens; the tokens that they made end at once, and their certificates are revoked",
    always: false,
    upgrades_from: None,
    services: &[],
    probe: || Ok(()),
    create: || Ok(Box::<Incidents>::default()),
};

#[derive(Default)]
struct Incidents(Pool<Bearer>);

impl Workload for Incidents {
    fn setup(&mut self, context: &Context<'_>) {
        let session = &mut context.session();
        requests::prepare_secret(session, "incidents", POLICY);
        certificates::prepare_authority(session, "authority");
    }

    fn clients(&self) -> u32 {
        3
    }

    fn pause(&self) -> Duration {
        Duration::from_millis(100)
    }

    fn step(&self, session: &mut Session) {
        self.0.step(session, issue);
    }

    fn check(&mut self, context: &Context<'_>) {
        let mut verdict = Verdict::default();
        self.0.check(context, &mut verdict);
        close_all(&mut context.session(), &mut verdict);
        verdict.report(context, &[(REVOCATION, 1), (VALIDITY, 1), (CONTAINMENT, 1)]);
    }
}

/// Returns a token that an incident about its creator ends. The incident's reason is the certificate's serial number.
fn issue(session: &mut Session) -> Option<Bearer> {
    let root = session.root();
    let created = post(session, &root, "auth/token/create", json!({"policies": ["incidents"]}))?;
    let creator = text(&created, "/auth/client_token");
    let certificate = post(session, &creator, "authority/issue/web", json!({"common_name": "web.example"}))?;
    let (kind, path, token_type) = match session.rng.below(3) {
        0 => ("child of a blocked token", "auth/token/create", "service"),
        1 => ("parentless token of a blocked token", "auth/token/create-orphan", "service"),
        _ => ("batch token of a blocked token", "auth/token/create-orphan", "batch"),
    };
    let token = text(&post(session, &creator, path, json!({"type": token_type}))?, "/auth/client_token");
    session.watch("token that an incident names", &creator);
    let incident = json!({"principal": creator, "since": "10s", "reason": text(&certificate, "/data/serial_number")});
    Some(Bearer {
        terms: Terms { kind, ..Terms::default() },
        request: Request::new(&token, "GET", "secret/data/incidents", Value::Null),
        proof: CANARY.to_owned(),
        denial: 403,
        revocation: Request::new(&root, "POST", "sys/incidents", incident),
    })
}

/// Judges and closes the open incidents, also those whose request got no response. Stops at a violation.
fn close_all(session: &mut Session, verdict: &mut Verdict) -> Option<()> {
    let page = ask(session, "GET", "sys/incidents", None)?;
    for summary in page["data"]["incidents"].as_array()?.iter().filter(|summary| summary["closed_at"].is_null()) {
        let path = format!("sys/incidents/{}", text(summary, "/id"));
        requests::insist(session, &format!("the containment of {path}"), |session| contained(session, &path))?;
        let certificate = ask(session, "GET", &format!("authority/cert/{}", text(summary, "/reason")), None)?;
        let is_revoked = certificate["data"]["revocation_time"].as_u64().is_some_and(|time| time > 0);
        verdict.expect(CONTAINMENT, is_revoked, || {
            format!("{path} has nothing left to end, but its certificate is valid")
        });
        ask(session, "POST", &format!("{path}/close"), Some(&json!({"force": true, "reason": "checked"})))?;
    }
    Some(())
}

/// Returns `Some` once no item is left to end. Like an operator, it repeats only steps that are shown as failed.
fn contained(session: &mut Session, path: &str) -> Option<()> {
    let incident = success(&session.call("GET", path, None))?;
    let items = incident["data"]["items"].as_array()?;
    if items.iter().any(|item| item["state"] == "refused") {
        session.call("POST", &format!("{path}/retry"), Some(&json!({})));
    }
    items.iter().all(|item| item["state"] != "pending" && item["state"] != "refused").then_some(())
}

fn ask(session: &mut Session, verb: &str, path: &str, body: Option<&Value>) -> Option<Value> {
    let reply = requests::ask(session, verb, path, body)?;
    accepted(session, &reply)
}
