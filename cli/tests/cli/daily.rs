//! The daily commands take a variable's name in a project, and leave the work to the server.

use std::time::Duration;

use keyward_tests::suite;
use serde_json::{Value, json};

use crate::links::Laptop;
use crate::project::Home;
use crate::responder::{Responder, envelope, preflight};
use crate::variables::{data, shop};

const LOOKUP: &str = "GET /v1/sys/internal/ui/mounts/secret/shop";

/// A server with this seal status, whose `secret/shop` has no variables.
fn responder(status: Value) -> Responder {
    let subkeys = envelope(&json!({"subkeys": {}, "metadata": {"version": 3}}));
    Responder::start().on("GET /v1/sys/seal-status", 200, status).on(LOOKUP, 200, preflight("secret/", "2")).on(
        "GET /v1/secret/subkeys/shop",
        200,
        subkeys,
    )
}

#[test]
fn every_daily_command_takes_a_bare_name() {
    let home = shop();
    assert_eq!(home.out("get A"), "a");
    assert_eq!(home.out("get -environment=staging B"), "staging");
    assert_eq!(home.out("get secret/staging/shop#B"), "staging");
    assert_eq!(home.out("kv get -format=env A"), "A=a\n");

    assert_eq!(home.out("unset A B"), "secret/dev/shop: removed A, B (version 2)\n");
    assert_eq!(home.out("undo A"), "secret/dev/shop#A has its value of version 1 again\n");
    home.out("kv rollback B");
    assert_eq!(data(&home, "dev/shop"), json!({"A": "a", "B": "b"}));

    home.out("kv move B C");
    home.out("kv copy C secret/staging/shop");
    home.out("kv delete C");
    assert_eq!(data(&home, "dev/shop"), json!({"A": "a"}));
    assert_eq!(data(&home, "staging/shop"), json!({"B": "staging", "C": "b"}));
}

