//! A team file: its mistakes, who may plan and apply it, its approval, and whom it leaves alone.

mod random;

use std::rc::Rc;

use keyward_core::audit::record::AuditContext;
use keyward_core::identity::subjects::{change, rows};
use keyward_core::runtime::worker::Worker;
use serde_json::{Value, json};

use crate::testing::people::turn_on_approvals;
use crate::testing::{on_a_node, send_request, tenant};

const PASSWORD: &str = "a-password-of-my-own";
const PLAN: &str = "sys/team/plan";
const APPLY: &str = "sys/team/apply";

const TEAM: &str = r#"[people]
ann = {}
olga = {}
omar = {}

[machines]
billing = {}
merge = {}
review = {}

[roles]
admin = ["merge", "olga", "omar"]
planner = ["review"]

[groups]
developers = ["ann"]

[access]
billing = [{ read = "secret/prod/billing", offline = "7d" }]
developers = [{ write = "secret/dev/", until = 2030-01-31 }]

[end]
"#;

#[derive(Clone)]
struct Caller {
    worker: Rc<Worker>,
    token: String,
}

impl Caller {
    /// The root token, after it has applied [`TEAM`].
    async fn with_team(worker: &Rc<Worker>) -> Self {
        let root = Self::root(worker);
        root.post("secret/data/prod/billing", json!({ "data": { "KEY": "value" } })).await;
        root.apply(TEAM).await;
        root
    }

    fn root(worker: &Rc<Worker>) -> Self {
        Self { worker: Rc::clone(worker), token: "root".to_owned() }
    }

    async fn send(&self, method: &str, path: &str, body: Value) -> (u16, Value) {
        let body = if body.is_null() { String::new() } else { body.to_string() };
        Box::pin(send_request(&self.worker, &self.token, method, path, &body)).await
    }

    async fn call(&self, method: &str, path: &str, body: Value) -> Value {
        let (status, response) = self.send(method, path, body).await;
        assert!(status < 300, "{method} {path}: {status} {response}");
        response
    }

    async fn post(&self, path: &str, body: Value) -> Value {
        self.call("POST", path, body).await["data"].take()
    }

    async fn get(&self, path: &str) -> Value {
        self.call("GET", path, Value::Null).await["data"].take()
    }

    fn with_token(&self, token: &Value) -> Self {
        Self { token: token.as_str().unwrap().to_owned(), ..self.clone() }
    }

    async fn log_in(&self, path: &str, credentials: Value) -> Self {
        self.with_token(&self.with_token(&json!("")).call("POST", path, credentials).await["auth"]["client_token"])
    }

    /// Invites a person, who accepts and logs in.
    async fn person(&self, name: &str) -> Self {
        let invited = self.post(&format!("sys/people/{name}/invite"), json!({})).await;
        self.with_token(&invited["invitation"]).post("sys/invitation", json!({ "password": PASSWORD })).await;
        self.log_in(&format!("auth/userpass/login/{name}"), json!({ "password": PASSWORD })).await
    }

    /// Gives a machine a secret id, with which it logs in.
    async fn machine(&self, name: &str) -> Self {
        let issued = self.post(&format!("sys/machines/{name}/rotate"), json!({})).await;
        self.log_in("auth/approle/login", json!({ "role_id": issued["role_id"], "secret_id": issued["secret_id"] }))
            .await
    }

    async fn export(&self) -> String {
        self.get("sys/team").await["file"].as_str().unwrap().to_owned()
    }

    async fn plan(&self, file: &str) -> Value {
        self.post(PLAN, json!({ "file": file })).await
    }

    async fn apply(&self, file: &str) -> Value {
        self.post(APPLY, json!({ "file": file })).await
    }

    /// Returns the message of an `apply` that must fail.
    async fn refused(&self, file: &str, part: &str) -> String {
        let (status, response) = self.send("POST", APPLY, json!({ "file": file })).await;
        let message = response["errors"][0].as_str().unwrap_or_default().to_owned();
        assert!((400..500).contains(&status) && message.contains(part), "{part}: {status} {response}");
        message
    }

