//! A project starts in every environment: its files, its writes, the check before a deployment, and its deletion.

use std::fs;

use serde_json::json;

use crate::project::Home;
use crate::responder::Run;
use crate::variables::{data, shop};

/// Returns the message of a change that is refused because the project would not start.
#[track_caller]
fn breaks(home: &Home, line: &str) -> String {
    let refusal = home.run(line).expect(1).err;
    assert!(refusal.contains("[breaks]") && refusal.contains("-force=breaks"), "{line}: {refusal}");
    refusal
}

/// A token of a program, with the rules of a policy.
fn program(home: &Home, name: &str, rules: &str) -> String {
    home.write("rules.hcl", rules);
    home.out(&format!("policy write {name} rules.hcl"));
    home.out(&format!("token create -policy={name} -display-name={name} -field=token"))
}

/// Dev has a stored `URL`, and production composes its own.
fn two_shapes() -> Home {
    let home = shop();
    home.out("set URL=db://dev");
    home.out("kv put secret/prod/shop A=a B=b");
    home.out("kv put secret/accounts/postgres password=hunter2");
    home.write("keyward.prod.env", "PASSWORD=secret/accounts/postgres#password\nURL:=db://${PASSWORD}@prod\n");
    home
}

#[test]
fn the_file_of_an_environment_counts_only_there() {
    let home = two_shapes();
    home.write("keyward.local.env", "B:=mine\n");

    assert_eq!(home.out("run -- printenv URL B"), "db://dev\nmine\n");
    for flags in ["-environment=prod", "-environment=prod -env-file=keyward.env"] {
        assert_eq!(home.out(&format!("run {flags} -- printenv URL B")), "db://hunter2@prod\nb\n", "{flags}");
    }
    let variables = [("KEYWARD_ENVIRONMENT", "prod")];
    let run = Run::of(&home.path(""), &["run", "--", "printenv", "URL"], "", &variables).expect(0);
    assert_eq!(run.out, "db://hunter2@prod\n");

    // The personal file is not that of an environment called `local`, and comes after that of its own environment.
    home.out("kv put secret/local/shop B=stored");
    assert_eq!(home.out("run -environment=local -- printenv B"), "stored\n");
    home.write("keyward.dev.env", "@environment=dev\nA:=ours\nB:=ours\n");
    assert_eq!(home.out("run -- printenv A B"), "ours\nmine\n");

    home.write("keyward.dev.env", "@environment=prod\n");
    assert!(home.run("run -- true").expect(1).err.contains("keyward.dev.env"));
}

#[test]
fn the_file_of_an_environment_is_enough_to_have_one() {
    let home = shop();
    home.write("keyward.env", "*=secret/dev/shop\n");
    home.write("keyward.demo.env", "B:=demo\n");

    assert_eq!(home.out("run -environment=demo -- printenv A B"), "a\ndemo\n");
    home.run("run -environment=demi -- true").expect(1);
    assert!(home.run("set -environment=demo A=other").expect(1).err.contains("is shared"));
}

#[test]
fn every_command_sees_the_file_of_an_environment() {
    let home = two_shapes();
    assert_eq!(home.run("diff dev prod").expect(3).out, "differs: URL\nonly in prod: PASSWORD\n");
    assert_eq!(home.run("diff -names dev prod").expect(3).out, "only in prod: PASSWORD\n");
    home.write(".env.example", "A=\nURL=\n");
    home.out("diff .env.example prod");

    home.out("set C=c");
    home.out("copy dev prod");
    assert_eq!(data(&home, "prod/shop"), json!({"A": "a", "B": "b", "C": "c"}));

    home.out("set -environment=prod PASSWORD=changed");
    assert_eq!(home.out("get -environment=prod PASSWORD"), "changed");
    assert!(home.out("environments").contains("secret/accounts/postgres"));

    home.write("keyward.staging.env", "PASSWORD=secret/accounts/postgres#password\n");
    assert!(home.run("set -environment=staging PASSWORD=other").expect(1).err.contains("is shared"));

    // Another environment gets this secret through `{env}`.
    home.write("keyward.prod.env", "B=secret/staging/shop#B\n");
    assert!(home.run("set -environment=prod B=other").expect(1).err.contains("is shared"));
}

