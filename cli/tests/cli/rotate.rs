//! `keyward rotate`: the guide's example on a real server, and the exit codes of steps that take time or fail.

use keyward_tests::guide;
use serde_json::{Value, json};

use crate::responder::{Responder, Run};
use crate::served::Server;

const SECRET: &str = "secret/prod/app/api-key";

/// Replaces the numbers that depend on the clock.
fn without_seconds(text: &str) -> String {
    let words: Vec<_> = text.split(' ').collect();
    let masked = words.iter().enumerate().map(|(at, word)| if words.get(at + 1) == Some(&"s") { "N" } else { *word });
    masked.collect::<Vec<_>>().join(" ")
}

#[test]
fn the_guide_example_and_the_other_steps_work_on_a_development_server() {
    let home = tempfile::tempdir().unwrap();
    let server = Server::start(home.path(), &["--dev", "--dev-root-token-id=root", "--dev-listen-address=127.0.0.1:0"]);
    let address = server.word_after("Address:");
    let run_as = |token: &str, line: &str, stdin: &str| {
        let line = line.replace("SECRET", SECRET);
        let arguments: Vec<_> = line.split(' ').collect();
        Run::of(home.path(), &arguments, stdin, &[("KEYWARD_ADDR", &address), ("KEYWARD_TOKEN", token)])
    };
    let run = |line: &str| run_as("root", line, "");
    for version in 1..7 {
        run(&format!("kv put SECRET key=older{version}")).expect(0);
    }
    run("kv put SECRET key=old").expect(0);
    run_as("root", "policy write web -", r#"path "secret/data/*" { capabilities = ["read"] }"#).expect(0);
    run("auth enable approle").expect(0);
    run("write auth/approle/role/web role_id=id bind_secret_id=false token_bound_cidrs=127.0.0.1 token_policies=web")
        .expect(0);
    let web = run("write -field=token auth/approle/login role_id=id").expect(0).out;
    let read = |flags: &str| run_as(&web, &format!("kv get {flags}-field=key SECRET"), "").expect(0).out;
    assert_eq!(read(""), "old");

    let section = guide::section("guides/rotation.md#try-a-new-value-first");
    let example = section.split("```").find(|block| block.contains("$ keyward rotate start")).unwrap();
    let commands: Vec<_> = example.split("$ keyward ").skip(1).map(|step| step.split_once('\n').unwrap()).collect();
    assert_eq!(commands.len(), 3);
    for (line, shown) in commands {
        assert_eq!(without_seconds(&run(line).expect(0).out), without_seconds(shown), "{line}");
    }
    // Another instance fetches the new value, so the first may still have the old one.
    let other = run("write -field=token auth/approle/login role_id=id").expect(0).out;
    assert_eq!(run_as(&other, "kv get -field=key SECRET", "").expect(0).out.len(), 40);
    assert!(run("kv metadata get SECRET").expect(0).out.contains("7          web        1"));

    let early = run("rotate complete SECRET").expect(2).err;
    assert!(early.contains("fetched version 8: web") && early.contains("the overlap lasts"), "{early}");
    assert_eq!(run(&format!("rotate rollback keyward+kv2://{SECRET}")).expect(0).out, "current: 8 → 7\n");
    assert_eq!(read(""), "old");

    let id = run_as("root", "rotate start -field=id SECRET key=-", "given").expect(0).out;
    assert!(run("rotate start SECRET -generate").expect(2).err.contains(&id), "the loser is told which one won");
    assert!(run("rotate list secret/prod").expect(0).out.contains(&format!("{SECRET}    ready    7 → 9")));
    run(&format!("rotate canary {id}")).expect(0);
    let unread = run_as(&web, "rotate report SECRET -ok=5", "").expect(2).err;
    assert!(unread.contains("read the alias `next` first"), "{unread}");
    assert_eq!(read("-alias=next "), "given");
    assert!(run_as(&web, "rotate report SECRET -ok=5", "").expect(0).out.starts_with("reports: 5 ok, 0 failed"));
    assert_eq!(run("rotate abort SECRET").expect(0).out, "version 9 is withdrawn; version 7 stays current\n");

    let short = run("rotate start SECRET -length=12 -overlap=0 -promote -manual-complete").expect(0);
    assert!(short.out == "current: 7 → 10\n" && short.err.starts_with("warning: "), "{}{}", short.out, short.err);
    run("rotate complete SECRET").expect(2);
    let forced = run("rotate complete SECRET -force -reason=leaked").expect(0);
    assert_eq!(forced.out, "version 7 is retired; version 10 is current\n");
    for step in ["status", "complete"] {
        let later = run(&format!("rotate {step} SECRET")).expect(0);
        assert!(later.out.ends_with("version 10 replaced it\n"), "{}", later.out);
        assert!(later.err.contains("completed while the old version may be in use"), "{}", later.err);
    }

    // Nobody has read version 10.
    run("rotate start SECRET -generate -overlap=1s -promote -manual-complete").expect(0);
    assert_eq!(run("rotate complete SECRET -wait=1m -field=state").expect(0).out, "completed");
    let listed: Value = serde_json::from_str(&run("rotate list -all -format=json").expect(0).out).unwrap();
    assert_eq!(listed["rotations"].as_array().unwrap().len(), 4);

    // An overlap that protects nobody needs neither a wait nor force.
    run("kv put secret/unread key=never-read").expect(0);
    run("rotate start secret/unread -generate -promote").expect(0);
    assert_eq!(run("rotate complete secret/unread").expect(0).out, "version 1 is retired; version 2 is current\n");

    // Neither does one whose only reader has fetched the new value.
    run_as(&web, "kv get secret/unread", "").expect(0);
    run("rotate start secret/unread -generate -promote").expect(0);
    run_as(&web, "kv get secret/unread", "").expect(0);
    assert_eq!(run("rotate complete secret/unread").expect(0).out, "version 2 is retired; version 3 is current\n");
}

#[test]
fn keys_are_rotated_scheduled_and_rolled_back_one_by_one() {
    let home = tempfile::tempdir().unwrap();
    let server = Server::start(home.path(), &["--dev", "--dev-root-token-id=root", "--dev-listen-address=127.0.0.1:0"]);
    let address = server.word_after("Address:");
    let run = |line: &str| {
        let arguments: Vec<_> = line.split(' ').collect();
        Run::of(home.path(), &arguments, "", &[("KEYWARD_ADDR", &address), ("KEYWARD_TOKEN", "root")])
    };
    run("kv put secret/app PASSWORD=Zr81kWq7Lp02 TOKEN=first LEVEL=info").expect(0);
    run("kv patch secret/app LEVEL=debug").expect(0);
    run("kv put secret/worker PASSWORD=Zr81kWq7Lp02").expect(0);

    assert!(
        run("rotate start secret/app#PASSWORD -generate -promote").expect(0).err.contains("secret/worker#PASSWORD")
    );
    assert!(run("rotate start secret/app#TOKEN -generate").expect(0).out.contains("promote 'secret/app#TOKEN'"));
    assert!(run("rotate rollback secret/app#LEVEL").expect(2).err.starts_with("error: there is no such rotation"));
    let completed = run("rotate complete secret/app#PASSWORD -force -reason=test").expect(0);
    assert!(completed.err.contains("nothing has revoked the old value of secret/app"), "{}", completed.err);
    run("kv rollback -version=1 -key=LEVEL secret/app").expect(0);
    assert_eq!(run("kv get -field=LEVEL secret/app").expect(0).out, "info");

    run("rotate schedule set secret/app#PASSWORD -interval=30d").expect(0);
    run("rotate schedule set secret/app#TOKEN -interval=7d").expect(0);
    assert_eq!(run("rotate schedule list").expect(0).out.matches("secret/app#").count(), 2);
    assert!(run("rotate schedule set secret/app -paused").expect(0).err.contains("still rotated"));

    let piped = ["rotate", "start", "secret/worker", "PASSWORD=-", "-promote"];
    let pipe = |text| Run::of(home.path(), &piped, text, &[("KEYWARD_ADDR", &address), ("KEYWARD_TOKEN", "root")]);
    assert!(pipe("Zr81kWq7Lp02\n").expect(2).err.contains("has this value already"));
    pipe("Jt3c64PfXu18\r\n").expect(0);
    assert_eq!(run("kv get -field=PASSWORD secret/worker").expect(0).out, "Jt3c64PfXu18");
}

fn rotation(state: &str) -> Value {
    json!({"id": "rot_1", "path": "secret/a", "state": state, "from_version": 1, "to_version": 2,
        "strategy": "generate_only", "history": [], "overlap_seconds": 0, "rollback_seconds": 0, "hooks": {},
        "auto_promote": false, "auto_complete": false, "overdue": false, "warnings": []})
}

#[test]
fn only_a_step_that_is_done_exits_with_0() {
    let mut preparing = rotation("preparing");
    preparing["pending"] =
        json!({"failures": 0, "next_attempt": "", "call": "apply", "cause": "the hook responded with 503"});
    let mut failed = rotation("failed");
    failed["error"] = "the hook refused".into();
    let start = |status: u16, later: Value, wait: &str| {
        let server = Responder::start().on("POST /v1/rotations", 201, preparing.clone());
        let server = server.on("GET /v1/rotations/rot_1", status, later);
        let run = server.run(&["rotate", "start", "secret/a", "-password-policy=p", "-key=k", "-hook=h", wait], "");
        let hooks = json!({"apply": "h", "revoke": "h"});
        let sent = json!({"path": "secret/a", "keys": ["k"], "generator": {"policy": "p"}, "hooks": hooks});
        assert_eq!(server.body("POST /v1/rotations"), sent);
        run
    };
    assert!(start(200, rotation("ready"), "-wait=1m").expect(0).out.starts_with("version 2 is pending"));
    assert!(start(200, failed, "-wait=1m").expect(2).err.contains("the rotation has failed: the hook refused"));
    for (status, later, wait) in [
        (200, rotation("ready"), "-wait=0"),
        (200, rotation("a state of a later release"), "-wait=1m"),
        (403, json!({"errors": ["permission denied"]}), "-wait=1m"),
    ] {
        let run = start(status, later, wait).expect(3);
        assert!(run.out.is_empty() && run.err.contains("the hook responded with 503"), "{}", run.err);
    }
}

#[test]
fn an_outcome_during_the_wait_is_reported() {
    let abort = |later: &Value| {
        let mut running = rotation("rolling_back");
        running["pending"] = json!({"failures": 0, "next_attempt": "", "call": "restore"});
        let server = Responder::start().on("POST /v1/rotations/rot_1/abort", 200, running);
        server.on("GET /v1/rotations/rot_1", 200, later.clone()).run(&["rotate", "abort", "rot_1"], "")
    };
    let mut partly = rotation("rolled_back");
    partly["warnings"] = json!(["version 2 stays readable"]);
    assert!(abort(&partly).expect(0).err.contains("warning: version 2 stays readable"));

    let mut not_restored = rotation("failed");
    not_restored["history"] = json!([{"state": "rolling_back", "time": ""}, {"state": "failed", "time": ""}]);
    assert!(abort(&not_restored).expect(2).out.is_empty());
}

#[test]
fn mistakes_are_refused_before_a_request_is_sent() {
    let server = Responder::start();
    for line in [
        "start secret/a",
        "start secret/a key=",
        "start secret/a key=value -generate",
        "start secret/a -generate -field=nothing",
        "start secret/a -generate -reports-required=1",
        "start secret/ -generate",
        "start rot_1 -generate",
        "complete secret/a -force",
        "report secret/a",
    ] {
        let arguments: Vec<_> = ["rotate"].into_iter().chain(line.split(' ')).collect();
        server.run(&arguments, "").expect(1);
    }
    assert_eq!(server.count(""), 0);
}