    /// Returns the path of the request that an `apply` leaves in the inbox.
    async fn held(&self, file: &str) -> String {
        let message = self.refused(file, "needs an approval").await;
        let id = message.split([' ', '`']).find(|word| word.starts_with("ch_")).unwrap();
        format!("sys/approvals/{id}")
    }

    async fn approve(&self, request: &str) -> Value {
        let shown = self.get(request).await;
        self.post(&format!("{request}/approve"), json!({ "sha256": shown["sha256"] })).await
    }

    async fn reads(&self, path: &str) -> bool {
        self.send("GET", &format!("secret/data/{path}"), Value::Null).await.0 == 200
    }
}

/// [`TEAM`] with these replacements.
fn edited(replacements: &[(&str, &str)]) -> String {
    replacements.iter().fold(TEAM.to_owned(), |text, (old, new)| {
        assert!(text.contains(old), "{old}");
        text.replacen(old, new, 1)
    })
}

fn without_billing() -> String {
    edited(&[("billing = {}\n", ""), ("billing = [{ read = \"secret/prod/billing\", offline = \"7d\" }]\n", "")])
}

fn changes(plan: &Value) -> Vec<&str> {
    let lists = ["added", "changed", "removed"].map(|name| plan["outcome"][name].as_array());
    lists.into_iter().flatten().flatten().map(|text| text.as_str().unwrap()).collect()
}

#[test]
fn the_export_is_the_file_that_was_applied() {
    on_a_node(async |worker, _| {
        let root = Caller::with_team(worker).await;
        assert_eq!(root.export().await, TEAM);

        let saved_on_windows = format!("\u{feff}{}# done\r\n", TEAM.replace('\n', "\r\n"));
        assert_eq!(changes(&root.apply(&saved_on_windows).await), [""; 0]);
    });
}

#[test]
fn a_mistake_is_refused_with_its_line_and_changes_nothing() {
    on_a_node(async |worker, _| {
        let root = Caller::with_team(worker).await;
        let job = "review = {}\njob = { github = \"acme/shop\", id = 7 }";
        for (old, new, message) in [
            ("\n[end]\n", "", "line 20: the last line must be `[end]`"),
            ("ann = {}", "ann = { admin = true }", "line 2: unknown field `admin`"),
            ("ann = {}", "ann = {}\nBen = {}", "line 3: a new name has"),
            ("planner =", "planer =", "line 13: the roles are"),
            ("[\"ann\"]", "[\"anne\"]", "line 16: no person, machine or group has the name `anne`"),
            ("[\"ann\"]", "[\"developers\"]", "line 16: a group cannot be in itself"),
            ("ann = {}", "", "line 16: `ann` is not in [people]"),
            ("2030-01-31", "\"90d\"", "line 20: `until` must be a date"),
            ("write = ", "read = \"secret/a\", write = ", "line 20: an entry has exactly one of"),
            ("secret/dev/", "secret/prod", "line 20: `secret/prod` is a folder"),
            ("secret/dev/", "nowhere/dev/", "line 20: `path` must begin with a secrets engine"),
            ("read = \"secret/prod/billing\"", "names = \"secret/prod/billing\"", "line 19: an offline copy"),
            ("billing = {}", "billing = { kubernetes = \"shop/web\" }", "line 7: `billing` logs in another way"),
            ("\"merge\", \"olga\", \"omar\"", "\"merge\"", "line 12: no administrator"),
            // This one fails only when its login is written, before any issuer is asked.
            ("review = {}", job, "line 10: `address` must have"),
        ] {
            root.refused(&edited(&[("[\"review\"]", "[\"billing\"]"), (old, new)]), message).await;
            assert_eq!(root.export().await, TEAM, "{message}");
        }
    });
}

