//! An action on one variable neither shows nor changes another.

use std::fs;
use std::io::{Read as _, Write as _};
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use keyward_tests::server::{ROOT, Server};
use keyward_tests::suite;
use serde_json::{Value, json};

use crate::project::Home;
use crate::responder::Run;

pub(crate) const KEYWARD: &str = env!("CARGO_BIN_EXE_keyward");

/// The shop with `@expand=true`, and a `URL` that refers to `A`.
pub(crate) fn shop_with_reference() -> Home {
    let home = shop();
    home.write("keyward.env", &format!("@expand=true\n{}", suite::read(home.path("keyward.env"))));
    home.out("set URL=db://${A}");
    home
}

pub(crate) fn shop() -> Home {
    let home = Home::new();
    home.out("kv put secret/dev/shop A=a B=b");
    home.out("kv put secret/staging/shop B=staging");
    home.out("setup secret/{env}/shop");
    home
}

pub(crate) fn data(home: &Home, name: &str) -> Value {
    serde_json::from_str(&home.out(&format!("kv get -field=data -format=json secret/{name}"))).unwrap()
}

/// Runs `edit -yes` with this shell script as the editor.
fn edit(home: &Home, script: &str) -> Run {
    home.write("editor", script);
    Run::of(&home.path(""), &["edit", "-yes"], "", &[("EDITOR", "/bin/sh editor"), ("PATH", "/usr/bin:/bin")])
}

#[test]
fn a_shared_variable_comes_alone() {
    let home = shop();
    home.out("secrets enable -path=flat -version=1 kv");
    for name in ["secret/x", "flat/x"] {
        home.out(&format!("kv put {name} data=shared B=hidden"));
        let token = home.out(&format!("kv get -purpose=share -wrap-ttl=1m -field=wrapping_token {name}#data"));
        let received = home.out(&format!("unwrap -format=json {token}"));
        assert!(received.contains("shared") && !received.contains("hidden"), "{received}");
        assert_eq!(home.run(&format!("kv get -wrap-ttl=1m {name}#C")).expect(2).out, "");
    }
}

#[test]
fn set_writes_where_run_reads() {
    let home = shop();
    home.out("kv put secret/db pass-word=old");
    home.write("keyward.env", "*=secret/dev/shop\nDB_*=secret/db\nOTHER=secret/staging/shop#B");
    assert_eq!(home.out("set A=1 C=2"), "secret/dev/shop: added C; changed A (version 2)\n");
    home.out("set DB_PASS_WORD=3 OTHER=4");
    Run::of(&home.path(""), &["set", "D"], "5\r\n", &[]).expect(0);

    assert_eq!(home.out("print env -format=env"), "A=1\nB=b\nC=2\nD=5\nDB_PASS_WORD=3\nOTHER=4\n");
}

#[test]
fn set_drops_the_end_of_a_single_piped_line() {
    let home = shop();
    for (piped, stored) in [("token\r\n", "token"), ("two\nlines\n", "two\nlines\n")] {
        Run::of(&home.path(""), &["set", "A=-"], piped, &[]).expect(0);
        assert_eq!(data(&home, "dev/shop")["A"], stored);
    }
}

#[test]
fn lines_pasted_at_the_prompt_are_neither_cut_nor_left_to_the_shell() {
    let Some(script) = keyward_tests::prerequisite::program("script") else { return };
    let home = shop();

    for (command, pasted, stored) in [
        ("set A", "first\nsecond\nthird", "a"),
        ("kv patch secret/dev/shop A=-", "first\nsecond\n", "a"),
        ("set A", "single\n\n", "single"),
    ] {
        // `script` gives the command a terminal, and `cat` shows what the shell would get.
        let line = format!("{KEYWARD} {command}; stty -icanon min 0 time 0; cat");
        let mut terminal = Command::new(&script);
        terminal.args(["-qec", &line, "/dev/null"]).current_dir(home.path(""));
        terminal.env_clear().env("PATH", "/usr/bin:/bin").env("HOME", home.path(""));
        let mut child = terminal.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        let mut keys = child.stdin.take().unwrap();
        let mut screen = child.stdout.take().unwrap();

        let mut seen = Vec::new();
        while !seen.ends_with(b"A: ") {
            let mut byte = [0];
            screen.read_exact(&mut byte).unwrap();
            seen.extend(byte);
        }
        keys.write_all(pasted.as_bytes()).unwrap();
        screen.read_to_end(&mut seen).unwrap();
        child.wait().unwrap();

        let seen = String::from_utf8_lossy(&seen);
        assert!(!seen.contains("second") && !seen.contains("third"), "{seen}");
        assert_eq!(data(&home, "dev/shop")["A"], stored, "{seen}");
    }
}