#[test]
fn a_large_number_is_stored() {
    let home = shop();
    home.write("ids.json", r#"{"GUILD_ID": 1234567890123456789}"#);
    home.out("set @ids.json");
    assert_eq!(home.out("get GUILD_ID"), "1234567890123456789");
}

#[test]
fn a_wrong_name_gets_its_cause_and_no_advice_about_access() {
    let home = shop();
    home.out("set PORT=1");
    for (line, code, cause) in [
        ("get PROT", 2, "did you mean `PORT`?"),
        ("kv get PROT", 2, "did you mean `PORT`?"),
        ("kv delete PROT", 2, "did you mean `PORT`?"),
        ("kv get secret", 1, "is a mount"),
        ("kv delete secret", 1, "is a mount"),
        ("undo PORT", 2, "`keyward unset`"),
        ("history PROT", 2, "no change of secret/dev/shop#PROT"),
        ("destroy secret/dev/shop", 1, "is no variable"),
        ("set -secret=cubbyhole/app A=1", 1, "`keyward kv put`"),
        ("undo -environment=prod secret/dev/shop#A", 1, "leave out -environment"),
        ("kv metadata get PORT", 2, "`mount/path`"),
        ("run -env prod -- true", 1, "-environment"),
        ("print env -env=prod", 1, "-environment"),
        ("set -env prod A=1", 1, "-environment"),
    ] {
        let run = home.run(line).expect(code);
        assert!(run.out.is_empty() && run.err.contains(cause) && !run.err.contains("access"), "{line}: {}", run.err);
    }
}

#[test]
fn a_refused_change_says_what_would_help() {
    let home = shop();
    home.write("reader.hcl", r#"path "secret/data/*" { capabilities = ["read"] }"#);
    home.out("policy write reader reader.hcl");
    let token = home.out("token create -policy=reader -field=token");
    let denial = home.run_as(&token, "set A=1").expect(2).err;
    assert!(denial.contains("`patch` on `secret/data/dev/shop`"), "{denial}");

    home.out("kv delete secret/dev/shop");
    let refusal = home.run("get").expect(2).err;
    assert!(refusal.contains("`keyward environments restore secret/dev/shop`"), "{refusal}");
}

#[test]
fn a_write_ignores_personal_overrides() {
    let home = shop();
    home.out("kv put secret/people/ann B=own");
    for overrides in ["B=secret/people/ann#B", "*=secret/people/ann", "B:=own"] {
        home.write("keyward.local.env", overrides);
        for line in ["set -environment=staging B=live", "unset -environment=staging B", "undo -environment=staging B"] {
            assert!(home.run(line).expect(0).err.contains("ignores keyward.local.env"), "{overrides}: {line}");
        }
        assert_eq!(data(&home, "staging/shop"), json!({"B": "live"}), "{overrides}");
        assert_eq!(data(&home, "people/ann"), json!({"B": "own"}), "{overrides}");
    }
}

#[test]
fn an_environment_adds_to_a_shared_secret_in_its_own() {
    let home = shop();
    home.out("kv put secret/base C=0");
    home.write("keyward.env", "@environment=dev\n*=secret/base\n*=secret/{env}/shop");
    assert_eq!(home.out("set -environment=staging NEW=1"), "secret/staging/shop: added NEW (version 2)\n");

    // The refusal comes before the question for the value.
    let refusal = home.run("set -environment=staging C").expect(1).err;
    assert!(refusal.contains("`keyward set -secret=secret/staging/shop …` overrides it"), "{refusal}");
    home.run("rename -force C D").expect(1);
    assert_eq!(data(&home, "base"), json!({"C": "0"}));
}

#[test]
fn only_a_secret_that_environments_share_counts_as_shared() {
    let home = shop();
    home.out("kv put secret/all C=0");
    let own_server = format!("@environments=dev prod\n@server.prod={}\n*=secret/all", home.address());
    for (file, line, is_shared) in [
        ("@environment=dev\n*=secret/{env}/shop\nC=secret/all#C", "set -environment=prod C=1", true),
        ("@environment=dev\n*=secret/{env}/shop\nC=secret/all#C", "unset C", true),
        ("@environment=dev\n*=secret/{env}/shop\nC=secret/all#C", "set A=1", false),
        ("@environments=dev prod\n*=secret/all", "set C=1", true),
        ("@environments=dev prod\n*=secret/all", "set -secret=secret/all C=1", false),
        ("@environments=dev prod\n*=secret/all", "get C", false),
        (own_server.as_str(), "set C=1", false),
        ("*=secret/all", "set C=1", false),
    ] {
        home.write("keyward.env", file);
        let run = home.run(line).expect(is_shared.into());
        assert_eq!(run.err.contains("secret/all is shared"), is_shared, "{file}: {line}");
    }
}

#[test]
fn the_first_secret_of_a_project_needs_no_flag() {
    let home = shop();
    home.out("secrets enable -path=flat -version=1 kv");
    home.write("more.env", "A=1");
    for (mapping, line) in [
        ("*=secret/{env}/a?names=exact", "set -environment=prdo -generate A"),
        ("*=secret/{env}/b", "set @more.env"),
        ("A=secret/{env}/c#key", "set A=1"),
        ("*=flat/{env}/d?names=exact", "set A=1"),
    ] {
        home.write("keyward.env", &format!("@environment=dev\n{mapping}"));
        assert_eq!(home.run(line).expect(0).err, "", "{mapping}");
    }
    assert_eq!(home.run("set -secret=secret/named A=1").expect(0).err, "");
}

#[test]
fn unset_names_a_missing_variable_also_if_it_cannot_list_the_names_first() {
    let home = shop();
    home.write("writer.hcl", r#"path "secret/data/*" { capabilities = ["read", "update"] }"#);
    home.out("policy write writer writer.hcl");
    let token = home.out("token create -policy=writer -field=token");

    let warning = home.run_as(&token, "unset -secret=secret/dev/shop A TYPO").expect(0).err;
    assert!(warning.contains("has no variable `TYPO`"), "{warning}");
    assert_eq!(data(&home, "dev/shop"), json!({"B": "b"}));
}

#[test]
fn undo_gives_back_what_readers_had() {
    let home = shop();
    home.out("set A=rejected");
    home.out("alias set secret/dev/shop current 1");
    home.out("set A=mistake");
    for number in 0..12 {
        home.out(&format!("set FLAG_{number}=1"));
    }

    home.out("undo A");
    assert_eq!(home.out("get A"), "a");
    assert_eq!(home.out("get FLAG_11"), "1");
}

#[test]
fn the_history_and_the_audit_log_name_who_changed_a_variable() {
    let team = Home::new();
    let ann = Laptop::joined(&team);
    team.out("setup secret/shop");
    ann.run("set -secret=secret/shop STRIPE_KEY=sk_test_1").expect(0);
    team.out("set OTHER=1");

    let history = team.out("history STRIPE_KEY");
    let rows: Vec<Vec<_>> = history.lines().skip(2).map(|line| line.split_whitespace().collect()).collect();
    assert!(matches!(&rows[..], [row] if row[..3] == ["STRIPE_KEY", "set", "2"] && row[4] == "ann"), "{history}");
    assert_eq!(team.out("history").lines().count(), 2 + 3);

    for name in ["STRIPE_KEY", "secret/shop#STRIPE_KEY"] {
        let search = || team.out(&format!("audit search -variable={name}"));
        let (found, _) =
            suite::wait_for("the record", Duration::from_secs(30), || Some(search()).filter(|it| !it.is_empty()));
        assert!(found.lines().count() == 3 && found.contains("ann") && found.contains("version 2"), "{found}");
    }
}

#[test]
fn an_action_on_one_variable_exposes_no_other() {
    let team = Home::new();
    let ann = Laptop::joined(&team);
    team.out("kv put -force secret/shop DB_PASSWORD=Zx81kQpw7Lm2 MAIL_PASSWORD=Vb82Lq0xTe5d");
    for line in [
        "set -secret=secret/shop LEVEL=debug",
        "set -secret=secret/shop LEVEL=info",
        "undo -secret=secret/shop LEVEL",
        "kv copy secret/shop#LEVEL secret/shop#COPY",
        "kv move secret/shop#COPY secret/shop#MOVED",
        "unset -secret=secret/shop MOVED",
        "history secret/shop",
        "kv get secret/shop#LEVEL",
        "kv get -field=LEVEL secret/shop",
        "run -env LEVEL=secret/shop#LEVEL -- /bin/true",
        "get -secret=secret/shop MAIL_PASSWORD",
    ] {
        ann.run(line).expect(0);
    }

    let plan = || Some(team.run("incident open -plan -principal=ann").out).filter(|it| it.contains("MAIL_PASSWORD"));
    let (plan, _) = suite::wait_for("the last read is counted", Duration::from_secs(30), plan);
    assert!(!plan.contains("DB_PASSWORD"), "{plan}");
}

#[test]
fn a_file_of_variables_takes_a_few_requests() {
    let home = tempfile::tempdir().unwrap();
    let lines: Vec<_> = (0..1000).map(|number| format!("NAME_{number}=value\n")).collect();
    std::fs::write(home.path().join("all.env"), lines.concat()).unwrap();
    std::fs::write(home.path().join("keyward.env"), "*=secret/shop").unwrap();
    let server = responder(json!({"keyward_version": "0.22.0"}));
    let server = server.on("POST /v1/bulk", 200, json!({"results": [{"status": "done", "version": 4}]}));

    server.run_at(home.path(), &["set", "@all.env"], "", &[("KEYWARD_TOKEN", "test-token")]).expect(0);
    assert_eq!(server.body("POST /v1/bulk")["operations"][0]["variables"].as_object().unwrap().len(), 1000);
    assert_eq!(server.count(""), 4);
}

#[test]
fn the_server_generates_the_value() {
    let server = responder(json!({"keyward_version": "0.22.0"}));
    let server = server.on("POST /v1/bulk", 200, json!({"results": [{"status": "done", "version": 4}]}));
    server.run(&["set", "-secret=secret/shop", "-generate", "KEY"], "").expect(0);

    let variables = &server.body("POST /v1/bulk")["operations"][0]["variables"];
    assert_eq!(variables, &json!({"KEY": {"generate": {"alphabet": "hex", "length": 64}}}));
}

#[test]
fn vault_gets_a_patch() {
    let patch = "PATCH /v1/secret/data/shop";
    let server = responder(json!({"version": "1.20.0"})).on(patch, 200, envelope(&json!({"version": 4})));

    let run = server.run(&["set", "-secret=secret/shop", "A=1"], "").expect(0);
    assert_eq!(run.out, "secret/shop: added A (version 4)\n");
    assert_eq!(server.body(patch), json!({"data": {"A": "1"}, "options": {"cas": 3}}));
    assert_eq!(server.count("POST"), 0);
}

#[test]
fn an_import_into_vault_replaces_no_different_value() {
    let patch = "PATCH /v1/secret/data/shop";
    let secret = envelope(&json!({"data": {"A": "old", "B": "b"}, "metadata": {"version": 3}}));
    let server = responder(json!({"version": "1.20.0"})).on("GET /v1/secret/data/shop", 200, secret);
    let server = server.on(patch, 200, envelope(&json!({"version": 4})));
    let file = r#"{"A": "new", "B": "b", "C": "c"}"#;

    assert!(server.run(&["set", "-secret=secret/shop", "-"], file).expect(1).err.contains("the value of `A`"));
    server.run(&["set", "-secret=secret/shop", "-replace", "-dry-run", "-"], file).expect(0);
    assert_eq!(server.count("PATCH"), 0);

    server.run(&["set", "-secret=secret/shop", "-keep", "-"], file).expect(0);
    assert_eq!(server.body(patch)["data"], json!({"C": "c"}));
}

#[test]
fn vault_keeps_a_generated_key_and_takes_an_exact_file() {
    let patch = "PATCH /v1/secret/data/shop";
    let names = envelope(&json!({"subkeys": {"KEY": null, "OLD": null}, "metadata": {"version": 3}}));
    let secret = envelope(&json!({"data": {"KEY": "k", "OLD": "o"}, "metadata": {"version": 3}}));
    let server = responder(json!({"version": "1.20.0"}))
        .on("GET /v1/secret/subkeys/shop", 200, names)
        .on("GET /v1/secret/data/shop", 200, secret)
        .on(patch, 200, envelope(&json!({"version": 4})));

    let refusal = server.run(&["set", "-secret=secret/shop", "-generate", "KEY"], "").expect(1).err;
    assert!(refusal.contains("add -force=drops"), "{refusal}");
    assert_eq!(server.count("PATCH") + server.count("GET /v1/secret/data/"), 0);

    let run = server.run(&["set", "-secret=secret/shop", "-exact", "-"], r#"{"KEY": "k", "NEW": "n"}"#).expect(0);
    assert_eq!(run.out, "secret/shop: added NEW; removed OLD (version 4)\n");
    assert_eq!(server.body(patch)["data"], json!({"NEW": "n", "OLD": null}));
}

#[test]
fn the_previous_release_gets_an_edit_that_it_understands() {
    let bulk = "POST /v1/bulk";
    let rejecting = |code: &str| {
        let problem = json!({"type": format!("urn:keyward:error:{code}"), "title": "No", "status": 400, "code": code});
        let done = json!({"results": [{"status": "done", "version": 4}]});
        responder(json!({"keyward_version": "0.22.0"})).once(bulk, 400, problem).on(bulk, 200, done)
    };

    let server = rejecting("INVALID_FIELD");
    server.run(&["set", "-secret=secret/shop", "-force=mistake", "-generate", "KEY"], "").expect(0);
    assert_eq!(server.body(bulk)["operations"][0]["existing"], "refuse");
    assert_eq!(server.body(bulk).get("force"), None);

    let server = rejecting("UNKNOWN_FIELD");
    let error = server.run(&["set", "-secret=secret/shop", "-exact", "-"], r#"{"A": "a"}"#).expect(1).err;
    assert!(error.contains("needs a server of Keyward 0.23") && server.count(bulk) == 1, "{error}");
}

#[test]
fn a_server_without_the_check_of_projects_gets_every_write_and_only_a_risky_one_has_a_warning() {
    let home = tempfile::tempdir().unwrap();
    std::fs::write(home.path().join("keyward.env"), "*=secret/shop").unwrap();
    let run = |server: &Responder, line: &str| {
        server.run_at(home.path(), &line.split(' ').collect::<Vec<_>>(), "", &[("KEYWARD_TOKEN", "test-token")])
    };

    let bulk = "POST /v1/bulk";
    let rejecting = |code: &str| {
        let problem = json!({"type": format!("urn:keyward:error:{code}"), "title": "No", "status": 400, "code": code});
        let done = json!({"results": [{"status": "done", "version": 4}]});
        responder(json!({"keyward_version": "0.22.0"})).once(bulk, 400, problem).on(bulk, 200, done)
    };
    for (line, is_risky) in [
        ("set A=1", false),
        ("set A=${B}", true),
        ("kv patch secret/shop A=1", false),
        ("kv patch secret/shop A=${B}", true),
    ] {
        for server in [responder(json!({"version": "1.20.0"})), rejecting("UNKNOWN_FIELD")] {
            let server = server.on("PATCH /v1/secret/data/shop", 200, envelope(&json!({"version": 4})));
            let warning = run(&server, line).expect(0).err;
            assert_eq!(warning.contains("could not check that `run` still starts"), is_risky, "{line}: {warning}");
        }
    }

    // A server that finds the project invalid does not get the change without it.
    let server = rejecting("INVALID_FIELD");
    run(&server, "set A=1").expect(2);
    assert_eq!(server.count(bulk), 1);
}

#[test]
fn the_previous_release_needs_no_force_for_a_rollback() {
    let put = "PUT /v1/secret/data/shop";
    let version = |data: Value, number: u64| envelope(&json!({"data": data, "metadata": {"version": number}}));
    let refusal = json!({"errors": [format!("this would drop `B`{}", keyward_api::error::FORCE_SUFFIX)]});
    let server = responder(json!({"keyward_version": "0.22.0"}))
        .on("GET /v1/secret/data/shop", 200, version(json!({"A": "a", "B": "b"}), 3))
        .on("GET /v1/secret/data/shop?version=1", 200, version(json!({"A": "a"}), 1))
        .once(put, 409, refusal)
        .on(put, 200, envelope(&json!({"version": 4})));

    server.run(&["kv", "rollback", "-version=1", "secret/shop"], "").expect(0);
    assert_eq!(server.headers_of(put, "keyward-guard"), [Some("true".to_owned()), Some("false".to_owned())]);
}

#[test]
fn variables_work_in_every_kind_of_mount() {
    let home = shop();
    home.out("secrets enable -path=flat -version=1 kv");
    home.out("secrets enable -path=teams/Shop kv-v2");
    for secret in ["flat/app", "teams/Shop/app"] {
        home.out(&format!("set -secret={secret} A=1 B=2"));
        home.out(&format!("kv move {secret}#A {secret}#C"));
        home.out(&format!("unset -secret={secret} B"));
        assert_eq!(home.out(&format!("kv get -format=env {secret}")), "C=1\n");
    }
}

#[test]
fn a_name_may_begin_with_its_tenant() {
    let home = Home::new();
    let invitation = home.out("tenant create shop -field=wrapping_token");
    let token = home.run_as(&invitation, "unwrap -field=token").expect(0).out;
    for line in ["secrets enable -path=kv kv-v2", "set -secret=shop/kv/a A=1", "kv copy shop/kv/a#A kv/b"] {
        home.run_as(&token, line).expect(0);
    }
    assert_eq!(home.run_as(&token, "get -secret=kv/b A").expect(0).out, "1");
}
