//! `keyward exec`: its guide, and what its flags send and its exit codes say.

use std::fs;

use keyward_tests::server::{ROOT, Server};
use keyward_tests::target::Target;
use keyward_tests::{guide, prerequisite, relay};
use serde_json::json;

use crate::responder::Run;

const KEY: &str = "sk_live_51Hq8ZbT0example";

#[test]
fn the_guide_and_the_flags_work_on_a_development_server() {
    let (server, home) = (Server::dev(), tempfile::tempdir().unwrap());
    let (target, other) = (Target::plain(), Target::plain());
    let hosts = [("https://api.example.com", &*target.url("")), ("https://other.example.com", &*other.url(""))];
    guide::run("use-without-reading.md#", &server, home.path(), &hosts);
    guide::run("use-without-reading.md#find-out-why-a-call-is-refused", &server, home.path(), &hosts);
    if prerequisite::program("curl").is_some() {
        guide::run("use-without-reading.md#make-the-call-from-a-program", &server, home.path(), &hosts);
    }
    let first = &target.received()[0];
    assert_eq!(
        (first.header("authorization"), first.text().as_str()),
        (Some(&*format!("Bearer {KEY}")), "amount=1000")
    );
    assert_eq!(other.connections(), 0);

    let env = [("KEYWARD_ADDR", server.address.as_str()), ("KEYWARD_TOKEN", ROOT)];
    let run = |line: &str| Run::of(home.path(), &line.split(' ').collect::<Vec<_>>(), "", &env);
    let call = |path: &str, flags: &str| {
        let slot = "-secret=secret/prod/pay/stripe#value -H Authorization:{{slot:key}}";
        run(format!("exec http POST {} {slot} {flags}", target.url(&format!("/v1/{path}"))).trim_end())
    };
    let failed = call("x?status=402&body=declined&type=text/plain", "").expect(3);
    assert_eq!((failed.out.as_str(), failed.err.as_str()), ("declined", "HTTP 402\n"));
    assert!(call("redirect?to=/v1/x", "").expect(3).err.contains("redirects are not followed"));
    assert!(call("endless", "").expect(3).err.contains("was cut off"));
    assert_eq!(call("endless", "-max-bytes=3").expect(0).out, "xxx");
    for flags in ["", "-format=json", "-json-allow=/ok"] {
        assert!(call("x?encoding=unknown", flags).expect(3).err.contains("the body is withheld"), "{flags}");
    }
    call("x?encoding=unknown", "-status-only").expect(0);
    call("x?status=204", "-json-allow=/ok").expect(0);
    assert!(call("hang", "-deadline=100ms").expect(2).err.contains("EGRESS_TIMEOUT"));
    assert!(call("x", "-d k={{slot:key|urlencode}}").expect(2).err.contains("EGRESS_NOT_ALLOWED"));

    // A file is sent as it is, even if it looks like a template.
    let file = home.path().join("body");
    for content in [&b"{{slot:key}}\r\n"[..], b"\xff\x00"] {
        fs::write(&file, content).unwrap();
        call("x", &format!("-d @{}", file.display())).expect(0);
        assert_eq!(target.last().body, content);
    }
    let allow = format!("egress allow secret/prod/pay/stripe {}", target.url("/v1/"));
    assert!(call("a%2Fb/x", "").expect(2).err.contains("-encoded-slashes"));
    run(&format!("{allow} -encoded-slashes -in=body")).expect(0);
    assert!(call("a%2F../x", "").expect(2).err.contains("segment"));
    fs::write(&file, "\u{feff}k={{slot:key|urlencode}}\r\n").unwrap();
    call("a%2Fb/x", &format!("-body-template={}", file.display())).expect(0);
    assert_eq!(target.last().text(), format!("k={KEY}"));

    let captured = call("echo", "-capture=/method=secret/app/token#value").expect(0);
    assert!(captured.out.is_empty() && captured.err.contains("stored as version 1"), "{}", captured.err);
    assert_eq!(run("kv get -field=value secret/app/token").expect(0).out, "POST");

    let sent = target.received().len();
    assert!(call("x", "-field=stauts").expect(1).err.contains("stauts"));
    assert!(call("x", "-grant=key").expect(2).err.contains("no grant for using"));
    for to in [&target, &other] {
        run(&format!("grant create secret/prod/pay/stripe -key=value -destination={}", to.url(""))).expect(0);
    }
    assert_eq!(call("x", "-grant=key -field=status").expect(0).out, "200");
    call("x", "-grant=key").expect(2);
    assert_eq!(target.received().len(), sent + 1);
}

#[test]
fn a_successful_call_exits_with_0_if_its_rule_withholds_the_body() {
    for mode in ["status_only", "json_allow"] {
        let target = Target::plain();
        let call = calls_under_rule(&target, mode);
        for flags in ["", "-format=json"] {
            assert!(call("/x", flags).expect(0).err.contains("the body is withheld"), "{mode} {flags}");
        }
        call("/x?status=402", "").expect(3);
    }
}

#[test]
fn a_range_that_the_rule_does_not_allow_is_dropped_with_a_note() {
    let target = Target::plain();
    let call = calls_under_rule(&target, "redacted");
    let whole = call("/x?body=whole&type=text/plain", "-H Range:bytes=0-1").expect(0);
    assert_eq!(whole.out, "whole");
    assert!(whole.err.contains("the range was not applied"), "{}", whole.err);
    assert_eq!(target.last().header("range"), None);
}

/// Starts a server whose rule for `target` has this response mode. The result calls a path with further flags.
fn calls_under_rule(target: &Target, mode: &str) -> impl Fn(&str, &str) -> Run {
    let server = Server::dev();
    let home = tempfile::tempdir().unwrap();
    let rule = json!({ "response_mode": mode });
    let uri = relay::allow(&mut server.client().with_token(ROOT), ("secret", "key"), KEY, target, &rule);
    move |path, flags| {
        // Borrowing all of it moves the server into the closure, which keeps it running.
        let server = &server;
        let header = "Authorization:{{slot:key}}";
        let line = format!("exec http POST {} -secret={uri} -H {header} {flags}", target.url(path));
        let env = [("KEYWARD_ADDR", server.address.as_str()), ("KEYWARD_TOKEN", ROOT)];
        Run::of(home.path(), &line.split_whitespace().collect::<Vec<_>>(), "", &env)
    }
}