#[test]
fn set_generates_the_first_variable_of_an_environment() {
    let home = shop();
    assert_eq!(home.out("set -environment=test -generate KEY"), "secret/test/shop: added KEY (version 1)\n");
    assert_eq!(home.out("kv get -field=KEY secret/test/shop").len(), 64);
    assert_eq!(home.out("kv names -environment=test"), "Variables\n---------\nKEY\n");
}

#[test]
fn a_mistake_changes_nothing() {
    let home = shop();
    for (line, code) in [
        ("set A hunter2", 1),
        ("set A", 1),
        ("set A=-", 1),
        ("set -generate A=1", 1),
        ("set secret/dev/shop#A=1", 1),
        ("kv delete secret/dev/shop#", 1),
        ("kv delete secret/dev/shop#C", 1),
        ("kv delete -versions=1 secret/dev/shop#A", 1),
        ("kv destroy -versions=1 secret/dev/shop#A", 1),
        ("kv metadata delete secret/dev/shop#A", 1),
        ("kv move secret/dev/shop#A secret/dev/shop", 1),
        ("kv move secret/dev/shop#A secret/dev/shop#B", 2),
        ("kv copy secret/staging/shop#B secret/dev/shop", 2),
        ("kv rollback secret/dev/shop#A", 2),
    ] {
        assert_eq!(home.run(line).expect(code).out, "", "{line}");
    }
    assert_eq!(data(&home, "dev/shop"), json!({"A": "a", "B": "b"}));
}

#[test]
fn one_variable_is_copied_renamed_moved_and_deleted() {
    let home = shop();
    home.out("kv copy secret/dev/shop#A secret/staging/shop");
    home.out("kv move secret/dev/shop#A secret/dev/shop#C");
    home.out("kv move secret/dev/shop#C secret/staging/shop");
    assert_eq!(home.run("kv delete secret/staging/shop#B").expect(0).err, "");

    assert_eq!(data(&home, "dev/shop"), json!({"B": "b"}));
    assert_eq!(data(&home, "staging/shop"), json!({"A": "a", "C": "a"}));
}

#[test]
fn a_variable_is_not_copied_to_a_lower_class() {
    let server = Server::dev();
    let home = tempfile::tempdir().unwrap();
    let variables = [("KEYWARD_ADDR", server.address.as_str()), ("KEYWARD_TOKEN", ROOT)];
    let run = |line: &str| Run::of(home.path(), &line.split(' ').collect::<Vec<_>>(), "", &variables);

    run("kv put secret/shop A=a").expect(0);
    let id = run("read -field=secret_id secret/aliases/shop").expect(0).out;
    server.client().put(&format!("secrets/{id}/classification"), &json!({"classification": 3})).expect(200);

    assert!(run("kv copy secret/shop#A secret/other").expect(2).err.contains("classified lower"));
    run("kv move secret/shop#A secret/shop#B").expect(0);
}

#[test]
fn a_rollback_to_a_named_version_drops_later_keys_and_erases_none() {
    let home = shop();
    home.out("kv patch secret/dev/shop C=slip");
    home.out("kv rollback -version=1 secret/dev/shop");
    assert_eq!(data(&home, "dev/shop"), json!({"A": "a", "B": "b"}));

    home.out("kv rollback -version=2 secret/dev/shop");
    assert_eq!(data(&home, "dev/shop"), json!({"A": "a", "B": "b", "C": "slip"}));
}

#[test]
fn a_rollback_keeps_later_changes_of_other_variables() {
    let home = shop();
    for change in ["set A=wrong", "kv delete secret/dev/shop#A"] {
        home.out(change);
        home.out("set B=later");
        home.out("kv rollback secret/dev/shop#A");
        assert_eq!(data(&home, "dev/shop"), json!({"A": "a", "B": "later"}));
    }
}

#[test]
fn a_secret_with_the_mark_in_its_name_comes_first_even_if_deleted() {
    let home = shop();
    home.out("kv put -force secret/dev/shop#A own=1");
    home.out("kv delete secret/dev/shop#A");
    home.out("kv delete secret/dev/shop#A");
    assert_eq!(data(&home, "dev/shop")["A"], "a");
}

#[test]
fn only_a_new_environment_that_looks_misspelt_is_refused() {
    let home = shop();
    for line in
        ["set -environment=stagng X=1", "set -secret=secret/{env}/shop -environment=stagng X=1", "copy dev stagng"]
    {
        let refusal = home.run(line).expect(1).err;
        assert!(refusal.contains("beside secret/staging/shop"), "{line}: {refusal}");
    }
    assert!(home.run("set -environment=prod X=1").expect(1).err.contains("`@mount.prod=USUAL:OWN`"));
    home.out("set -environment=qa X=1");
    home.out("copy dev prod");
    assert_eq!(home.out("kv list secret"), "Keys\n----\ndev/\nprod/\nqa/\nstaging/\n");
    assert_eq!(data(&home, "prod/shop"), data(&home, "dev/shop"));
    assert_eq!(data(&home, "qa/shop"), json!({ "X": "1" }));
}

