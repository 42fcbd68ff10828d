//! Git against `git http-backend`, and the guide with its sandbox.

use std::fs;
use std::process::Command;

use keyward_tests::{guide, prerequisite, suite};

use super::{Fixture, KEY, Outcome, Running, USE, rule};

/// Several times Git's `http.postBuffer`, above which it sends chunks.
const PUSH_BYTES: usize = 6 << 20;
const IDENTITY: &str = "[user]\nname = Test\nemail = test@localhost\n[init]\ndefaultBranch = main\n";

/// Starts a Git server with the empty repositories `team/app.git` and `other/app.git`.
fn git_server(fixture: &Fixture) -> Option<(Running, u16, String)> {
    let git = prerequisite::program("git")?;
    fs::write(fixture.file(".gitconfig"), IDENTITY).unwrap();
    for name in ["team", "other"] {
        Outcome::of(fixture.command(&git).args(["init", "--bare", &format!("served/{name}/app.git")])).success();
    }
    Running::behind_tls(fixture, ["git", fixture.file("served").to_str().unwrap()])
}

#[test]
fn git_clones_and_pushes_and_other_helpers_see_nothing() {
    let fixture = Fixture::new();
    let Some((_server, port, ca_pem)) = git_server(&fixture) else { return };
    fixture.allow("api", &[rule("127.0.0.1", port, Some(&ca_pem), "/team/", "header:authorization")]);
    let stored = format!("https://me:mine@127.0.0.1%3a{port}\n");
    fs::write(fixture.file(".git-credentials"), &stored).unwrap();
    fs::write(fixture.file(".gitconfig"), format!("{IDENTITY}[credential]\nhelper = store\n")).unwrap();
    let origin = format!("https://127.0.0.1:{port}");
    let script = format!(
        r#"git clone -q {origin}/team/app.git one; cd one
           head -c {PUSH_BYTES} /dev/urandom >large; git add large; git commit -qm large; git push -q origin HEAD
           cd ..; git clone -q {origin}/team/app.git two; cmp one/large two/large
           git config own.entry; git config --get-urlmatch credential.useHttpPath {origin}/team/app.git/info/lfs
           fill() {{ echo url=$1 | git credential fill | grep -e ^username -e ^password | sed "s/$KEY/KEY/" | xargs; }}
           fill {origin}/team/app.git; fill https://bob@127.0.0.1:{port}/team/app.git; fill {origin}/other/app.git"#
    );
    let mut command = fixture.script(&[USE], &script);
    command.envs([("GIT_CONFIG_COUNT", "1"), ("GIT_CONFIG_KEY_0", "own.entry"), ("GIT_CONFIG_VALUE_0", "kept")]);
    let expected =
        "kept\ntrue\nusername=x-access-token password=KEY\nusername=bob password=KEY\nusername=me password=mine\n";
    assert_eq!(Outcome::of(&mut command).success(), expected);
    assert_eq!(suite::read(fixture.file(".git-credentials")), stored);

    let refused = fixture.run(&[USE, "-only"], &format!("git ls-remote {origin}/other/app.git"));
    assert!(refused.code != 0 && refused.err.contains("remote: keyward: GET https://127.0.0.1"), "{refused:?}");
}

#[test]
fn the_guide_works_with_its_sandbox() {
    let probe = Command::new("bwrap").args(["--unshare-all", "--ro-bind", "/", "/", "socat", "-V"]).output();
    let works = probe.is_ok_and(|output| output.status.success()).then_some(()).ok_or("no sandbox with socat starts");
    let (Some(()), fixture) = (prerequisite::require("bubblewrap", works), Fixture::new()) else { return };
    let Some((_server, port, _)) = git_server(&fixture) else { return };
    let part = "use-without-reading.md#run-an-unchanged-program-or-a-coding-agent";
    let page = guide::section(&format!("guides/{part}"));
    let block = |start: &str| page.split(start).nth(1).unwrap().split("```").next().unwrap().to_owned();
    fs::write(fixture.file("sandbox.sh"), block("network.\n\n```sh\n")).unwrap();
    fs::write(fixture.file("token.txt"), format!("{KEY}\n")).unwrap();
    fs::write(fixture.file(".keyward-token"), &fixture.token).unwrap();
    let (origin, authority) =
        (format!("https://127.0.0.1:{port}"), "-in=header:authorization -target-ca-cert=server.pem");
    let replacements = [("https://git.example.com", origin.as_str()), ("-in=header:authorization", authority)];
    guide::run(part, &fixture.server, fixture.home.path(), &replacements);
    let mut git = fixture.command("git".as_ref());
    let pushed = Outcome::of(git.args(["-C", "served/team/app.git", "log", "--format=%s"])).success();
    assert_eq!(pushed, "Second\nFirst\n");
}
