//! Data directories and backups written by earlier versions open without loss. `tests/formats/write.py` generates them.

use std::path::Path;
use std::process::Command;

use keyward_model::build::FORMAT;
use keyward_tests::server::{Server, binary};
use keyward_tests::{checklist, prerequisite, suite, tenant};
use serde_json::{Value, json};
use tempfile::TempDir;

/// Fields excluded from the comparison: they depend on the request, the time, usage counts or the server version.
const VOLATILE_FIELDS: [&str; 6] =
    ["request_id", "ttl", "warnings", "encryptions", "num_uses", "running_plugin_version"];
/// Members of responses that the changelog lists as removed.
const REMOVED_FIELDS: [&str; 2] = ["generated_only", "audit_filters"];
/// The same for incidents, whose `rows` have taken their place.
const REMOVED_OF_INCIDENTS: [&str; 11] = [
    "verdict",
    "examined",
    "totals",
    "credentials",
    "served",
    "unrevoked",
    "revoked",
    "users",
    "gaps",
    "unreviewed",
    "next",
];
/// The same for the versions in an incident's `secrets`.
const REMOVED_OF_VERSIONS: [&str; 6] = ["exposure", "state", "detail", "programs", "rotation", "replaced_at"];
/// A default that the changelog lists as changed: its member, and its value in the samples and now.
const CHANGED_DEFAULT: (&str, u64, u64) = ("max_stale_seconds", 900, 31_536_000);
/// The formats whose samples have no backup. Backups came with format 4.
const WITHOUT_BACKUP: [u32; 4] = [1, 2, 3, 5];
/// From this format on, a sample's backup is a folder with the later changes.
const FIRST_WITH_CHANGES: u32 = 14;

/// Asserts that `now` contains everything in `before`. It may have additional fields.
fn assert_preserved(before: &Value, now: &Value, at: &str) {
    match (before, now) {
        (Value::Object(before), Value::Object(now)) => {
            let is_kept = |name: &str| !VOLATILE_FIELDS.contains(&name) && !REMOVED_FIELDS.contains(&name);
            for (name, value) in before.iter().filter(|(name, _)| is_kept(name)) {
                let Some(current) = now.get(name) else { panic!("{at}: `{name}` is gone") };
                let (member, former, present) = CHANGED_DEFAULT;
                if name != member || *value != former || *current != present {
                    assert_preserved(value, current, &format!("{at} {name}"));
                }
            }
        }
        (Value::Array(before), Value::Array(now)) if before.len() == now.len() => {
            before.iter().zip(now).for_each(|(before, now)| assert_preserved(before, now, at));
        }
        _ => assert_eq!(before, now, "{at}"),
    }
}

/// Repeats a recorded request, and returns the recorded response and the present one.
fn replay(server: &Server, exchange: &Value) -> (Value, Value) {
    let text = |name: &str| exchange[name].as_str().unwrap();
    let mut client = server.client().with_token(text("token"));
    let response = client.call(text("method"), text("path"), exchange.get("body"));
    let now: Value = serde_json::from_slice(&response.body).unwrap_or_default();
    assert_eq!(u64::from(response.status), exchange["status"], "{}: {now}", text("path"));
    (serde_json::from_str(text("answer")).unwrap(), now)
}

/// Gives a request's recorded summary the wording that the changelog lists.
fn reword(recorded: &mut Value) {
    match recorded {
        Value::Object(members) => members.values_mut().for_each(reword),
        Value::Array(items) => items.iter_mut().for_each(reword),
        Value::String(summary) if summary.starts_with("issue_lease keyward+db://") => {
            *summary = summary.replacen("issue_lease", "get credentials from", 1);
        }
        _ => {}
    }
}

/// Replays the requests recorded against the original server and compares this release's responses.
fn compare(server: &Server, responses: &[Value]) {
    compare_after(reword, server, responses);
}

