//! `print env`: values stay text for each reader.

use std::fs::{self, File};
use std::process::Command;

use serde_json::json;

use crate::project::Home;
use crate::responder::Run;

const VALUE: &str = "it's \"$(id)\" `id` %0A\r\nEOF\n\n  B=2\\";

fn project() -> Home {
    let home = Home::new();
    home.write("a.json", &json!({ "A": VALUE }).to_string());
    home.out("kv put secret/shop @a.json");
    home.write("keyward.env", "*=secret/shop\nPORT:=80\n");
    home
}

#[test]
fn a_shell_gets_the_values_whatever_the_default_format() {
    let home = project();
    let lines = Run::of(&home.path(""), &["print", "env"], "", &[("KEYWARD_FORMAT", "json")]).expect(0).out;
    for shell in ["sh", "bash"] {
        let output = Command::new(shell).args(["-c", "eval \"$0\"; printenv A", &lines]).output().unwrap();
        assert_eq!(String::from_utf8(output.stdout).unwrap(), format!("{VALUE}\n"));
    }
}

#[test]
fn compose_gets_its_own_escapes() {
    let escaped = r#"A="it's \"\$(id)\" \0140id\0140 %0A\r\nEOF\n\n  B=2\\""#;
    assert_eq!(project().out("print env -for=compose"), format!("{escaped}\nPORT='80'\n"));
}

#[test]
fn github_gets_whole_values_and_a_mask_for_each_secret_line() {
    let home = project();
    home.write("job", "EARLIER=1\n");
    let log = Run::of(&home.path(""), &["print", "env", "-for=github"], "", &[("GITHUB_ENV", "job")]).expect(0).out;
    assert_eq!(log, "\n::add-mask::it's \"$(id)\" `id` %250A\n::add-mask::EOF\n::add-mask::B=2\\\n");

    let file = fs::read_to_string(home.path("job")).unwrap();
    let (end, rest) = file.strip_prefix("EARLIER=1\nA<<").unwrap().split_once('\n').unwrap();
    let (value, rest) = rest.split_once(&format!("\n{end}\n")).unwrap();
    assert_eq!(value, VALUE);
    assert!(rest.starts_with("PORT<<"), "{rest}");
}

#[test]
fn nothing_is_redirected_into_the_file_of_github() {
    let home = project();
    for reader in ["-for=shell", "-for=github"] {
        let mut command = Run::command(&home.path(""), &["print", "env", reader], &[("GITHUB_ENV", "job")]);
        let output = command.stdout(File::create(home.path("job")).unwrap()).output().unwrap();
        assert_eq!(output.status.code(), Some(1));
        assert_eq!(fs::read_to_string(home.path("job")).unwrap(), "");
    }
}

#[test]
fn github_gets_no_values_if_the_masks_are_discarded() {
    let home = project();
    home.write("job", "");
    for target in [home.path("log"), "/dev/null".into()] {
        let mut command = Run::command(&home.path(""), &["print", "env", "-for=github"], &[("GITHUB_ENV", "job")]);
        let output = command.stdout(File::create(target).unwrap()).output().unwrap();
        assert_eq!(output.status.code(), Some(1));
        assert_eq!(fs::read_to_string(home.path("job")).unwrap(), "");
    }
}

#[test]
fn later_steps_on_github_keep_the_environment() {
    let home = project();
    home.write("keyward.env", "@environment=dev\n*=secret/{env}\n");
    home.write("job", "");
    let arguments = ["print", "env", "-for=github", "-environment=shop"];
    Run::of(&home.path(""), &arguments, "", &[("GITHUB_ENV", "job")]).expect(0);

    let file = fs::read_to_string(home.path("job")).unwrap();
    assert_eq!(file.split_once("KEYWARD_ENVIRONMENT<<").unwrap().1.lines().nth(1), Some("shop"));
}

#[test]
fn a_variable_that_a_shell_would_run_is_named_and_skipped() {
    let run = project().run("print env -override PROMPT_COMMAND:=id").expect(2);
    assert!(run.err.contains("PROMPT_COMMAND") && !run.out.contains("PROMPT_COMMAND"), "{}", run.err);
}

#[test]
fn a_project_that_cannot_be_printed_is_named_and_prints_nothing() {
    let home = project();
    home.out("kv put secret/other KEYWARD_ADDR=elsewhere");
    for (flag, code, cause) in [
        ("-override=B=secret/shop#B", 2, "no key `B`"),
        ("-override=B=file:secret/shop#A", 1, "only with `keyward run`"),
        ("-override=*=secret/other", 1, "would set KEYWARD_ADDR"),
        ("-override=PORT=81", 1, "NAME:=value"),
        ("-for=github", 1, "GITHUB_ENV"),
    ] {
        let run = home.run(&format!("print env {flag}")).expect(code);
        assert!(run.out.is_empty() && run.err.contains(cause), "{flag}: {}", run.err);
    }
}
