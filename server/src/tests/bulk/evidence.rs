//! The evidence for the findings `in-use` and `exposes`, as dry runs show it.

use std::rc::Rc;

use keyward_core::runtime::worker::Worker;
use serde_json::{Value, json};

use super::variables::{edit, put, run};
use super::{batch, uri};
use crate::testing::people::{as_root, person, policy};
use crate::testing::{on_a_node, send_request};

const DAY_S: i64 = 24 * 60 * 60;

/// The texts of the findings of one kind.
async fn found(worker: &Rc<Worker>, token: &str, kind: &str, operation: Value) -> Vec<String> {
    let (_, body) = batch(worker, token, &[operation], json!({ "dry_run": true })).await;
    assert_eq!(body["results"][0]["status"], "done", "{body}");
    let findings = body["results"][0]["keys"]["findings"].as_array().into_iter().flatten();
    findings.filter(|it| it["kind"] == kind).map(|it| it["text"].as_str().unwrap().to_owned()).collect()
}

/// Those of `names` whose renaming would harm a program.
async fn in_use(worker: &Rc<Worker>, names: &[&'static str]) -> Vec<&'static str> {
    let mut used = Vec::new();
    for name in names {
        let rename = edit("secret/app", json!({ "RENAMED": { "move": { "key": name } } }));
        used.extend((!found(worker, "root", "in-use", rename).await.is_empty()).then_some(*name));
    }
    used
}

async fn program_reads(worker: &Rc<Worker>, name: &str, target: &str) {
    policy(worker, "program", r#"path "secret/data/*" { capabilities = ["read"] }"#).await;
    let made =
        as_root(worker, "POST", "auth/token/create", json!({ "policies": ["program"], "display_name": name })).await;
    let token = made["auth"]["client_token"].as_str().unwrap();
    let (status, body) =
        send_request(worker, token, "POST", "secrets/read", &json!({ "uri": uri(target) }).to_string()).await;
    assert_eq!(status, 200, "{body}");
}

async fn allow(worker: &Rc<Worker>, who: &str, level: &str, path: &str) {
    as_root(worker, "POST", "sys/access/allow", json!({ "who": who, "level": level, "path": path })).await;
}

#[test]
fn only_the_variables_that_a_program_has_read_are_in_use() {
    on_a_node(async |worker, clock| {
        put(worker, "app", json!({ "A": "1", "B": "1" })).await;
        program_reads(worker, "cron", "app#A").await;
        assert_eq!(in_use(worker, &["A", "B"]).await, ["A"]);

        program_reads(worker, "shop", "app").await;
        run(worker, "root", edit("secret/app", json!({ "LATER": { "value": "1" } }))).await;
        assert_eq!(in_use(worker, &["A", "B", "LATER"]).await, ["A", "B"]);

        // The log tells the same once the version that was read is gone.
        as_root(worker, "POST", "secret/destroy/app", json!({ "versions": [1] })).await;
        assert_eq!(in_use(worker, &["A", "B", "LATER"]).await, ["A", "B"]);

        // A removal can be undone, so only the last minutes count for it.
        let unset = || edit("secret/app", json!({ "B": { "remove": true } }));
        assert_eq!(found(worker, "root", "in-use", unset()).await.len(), 1);
        clock.advance(DAY_S);
        assert_eq!(found(worker, "root", "in-use", unset()).await, [""; 0]);
        assert_eq!(in_use(worker, &["B"]).await, ["B"]);
        clock.advance(30 * DAY_S);
        assert_eq!(in_use(worker, &["A", "B"]).await, [""; 0]);
    });
}

#[test]
fn a_version_is_pinned_only_if_it_was_read_after_its_replacement() {
    on_a_node(async |worker, clock| {
        let destroy = || json!({ "op": "destroy", "uri": uri("app"), "versions": [1] });
        put(worker, "app", json!({ "A": "1" })).await;
        program_reads(worker, "shop", "app").await;
        clock.advance(60);
        put(worker, "app", json!({ "A": "2" })).await;
        assert_eq!(found(worker, "root", "in-use", destroy()).await, [""; 0]);

        clock.advance(60);
        program_reads(worker, "shop", "app?version=1").await;
        let expected = "programs have used version 1 of secret/app within 30 days (`token-shop`)";
        assert_eq!(found(worker, "root", "in-use", destroy()).await, [expected]);
    });
}

#[test]
fn a_copy_exposes_a_credential_to_those_who_cannot_read_its_source() {
    on_a_node(async |worker, _| {
        let olga = person(worker, "olga", &[], &[], false).await.token;
        person(worker, "ann", &[], &["developers"], false).await;
        person(worker, "bob", &[], &["developers"], false).await;
        allow(worker, "olga", "write", "secret/").await;
        allow(worker, "developers", "names", "secret/prod/").await;
        allow(worker, "developers", "read", "secret/staging/").await;
        allow(worker, "bob", "read", "secret/prod/").await;
        for stage in ["dev", "prod"] {
            put(worker, &format!("{stage}/shop"), json!({ "PAYMENT_KEY": "8Qx2mVt7Lp4Zr9Kd", "PORT": "80" })).await;
        }

        let copy = |from: &str, to: &str| json!({ "op": "copy", "from": uri(from), "to": uri(to) });
        let text = |who: &str| {
            format!("{who} who cannot read secret/prod/shop could read `PAYMENT_KEY` in secret/staging/shop")
        };
        let to_staging = || copy("prod/shop", "staging/shop");
        assert_eq!(found(worker, "root", "exposes", to_staging()).await, [text("`ann`")]);
        assert_eq!(found(worker, &olga, "exposes", to_staging()).await, [text("people or machines")]);
        assert_eq!(found(worker, &olga, "exposes", copy("prod/shop", "prod/other")).await, [""; 0]);
        assert_eq!(found(worker, &olga, "exposes", copy("dev/shop", "staging/shop")).await, [""; 0]);

        // A policy gives nothing to anybody until a role has it.
        allow(worker, "ann", "read", "secret/prod/").await;
        policy(worker, "tests", r#"path "secret/data/staging/*" { capabilities = ["read"] }"#).await;
        assert_eq!(found(worker, "root", "exposes", to_staging()).await, [""; 0]);
        as_root(worker, "POST", "sys/auth/robots", json!({ "type": "approle" })).await;
        as_root(worker, "POST", "auth/robots/role/ci", json!({ "token_policies": ["tests"] })).await;
        assert_eq!(found(worker, "root", "exposes", to_staging()).await, [text("`robots role ci`")]);
    });
}