/// Like [`compare`], for a release that words its responses as `change` does.
fn compare_after(change: fn(&mut Value), server: &Server, responses: &[Value]) {
    for exchange in responses {
        let path = exchange["path"].as_str().unwrap();
        let (mut before, now) = replay(server, exchange);
        change(&mut before);
        // The changelog lists this too: a folder's schedule that names no key leaves the value to its owner.
        if before["schedule"]["generated_only"] == true && before["secret"].is_object() {
            assert!(now["secret"]["error"].to_string().contains("no key is named"), "{now}");
            before["secret"]["error"] = now["secret"]["error"].clone();
            before["secret"]["next_rotation"] = Value::Null;
        }
        if path.starts_with("sys/incidents/") {
            assert_checklist(&mut before["data"], &now["data"]);
        }
        assert_preserved(&before, &now, path);
    }
}

/// Asserts that each credential of a recorded incident is a row, and drops the members that rows have replaced.
fn assert_checklist(before: &mut Value, now: &Value) {
    let rows = now["rows"].as_array().unwrap();
    for (list, fate) in [("served", "served"), ("unrevoked", "withdrawn"), ("revoked", "revoked")] {
        for credential in before[list].as_array().into_iter().flatten() {
            let place = &credential["variables"][0];
            let is_its_row = |row: &Value| row["fate"] == fate && row["places"].as_array().unwrap().contains(place);
            assert!(rows.iter().any(is_its_row), "{place} is not {fate}: {now}");
        }
    }

    remove(before, &REMOVED_OF_INCIDENTS);
    for version in before["secrets"].as_array_mut().unwrap() {
        remove(version, &REMOVED_OF_VERSIONS);
    }
    for change in before["changes"].as_array_mut().unwrap() {
        remove(change, &["keys"]);
    }
}

fn remove(object: &mut Value, names: &[&str]) {
    object.as_object_mut().unwrap().retain(|name, _| !names.contains(&name.as_str()));
}

/// Unpacks the data directory of a format, and returns it with the recorded responses.
pub(crate) fn unpack(format: &Path) -> (TempDir, Value) {
    let dir = tempfile::tempdir().unwrap();
    let unpacked = Command::new("tar").arg("-xzf").arg(format.join("data.tar.gz")).arg("-C").arg(dir.path()).status();
    assert!(unpacked.unwrap().success(), "tar");
    (dir, serde_json::from_str(&suite::read(format.join("answers.json"))).unwrap())
}

fn assert_opens_intact(format: &Path) {
    let (dir, recorded) = unpack(format);
    let data = dir.path().join("data");
    // The last request unwraps a response, which works only once.
    let (wrapped, reads) = recorded["answers"].as_array().unwrap().split_last().unwrap();

    for start in 1..=2 {
        let mut server = Server::durable(&data);
        compare(&server, reads);
        let mut root = server.client().with_token(recorded["root_token"].as_str().unwrap());
        let written = root.post("deep/er/data/new", &json!({"data": {"start": start}}));
        assert_eq!(written.json()["data"]["version"], json!(start), "the server accepts writes");
        if start == 1 {
            // The data belongs to `default`, and stays the same beside a tenant with the same mount.
            let mut admin = tenant::create(&mut root, "later", &json!({}));
            admin.post("sys/mounts/deep/er", &json!({"type": "kv-v2"})).expect(204);
            admin.list("deep/er/metadata").expect(404);
            admin.post("deep/er/data/new", &json!({"data": {}})).expect(200);
        } else {
            compare(&server, std::slice::from_ref(wrapped));
        }
        assert!(server.stop().success());
    }
    let verified = Command::new(binary()).args(["audit", "verify"]).arg(data.join("audit")).output().unwrap();
    assert!(verified.status.success(), "keyward audit verify: {}", String::from_utf8_lossy(&verified.stderr));
}

/// The formats that have a sample.
fn samples() -> Vec<u32> {
    let entries = std::fs::read_dir(suite::data("formats")).unwrap();
    let formats: Vec<_> = entries.filter_map(|entry| entry.unwrap().file_name().to_str()?.parse().ok()).collect();
    assert!(formats.contains(&prerequisite::previous_format()), "the previous release's format has no sample");
    formats
}