#[test]
fn a_staged_version_that_undoes_a_later_change_needs_force() {
    let server = Server::dev();
    let home = tempfile::tempdir().unwrap();
    let variables = [("KEYWARD_ADDR", server.address.as_str()), ("KEYWARD_TOKEN", ROOT)];
    let run = |line: &str| Run::of(home.path(), &line.split(' ').collect::<Vec<_>>(), "", &variables);

    run("kv put secret/shop A=a B=b").expect(0);
    let id = run("read -field=secret_id secret/aliases/shop").expect(0).out;
    let stage = |a: &str, b: &str| {
        let staged = json!({"status": "PENDING", "value": {"A": a, "B": b}});
        server.client().post(&format!("secrets/{id}/versions"), &staged).json()["version"].as_u64().unwrap()
    };
    let promote = |version: u64| {
        let first = run(&format!("alias set secret/shop current {version}"));
        assert_eq!(first.code, i32::from(!first.err.is_empty()), "{}", first.err);
        if first.code == 1 {
            run(&format!("alias set -force secret/shop current {version}")).expect(0);
        }
        first.err
    };

    let first = stage("first", "b");
    let second = stage("a", "second");
    assert_eq!(promote(first), "");
    assert!(promote(second).contains("undoes the later change of `A`:"));
    assert_eq!(promote(stage("a", "b")), "");

    let overtaken = stage("staged", "b");
    run("kv patch secret/shop B=later").expect(0);
    run(&format!("kv rollback -version={overtaken} secret/shop#A")).expect(0);
    assert_eq!(run("kv get -format=env secret/shop").expect(0).out, "A=staged\nB=later\n");
    assert!(promote(overtaken).contains("undoes the later change of `B`:"));
}

#[test]
fn an_edit_keeps_a_colleagues_change_and_all_untouched_values() {
    let home = shop();
    let mut values = json!({"A": "a", "n": 1, "o": {"p": null}, "a b": "c", "cr": "x\r\ny", "q.r": "'\"$x\n\\"});
    home.write("values.json", &values.to_string());
    home.out("kv put -force secret/dev/shop @values.json");
    edit(&home, &format!("{KEYWARD} set B=hers; echo A=mine >> $1")).expect(0);

    values["A"] = "mine".into();
    values["B"] = "hers".into();
    assert_eq!(data(&home, "dev/shop"), values);
}

#[test]
fn an_edit_names_a_variable_that_both_have_changed() {
    let home = shop();
    assert!(edit(&home, &format!("{KEYWARD} set A=hers; echo A=mine >> $1")).expect(1).err.contains("changed A"));
    assert_eq!(data(&home, "dev/shop")["A"], "hers");
}

#[test]
fn an_edit_keeps_a_variable_that_another_refers_to() {
    let home = shop_with_reference();
    assert!(edit(&home, "sed -i /^A=/d $1").expect(1).err.contains("refers to `${A}`"));
    edit(&home, "sed -i /^B=/d $1").expect(0);
    assert_eq!(data(&home, "dev/shop"), json!({ "A": "a", "URL": "db://${A}" }));
}

#[test]
fn harm_in_a_later_secret_stops_the_whole_copy() {
    let home = shop();
    home.out("kv put secret/dev/web HOST=h URL=${HOST}");
    home.write("keyward.env", "@environment=dev\n*=secret/{env}/shop\n*=secret/{env}/web\n");
    let refusal = home.run("copy dev staging A URL").expect(1).err;
    assert!(refusal.contains("[breaks]") && refusal.contains("nothing was changed"), "{refusal}");
    assert_eq!(data(&home, "staging/shop"), json!({"B": "staging"}));

    // A value that is there already loses nothing.
    home.out("copy -force dev staging URL");
    home.out("copy dev staging URL");
}

