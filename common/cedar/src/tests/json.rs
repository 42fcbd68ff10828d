//! Tests of the conversion of JSON policies to Cedar, and of its errors.

use serde_json::{Value, json};

use super::{compile_context, read};
use crate::{Bindings, Compiled, Document, Language, RuleDiagnostic};

/// Compiles a policy on one secret, with these members overriding the defaults; `null` removes one.
fn policy(members: &Value) -> Result<std::sync::Arc<Compiled>, Vec<RuleDiagnostic>> {
    let mut policy = json!({
        "id": "p", "effect": "allow", "principal": "user:alice", "actions": ["secrets:read"], "resources": ["app/db"],
    });
    for (name, value) in members.as_object().unwrap() {
        policy[name] = value.clone();
    }
    policy.as_object_mut().unwrap().retain(|_, value| !value.is_null());
    read(Language::Json, &policy.to_string())
}

/// Returns the Cedar policies without annotations, one per line.
fn to_cedar_text(members: &Value) -> String {
    let document = match policy(members) {
        Ok(document) => document,
        Err(faults) => return faults.iter().map(|fault| fault.text.clone()).collect::<Vec<_>>().join("; "),
    };
    let policies = document.rules.iter().map(|placed| {
        let text = placed.rule.policy().to_cedar().unwrap();
        let text: Vec<_> = text.lines().filter(|line| !line.starts_with('@')).map(str::trim).collect();
        text.join(" ").replace("Keyward::", "")
    });
    policies.collect::<Vec<_>>().join("\n")
}

fn clauses(effect: &str, conditions: &str) -> String {
    let conditions: Value = serde_json::from_str(conditions).unwrap();
    let text = to_cedar_text(&json!({"effect": effect, "conditions": conditions}));
    text.split_once(") ").map_or(text.as_str(), |(_, clauses)| clauses).trim_end_matches(';').to_owned()
}