#[test]
fn the_entries_of_a_deleted_group_are_removed_by_hand_or_by_a_file() {
    on_a_node(async |worker, _| {
        let root = Caller::with_team(worker).await;
        let lines = "support = []\n\n[access]\nsupport = [{ read = \"secret/a/\" }, { read = \"secret/b/\" }]\n";
        root.apply(&edited(&[("[access]\n", lines)])).await;
        let id = root.get("identity/group/name/support").await["id"].as_str().unwrap().to_owned();
        let group = keyward_model::Id::from_uuid(&id).unwrap();

        // The previous release deleted a group without its entries.
        let audit = AuditContext::for_server(&worker.app.barrier).into();
        worker.write(&audit, |draft| change::remove_group(draft, group)).await.unwrap();

        let who = format!("id:{id}");
        let removed = root.post("sys/access/remove", json!({ "who": who, "level": "read", "path": "secret/a/" })).await;
        assert_eq!(removed["absent"], false);
        assert_eq!(changes(&root.apply(TEAM).await), [format!("no longer let `{who}` read everything in secret/b/")]);
        assert!(changes(&root.plan(TEAM).await).is_empty());
    });
}

#[test]
fn a_planner_only_reads_and_the_route_of_apply_gives_no_right_by_itself() {
    on_a_node(async |worker, _| {
        let root = Caller::with_team(worker).await;
        let review = root.machine("review").await;
        let wider = edited(&[("[access]\n", "[access]\nreview = [{ read = \"secret/prod/\" }]\n")]);
        assert_eq!(root.get("sys/machines/review").await["planner"], true);
        assert_eq!(review.export().await, TEAM);
        assert_eq!(changes(&review.plan(&wider).await), ["let `review` read everything in secret/prod/"]);
        assert_eq!(review.send("POST", APPLY, json!({ "file": wider })).await.0, 403);

        let policy = r#"path "sys/team/apply" { capabilities = ["update"] }"#;
        root.post("sys/policies/acl/applies", json!({ "policy": policy })).await;
        root.post("identity/entity/name/review", json!({ "policies": ["applies", "keyward-planner"] })).await;
        review.refused(&wider, "sys/authz/policies").await;
        review.refused(&edited(&[("[\"ann\"]", "[\"ann\", \"review\"]")]), "identity/group/name/developers").await;
        review.refused(&edited(&[("[\"merge\",", "[\"ann\", \"merge\",")]), "identity/entity/name/ann").await;
        review.refused(&edited(&[("ann = {}", "ann = {}\neve = {}")]), "identity/entity-alias").await;
        assert_eq!(root.export().await, TEAM);
    });
}

#[test]
fn a_machine_needs_one_more_approval_for_exactly_its_gains() {
    on_a_node(async |worker, _| {
        let root = Caller::with_team(worker).await;
        let olga = root.person("olga").await;
        let omar = root.person("omar").await;
        let ann = root.person("ann").await;
        let merge = root.machine("merge").await;
        turn_on_approvals(worker, json!({ "approvals": 1, "require_mfa": false, "memberships": true })).await;

        let file = edited(&[
            ("ann = {}", "ann = {}\nben = {}"),
            ("[\"ann\"]", "[\"ben\"]"),
            ("[access]\n", "[access]\nann = [{ read = \"secret/prod/\" }]\n"),
        ]);
        let plan = merge.plan(&file).await;
        assert_eq!(plan["needs_approval"], true);
        assert_eq!(plan["revocations"], json!(["keyward people change ann -leave=developers"]));

        let request = merge.held(&file).await;
        assert_eq!(olga.approve(&request).await["state"], "pending");
        assert_eq!(merge.held(&file).await, request);
        assert_eq!(root.export().await, TEAM);

        olga.post("sys/people/ann", json!({ "leave": ["developers"] })).await;
        assert_eq!(omar.approve(&request).await["state"], "approved");
        assert_ne!(merge.held(&file.replace("\"secret/prod/\"", "\"secret/\"")).await, request);
        assert!(!ann.reads("prod/billing").await);

        merge.apply(&file).await;
        assert!(ann.reads("prod/billing").await);
        assert_eq!(olga.get(&request).await["state"], "applied");

        // Taking away needs no approval, and a person's gain only the usual one.
        merge.apply(&file.replace("ann = [{ read = \"secret/prod/\" }]\n", "")).await;
        assert!(!ann.reads("prod/billing").await);
        assert_eq!(omar.approve(&olga.held(&file).await).await["state"], "approved");

        let alone = file.replace("\"olga\", \"omar\"", "\"olga\"");
        merge.refused(&alone, "line 13: too few approvers").await;
    });
}

