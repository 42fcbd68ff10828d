//! Each command shows the server's outcome, and is refused for all its findings at once.

use serde_json::{Map, Value, json};

use crate::project::Home;
use crate::variables::{data, shop, shop_with_reference};

/// Returns the refusal, which must advise exactly these kinds.
#[track_caller]
fn refused(home: &Home, line: &str, kinds: &str) -> String {
    let refusal = home.run(line).expect(1).err;
    assert!(refusal.ends_with(&format!("add -force={kinds}\n")), "{line}: {refusal}");
    refusal
}

/// Reads the secret as a program does.
fn read_as_program(home: &Home, secret: &str) {
    home.write("reader.hcl", r#"path "secret/data/*" { capabilities = ["read"] }"#);
    home.out("policy write reader reader.hcl");
    let token = home.out("token create -policy=reader -display-name=shop -field=token");
    home.run_as(&token, &format!("kv get {secret}")).expect(0);
}

#[test]
fn a_second_generate_keeps_the_key_unless_it_is_to_be_replaced() {
    let home = shop();
    home.out("set -generate KEY");
    let first = home.out("get KEY");

    let refusal = refused(&home, "set -generate KEY OTHER", "drops");
    assert!(refusal.contains("-replace") && refusal.contains("-keep"), "{refusal}");
    assert_eq!(home.out("set -keep -generate KEY OTHER"), "secret/dev/shop: added OTHER; kept KEY (version 3)\n");
    assert_eq!(home.out("get KEY"), first);

    home.out("set -replace -generate KEY");
    assert_ne!(home.out("get KEY"), first);
}

#[test]
fn a_current_value_is_not_erased_unasked() {
    let home = shop();
    home.out("set API_KEY=leaked-3Hs8");
    home.out("set API_KEY=pasted-8Qx2");

    for line in ["destroy API_KEY", "kv destroy -versions=3 secret/dev/shop", "kv metadata delete secret/dev/shop"] {
        assert!(home.run(line).expect(1).err.contains("[erases]"), "{line}");
    }
    assert_eq!(home.out("get API_KEY"), "pasted-8Qx2");

    for line in ["destroy -version=2 API_KEY", "unset API_KEY", "destroy -version=3 API_KEY"] {
        home.out(line);
    }
    home.run("history -version=3 API_KEY").expect(2);
}

#[test]
fn a_copy_opens_production_to_nobody_and_names_what_a_later_stage_shares() {
    let home = shop();
    home.out("kv put secret/prod/shop PAYMENT_KEY=live-8Qx2mVt7 PORT=80");
    home.out("set MAIL_KEY=test-5Tn2Jd7X");
    home.out("machine add preview -field=role_id");
    home.out("access allow preview read secret/staging/");

    for line in [
        "copy prod staging",
        "kv copy secret/prod/shop secret/staging/trial",
        "kv copy secret/prod/shop#PAYMENT_KEY secret/staging/shop",
        "kv copy -r secret/prod secret/staging/all",
    ] {
        let refusal = refused(&home, line, "exposes");
        assert!(refusal.contains("`PAYMENT_KEY`") && !refusal.contains("`PORT`"), "{line}: {refusal}");
    }
    assert_eq!(data(&home, "staging/shop"), json!({"B": "staging"}));

    home.out("copy prod staging PORT");
    let note = home.run("copy dev staging MAIL_KEY").expect(0).err;
    assert!(note.contains("shares these credentials with the source: `MAIL_KEY`"), "{note}");
}

#[test]
fn a_copy_empties_no_password_and_stops_no_program() {
    let home = shop();
    home.out("set DB_PASSWORD=right-4Rk9");
    home.out("set -environment=staging DB_PASSWORD= NODE_OPTIONS=--x");
    refused(&home, "copy -replace staging dev", "drops");

    assert!(home.run("copy staging dev NODE_OPTIONS").expect(0).err.contains("leaves out NODE_OPTIONS"));
    assert_eq!(home.out("run -- printenv DB_PASSWORD"), "right-4Rk9\n");
    home.write(".env.example", "A\nB\nDB_PASSWORD\nNODE_OPTIONS\n");
    assert_eq!(home.run("diff .env.example dev").expect(3).out, "only in .env.example: NODE_OPTIONS\n");
}

#[test]
fn one_refusal_has_the_findings_of_the_project_and_of_the_server() {
    let home = shop();
    home.out("kv put secret/mail password=right-4Rk9");
    home.write("keyward.env", "@environment=dev\n*=secret/{env}/shop\nSMTP_PASSWORD=secret/mail#password\n");

    let refusal = refused(&home, "set SMTP_PASSWORD=", "drops,mistake");
    assert!(refusal.contains("secret/mail is shared") && refusal.contains("empty"), "{refusal}");
    refused(&home, "set -force=mistake SMTP_PASSWORD=", "drops,mistake");
    assert_eq!(data(&home, "mail"), json!({"password": "right-4Rk9"}));

    let forced = home.run("set -force SMTP_PASSWORD=").expect(0).err;
    assert!(forced.contains("forced: [mistake]") && forced.contains("forced: [drops]"), "{forced}");
}

#[test]
fn the_steps_of_rotations_and_incidents_print_what_they_overrode() {
    let home = shop();
    let forced = |line: &str| home.run(&format!("{line} -force -reason=test")).expect(0).err;
    let start = "rotate start secret/key -generate -promote -manual-complete";
    home.out("kv put secret/key PASSWORD=Qr81kWq7Lp02yy");

    home.out(start);
    let harmless = forced("rotate rollback secret/key");
    assert!(!harmless.contains("forced"), "{harmless}");

    let incident = home.out("incident open -secret=secret/key -yes -field=id");
    home.out(start);
    let leaked = forced("rotate rollback secret/key");
    assert!(leaked.contains("forced in spite of") && leaked.contains("leaked in incident"), "{leaked}");

    home.out(start);
    let early = forced("rotate complete secret/key");
    assert!(early.contains("warning: completed "), "{early}");

    let closed = forced(&format!("incident close {incident} -field=id"));
    assert!(closed.contains("warning: the closing was forced"), "{closed}");
}

#[test]
fn a_reserved_or_missing_name_hides_no_harm() {
    let home = shop_with_reference();
    assert!(refused(&home, "kv put secret/dev/shop NODE_OPTIONS=1", "drops").contains("`A`"));

    assert!(refused(&home, "unset GONE A", "breaks").contains("`URL`"));
    let run = home.run("unset GONE B").expect(0);
    assert!(run.out.contains("removed B") && run.err.contains("no stored variable `GONE`"), "{}", run.err);
}

#[test]
fn a_misspelt_name_is_told_from_one_that_was_removed() {
    let home = shop();
    home.out("set OLD_KEY_1=one OLD_KEY_2=two");
    home.out("unset OLD_KEY_1");

    for line in ["unset NAME", "kv delete secret/dev/shop#NAME", "kv patch -remove-data=NAME secret/dev/shop"] {
        let refusal = refused(&home, &line.replace("NAME", "OLD_KYE_2"), "mistake");
        assert!(refusal.contains("did you mean `OLD_KEY_2`?"), "{line}: {refusal}");
        for name in ["OLD_KEY_1", "NEVER_SET"] {
            let warning = home.run(&line.replace("NAME", name)).expect(0).err;
            assert!(warning.contains("warning: ") && warning.contains(name), "{line}: {warning}");
        }
    }
    assert_eq!(data(&home, "dev/shop"), json!({"A": "a", "B": "b", "OLD_KEY_2": "two"}));
}

#[test]
fn an_empty_pipe_hides_no_harm() {
    let home = shop();
    let refusal = refused(&home, "kv put secret/dev/shop A=a TOKEN=-", "drops,mistake");
    assert!(refusal.contains("no value was given for `TOKEN`") && refusal.contains("would drop `B`"), "{refusal}");
    refused(&home, "kv patch secret/dev/shop TOKEN=-", "mistake");
}

#[test]
fn unset_does_not_pass_over_a_misspelt_environment() {
    assert!(shop().run("unset -environment=stagng B").expect(2).err.contains("there is no secret secret/stagng/shop"));
}

#[test]
fn only_a_version_that_the_user_states_names_the_other_values() {
    let home = shop();
    refused(&home, "kv put secret/dev/shop A=a", "drops");
    home.write("all.json", r#"{"shop": {"A": "a"}}"#);
    refused(&home, "kv import -overwrite secret/dev all.json", "drops");

    home.out("kv patch -method=rw -remove-data=B secret/dev/shop C=c");
    assert_eq!(data(&home, "dev/shop"), json!({"A": "a", "C": "c"}));
    home.out("kv put -cas=2 secret/dev/shop D=d");
    assert_eq!(data(&home, "dev/shop"), json!({"D": "d"}));
}

#[test]
fn an_exact_file_replaces_only_the_projects_own_secret() {
    let home = shop();
    home.out("kv put secret/dev/mail host=old password=right-4Rk9");
    home.write("keyward.env", "@environment=dev\n*=secret/{env}/shop\nHOST=secret/{env}/mail#host\n");
    home.write("empty.env", "# the export has failed\n");
    for line in ["set -exact @empty.env", "set -exact A=1", "set -exact -keep @empty.env"] {
        home.run(line).expect(1);
    }

    home.write("all.env", "A=other\nC=c\nHOST=new\n");
    let out = home.out("set -exact @all.env");
    assert!(out.contains("secret/dev/shop: added C; changed A; removed B (version 2)\n"), "{out}");
    assert_eq!(data(&home, "dev/mail"), json!({"host": "new", "password": "right-4Rk9"}));

    read_as_program(&home, "secret/dev/shop");
    home.write("all.env", "A=other\n");
    refused(&home, "set -exact @all.env", "in-use");
}

#[test]
fn a_change_that_changes_nothing_says_so_and_takes_no_undo() {
    let home = shop();
    home.out("set RELEASE=40");
    home.out("set RELEASE=41");
    assert_eq!(home.out("set RELEASE=41"), "secret/dev/shop: nothing changed\n");
    assert!(home.run("kv patch secret/dev/shop RELEASE=41").expect(0).err.contains("nothing changed"));

    assert_eq!(home.out("undo"), "secret/dev/shop: changed RELEASE (version 4)\n");
}

#[test]
fn a_dry_run_shows_the_findings_and_is_not_refused() {
    let home = shop_with_reference();
    read_as_program(&home, "secret/dev/shop");
    home.write("all.json", r#"{"shop": {"A": "a"}}"#);
    let before = home.out("history");

    for (line, kind) in [
        ("set -dry-run -generate B", "drops"),
        ("unset -dry-run A", "breaks"),
        ("rename -dry-run B C", "in-use"),
        ("copy -dry-run staging dev", "drops"),
        ("destroy -dry-run B", "erases"),
        ("environments delete -dry-run dev", "in-use"),
        ("kv import -dry-run secret/dev all.json", "drops"),
    ] {
        let warnings = home.run(line).expect(0).err;
        assert!(warnings.contains(&format!("warning: [{kind}]")) && warnings.contains("-force="), "{line}: {warnings}");
    }
    let outcome: Value = serde_json::from_str(&home.out("set -dry-run -format=json -generate B")).unwrap();
    assert_eq!(outcome["keys"]["findings"][0]["kind"], "drops", "{outcome}");
    assert_eq!(home.out("history"), before);
}

#[test]
fn the_advice_of_a_refused_import_is_enough() {
    let home = shop();
    home.write("all.json", r#"{"shop": {"A": "other"}}"#);
    let refusal = refused(&home, "kv import secret/dev all.json", "drops");
    assert!(refusal.contains("would drop `B`") && refusal.contains("-overwrite"), "{refusal}");

    home.out("kv import -force=drops secret/dev all.json");
    assert_eq!(data(&home, "dev/shop"), json!({"A": "other"}));
}

#[test]
fn a_folder_is_judged_whole_also_beyond_one_batch() {
    let home = Home::new();
    let import = |port: &str, last: Value| {
        let mut secrets: Map<_, _> = (0..201).map(|number| (format!("app{number}"), json!({"PORT": port}))).collect();
        secrets.insert("last".into(), last);
        home.write("all.json", &Value::Object(secrets).to_string());
    };
    import("80", json!({"PORT": "80", "DB_PASSWORD": "right-4Rk9"}));
    home.out("kv import secret/prod all.json");

    import("81", json!({"PORT": "81"}));
    refused(&home, "kv import -overwrite secret/prod all.json", "drops");
    read_as_program(&home, "secret/prod/last");
    refused(&home, "kv delete -r -yes secret/prod", "in-use");
    refused(&home, "kv move -r secret/prod secret/live", "in-use");

    assert_eq!(data(&home, "prod/app0"), json!({"PORT": "80"}));
    assert_eq!(home.out("kv list secret"), "Keys\n----\nprod/\n");
}
