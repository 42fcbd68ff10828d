//! The credential is nowhere on the program's side, and the token and the proxy are closed to others.

use std::fs::{self, File, Permissions};
use std::os::unix::fs::{FileExt as _, PermissionsExt as _};
use std::os::unix::process::CommandExt as _;
use std::path::Path;

use keyward_tests::disguise::Finder;
use keyward_tests::server::binary;
use keyward_tests::target::{Received, Target};
use keyward_tests::{prerequisite, suite};
use serde_json::json;

use super::{CURL, Fixture, KEY, Outcome, REDACTED, Running, USE, assert_got_key, masked};

const NOBODY: u32 = 65534;

fn has_root_and_curl() -> bool {
    prerequisite::require("root", suite::is_root().then_some(()).ok_or("not root")).is_some()
        && prerequisite::program("curl").is_some()
}

/// The writable memory of a process. The rest is its executable and its libraries.
fn memory(pid: &str) -> Vec<u8> {
    let (memory, mut all) = (File::open(format!("/proc/{pid}/mem")).unwrap(), Vec::new());
    for line in suite::read(format!("/proc/{pid}/maps")).lines().filter(|line| line.contains(" rw")) {
        let (start, end) = line.split(' ').next().unwrap().split_once('-').unwrap();
        let [start, end] = [start, end].map(|address| u64::from_str_radix(address, 16).unwrap());
        let mut region = vec![0; usize::try_from(end - start).unwrap()];
        memory.read_exact_at(&mut region, start).unwrap();
        // Most of what the allocator maps is unused, and would take long to search.
        region.chunks(4096).filter(|page| **page != [0; 4096]).for_each(|page| all.extend_from_slice(page));
    }
    all
}

fn files(directory: &Path) -> Vec<u8> {
    let content = |path: &Path| if path.is_dir() { files(path) } else { fs::read(path).unwrap_or_default() };
    fs::read_dir(directory).unwrap().flat_map(|entry| content(&entry.unwrap().path())).collect()
}

#[test]
fn no_byte_of_the_credential_reaches_the_program_or_the_proxy() {
    if !has_root_and_curl() {
        return;
    }
    let target = Target::tls();
    let fixture = Fixture::with_targets(&[&target]);
    // The echo of Basic authentication below is in base64.
    let forms = ["plain", "hex", "upper-case%20hex", "spaced%20hex", "percent-encoded", "UTF-16"];
    let mut queries: Vec<_> = forms.iter().map(|form| format!("reflect?as={form}&chunk=5")).collect();
    queries.extend(["echo", "echo?encoding=gzip", "reflect?in=header", "reflect?in=trailer"].map(String::from));
    let urls: String =
        queries.iter().map(|query| format!(" '{}'", target.named_url(&format!("/v1/{query}")))).collect();
    // The last curl is still in its request when its memory is read.
    let script = format!(
        r#"curl -sSi -u "user:$KEY" {echo} >basic; echo $$; echo $KEY
           exec {CURL} -iN --compressed --trace trace {urls} '{events}'"#,
        echo = target.named_url("/v1/echo"),
        events = target.named_url("/v1/events?count=2"),
    );
    let mut run = Running::start(fixture.script(&[USE], &script).stderr(File::create(fixture.file("err")).unwrap()));
    let (program, placeholder, mut out) = (run.line(), run.line(), String::new());
    while !out.ends_with("data: 0") {
        out.push_str(&run.line());
    }
    assert!(out.matches("[REDACTED:key]").count() + out.matches(&placeholder).count() >= queries.len(), "{out}");

    let (key, token) = (Finder::new([("key", KEY.as_bytes())]), Finder::new([("token", fixture.token.as_bytes())]));
    let control = Finder::new([("placeholder", placeholder.as_bytes())]);
    for pid in [&program, &run.child.id().to_string()] {
        let (memory, environment) = (memory(pid), fs::read(format!("/proc/{pid}/environ")).unwrap());
        assert!(!control.find(&memory).is_empty(), "the search of {pid} finds nothing at all");
        assert_eq!([key.find(&memory), key.find(&environment)].concat(), [""; 0]);
        assert_eq!(token.find(&memory).is_empty(), *pid == program);
    }
    let files = files(fixture.home.path());
    assert_eq!([key.find(&files), token.find(&files), key.find(out.as_bytes())].concat(), [""; 0]);
    assert!(!String::from_utf8_lossy(&files).contains("PRIVATE KEY"));
    target.release();
    assert_eq!(run.wait(), 0);
    let has_key = |got: &&Received| !key.find(got.header("authorization").unwrap().as_bytes()).is_empty();
    assert_eq!(target.received().iter().filter(has_key).count(), queries.len() + 2);
}

#[test]
fn the_token_is_hidden_and_other_users_are_refused() {
    if !has_root_and_curl() {
        return;
    }
    let target = Target::tls();
    let fixture = Fixture::with_targets(&[&target]);
    fs::set_permissions(&fixture.home, Permissions::from_mode(0o777)).unwrap();
    fixture.put("plain", &json!({"p": "one"}));
    let url = target.named_url("/v1/reflect");

    // Root may read any process. The binary is opened here, because its directory may be closed to others.
    let script = format!(
        r#"cat /proc/$PPID/environ >/dev/null 2>&1 || echo hidden; {CURL} {url}; echo
           trap 'cat "$F"; echo; exit' HUP; cat "$F"; echo; for _ in $(seq 600); do sleep 0.05; done"#
    );
    let mut command = fixture.command(Path::new("/proc/self/fd/2"));
    command.args(["run", USE, "-env=F=file:secret/plain#p", "-watch", "-signal=HUP", "--", "sh", "-c", &script]);
    let mut run = Running::start(command.stderr(File::open(binary()).unwrap()).uid(NOBODY).gid(NOBODY));
    assert_eq!([run.line(), masked(&run.line()), run.line()], ["hidden", REDACTED, "one"]);
    fixture.put("plain", &json!({"p": "two"}));
    assert_eq!((run.line(), run.wait()), ("two".into(), 0));

    let script = format!("setpriv --reuid={NOBODY} --regid={NOBODY} --clear-groups {CURL} {url}");
    let refused = fixture.run(&[USE], &script);
    assert!(refused.code != 0 && refused.err.contains("only -proxy-user admits another user"), "{refused:?}");
    let admitted = Outcome::of(&mut fixture.script(&[USE, &format!("-proxy-user={NOBODY}")], &script));
    assert_eq!(masked(&admitted.success()), REDACTED);
    assert_got_key(&target, 2);
}