#[test]
fn a_program_in_use_is_locked_out_only_by_force_and_a_file_can_take_that_back() {
    on_a_node(async |worker, _| {
        let root = Caller::with_team(worker).await;
        let billing = root.machine("billing").await;
        assert!(billing.reads("prod/billing").await);

        root.refused(&edited(&[("secret/prod/billing", "secret/prod/other")]), "`billing` has used its access").await;
        root.refused(&without_billing(), "`billing` has read secrets").await;
        let plan = root.plan(&without_billing()).await;
        assert_eq!(plan["outcome"]["findings"][0]["kind"], "in-use");
        assert_eq!(plan["next_steps"], json!(["keyward machine remove billing"]));

        // Another entry that covers the secret is no loss.
        root.apply(&edited(&[("secret/prod/billing", "secret/prod/")])).await;
        root.post(APPLY, json!({ "file": without_billing(), "force": ["in-use"] })).await;
        assert!(!billing.reads("prod/billing").await);
        root.apply(TEAM).await;
        assert!(billing.reads("prod/billing").await);

        root.post(APPLY, json!({ "file": without_billing(), "force": true })).await;
        root.post("identity/entity/name/billing", json!({ "disabled": true })).await;
        assert_eq!(root.apply(TEAM).await["skipped"], json!(["`billing` was disabled by hand, and is given nothing"]));
        assert!(!billing.reads("prod/billing").await);
    });
}

#[test]
fn only_members_that_were_added_are_disabled_and_never_the_caller() {
    on_a_node(async |worker, _| {
        let root = Caller::with_team(worker).await;
        let merge = root.machine("merge").await;
        root.person("olga").await;
        root.post("auth/approle/role/terraform", json!({})).await;
        root.post("identity/entity/name/by-hand", json!({ "metadata": { "kind": "machine" } })).await;
        for name in ["earlier", "labelled"] {
            root.post("sys/machines", json!({ "name": name, "address": "unused" })).await;
        }

        // The previous release left no other mark than the metadata.
        let audit = AuditContext::for_server(&worker.app.barrier).into();
        let unmarked = worker.write(&audit, |draft| {
            for name in ["earlier", "labelled"] {
                let mut entity = rows::entity_named(draft, name)?.unwrap();
                entity.history.is_added = None;
                change::put_entity(draft, &entity)?;
            }
            Ok(())
        });
        unmarked.await.unwrap();
        root.post("identity/entity/name/labelled", json!({ "metadata": { "owner": "shop" } })).await;

        let applied = merge.apply(&edited(&[("merge = {}\n", ""), ("\"merge\", ", "")])).await;
        assert_eq!(changes(&applied), ["disable the machine `earlier`", "disable the machine `labelled`"]);
        assert_eq!(applied["unmanaged"], json!(["by-hand", "terraform"]));
        assert_eq!(applied["skipped"].as_array().unwrap().len(), 2, "{applied}");
        assert_eq!(merge.export().await, TEAM);

        // A role that has never logged in gets its entity with its first entry.
        let shared = edited(&[("[access]\n", "[access]\nterraform = [{ read = \"secret/dev/\" }]\n")]);
        assert_eq!(changes(&merge.apply(&shared).await), ["let `terraform` read everything in secret/dev/"]);
        assert_eq!(changes(&merge.plan(&shared).await), [""; 0]);
    });
}

