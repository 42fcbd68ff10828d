use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

use keyward_cedar::{Document, Language};
use keyward_core::audit::record::AuditContext;
use keyward_core::error::{Problem, Refusal};
use keyward_core::rows::StateView;
use keyward_core::runtime::worker::Worker;
use keyward_core::tables::rules::active::ActiveRules;
use keyward_core::tables::rules::change::{Edit, VersionInfo};
use keyward_core::tables::rules::drafts::ProposedChange;
use keyward_core::tables::rules::rows::{Origin, Text, Version};
use keyward_core::tables::rules::{change, drafts};
use keyward_state::Draft;
use keyward_state::tenant::Tenant;

use crate::testing::{on_a_node, send_request};

const FORBID: &str = "@id(\"NAME\")\nforbid (principal, action == Keyward::Action::\"read\", resource in \
                      Keyward::Folder::\"default|keyward+kv2://secret/FOLDER/\");";

fn forbid(name: &str, folder: &str) -> Edit {
    let text = FORBID.replace("NAME", name).replace("FOLDER", folder);
    let document = Document { name: name.to_owned(), language: Language::Cedar, text };
    Edit::Write(Text::of(&Tenant::DEFAULT, document, 1, &|_| None).unwrap().0)
}

async fn write<T>(worker: &Worker, decide: impl FnMut(&mut Draft<'_>) -> Result<T, Refusal>) -> Result<T, Refusal> {
    let audit = RefCell::new(AuditContext::for_server(&worker.app.barrier));
    worker.write(&audit, decide).await.map(|(done, _)| done)
}

pub(in crate::tests) async fn apply(worker: &Worker, edits: &[(&str, Edit)]) -> Result<Version, Refusal> {
    let edits: BTreeMap<String, Edit> = edits.iter().map(|(name, edit)| ((*name).to_owned(), edit.clone())).collect();
    let base = worker.tables()?.rules.version;
    let author = VersionInfo { by: "root".into(), origin: Origin::Rollback(0), reason: None };
    write(worker, |draft| change::apply(draft, base, &edits, &author)).await
}

async fn roll_back(worker: &Worker, to: u64) -> Version {
    let keyring = worker.app.barrier.keyring().unwrap();
    let base = worker.tables().unwrap().rules.version;
    let edits =
        change::rollback_edits(&mut StateView { keyring: &keyring, reader: worker.reader() }, base, to).unwrap();
    let edits: Vec<_> = edits.iter().map(|(name, edit)| (name.as_str(), edit.clone())).collect();
    apply(worker, &edits).await.unwrap()
}

fn names(worker: &Worker) -> Vec<String> {
    worker.tables().unwrap().rules.documents.keys().cloned().collect()
}

#[test]
fn rolls_back_to_any_version() {
    on_a_node(async |worker, _| {
        assert_eq!(worker.tables().unwrap().rules.version, 0);
        let first = apply(worker, &[("a", forbid("a", "one")), ("b", forbid("b", "two"))]).await.unwrap();
        assert_eq!((first.number, first.changes.len()), (1, 2));
        let second = apply(worker, &[("b", Edit::Remove), ("c", forbid("c", "three"))]).await.unwrap();
        assert_eq!(names(worker), ["a", "c"]);
        let third = apply(worker, &[("a", forbid("a", "four"))]).await.unwrap();
        assert_eq!(third.changes.len(), 1, "only what changed");
        assert!(third.hashes().before.is_some() && third.hashes().before != third.hashes().after);

        let fourth = roll_back(worker, 1).await;
        assert_eq!((fourth.number, names(worker)), (4, vec!["a".to_owned(), "b".to_owned()]));
        assert_eq!(worker.tables().unwrap().rules.documents["a"].location.version, 1);
        assert_eq!(roll_back(worker, 2).await.hashes().after, second.hashes().after);
        assert_eq!(names(worker), ["a", "c"]);
        assert_eq!(roll_back(worker, 0).await.number, 6);
        assert!(names(worker).is_empty());
        assert!(!worker.tables().unwrap().guarded, "rule evaluation is off without rules");
    });
}

#[test]
fn change_based_on_stale_version_conflicts() {
    on_a_node(async |worker, _| {
        apply(worker, &[("a", forbid("a", "one"))]).await.unwrap();
        let edits = BTreeMap::from([("b".to_owned(), forbid("b", "two"))]);
        let author = VersionInfo { by: "root".into(), origin: Origin::Rollback(0), reason: None };
        let late = write(worker, |draft| change::apply(draft, 0, &edits, &author)).await;
        assert_eq!(late, Err(Refusal::Problem(Problem::POLICY_VERSION_CONFLICT)));
        assert_eq!(names(worker), ["a"]);
    });
}

#[test]
fn reloads_only_changed_documents() {
    on_a_node(async |worker, _| {
        apply(worker, &[("a", forbid("a", "one")), ("b", forbid("b", "two"))]).await.unwrap();
        let before = worker.tables().unwrap();
        apply(worker, &[("b", forbid("b", "three"))]).await.unwrap();
        let after = worker.tables().unwrap();
        let same = |name: &str| {
            let rules = |tables: &keyward_core::tables::Tables| tables.rules.documents[name].rules.clone().unwrap();
            std::sync::Arc::ptr_eq(&rules(&before), &rules(&after))
        };
        assert!(same("a") && !same("b"));
        assert!(std::sync::Arc::ptr_eq(&before.mounts, &after.mounts));
        // Loading from scratch gives the same result.
        let keyring = worker.app.barrier.keyring().unwrap();
        let reloaded = ActiveRules::load(
            &mut StateView { keyring: &keyring, reader: worker.reader() },
            None,
            (Tenant::DEFAULT, false),
        )
        .unwrap();
        assert_eq!(reloaded.documents.keys().collect::<Vec<_>>(), after.rules.documents.keys().collect::<Vec<_>>());
        assert_eq!(reloaded.documents["b"].location, after.rules.documents["b"].location);
    });
}

#[test]
fn drafts_are_stored_limited_and_expire() {
    on_a_node(async |worker, clock| {
        let changes = || vec![ProposedChange::Remove("a".into())];
        let first = write(worker, |draft| drafts::add(draft, 0, "root", changes())).await.unwrap();
        assert!(first.id.starts_with("pd_"));
        assert_eq!(write(worker, |draft| drafts::find(draft, &first.id)).await.unwrap().changes, changes());
        for _ in 1..100 {
            write(worker, |draft| drafts::add(draft, 0, "root", changes())).await.unwrap();
        }
        assert!(write(worker, |draft| drafts::add(draft, 0, "root", changes())).await.is_err());
        clock.advance(8 * 86_400);
        write(worker, |draft| drafts::add(draft, 0, "root", changes())).await.unwrap();
        for id in ["pd_", "x", "pd_01ARYZ6S41ZZZZZZZZZZZZZZZZ"] {
            let missing = write(worker, |draft| drafts::find(draft, id)).await;
            assert!(matches!(missing, Err(Refusal::Problem(Problem::POLICY_NOT_FOUND))), "{id}");
        }
    });
}

/// Sends a request with `token` and returns the status.
async fn status(worker: &Rc<Worker>, token: &str, verb: &str, path: &str) -> u16 {
    send_request(worker, token, verb, path, "{}").await.0
}

#[test]
fn forbid_overrides_acl_and_permit_extends_it() {
    on_a_node(async |worker, _| {
        for path in ["prod/a", "prod/sub/b", "dev/a"] {
            let body = r#"{"data":{"x":"1"}}"#;
            assert_eq!(send_request(worker, "root", "POST", &format!("secret/data/{path}"), body).await.0, 200);
        }
        for (id, text) in [("none", ""), ("denied", "path \"secret/data/dev/*\" { capabilities = [\"deny\"] }")] {
            let policy = serde_json::json!({ "policy": text }).to_string();
            send_request(worker, "root", "PUT", &format!("sys/policies/acl/{id}"), &policy).await;
            let token = serde_json::json!({ "id": id, "policies": [id], "no_default_policy": true }).to_string();
            assert_eq!(send_request(worker, "root", "POST", "auth/token/create", &token).await.0, 200);
        }
        assert_eq!(status(worker, "none", "GET", "secret/data/dev/a").await, 403);
        let permit = "@id(\"p\") permit (principal in Keyward::Group::\"default|policy:none\", action in \
                      [Keyward::Action::\"read\", Keyward::Action::\"list\"], resource in \
                      Keyward::Folder::\"default|keyward+kv2://secret/dev/\");\n@id(\"q\") permit (principal, action, \
                      resource in Keyward::Folder::\"default|keyward+kv2://secret/dev/\");";
        let document = Document { name: "p".into(), language: Language::Cedar, text: permit.into() };
        let permit = Edit::Write(Text::of(&Tenant::DEFAULT, document, 1, &|_| None).unwrap().0);
        apply(worker, &[("a", forbid("a", "prod")), ("p", permit)]).await.unwrap();
        for (token, verb, path, expected) in [
            ("root", "GET", "secret/data/prod/a", 403),
            ("root", "GET", "secret/data/prod/sub/b", 403),
            ("root", "GET", "secret/subkeys/prod/a", 403),
            ("root", "GET", "secrets/prod/a", 403),
            ("root", "GET", "secret/metadata/prod/a", 200),
            ("root", "GET", "secret/data/dev/a", 200),
            ("none", "GET", "secret/data/dev/a", 200),
            ("none", "GET", "secret/data/other", 403),
            ("none", "LIST", "secret/metadata/dev", 200),
            ("denied", "GET", "secret/data/dev/a", 403),
            ("none", "GET", "sys/policies/acl/none", 403),
        ] {
            assert_eq!(status(worker, token, verb, path).await, expected, "{token} {verb} {path}");
        }
        assert_eq!(worker.app.decisions.forbidden.get(), 4);
    });
}

#[test]
fn stored_documents_load_beyond_the_limits_on_a_change() {
    on_a_node(async |worker, _| {
        let names = |prefix: &str, count: usize| (0..count).map(|n| format!("{prefix}{n}")).collect::<Vec<_>>();
        let policy = |id: &String| {
            serde_json::json!({ "id": id, "effect": "deny", "principals": names("group:g", 30), "actions": ["secrets:read"],
                "resources": names("keyward+kv2://secret/s", 30) })
        };
        let text = names("p", 6).iter().map(policy).collect::<serde_json::Value>().to_string();
        let document = Document { name: "large".into(), language: Language::Json, text };
        apply(
            worker,
            &[(
                "large",
                Edit::Write(Text {
                    document,
                    mounts: BTreeMap::new(),
                    engines: Vec::new(),
                    principals: Default::default(),
                }),
            )],
        )
        .await
        .unwrap();
        let rules = worker.tables().unwrap().rules.documents["large"].rules.clone().unwrap();
        assert!(rules.ids().count() > keyward_core::tables::rules::CHANGE_RULES_MAX);
    });
}

#[test]
fn precompiled_document_is_reused_only_for_same_text() {
    on_a_node(async |worker, _| {
        for (offered, written, is_reused) in [("one", "one", true), ("two", "three", false)] {
            let base = std::sync::Arc::clone(&worker.tables().unwrap().rules);
            let Edit::Write(text) = forbid("a", offered) else { panic!("not a text") };
            let place = keyward_core::tables::rules::rows::TextLocation {
                version: base.version + 1,
                at: 0,
                sha256: change::hash(&text),
            };
            let loaded = keyward_core::tables::rules::active::LoadedDocument::compile(&Tenant::DEFAULT, &text, place);
            base.offer(BTreeMap::from([("a".to_owned(), (text, loaded.clone()))]));
            apply(worker, &[("a", forbid("a", written))]).await.unwrap();
            let rules = worker.tables().unwrap().rules.documents["a"].rules.clone().unwrap();
            assert_eq!(std::sync::Arc::ptr_eq(&rules, &loaded.rules.unwrap()), is_reused);
        }
    });
}