#[test]
fn opens_data_written_by_earlier_versions() {
    for format in samples() {
        eprintln!("format {format}");
        assert_opens_intact(&suite::data(&format!("formats/{format}")));
    }
}

#[test]
fn a_secret_id_without_a_creator_needs_a_confirmation() {
    let (dir, recorded) = unpack(&suite::data("formats/12"));
    let server = Server::durable(&dir.path().join("data"));
    let mut root = server.client().with_token(recorded["root_token"].as_str().unwrap());
    root.post("auth/approle/role/other", &json!({})).expect(204);
    let plan = root.post("sys/incidents/plan", &json!({ "principal": "approle role other" })).expect(200).json();
    assert!(checklist::gaps(&plan["data"]).contains("secret id"), "{plan}");
}

#[test]
fn restores_the_backups_of_earlier_versions() {
    for format in samples().into_iter().filter(|format| !WITHOUT_BACKUP.contains(format)) {
        eprintln!("format {format}");
        assert_restores(format, if format >= FIRST_WITH_CHANGES { "backups" } else { "backup.snap" });
    }
}

/// Release 0.21 wrote it for a command line of 0.16, so it states format 12, and 13 in `restore_format`.
#[test]
fn restores_a_backup_that_states_an_older_format() {
    assert_restores(13, "restore-format.snap");
}

#[test]
fn the_saved_key_of_format_14_restores_the_ca_of_the_api() {
    let sample = suite::data("formats/14");
    let (dir, recorded) = unpack(&sample);
    let data = dir.path().join("restored");
    let server = Server::start(&["--data", &data.to_string_lossy(), "--listen", "127.0.0.1:0"]);
    let ca = data.join("tls/ca.pem");
    let mut restore = Command::new(binary());
    restore.env_clear().env("KEYWARD_ADDR", &server.address).env("KEYWARD_CACERT", &ca).current_dir(sample);
    let restored = restore.args(["operator", "restore", "-key-file=saved.key", "backups"]).output().unwrap();
    assert!(restored.status.success(), "{}", String::from_utf8_lossy(&restored.stderr));
    assert_eq!(suite::read(ca), recorded["api_ca"].as_str().unwrap());
}

#[test]
fn the_static_seal_of_format_13_opens_its_backup() {
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("config.toml"), "seal.static.current_key_id = 'sample'").unwrap();
    let mut rehearse = Command::new(binary());
    rehearse.env_clear().env("KEYWARD_SEAL_STATIC_CURRENT_KEY", "13".repeat(32)).current_dir(dir.path());
    rehearse.args(["operator", "rehearse", "-config=config.toml"]).arg(suite::data("formats/13/backup.snap"));
    // A rehearsal reports its result to a server.
    let server = Server::durable(&dir.path().join("data"));
    let output = rehearse.env("KEYWARD_ADDR", &server.address).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}

fn assert_restores(format: u32, backup: &str) {
    let sample = suite::data(&format!("formats/{format}"));
    let (dir, recorded) = unpack(&sample);
    let server = Server::durable(&dir.path().join("restored"));
    let mut restore = Command::new(binary());
    restore.env_clear().env("KEYWARD_ADDR", &server.address).args(["operator", "restore", "-key-file"]);
    let restored = restore.arg(dir.path().join("data/seal/key")).arg(sample.join(backup)).output().unwrap();
    assert!(restored.status.success(), "{}", String::from_utf8_lossy(&restored.stderr));
    compare(&server, recorded["answers"].as_array().unwrap());
}