/// A condition, and its expected clause or error on a permit and on a forbid.
const CONDITIONS: &[(&str, &str, &str)] = &[
    (
        r#"{"sourceCluster":"dev"}"#,
        r#"when { (context has source_cluster) && ["dev"].contains(context.source_cluster) }"#,
        r#"when { if context has source_cluster then ["dev"].contains(context.source_cluster) else true }"#,
    ),
    (
        r#"{"sourceCluster":["a","b"]}"#,
        r#"when { (context has source_cluster) && ["a", "b"].contains(context.source_cluster) }"#,
        r#"when { if context has source_cluster then ["a", "b"].contains(context.source_cluster) else true }"#,
    ),
    (
        r#"{"mfa":true}"#,
        r#"when { context.mfa }"#,
        r#"`mfa` true on a `deny` would deny the callers that have a second factor"#,
    ),
    (
        r#"{"mfa":false}"#,
        r#"permit( principal == User::"acme|alice", action in [Action::"read"], resource == Secret::"acme|keyward+kv2://secret/app/db" )"#,
        r#"when { !context.mfa }"#,
    ),
    (
        r#"{"mfaMaxAgeSeconds":300}"#,
        r#"when { context.mfa && (context.mfa_age_s <= 300) }"#,
        r#"`mfaMaxAgeSeconds` is not allowed on a `deny`: it would deny the requests that have this safeguard"#,
    ),
    (
        r#"{"ticketRequired":true}"#,
        r#"when { (context has ticket) && context.ticket.verified }"#,
        r#"`ticketRequired` is not allowed on a `deny`: it would deny the requests that have this safeguard"#,
    ),
    (
        r#"{"ticketRequired":false}"#,
        r#"permit( principal == User::"acme|alice", action in [Action::"read"], resource == Secret::"acme|keyward+kv2://secret/app/db" )"#,
        r#"`ticketRequired` is not allowed on a `deny`: it would deny the requests that have this safeguard"#,
    ),
    (
        r#"{"sourceIp":["10.0.0.0/8"]}"#,
        r#"when { (context has source_ip) && context.source_ip.isInRange(ip("10.0.0.0/8")) }"#,
        r#"when { if context has source_ip then context.source_ip.isInRange(ip("10.0.0.0/8")) else true }"#,
    ),
    (
        r#"{"sourceIp":["10.0.0.0/8","2001:db8::/32"]}"#,
        r#"when { (context has source_ip) && context.source_ip.isInRange(ip("10.0.0.0/8"), ip("2001:db8::/32")) }"#,
        r#"when { if context has source_ip then context.source_ip.isInRange(ip("10.0.0.0/8"), ip("2001:db8::/32")) else true }"#,
    ),
    (
        r#"{"purpose":"charge"}"#,
        r#"when { (context has purpose) && ["charge"].contains(context.purpose) }"#,
        r#"when { if context has purpose then ["charge"].contains(context.purpose) else true }"#,
    ),
    (
        r#"{"channel":["native"]}"#,
        r#"when { (context has channel) && ["native"].contains(context.channel) }"#,
        r#"when { if context has channel then ["native"].contains(context.channel) else true }"#,
    ),
    (
        r#"{"senderBinding":"any"}"#,
        r#"when { context.sender.bound }"#,
        r#"`senderBinding` is not allowed on a `deny`: it would deny the requests that have this safeguard"#,
    ),
    (
        r#"{"senderBinding":"dpop"}"#,
        r#"when { context.sender.bound && (context.sender.method == "dpop") }"#,
        r#"`senderBinding` is not allowed on a `deny`: it would deny the requests that have this safeguard"#,
    ),
    (
        r#"{"keys":["token"]}"#,
        r#"when { (context has key) && ["token"].contains(context.key) }"#,
        r#"when { if context has key then ["token"].contains(context.key) else true }"#,
    ),
    (
        r#"{"versionPinned":true}"#,
        r#"when { context.version_pinned }"#,
        r#"`versionPinned` is not allowed on a `deny`: it would deny the requests that have this safeguard"#,
    ),
    (
        r#"{"aliases":["next"]}"#,
        r#"when { (context has alias) && ["next"].contains(context.alias) }"#,
        r#"when { if context has alias then ["next"].contains(context.alias) else true }"#,
    ),
    (
        r#"{"notBefore":"2026-01-01T00:00:00+01:00","notAfter":"2027-01-01T00:00:00.5Z"}"#,
        r#"when { (!(context.now < datetime("2025-12-31T23:00:00Z"))) && (context.now < datetime("2027-01-01T00:00:00.500Z")) }"#,
        r#"when { (!(context.now < datetime("2025-12-31T23:00:00Z"))) && (context.now < datetime("2027-01-01T00:00:00.500Z")) }"#,
    ),
    (
        r#"{"timeOfDay":{"start":"08:00","end":"18:30"}}"#,
        r#"when { (!(context.now.toTime() < duration("8h"))) && (context.now.toTime() < duration("18h30m")) }"#,
        r#"when { (!(context.now.toTime() < duration("8h"))) && (context.now.toTime() < duration("18h30m")) }"#,
    ),
    (
        r#"{"timeOfDay":{"start":"22:00","end":"00:15"}}"#,
        r#"when { (!(context.now.toTime() < duration("22h"))) || (context.now.toTime() < duration("15m")) }"#,
        r#"when { (!(context.now.toTime() < duration("22h"))) || (context.now.toTime() < duration("15m")) }"#,
    ),
    (
        r#"{"destination":{"hosts":["api.stripe.com"],"ports":[443],"connectors":["http"]}}"#,
        r#"when { (context has destination) && (["api.stripe.com"].contains(context.destination.host) && ["http"].contains(context.destination.connector) && [443].contains(context.destination.port)) }"#,
        r#"when { if context has destination then ["api.stripe.com"].contains(context.destination.host) && ["http"].contains(context.destination.connector) && [443].contains(context.destination.port) else true }"#,
    ),
    (
        r#"{"classificationMax":2}"#,
        r#"when { resource.classification <= 2 }"#,
        r#"`classificationMax` is not allowed on a `deny`: it would deny the requests that have this safeguard"#,
    ),
    (
        r#"{"approvals":2,"maxDurationMinutes":30}"#,
        r#"when { (context has emergency) && (!(context.emergency.approvals < 2)) && ((context has emergency) && (context.emergency.duration_minutes <= 30)) }"#,
        r#"`approvals` is not allowed on a `deny`: it would deny the requests that have this safeguard; `maxDurationMinutes` is not allowed on a `deny`: it would deny the requests that have this safeguard"#,
    ),
    (
        r#"{"purpose":"charge","sourceCluster":"dev"}"#,
        r#"when { (context has source_cluster) && ["dev"].contains(context.source_cluster) && ((context has purpose) && ["charge"].contains(context.purpose)) }"#,
        r#"when { (if context has source_cluster then ["dev"].contains(context.source_cluster) else true) && (if context has purpose then ["charge"].contains(context.purpose) else true) }"#,
    ),
];