#[test]
fn a_syntax_error_reopens_the_editor_with_the_text() {
    let home = shop();
    edit(&home, r#"if grep -q 'line 4' $1; then echo "d'" >> $1; else echo "C='c" >> $1; fi"#).expect(0);
    assert_eq!(data(&home, "dev/shop")["C"], "c\nd");
}

#[test]
fn the_editors_file_is_private_and_goes_even_after_a_kill() {
    let home = shop();
    home.write("editor", "ls -l $1 > listing; kill -9 $PPID");
    let variables = [("EDITOR", "exec /bin/sh editor"), ("PATH", "/usr/bin:/bin")];
    assert_eq!(Run::command(&home.path(""), &["edit", "-yes"], &variables).status().unwrap().code(), None);

    let listing = fs::read_to_string(home.path("listing")).unwrap();
    assert!(listing.starts_with("-rw-------"), "{listing}");
    let folder = Path::new(listing.split_whitespace().last().unwrap()).parent().unwrap();
    suite::wait_for("the removal", Duration::from_secs(30), || (!folder.exists()).then_some(()));
}

#[test]
fn vim_is_told_to_keep_no_history() {
    let home = shop();
    std::os::unix::fs::symlink("/bin/sh", home.path("vim")).unwrap();
    home.write("editor", r#"echo "given $*" > arguments"#);
    Run::of(&home.path(""), &["edit", "-yes"], "", &[("EDITOR", "./vim editor")]).expect(0);
    assert!(fs::read_to_string(home.path("arguments")).unwrap().contains("-n -i NONE -c set noundofile"));
}

#[test]
fn vim_and_emacs_are_recognised_under_other_names() {
    use std::os::unix::fs::PermissionsExt as _;

    let home = shop();
    for (comment, version, expected) in [
        ("vim", "VIM - Vi IMproved 9.0", "given -n -i NONE"),
        ("emacs", "GNU Emacs 28.2", "given --eval (add-hook"),
        ("like vim", "Other 1.0", "given /"),
    ] {
        let answer = format!("[ \"$1\" = --version ] && exec echo {version}");
        home.write("mine", &format!("#!/bin/sh\n# {comment}\n{answer}\necho given \"$@\" > arguments\n"));
        fs::set_permissions(home.path("mine"), fs::Permissions::from_mode(0o700)).unwrap();
        Run::of(&home.path(""), &["edit", "-yes"], "", &[("EDITOR", "./mine")]).expect(0);
        assert!(fs::read_to_string(home.path("arguments")).unwrap().starts_with(expected), "{version}");
    }
}

#[test]
fn github_masks_credentials_but_no_settings() {
    let home = shop();
    home.out("kv put -force secret/dev/shop REDIS_DB=0 USE_TLS=true NODE_ENV=production PIN=4711 THEME=orange");
    home.out("kv classify -credential THEME");
    home.write("job", "");
    let log = Run::of(&home.path(""), &["print", "env", "-for=github"], "", &[("GITHUB_ENV", "job")]).expect(0).out;
    assert_eq!(log, "\n::add-mask::4711\n::add-mask::orange\n");
}

#[test]
fn github_masks_a_random_value_under_any_name_unless_it_is_classified() {
    let home = shop();
    let random = ["7c1e09b4d2f6483aa95b30e8c4d17f62", "3f6c1d82-9a4e-4b70-8c15-d27e90b4a6f3", "qzvhxkwmbtrcjdpf"];
    let [id, user, letters] = random;
    home.out(&format!(
        "kv put -force secret/dev/shop APP_ID={id} MAIL_USER={user} SMTP_USER={letters} REGION=eu-west-1"
    ));
    home.out("set GIT_SHA=e83b5a170c9d4f26b1a47d09c3e5f812");
    home.out("kv classify -setting GIT_SHA");
    home.write("job", "");

    let log = Run::of(&home.path(""), &["print", "env", "-for=github"], "", &[("GITHUB_ENV", "job")]).expect(0).out;
    assert_eq!(log.lines().filter_map(|line| line.strip_prefix("::add-mask::")).collect::<Vec<_>>(), random);
}

#[test]
fn another_project_inherits_only_an_environment_that_it_has() {
    let home = shop();
    home.out("kv put secret/dev/tools B=own");
    fs::create_dir(home.path("tools")).unwrap();
    home.write("inner", &format!("cd tools; {KEYWARD} run -- /usr/bin/printenv B"));
    for (file, value) in [
        ("@environments=dev\n*=secret/{env}/shop", "b\n"),
        ("@environment=dev\n*=secret/{env}/tools", "own\n"),
        ("@environment=dev\n*=secret/{env}/shop", "staging\n"),
    ] {
        home.write("tools/keyward.env", file);
        assert_eq!(home.out("run -environment=staging -- /bin/sh inner"), value, "{file}");
    }
}

#[test]
fn the_personal_server_takes_over_from_a_development_server() {
    let home = shop();
    home.write("keyward.env", &format!("@server={}\n*=secret/dev/shop", home.address().replace("https", "http")));
    assert_eq!(home.out("print env -field=A"), "a");

    let gone = keyward_tests::reservation::Port::reserve();
    home.write("keyward.env", &format!("@server=http://{}", gone.address()));
    home.out("setup -overwrite secret/dev/shop");
    assert_eq!(home.out("print env -field=A"), "a");
}