#[test]
fn a_set_of_a_reference_leaves_the_project_able_to_start() {
    let home = shop();
    for (line, mends) in [
        ("set URL=https://${B}/api", "`@expand=true`"),
        ("set URL=https://$B/api", "`@literal=URL`"),
        ("set -environment=staging URL=https://${B}/api", "in `staging`"),
        ("set -secret=secret/staging/shop URL=https://${B}/api", "in `staging`"),
    ] {
        assert!(breaks(&home, line).contains(mends), "{line}");
    }
    assert_eq!(data(&home, "dev/shop"), json!({"A": "a", "B": "b"}));
    assert!(home.run("set -dry-run URL=${B}").expect(0).err.contains("warning: [breaks]"));

    // The personal file does not reach the others.
    home.write("keyward.local.env", "@literal=URL\n");
    breaks(&home, "set URL=${B}");
    fs::remove_file(home.path("keyward.local.env")).unwrap();

    // A text that only looks like a reference becomes one with its variable.
    home.out("set LOG=${LEVEL} PASSWORD=pa$word");
    breaks(&home, "set LEVEL=debug");
    breaks(&home, "rename A LEVEL");
    assert_eq!(home.out("run -- printenv A"), "a\n");
}

#[test]
fn each_verb_keeps_what_the_lines_of_the_project_need() {
    let home = shop();
    home.out("kv put secret/dev/mail password=1 host=mail");
    let lines = "@expand=true\n*=secret/{env}/shop\nSMTP=secret/{env}/mail#password\nLINK:=${A}/${C:-}\n";
    home.write("keyward.env", &format!("@environment=dev\n{lines}"));

    for line in ["unset A", "rename A C", "unset SMTP", "set A=${LINK}", "set C=${KEYWARD_TOKEN}"] {
        breaks(&home, line);
    }
    assert!(home.run("destroy -force=erases A").expect(1).err.contains("[breaks]"));

    home.out("set -force=breaks A=${LINK}");
    home.out("set A=repaired");
    breaks(&home, "undo A");
    assert_eq!(home.out("run -- printenv LINK"), "repaired/\n");
}

#[test]
fn put_and_patch_leave_the_project_able_to_start() {
    let home = shop();
    for line in ["kv put secret/dev/shop A=a B=b URL=${B}", "kv patch secret/dev/shop URL=${B}"] {
        assert!(breaks(&home, line).contains("`@expand=true`"), "{line}");
    }
    assert_eq!(data(&home, "dev/shop"), json!({"A": "a", "B": "b"}));

    home.out("kv patch -force=breaks secret/dev/shop URL=${B}");
    home.out("kv put secret/dev/shop A=a B=b URL=repaired");
    assert_eq!(home.out("run -- printenv URL"), "repaired\n");
}

