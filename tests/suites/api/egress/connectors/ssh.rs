use keyward_tests::prerequisite;
use keyward_tests::sshd::{HOST_KEYS, Sshd};
use serde_json::{Value, json};

use super::{Fixture, merged};

const PASSPHRASE: &str = "a-passphrase-of-some-length";

#[test]
fn only_registered_commands_run_on_the_pinned_host() {
    let Some(sshd) = Sshd::start() else { return };
    let mut it = Fixture::start("ssh");
    let key = sshd.generate_key("plain", &["-t", "ed25519", "-N", ""]);
    sshd.authorize("plain");
    it.store("plain", &json!({ "value": key }));
    let commands = json!([
        { "id": "say", "template": "printf %s {{arg:text}}" },
        { "id": "exit", "template": "cat; echo \"[$SSH_TTY$SSH_AUTH_SOCK]\" >&2; exit {{arg:code}}",
          "args": [{ "name": "code", "type": "integer" }] },
        { "id": "zeroes", "template": "head -c {{arg:n}} /dev/zero | tr '\\0' 0; exit 3" },
        { "id": "killed", "template": "printf '\\377'; kill -9 $$" },
        { "id": "hang", "template": "exec sleep 2" },
    ]);
    // The server prefers its other key.
    let host_keys = [format!("\u{feff}{}", sshd.file(&format!("{}.pub", HOST_KEYS[1])))];
    let rule = json!({ "port": sshd.port(), "user": sshd.user, "host_keys": host_keys, "commands": commands });
    let run = |id: &str, args: Value| json!({ "host": "127.0.0.1", "port": sshd.port(), "user": sshd.user, "command_id": id, "args": args });
    let say = |text: &str| run("say", json!({ "text": text }));

    for (changes, reason) in [
        (json!({ "host_keys": ["ssh-ed25519 AAAA"] }), "host_keys"),
        (json!({ "commands": [{ "id": "a", "template": "echo \"{{arg:a}}\"" }] }), "within quotes"),
        (json!({ "commands": [{ "id": "a", "template": "echo", "args": [{ "name": "a" }] }] }), "template lacks"),
    ] {
        it.refuses_rule(&rule, &changes, reason);
    }
    // None of these may reach a login.
    for other in [sshd.file("ca.pub"), sshd.fingerprint("ca")] {
        it.allow(&rule, &json!({ "host_keys": [other] }));
        it.fails("plain", &say("a"), "EGRESS_TLS_FAILED");
    }
    it.allow(&rule, &json!({}));
    for request in [run("other", json!({})), merged(&say("a"), &json!({ "user": "other" }))] {
        it.fails("plain", &request, "EGRESS_NOT_ALLOWED");
    }
    let unknown = run("say", json!({ "text": "a", "more": "b" }));
    for request in [say("-v"), say("a\nb"), run("say", json!({})), unknown, run("exit", json!({ "code": "1;" }))] {
        it.fails("plain", &request, "INVALID_FIELD");
    }
    let locked = sshd.generate_key("locked", &["-t", "ecdsa", "-a", "1", "-N", PASSPHRASE]);
    for data in [
        json!({ "private_key": locked }),
        json!({ "private_key": locked, "passphrase": "wrong" }),
        json!({ "private_key": "damaged-beyond-recognition" }),
        json!({ "private_key": key, "certificate": sshd.certify("locked") }),
    ] {
        it.store("bad", &data);
        it.fails("bad", &say("a"), "SLOT_VALUE_UNSAFE");
    }
    assert!(!sshd.log().contains("userauth-request"), "{}", sshd.log());

    let odd = r#"a b'; echo "$HOME" `id` $(id) \' * é \"#;
    assert_eq!(it.body("plain", &say(odd)), json!({ "exit_status": 0, "stdout": odd, "stderr": "" }));
    let line = key.lines().nth(3).unwrap();
    assert_eq!(it.body("plain", &say(line))["stdout"], "[REDACTED:login]");
    let failed = it.call("plain", &run("exit", json!({ "code": 7 })));
    assert_eq!((&failed["status"], &failed["body"]["stderr"]), (&json!(7), &json!("[]\n")), "{failed}");
    let killed = json!({ "exit_status": null, "signal": "KILL", "stdout": { "base64": "/w==" }, "stderr": "" });
    assert_eq!(it.call("plain", &run("killed", json!({})))["body"], killed);
    for (bytes, status) in [(500_000, 3), (100_000_000, 255)] {
        let long = it.call("plain", &run("zeroes", json!({ "n": bytes })));
        let length = long["body"]["stdout"].as_str().map(str::len);
        assert_eq!((&long["status"], &long["truncated"], length), (&json!(status), &json!(true), Some(256 << 10)));
    }
    let short = it.call_with("plain", &say("abcdef"), &json!({ "response": { "max_bytes": 45 } }));
    assert!(short["body"]["stdout"] == "abcd" && short["truncated"] == true, "{short}");
    assert_eq!(it.call_with("plain", &run("hang", json!({})), &json!({ "timeout_ms": 300 }))["code"], "EGRESS_TIMEOUT");

    it.allow(&rule, &json!({ "host_keys": [sshd.fingerprint(HOST_KEYS[0])] }));
    let locked = json!({ "private_key": locked, "passphrase": PASSPHRASE });
    it.store("locked", &locked);
    it.fails("locked", &say("a"), "EGRESS_CONNECT_FAILED");
    it.store("locked", &merged(&locked, &json!({ "certificate": sshd.certify("locked") })));
    assert_eq!(it.body("locked#private_key", &say(PASSPHRASE))["stdout"], "[REDACTED:login]");
    let rsa = sshd.generate_key("rsa", &["-t", "rsa", "-b", "2048", "-m", "PEM", "-N", ""]);
    sshd.authorize("rsa");
    it.store("rsa", &json!({ "private_key": format!("\u{feff}{}", rsa.replace('\n', " \r\n")) }));
    assert_eq!(it.body("rsa", &say("a"))["stdout"], "a");

    let target = format!("ssh://{}@127.0.0.1:{}", sshd.user, sshd.port());
    let command = r"-command=bytes=printf '\377%s' {{arg:text}}; printf 'bad\377' >&2; kill -9 $$";
    it.allow_by_command(&["secret/t/plain", &target, "-host-key=@trusted", command], &host_keys[0]);
    let secret = "-secret=secret/t/plain";
    let (code, stdout, stderr) = it.exec(&[&target, "bytes", "text=a b", secret]);
    assert_eq!((code, stdout), (3, b"\xffa b".to_vec()), "{stderr}");
    assert!(stderr.contains("bad") && stderr.contains("the signal KILL"), "{stderr}");
    assert!(it.exec(&[&target, "bytes", secret]).2.contains("`text` is missing"));
    assert!(it.exec(&[&target, "bytes", "text=a", "text=b", secret]).2.contains("given twice"));

    let mut secrets = vec![line, PASSPHRASE];
    if let Some(password) = prerequisite::require("namespaces", sshd.password.as_ref().ok_or("no password login")) {
        it.store("password", &json!({ "username": sshd.user, "password": password }));
        assert_eq!(it.body("password", &say(password))["stdout"], "[REDACTED:login]");
        secrets.push(password);
    }
    let log = sshd.log();
    let mut requests = log.lines().filter(|line| line.contains("server_input_channel_req"));
    assert!(log.contains("request exec") && requests.all(|line| line.contains("request exec")), "{log}");
    it.assert_no_leak(&secrets);
}
