//! What the users of other secret stores ask how to do. None of it needs `-force`.

use crate::project::Home;

/// The task, its command, and a part of what that prints. They run in order, while a program uses production.
const TASKS: [(&str, &str, &str); 30] = [
    ("add a variable", "set -environment=prod MAIL_HOST=smtp.example", "added MAIL_HOST"),
    ("change a setting", "set -environment=prod LOG_LEVEL=warn", "changed LOG_LEVEL"),
    ("repeat a deployment's step", "set -environment=prod LOG_LEVEL=warn", "nothing changed"),
    ("replace a password", "set -environment=prod DB_PASSWORD=second-9Kd2", "changed DB_PASSWORD"),
    ("take that back", "undo -environment=prod DB_PASSWORD", "value of version"),
    ("empty a setting", "set -environment=prod LOG_LEVEL=", "changed LOG_LEVEL"),
    ("add a placeholder", "set -environment=prod SENTRY_DSN=", "added SENTRY_DSN"),
    ("generate a key", "set -environment=prod -generate SESSION_KEY", "added SESSION_KEY"),
    ("generate it only once", "set -environment=prod -keep -generate SESSION_KEY", "kept SESSION_KEY"),
    ("generate it anew", "set -environment=prod -replace -generate SESSION_KEY", "changed SESSION_KEY"),
    ("rename a new variable", "rename -environment=prod MAIL_HOST SMTP_HOST", "removed MAIL_HOST"),
    ("remove one that nobody has read", "unset -environment=prod SMTP_HOST", "removed SMTP_HOST"),
    ("remove it again", "unset -environment=prod SMTP_HOST", "nothing changed"),
    ("give Node more memory", "set -environment=prod NODE_OPTIONS=--max-old-space-size=4096", "added NODE_OPTIONS"),
    ("store the key of a feature flag service", "set -environment=prod LD_SDK_KEY=sdk-4Tq8", "added LD_SDK_KEY"),
    ("upload a file", "set @more.env", "added CACHE_TTL, WORKERS"),
    ("upload it again", "set @more.env", "nothing changed"),
    ("add only what is missing", "set -keep @other.env", "kept PORT"),
    ("let the file win", "set -replace @other.env", "changed PORT"),
    ("make the secret equal to the file", "set -exact @other.env", "removed CACHE_TTL, LOG_LEVEL, WORKERS"),
    ("take the upload back", "undo", "added CACHE_TTL, LOG_LEVEL, WORKERS"),
    ("clone an environment", "copy dev staging", "added"),
    ("promote one setting", "copy -replace staging prod PORT", "changed PORT"),
    ("delete an environment", "environments delete staging", "deleted"),
    ("bring it back", "environments restore staging", "restored"),
    ("move a secret that nobody uses", "kv move secret/staging/shop secret/staging/store", "moved"),
    ("go back to a version", "kv rollback -version=1 secret/dev/shop", "version"),
    ("erase a former value", "destroy -environment=prod -version=4 DB_PASSWORD", "destroyed"),
    ("import a folder", "kv import secret/trial all.json", "imported 2"),
    ("delete a folder", "kv delete -r -yes secret/trial", "deleted secret/trial/b"),
];

#[test]
fn harmless_tasks_need_no_force() {
    let home = Home::new();
    home.out("kv put secret/dev/shop DB_PASSWORD=local-7Hw3 LOG_LEVEL=debug PORT=3000");
    home.out("kv put secret/prod/shop DB_PASSWORD=first-5Xc1 LOG_LEVEL=info PORT=80");
    home.out("setup secret/{env}/shop");
    home.write("more.env", "CACHE_TTL=60\nWORKERS=4\n");
    home.write("other.env", "DB_PASSWORD=local-7Hw3\nPORT=8080\nTZ=UTC\n");
    home.write("all.json", r#"{"a": {"PORT": "1"}, "b": {"PORT": "2"}}"#);

    home.write("program.hcl", r#"path "secret/data/prod/*" { capabilities = ["read"] }"#);
    home.out("policy write program program.hcl");
    let program = home.out("token create -policy=program -display-name=shop -field=token");
    home.run_as(&program, "kv get secret/prod/shop").expect(0);

    for (task, line, result) in TASKS {
        let run = home.run(line);
        assert!(run.code == 0 && run.out.contains(result), "{task}: `{line}`: {}{}", run.out, run.err);
    }
    let password = home.run_as(&program, "run -environment=prod -- printenv DB_PASSWORD").expect(0).out;
    assert_eq!(password, "first-5Xc1\n");
}