#[test]
fn conditions_have_one_clause_each() {
    let mut mismatches = Vec::new();
    for (conditions, on_allow, on_deny) in CONDITIONS {
        let found = (clauses("allow", conditions), clauses("deny", conditions));
        if found != ((*on_allow).to_owned(), (*on_deny).to_owned()) {
            mismatches.push(format!("    (r#\"{conditions}\"#, r#\"{}\"#, r#\"{}\"#),", found.0, found.1));
        }
    }
    assert!(mismatches.is_empty(), "\n{}", mismatches.join("\n"));
}

/// Members of a policy, and the expected Cedar text or error.
const POLICIES: &[(&str, &str)] = &[
    (
        r#"{"principal":"service:prod:api"}"#,
        r#"permit( principal == Workload::"acme|service:prod:api", action in [Action::"read"], resource == Secret::"acme|keyward+kv2://secret/app/db" );"#,
    ),
    (r#"{"principal":"service:api"}"#, r#"`service:api`: expected `service:<environment>:<name>`"#),
    (
        r#"{"principal":"group:ops"}"#,
        r#"permit( principal in Group::"acme|ops", action in [Action::"read"], resource == Secret::"acme|keyward+kv2://secret/app/db" );"#,
    ),
    (
        r#"{"principal":"policy:ci"}"#,
        r#"permit( principal in Group::"acme|policy:ci", action in [Action::"read"], resource == Secret::"acme|keyward+kv2://secret/app/db" );"#,
    ),
    (
        r#"{"principal":"team:payments"}"#,
        r#"permit( principal in Team::"acme|payments", action in [Action::"read"], resource == Secret::"acme|keyward+kv2://secret/app/db" );"#,
    ),
    (
        r#"{"principal":"env:prod"}"#,
        r#"permit( principal in Environment::"acme|prod", action in [Action::"read"], resource == Secret::"acme|keyward+kv2://secret/app/db" );"#,
    ),
    (
        r#"{"principal":"workload:ci"}"#,
        r#"permit( principal == Workload::"acme|ci", action in [Action::"read"], resource == Secret::"acme|keyward+kv2://secret/app/db" );"#,
    ),
    (
        r#"{"principal":"token:abc"}"#,
        r#"permit( principal == Workload::"acme|token:abc", action in [Action::"read"], resource == Secret::"acme|keyward+kv2://secret/app/db" );"#,
    ),
    (
        r#"{"principal":"spiffe://acme/api"}"#,
        r#"no workload is registered as `spiffe://acme/api`: name it as `service:<environment>:<name>`"#,
    ),
    (
        r#"{"principal":"alice"}"#,
        r#"`alice` is not a valid principal: the valid forms are `user:`, `group:`, `policy:`, `team:`, `env:`, `workload:`, `id:`, `token:` and `service:<environment>:<name>`"#,
    ),
    (
        r#"{"principal":"user:"}"#,
        r#"`user:` is not a valid principal: the valid forms are `user:`, `group:`, `policy:`, `team:`, `env:`, `workload:`, `id:`, `token:` and `service:<environment>:<name>`"#,
    ),
    (r#"{"principal":"*"}"#, r#"`*` (all principals) is only allowed on a `deny`: use a `group:` or `policy:`"#),
    (
        r#"{"principal":"*","effect":"deny"}"#,
        r#"forbid( principal, action in [Action::"read"], resource == Secret::"acme|keyward+kv2://secret/app/db" );"#,
    ),
    (r#"{"principal":null}"#, r#"the policy has no `principal`"#),
    (r#"{"principals":["user:a","user:b"]}"#, r#"`principal` and `principals` are both set: use only one"#),
    (
        r#"{"principal":null,"principals":["user:a","user:b"],"resources":["x","y"]}"#,
        r#"permit( principal == User::"acme|a", action in [Action::"read"], resource == Secret::"acme|keyward+kv2://secret/x" );
permit( principal == User::"acme|a", action in [Action::"read"], resource == Secret::"acme|keyward+kv2://secret/y" );
permit( principal == User::"acme|b", action in [Action::"read"], resource == Secret::"acme|keyward+kv2://secret/x" );
permit( principal == User::"acme|b", action in [Action::"read"], resource == Secret::"acme|keyward+kv2://secret/y" );"#,
    ),
    (
        r#"{"actions":["secrets:metadata","secrets:lease"],"resources":["a/*"]}"#,
        r#"permit( principal == User::"acme|alice", action in [Action::"read_metadata",Action::"list",Action::"issue_lease",Action::"renew_lease",Action::"revoke_lease"], resource in Folder::"acme|keyward+kv2://secret/a/" );"#,
    ),
    (
        r#"{"actions":["secrets:read-metadata","secrets:owner-update"]}"#,
        r#"permit( principal == User::"acme|alice", action in [Action::"read_metadata",Action::"owner_update"], resource == Secret::"acme|keyward+kv2://secret/app/db" );"#,
    ),
    (r#"{"actions":["secrets:*"]}"#, r#"`secrets:*` is only allowed on a `deny`: list the actions that are needed"#),
    (
        r#"{"actions":["secrets:*"],"effect":"deny","resources":["*"]}"#,
        r#"forbid( principal == User::"acme|alice", action in [Action::"read",Action::"read_metadata",Action::"list",Action::"write",Action::"rotate",Action::"promote",Action::"delete",Action::"undelete",Action::"destroy",Action::"owner_update",Action::"administer",Action::"use",Action::"issue_lease",Action::"renew_lease",Action::"revoke_lease",Action::"break_glass"], resource in Tenant::"acme" );"#,
    ),
    (
        r#"{"actions":["secrets:policy-read"]}"#,
        r#"`secrets:policy-read` is unknown: expected `secrets:` and one of read, read-metadata, list, write, rotate, promote, delete, undelete, destroy, owner-update, administer, use, issue-lease, renew-lease, revoke-lease, break-glass"#,
    ),
    (r#"{"actions":["read"]}"#, r#"`read`: expected `secrets:` and an action, such as `secrets:read`"#),
    (r#"{"actions":[]}"#, r#"`actions` is an empty list"#),
    (r#"{"actions":["secrets:list"]}"#, r#"`secrets:list` can never apply to `app/db`"#),
    (
        r#"{"actions":["secrets:read","secrets:read-break-glass"],"principal":"env:prod"}"#,
        r#"`secrets:read-break-glass` can never apply to `env:prod`"#,
    ),
    (
        r#"{"actions":["secrets:metadata"],"resources":["a/*"],"conditions":{"classificationMax":1}}"#,
        r#"permit( principal == User::"acme|alice", action in [Action::"read_metadata",Action::"list"], resource is Secret in Folder::"acme|keyward+kv2://secret/a/" ) when { resource.classification <= 1 };"#,
    ),
    (
        r#"{"actions":["secrets:list"],"resources":["a/*"],"conditions":{"classificationMax":1}}"#,
        r#"`secrets:list` can never apply to `a/*`"#,
    ),
    (
        r#"{"resources":["secret/app/db"]}"#,
        r#"permit( principal == User::"acme|alice", action in [Action::"read"], resource == Secret::"acme|keyward+kv2://secret/app/db" );"#,
    ),
    (
        r#"{"resources":["secret/*"]}"#,
        r#"permit( principal == User::"acme|alice", action in [Action::"read"], resource in Mount::"acme|keyward+kv2://secret/" );"#,
    ),
    (
        r#"{"resources":["openbao+kv2://other/app/*"]}"#,
        r#"permit( principal == User::"acme|alice", action in [Action::"read"], resource in Folder::"acme|openbao+kv2://other/app/" );"#,
    ),
    (
        r#"{"resources":["app/db#token"]}"#,
        r#"permit( principal == User::"acme|alice", action in [Action::"read"], resource == Secret::"acme|keyward+kv2://secret/app/db" ) when { (context has key) && (context.key == "token") };"#,
    ),
    (
        r#"{"resources":["app/db#token"],"effect":"deny"}"#,
        r#"forbid( principal == User::"acme|alice", action in [Action::"read"], resource == Secret::"acme|keyward+kv2://secret/app/db" ) when { if context has key then context.key == "token" else true };"#,
    ),
    (
        r#"{"resources":["app/*#token"]}"#,
        r#"`app/*#token`, read as `keyward+kv2://secret/app/*#token`: wildcards are not allowed here: name one secret"#,
    ),
    (
        r#"{"resources":["app/db?version=3"]}"#,
        r#"`app/db?version=3`: a policy applies to all versions; see `aliases` and `versionPinned`"#,
    ),
    (
        r#"{"resources":["app/*/db"]}"#,
        r#"`app/*/db`, read as `keyward+kv2://secret/app/*/db`: wildcards are not allowed here: name one secret"#,
    ),
    (r#"{"resources":["app/"]}"#, r#"`app/` is a folder: write `app/*` for its contents"#),
    (
        r#"{"resources":["../db"]}"#,
        r#"`../db`, read as `keyward+kv2://secret/../db`: the URI has a mount with characters other than a-z 0-9 - _, or a segment that is empty, relative or contains a slash"#,
    ),
    (r#"{"id":"guard-x"}"#, r#"`guard-x`: an id is 1 to 63 of a-z, 0-9 and -, and does not begin with `guard`"#),
    (r#"{"id":"Upper"}"#, r#"`Upper`: an id is 1 to 63 of a-z, 0-9 and -, and does not begin with `guard`"#),
    (
        r#"{"id":7,"effect":"maybe","extra":1}"#,
        r#"`id`: expected a string; `effect`: expected `allow` or `deny`; `extra` is unknown here: the valid names are `id`, `effect`, `principal`, `principals`, `actions`, `resources`, `conditions`, `grant`, `obligations`, `description`, `listParents`, `keepRetention`, `keepControls` and `offlineSeconds`"#,
    ),
    (
        r#"{"conditions":{"colour":"red","mfa":"yes","purpose":[]}}"#,
        r#"`colour` is unknown here: the valid names are `sourceCluster`, `mfa`, `mfaMaxAgeSeconds`, `ticketRequired`, `sourceIp`, `purpose`, `valuePurpose`, `channel`, `senderBinding`, `keys`, `versionPinned`, `aliases`, `notBefore`, `notAfter`, `timeOfDay`, `destination`, `classificationMax`, `approvals` and `maxDurationMinutes`; `mfa`: expected true or false, without quotes; `purpose` is an empty list"#,
    ),
    (
        r#"{"conditions":{"timeOfDay":{"start":"08:00","end":"08:00"}}}"#,
        r#"`timeOfDay` has the same start and end: omit it for the whole day"#,
    ),
    (
        r#"{"conditions":{"timeOfDay":{"start":"8:00"}}}"#,
        r#"`timeOfDay` has no `end`; `start`: expected a time from `00:00` to `23:59`"#,
    ),
    (
        r#"{"conditions":{"notBefore":"2027-01-01T00:00:00Z","notAfter":"2026-01-01T00:00:00Z"}}"#,
        r#"`notAfter` must be later than `notBefore`"#,
    ),
    (
        r#"{"conditions":{"sourceIp":["10.0.0.0/33","::ffff:10.0.0.1"]}}"#,
        r#"`10.0.0.0/33` is not a valid network: write it as `10.0.0.0/8` or `2001:db8::/32`"#,
    ),
    (r#"{"conditions":{"destination":{}}}"#, r#"`destination` is empty: name `hosts`, `ports` or `connectors`"#),
    (
        r#"{"conditions":{"destination":{"hosts":["*.stripe.com"]}}}"#,
        r#"`*.stripe.com` is not an exact host name in lower case"#,
    ),
    (
        r#"{"effect":"deny","grant":{"maxUses":1},"obligations":[]}"#,
        r#"`grant` is not allowed on a `deny`, which grants nothing; `obligations` is not allowed on a `deny`, which grants nothing"#,
    ),
    (
        r#"{"grant":{"ttlSeconds":0,"maxUses":1.5,"revalidate":"daily","renewable":"no"}}"#,
        r#"`ttlSeconds`: expected a number from 1 to 3600; `maxUses`: expected a number from 1 to 10000; `revalidate`: expected `each_use`, `on_change` or `interval:` and a number of seconds up to 3600; `renewable`: expected true or false, without quotes"#,
    ),
    (
        r#"{"obligations":[{"type":"custom"},{"type":"x","properties":{"n":0.5}}]}"#,
        r#"an obligation needs a `type` and a `properties` object; numbers in `properties` must be integers"#,
    ),
];

#[test]
fn policies_compile_to_expected_cedar_or_error() {
    let mut mismatches = Vec::new();
    for (members, expected) in POLICIES {
        let found = to_cedar_text(&serde_json::from_str(members).unwrap());
        if found != *expected {
            mismatches.push(format!("    (r#\"{members}\"#, r#\"{found}\"#),"));
        }
    }
    assert!(mismatches.is_empty(), "\n{}", mismatches.join("\n"));
}

#[test]
fn policy_without_id_is_named_after_its_document() {
    let plain =
        json!({ "effect": "allow", "principal": "user:ann", "actions": ["secrets:read"], "resources": ["a/b"] });
    let mut named = plain.clone();
    named["id"] = json!("own");
    let compile = |name: &str, policies: &Value| {
        let document = Document { name: name.to_owned(), language: Language::Json, text: policies.to_string() };
        Compiled::read(&document, &compile_context())
    };
    for (name, policies, ids) in [
        ("pay_v1.2", plain.clone(), &["pay_v1.2#0"][..]),
        ("guardrails", json!([plain]), &["guardrails#0"]),
        ("pay", json!([plain, named, plain]), &["pay:1#0", "own#0", "pay:3#0"]),
        ("guard.x", named.clone(), &["own#0"]),
    ] {
        let compiled = compile(name, &policies).unwrap();
        assert_eq!(compiled.ids().collect::<Vec<_>>(), ids);
    }
    assert!(compile("guard.x", &plain).unwrap_err()[0].text.contains("needs an `id`"));
}

#[test]
fn a_stored_document_has_the_rules_that_were_validated() {
    let text = json!({
        "effect": "allow", "principal": "user:alice", "actions": ["secrets:read"], "resources": ["secret/*"],
        "grant": { "maxUses": 2 },
    });
    let document = Document { name: "test".to_owned(), language: Language::Json, text: text.to_string() };
    let validated = Compiled::read(&document, &compile_context()).unwrap();
    let stored = Compiled::read_stored(&document, &compile_context(), Bindings::new()).unwrap();

    assert!(Compiled::is_sensitive_change(Some(&stored), None));
    assert!(!Compiled::is_sensitive_change(Some(&stored), Some(&validated)));
}

#[test]
fn no_value_of_a_condition_narrows_the_scope_of_a_denial() {
    for action in ["secrets:*", "secrets:list"] {
        let denial = |cluster: &str| {
            let conditions = json!({"sourceCluster": cluster});
            to_cedar_text(
                &json!({"effect": "deny", "actions": [action], "resources": ["app/*"], "conditions": conditions}),
            )
        };
        assert!(denial("other.eu").contains("resource in Folder::"), "{}", denial("other.eu"));
        assert_eq!(denial("resource.eu"), denial("other.eu").replace("other.eu", "resource.eu"));
    }
}