#[test]
fn nobody_gets_the_rights_of_a_name_by_logging_in_with_it() {
    on_a_node(async |worker, _| {
        let root = Caller::with_team(worker).await;
        root.call("DELETE", "sys/people/ann", Value::Null).await;
        root.post("sys/auth/corp", json!({ "type": "ldap" })).await;
        let accessor = root.get("sys/auth").await["corp/"]["accessor"].take();
        for name in ["ann", "ben"] {
            root.post("identity/entity-alias", json!({ "name": name, "mount_accessor": accessor })).await;
        }

        let applied = root.apply(TEAM).await;
        assert_eq!(changes(&applied), [""; 0]);
        assert_eq!(applied["skipped"], json!(["`ann` was removed, and is given nothing"]));

        let file = edited(&[("ann = {}", "ben = {}"), ("[\"ann\"]", "[\"ben\"]")]);
        root.refused(&file, "line 2: `ben` is the name of an unmanaged person").await;
    });
}

#[test]
fn a_tenant_has_its_own_file_groups_and_offline_copies() {
    on_a_node(async |worker, _| {
        let (shop, token) = tenant(worker, "shop").await;
        let owner = Caller { worker: shop, token };
        owner.post("sys/mounts/secret", json!({ "type": "kv-v2" })).await;
        owner.post("secret/data/prod/billing", json!({ "data": { "KEY": "value" } })).await;
        owner.apply(TEAM).await;
        assert_eq!(owner.export().await, TEAM);
        assert!(!Caller::root(worker).export().await.contains("billing"));

        let billing = owner.machine("billing").await;
        assert!(billing.reads("prod/billing").await);
        billing.post("sys/offline", json!({ "copies": [] })).await;

        owner.post("sys/groups", json!({ "name": "support" })).await;
        assert_eq!(owner.get("sys/groups").await["groups"][1]["name"], "support");
    });
}

#[test]
fn a_member_who_cannot_log_in_is_reported_with_the_way_back() {
    on_a_node(async |worker, _| {
        let root = Caller::with_team(worker).await;
        root.apply(&without_billing()).await;
        let (status, refused) = root.send("POST", "sys/machines/billing/rotate", json!({})).await;
        assert!(status == 400 && refused.to_string().contains("the team file lacks this name"), "{refused}");
        assert_eq!(root.apply(TEAM).await["skipped"], json!([]));

        root.call("DELETE", "auth/approle/role/billing", Value::Null).await;
        root.call("DELETE", "auth/userpass/users/ann", Value::Null).await;
        let skipped = root.plan(TEAM).await["skipped"].to_string();
        assert!(skipped.contains("line 2: `ann` has no login any more"), "{skipped}");
        assert!(skipped.contains("line 7: `billing` has lost its role"), "{skipped}");
    });
}

#[test]
fn a_program_that_leaves_the_group_which_gave_its_access_is_a_finding() {
    on_a_node(async |worker, _| {
        let root = Caller::with_team(worker).await;
        let shared = [("billing = [", "developers = ["), ("developers = [{ write", "ann = [{ write")];
        let outside = edited(&shared);
        root.apply(&outside.replace("[\"ann\"]", "[\"ann\", \"billing\"]")).await;
        assert!(root.machine("billing").await.reads("prod/billing").await);

        root.refused(&outside, "`billing` has used its access").await;
        root.apply(&outside.replace("[\"ann\"]", "[\"billing\"]")).await;
    });
}

#[test]
fn a_purpose_or_a_binding_that_a_program_in_use_may_not_meet_is_a_finding() {
    on_a_node(async |worker, _| {
        let root = Caller::with_team(worker).await;
        let limited = |purposes: &str| edited(&[("offline = \"7d\"", format!("purpose = \"{purposes}\"").as_str())]);
        let bound = edited(&[("billing = {}", "billing = { bind = true }")]);
        for file in [&limited("charge"), &bound] {
            assert!(root.plan(file).await["outcome"]["findings"][0].is_null());
        }

        assert!(root.machine("billing").await.reads("prod/billing").await);
        root.refused(&bound, "could no longer log in without a binding").await;
        root.refused(&limited("charge"), "only for certain purposes").await;

        root.post(APPLY, json!({ "file": limited("charge"), "force": ["in-use"] })).await;
        root.refused(&limited("refund"), "only for certain purposes").await;
        root.apply(&limited("charge,refund")).await;
        root.refused(&limited("refund"), "only for certain purposes").await;
        root.apply(TEAM).await;
    });
}
