//! `team export` and `team apply`.

use std::fs;

use crate::project::Home;

const TEAM: &str = r#"[people]
ann = {}

[machines]
billing = {}

[roles]
admin = ["ann"]

[groups]

[access]
billing = [{ read = "secret/prod/billing" }]

[end]
"#;

#[test]
fn a_dry_run_finds_drift_and_apply_ends_it() {
    let home = Home::new();
    home.write("team.toml", TEAM);
    assert!(home.run("team apply team.toml -dry-run").expect(3).out.contains("+ add the person `ann`\n"));

    let applied = home.out("team apply team.toml");
    assert!(applied.contains("  keyward people invite ann\n  keyward machine rotate billing\n"), "{applied}");
    assert!(!applied.contains("invitation#") && !applied.contains("secret_id"), "{applied}");
    assert_eq!(home.out("team export"), TEAM);

    home.out("access allow billing read secret/prod/");
    let drift = home.run("team apply team.toml -dry-run").expect(3).out;
    assert!(drift.contains("- no longer let `billing` read everything in secret/prod/\n"), "{drift}");
    home.out("team apply team.toml");
    assert!(home.out("team apply team.toml -dry-run").contains("nothing to change"));
}

#[test]
fn a_refused_plan_prints_the_commands_that_revoke_at_once() {
    let home = Home::new();
    home.write("team.toml", TEAM);
    home.out("team apply team.toml");

    home.write("team.toml", "[people]\nann = {}\n[machines]\nbilling = {}\n[end]\n");
    let refused = home.run("team apply team.toml").expect(2);
    assert!(refused.err.contains("line 5: no administrator"), "{}", refused.err);
    assert!(refused.out.contains("  keyward access remove billing read secret/prod/billing\n"), "{}", refused.out);
    assert_eq!(home.out("team export"), TEAM);
}

#[test]
fn a_file_from_powershell_is_read_and_a_cut_one_is_refused() {
    let home = Home::new();
    let text = format!("\u{feff}{}", TEAM.replace('\n', "\r\n"));
    fs::write(home.path("team.toml"), Vec::from_iter(text.encode_utf16().flat_map(u16::to_le_bytes))).unwrap();
    home.out("team apply team.toml");

    home.write("team.toml", TEAM.split("[access]").next().unwrap());
    assert!(home.run("team apply team.toml").expect(2).err.contains("line 10: the last line must be `[end]`"));
    assert_eq!(home.out("team export"), TEAM);
}

#[test]
fn a_login_that_no_file_can_describe_is_drift_and_is_refused() {
    let home = Home::new();
    home.write("team.toml", TEAM);
    home.out("team apply team.toml");
    home.out("write auth/approle/role/billing bind_secret_id=false token_bound_cidrs=127.0.0.1/32");

    let drift = home.run("team apply team.toml -dry-run").expect(3).out;
    assert!(drift.contains("line 5: `billing` logs in without a secret id"), "{drift}");
    home.run("team apply team.toml").expect(2);
}