#[test]
fn the_older_read_of_a_namesake_does_not_extend_the_time_of_a_token() {
    let Some(older) = prerequisite::require_previous_release() else { return };
    // The sample is dated in the future, so a new token is dated minutes after the read.
    let (dir, recorded) = unpack(&suite::data("formats/12"));
    let data = dir.path().join("data");
    let root = |server: &Server| server.client().with_token(recorded["root_token"].as_str().unwrap());
    let token =
        |server: &Server| root(server).post("auth/token/create", &json!({})).json()["auth"]["client_token"].take();
    let mut server = Server::of_release(&older, &data);
    server.client().with_token(token(&server).as_str().unwrap()).get("secret/data/app/db").expect(200);
    assert!(server.stop().success());
    let server = Server::durable(&data);
    let plan = root(&server).post("sys/incidents/plan", &json!({ "principal": token(&server) })).expect(200).json();
    assert!(plan["data"]["origins"]["created"].is_string(), "{plan}");
}

#[test]
fn the_first_write_raises_a_lower_format_to_that_of_the_previous_release() {
    let in_use = |server: &Server| server.seal_status()["keyward_formats"]["in_use"].take();
    for format in [1, 12, 17] {
        let (dir, recorded) = unpack(&suite::data(&format!("formats/{format}")));
        let server = Server::durable(&dir.path().join("data"));
        let mut root = server.client().with_token(recorded["root_token"].as_str().unwrap());
        root.post("deep/er/data/new", &json!({"data": {}})).expect(200);
        assert_eq!(in_use(&server), prerequisite::previous_format(), "from format {format}");
    }

    let (dir, _) = unpack(&suite::data("formats/12"));
    let server = Server::durable(&dir.path().join("restored"));
    let mut restore = Command::new(binary());
    restore.env_clear().env("KEYWARD_ADDR", &server.address).args(["operator", "restore", "-key-file"]);
    restore.arg(dir.path().join("data/seal/key")).arg(suite::data("formats/12/backup.snap"));
    assert!(restore.output().unwrap().status.success());
    assert_eq!(in_use(&server), prerequisite::previous_format());
}

#[test]
fn an_upgrade_names_and_covers_the_mounts_of_an_old_sample() {
    let (dir, recorded) = unpack(&suite::data("formats/12"));
    let server = Server::durable(&dir.path().join("data"));
    let formats = |arguments: &[&str]| {
        let mut command = Command::new(binary());
        command.env_clear().env("KEYWARD_ADDR", &server.address);
        command.env("KEYWARD_TOKEN", recorded["root_token"].as_str().unwrap());
        let output = command.args(["operator", "formats"]).args(arguments).output().unwrap();
        assert!(output.status.success(), "{output:?}");
        String::from_utf8(output.stderr).unwrap()
    };

    let named = formats(&["-upgrade"]);
    assert!(["auth/approle/", "identity/", "transit/"].iter().all(|path| named.contains(path)), "{named}");
    assert_eq!(formats(&[]), "");
    assert_eq!(server.seal_status()["keyward_formats"]["in_use"], FORMAT);
}

#[test]
fn the_previous_release_and_this_one_take_turns_on_one_data_directory() {
    let Some(older) = prerequisite::require_previous_release() else { return };
    let (dir, recorded) = unpack(&suite::data(&format!("formats/{}", prerequisite::previous_format())));
    let data = dir.path().join("data");
    let reads = recorded["answers"].as_array().unwrap().split_last().unwrap().1;
    let root = recorded["root_token"].as_str().unwrap();
    for version in 1..=6 {
        let is_older = version % 2 == 0;
        let mut server = if is_older { Server::of_release(&older, &data) } else { Server::durable(&data) };
        compare_after(if is_older { |_| {} } else { reword }, &server, reads);
        let mut client = server.client().with_token(root);
        let written = client.post("deep/er/data/new", &json!({"data": {"version": version}})).expect(200).json();
        assert_eq!(written["data"]["version"], version);
        client.post("auth/token/create", &json!({"policies": ["default"]})).expect(200);
        // Delete them again, because the compared responses list policies and mounts.
        for (path, body) in [("policies/acl/new", json!({"policy": "# none"})), ("mounts/new", json!({"type": "kv"}))] {
            client.put(&format!("sys/{path}"), &body).expect(204);
            client.delete(&format!("sys/{path}")).expect(204);
        }
        assert!(server.stop().success());
    }
}