#[test]
fn import_and_rollback_leave_the_project_able_to_start() {
    let home = shop();
    home.write("dev.json", r#"{"shop": {"A": "a", "B": "b", "URL": "${B}"}}"#);
    breaks(&home, "kv import -overwrite secret/dev dev.json");

    home.out("kv import -overwrite -force=breaks secret/dev dev.json");
    home.out("set URL=repaired");
    breaks(&home, "kv rollback -version=2 secret/dev/shop");
    assert_eq!(home.out("run -- printenv URL"), "repaired\n");

    home.out("kv rollback -force=breaks -version=2 secret/dev/shop");
    assert_eq!(data(&home, "dev/shop")["URL"], "${B}");
}

#[test]
fn a_shared_secret_is_checked_in_every_environment_or_names_the_others() {
    let home = shop();
    home.out("kv put secret/common HOST=h PORT=1");
    home.write("keyward.prod.env", "URL:=https://${HOST}\n");

    home.write("keyward.env", "@environments=dev test qa preview staging prod\n*=secret/common\n");
    assert!(breaks(&home, "unset -secret=secret/common HOST").contains("in `prod`"));

    let declare = |others: usize| {
        let many: Vec<_> = (1..=others).map(|number| format!("e{number}")).collect();
        home.write("keyward.env", &format!("@environments={} prod\n*=secret/common\n", many.join(" ")));
    };
    declare(20);
    assert!(breaks(&home, "unset -secret=secret/common HOST").contains("in `prod`"));
    assert!(!home.run("set -secret=secret/common PORT=2").expect(0).err.contains("could not check"));

    declare(64);
    assert!(breaks(&home, "set -secret=secret/common PORT=3").contains("check that `run` still starts in prod,"));
    home.out("set -force=breaks -secret=secret/common PORT=3");
}

#[test]
fn a_large_import_is_checked_for_the_secrets_that_the_project_maps() {
    let home = shop();
    let mut secrets = json!({"shop": {"A": "a", "B": "b", "URL": "${B}"}});
    for number in 0..70 {
        secrets[format!("other{number}")] = json!({"A": "a"});
    }
    home.write("dev.json", &secrets.to_string());
    assert!(breaks(&home, "kv import -overwrite secret/dev dev.json").contains("`@expand=true`"));
}

#[test]
fn a_project_with_a_secret_for_each_variable_is_checked() {
    let home = shop();
    let lines: Vec<_> = (0..100).map(|number| format!("V{number}=secret/dev/other{number}#value")).collect();
    let secrets: serde_json::Map<_, _> =
        (0..100).map(|number| (format!("other{number}"), json!({"value": "v"}))).collect();
    home.write("dev.json", &json!(secrets).to_string());
    home.out("kv import secret/dev dev.json");
    home.write("keyward.dev.env", &lines.join("\n"));

    home.out("kv patch secret/dev/shop A=1");
    assert!(breaks(&home, "kv patch secret/dev/shop URL=${B}").contains("`@expand=true`"));
}

#[test]
fn a_value_that_makes_the_project_too_large_is_refused() {
    let home = shop();
    let lines: Vec<_> = (0..50).map(|number| format!("V{number}=secret/dev/shop#A")).collect();
    home.write("keyward.dev.env", &lines.join("\n"));
    home.write("large", &"x".repeat(100_000));
    assert!(breaks(&home, "kv patch secret/dev/shop A=@large").contains("over 4 MiB"));
}

#[test]
fn a_caller_who_may_not_write_gets_only_the_denial() {
    let home = shop();
    let reader = program(&home, "reader", r#"path "secret/data/*" { capabilities = ["read"] }"#);
    for verb in ["put", "patch"] {
        let denial = home.run_as(&reader, &format!("kv {verb} secret/dev/shop A=1 B=2")).expect(2).err;
        assert!(denial.contains("may not") && !denial.contains("could not check"), "{denial}");
    }
}

#[test]
fn a_writer_is_warned_if_the_project_is_too_faulty_to_be_checked() {
    let home = shop();
    let warns = |line: &str| home.run(line).expect(0).err.contains("could not check that `run` still starts");
    assert!(!warns("set A=1"));

    home.write("keyward.staging.env", "no mapping\n");
    assert!(warns("set A=2"));
    fs::remove_file(home.path("keyward.staging.env")).unwrap();

    let faults: Vec<_> = (0..64).map(|number| format!("V{number}=secret/dev/shop#missing{number}")).collect();
    home.write("keyward.dev.env", &faults.join("\n"));
    for line in ["set A=3", "kv patch secret/dev/shop A=4", "kv put secret/dev/shop A=5 B=b"] {
        assert!(warns(line), "{line}");
    }

    home.write("large", &"x".repeat(100_000));
    home.out("kv put secret/large value=@large");
    let large: Vec<_> = (0..50).map(|number| format!("V{number}=secret/large#value")).collect();
    home.write("keyward.dev.env", &large.join("\n"));
    assert!(warns("set A=6"));

    home.write("keyward.env", "no mapping\n");
    assert!(warns("kv patch secret/dev/shop A=7"));
}

#[test]
fn a_sibling_that_is_no_listed_environment_is_not_shared() {
    let home = shop();
    home.out("kv put secret/prod/shop B=b");
    home.out("kv put secret/accounts/shop password=old");
    home.write("keyward.prod.env", "PASSWORD=secret/accounts/shop#password\n");

    home.write("keyward.env", "@environments=dev,prod,accounts\n*=secret/{env}/shop\n");
    assert!(home.run("set -environment=prod PASSWORD=new").expect(1).err.contains("is shared"));

    home.write("keyward.env", "@environments=dev,prod\n*=secret/{env}/shop\n");
    home.out("set -environment=prod PASSWORD=new");
    assert_eq!(data(&home, "accounts/shop"), json!({"password": "new"}));
}

#[test]
fn one_variable_starts_a_deleted_production_anew_and_keeps_the_way_back() {
    let home = shop();
    home.out("kv put secret/prod/shop A=1 B=2");
    home.out("environments delete prod");

    let note = home.run("set -environment=prod A=3").expect(0).err;
    assert!(note.contains("`keyward environments restore secret/prod/shop`"), "{note}");
    assert_eq!(data(&home, "prod/shop"), json!({"A": "3"}));
    home.out("environments restore prod");
    assert_eq!(data(&home, "prod/shop"), json!({"A": "3", "B": "2"}));
}

#[test]
fn an_inherited_name_and_a_repair_are_not_refused() {
    let home = shop();
    home.out("set -force=breaks FIRST=${A} SECOND=${B}");
    home.run("run -- true").expect(1);

    for line in ["set C=c", "set FIRST=plain", "unset SECOND"] {
        home.out(line);
    }
    home.write("keyward.env", "@environment=dev\n@expand=true\n*=secret/{env}/shop\n");
    home.out("set CACHE=${HOME}/cache");
    assert!(home.out("run -- printenv CACHE").ends_with("/cache\n"));
}

#[test]
fn a_change_of_several_secrets_is_judged_by_its_end() {
    let home = shop();
    home.out("kv put secret/dev/web URL=${A} A2=${B} B=own");
    home.write("keyward.env", "@environment=dev\n@expand=true\n*=secret/{env}/shop\n*=secret/{env}/web\n");

    breaks(&home, "unset A");
    home.out("unset A URL");
    // The other secret still provides it.
    home.out("unset B");
    assert_eq!(home.out("run -- printenv A2"), "b\n");
}

#[test]
fn the_check_counts_no_read_and_tells_a_writer_no_value() {
    let home = shop();
    home.out("kv put secret/dev/hidden TEXT=hunter${WORD}");
    home.write(
        "keyward.env",
        "@environment=dev\n*=secret/{env}/hidden\nA=secret/{env}/shop#A\nWORD=secret/{env}/shop#B\n",
    );
    home.out("set A=first");
    let readers = || home.out("read -format=json sys/readers/secret/dev/hidden");
    assert!(!readers().contains("last_read"), "{}", readers());

    home.write("keyward.env", "@environment=dev\n*=secret/{env}/hidden\n*=secret/{env}/shop\n");
    let rules = r#"path "secret/+/dev/shop" { capabilities = ["read", "update", "patch"] }
                   path "secret/subkeys/dev/hidden" { capabilities = ["read"] }"#;
    let writer = program(&home, "writer", rules);
    let refusal = home.run_as(&writer, "set -secret=secret/dev/shop URL=${TEXT}").expect(1).err;
    assert!(refusal.contains("[breaks]") && !refusal.contains("hunter"), "{refusal}");

    // A refusal would tell her that the value has this name in it.
    breaks(&home, "set -secret=secret/dev/shop WORD=guess");
    home.run_as(&writer, "set -secret=secret/dev/shop WORD=guess").expect(0);
}

#[test]
fn the_check_before_a_deployment_passes_a_variable_that_is_set_ahead() {
    let home = shop();
    home.write(".env.example", "A=\nB=\nMAIL_KEY=\n");
    assert_eq!(home.run("diff .env.example dev").expect(3).out, "only in .env.example: MAIL_KEY\n");
    home.run("diff dev .env.example").expect(3);

    home.out("set MAIL_KEY=key NEXT=ahead");
    for line in ["diff .env.example dev", "diff dev .env.example"] {
        assert_eq!(home.out(line), "only in dev: NEXT\n", "{line}");
    }
}

#[test]
fn the_check_before_a_deployment_needs_no_right_to_a_role() {
    let home = shop();
    home.out("kv put secret/prod/shop A=a");
    home.out("secrets enable database");
    home.write("keyward.prod.env", "DB_*=database/static-creds/web\nURL:=db://${DB_USERNAME}:${DB_PASSWORD}@prod\n");
    let job = program(&home, "job", r#"path "secret/+/prod/*" { capabilities = ["read"] }"#);

    home.write(".env.example", "A=\nURL=\nDB_PASSWORD=\n");
    home.run_as(&job, "diff .env.example prod").expect(0);
    home.write(".env.example", "URL=\nMAIL_KEY=\n");
    assert!(home.run_as(&job, "diff .env.example prod").expect(3).out.contains("only in .env.example: MAIL_KEY"));

    assert!(home.run("set -environment=prod URL=x").expect(1).err.contains("change keyward.prod.env"));
}

#[test]
fn a_sibling_of_a_usual_name_is_an_environment() {
    let home = Home::new();
    for path in ["wiki/prod", "wiki/demo", "news-dev", "news-demo", "dev/shop", "demo/shop"] {
        home.out(&format!("kv put -force secret/{path} A=1"));
    }

    let applications: serde_json::Value = serde_json::from_str(&home.out("environments -format=json")).unwrap();
    let expected = json!({
        "secret/news-{env}": ["dev", "demo"],
        "secret/wiki/{env}": ["prod", "demo"],
        "secret/{env}/shop": ["dev", "demo"],
    });
    assert_eq!(applications, expected);
    assert!(home.out("environments -secret=secret/demo/shop").contains("secret/dev/shop"));
}

#[test]
fn a_deletion_takes_a_secret_mapped_by_key_only_if_nothing_else_needs_it() {
    let home = shop();
    let mut lines = "@environment=dev\n*=secret/{env}/shop\nSHARED=secret/common#key\n".to_owned();
    for name in ["own", "larger", "used"] {
        home.out(&format!("kv put secret/staging/{name} key=1"));
        lines += &format!("{}=secret/{{env}}/{name}#key\n", name.to_uppercase());
    }
    home.out("kv put secret/common key=1");
    home.out("kv patch secret/staging/larger other=2");
    home.write("keyward.env", &lines);

    let rules = r#"path "secret/data/*" { capabilities = ["read"] }"#;
    home.run_as(&program(&home, "shop", rules), "run -environment=staging -- true").expect(0);
    home.run_as(&program(&home, "mailer", rules), "kv get secret/staging/used").expect(0);

    let run = home.run("environments delete -force=in-use staging").expect(0);
    assert!(run.err.contains("this deletes secret/staging/shop, secret/staging/own\n"), "{}", run.err);
    for left in ["larger, because the project does not map `other`", "used, because another program reads it"] {
        assert!(run.out.contains(&format!("left secret/staging/{left}")), "{}", run.out);
    }
    for (path, code) in
        [("staging/shop", 2), ("staging/own", 2), ("staging/larger", 0), ("staging/used", 0), ("common", 0)]
    {
        home.run(&format!("get secret/{path}")).expect(code);
    }

    home.out("environments restore staging");
    assert_eq!(home.out("run -environment=staging -- printenv B OWN"), "staging\n1\n");
}

#[test]
fn set_starts_a_deleted_environment_anew_and_keeps_the_way_back() {
    let home = shop();
    home.out("environments delete dev");

    let run = home.run("set A=new").expect(0);
    assert!(run.err.contains("`keyward environments restore secret/dev/shop`"), "{}", run.err);
    assert_eq!(data(&home, "dev/shop"), json!({"A": "new"}));

    assert!(home.run("environments restore dev").expect(0).err.contains("kv rollback -version=1 secret/dev/shop"));
    assert_eq!(data(&home, "dev/shop"), json!({"A": "new", "B": "b"}));
    assert_eq!(home.out("history -version=1 A"), "a");
    assert!(home.out("environments restore dev").contains("is not deleted"));
}

#[test]
fn a_new_start_does_not_erase_the_way_back_unasked() {
    let home = shop();
    home.out("kv metadata patch -max-versions=1 secret/dev/shop");
    home.out("environments delete dev");

    let refusal = home.run("set A=new").expect(1).err;
    assert!(refusal.contains("-force=erases"), "{refusal}");
    home.out("environments restore dev");
    assert_eq!(data(&home, "dev/shop"), json!({"A": "a", "B": "b"}));

    home.out("environments delete dev");
    let forced = home.run("set -force=erases A=new").expect(0).err;
    assert!(!forced.contains("adds its former variables"), "{forced}");
}
