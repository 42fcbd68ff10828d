//! A new credential has only what was asked for, reaches only its owner, is never lost, and ends when it is revoked.

use std::path::Path;
use std::process::Command;

use crate::project::Home;
use crate::variables::KEYWARD;

/// Adds an administrator, whose token is then in `olga.token`.
pub(crate) const OLGA: &str = "keyward people add olga -admin -field=link > link
    echo a-long-password | keyward people accept @link
    echo a-long-password | keyward login -token-only -method=userpass username=olga > olga.token";

/// Runs a script that stops at its first failure. `fails CODE COMMAND…` expects one, and writes its message to `said`.
#[track_caller]
pub(crate) fn script(lines: &str) {
    let home = Home::new();
    let fails = r#"fails() { code=$1; shift; "$@" 2> said && exit 1; [ $? = "$code" ]; }"#;
    let path = format!("{}:/usr/bin:/bin", Path::new(KEYWARD).parent().unwrap().display());
    let mut shell = Command::new("/bin/sh");
    shell.current_dir(home.path("")).env_clear().env("HOME", home.path("")).env("PATH", path);
    let output = shell.args(["-exc", &format!("{fails}\n{lines}")]).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}

#[test]
fn a_created_token_has_only_its_policy_and_ends_with_its_creator() {
    script(&format!(
        r#"{OLGA}
        keyward kv put secret/prod/shop A=1; keyward kv put secret/metrics/scraper B=2
        echo 'path "secret/data/metrics/*" {{ capabilities = ["read"] }}' | keyward policy write metrics -
        keyward access allow olga read secret/prod/
        as() {{ file=$1; shift; KEYWARD_TOKEN=$(cat $file) keyward "$@"; }}

        as olga.token token create -field=token > whole
        as whole kv get secret/prod/shop
        as olga.token token create -field=identity_policies | grep keyward-admin
        for type in service batch; do
            as olga.token token create -policy=metrics -type=$type -field=token > $type
            as $type kv get secret/metrics/scraper
            fails 2 as $type kv get secret/prod/shop
            fails 2 as $type people add newcomer -admin
        done

        as olga.token write -field=token auth/token/create policies=metrics > written
        as written kv get secret/metrics/scraper
        fails 2 as written kv get secret/prod/shop

        keyward write identity/entity/name/olga disabled=true
        fails 2 as service kv get secret/metrics/scraper
        fails 2 as batch kv get secret/metrics/scraper"#
    ));
}

/// It starts from the login's end, because a lookup's `ttl` is up to 1.5 s too small, as in Vault.
#[test]
fn a_created_token_shows_no_more_time_than_its_login_has() {
    script(&format!(
        r#"{OLGA}
        export KEYWARD_TOKEN="$(cat olga.token)"
        duration() {{ keyward token create -policy=default -format=json "$@" | grep -o 'lease_duration": *[1-9][0-9]*' | tr -dc 0-9; }}
        end=$(keyward token lookup -field=expire_time)
        left=$(($(date -d "$end" +%s) - $(date +%s)))
        [ "$(duration)" -le $((left + 1)) ]
        [ "$(duration -orphan)" -gt $((left + 1)) ]
        [ "$(duration -ttl=1m)" = 60 ]"#
    ));
}

#[test]
fn the_retirement_of_root_locks_no_program_out() {
    script(
        r#"keyward people add olga -admin
        other=$(keyward token create -orphan -field=token)
        KEYWARD_TOKEN=$other keyward token create -policy=default -ttl=1h
        KEYWARD_TOKEN=$other keyward token revoke -self

        root=$(keyward print token)
        program=$(keyward token create -policy=default -period=1h -field=token)
        fails 1 keyward token revoke -self
        grep -F '`keyward print token | keyward token revoke -mode=orphan -`' said
        keyward print token | keyward token revoke -mode=orphan -
        KEYWARD_TOKEN=$program keyward token lookup
        fails 2 env KEYWARD_TOKEN=$root keyward token lookup"#,
    );
}

#[test]
fn the_advice_of_approvals_on_a_root_token_locks_no_program_out() {
    script(&format!(
        r#"{OLGA}
        program=$(keyward token create -policy=default -period=1h -field=token)
        accessor=$(keyward token lookup -field=accessor)
        echo 'path "auth/token/revoke-orphan" {{ capabilities = ["update", "sudo"] }}' | keyward policy write orphan -
        other=$(keyward token create -policy=orphan -field=token)
        fails 2 env KEYWARD_TOKEN=$other keyward token revoke -mode=orphan -accessor "$accessor"
        grep -F auth/token/revoke-accessor said

        root=$(keyward print token)
        export KEYWARD_TOKEN=$(cat olga.token)
        fails 2 keyward approvals enable -force
        advice=$(grep -o 'keyward token revoke [^`]*' said)
        $advice
        fails 2 $advice
        KEYWARD_TOKEN=$program keyward token lookup
        fails 2 env KEYWARD_TOKEN=$root keyward token lookup"#
    ));
}

#[test]
fn a_mistyped_group_is_not_created() {
    script(
        r#"keyward people add ann -group=developers,team-a,shard1 2> said
        grep -F 'created the group `developers`' said
        fails 2 keyward people add ben -group=develpers
        grep -F 'did you mean `developers`?' said
        fails 2 keyward people change ann -join=developer
        keyward people add ben -group=developers,team-b,shard2

        keyward group add developer
        keyward people change ann -join=developer"#,
    );
}

#[test]
fn a_revocation_ends_the_token_or_fails() {
    script(
        r#"for flag in -accessor=false -accessor -force; do
            for name in id accessor; do
                token=$(keyward token create -policy=default -field=token)
                text=$(keyward token lookup -field=$name $token)
                fails 2 keyward token revoke $flag ${text%?}
                grep 'no such token' said
                keyward token lookup $token
                keyward token revoke $flag $text
                fails 2 keyward token lookup $token
            done
        done
        keyward people add olga -admin
        keyward token revoke -self"#,
    );
}

#[test]
fn an_offboarded_person_is_removed() {
    script(&format!(
        "{OLGA}
        keyward people add oscar -admin -field=link > link; echo a-long-password | keyward people accept @link
        KEYWARD_TOKEN=$(cat olga.token) keyward token create -orphan -policy=default -field=token > orphan
        fails 3 keyward offboard -yes olga > shown
        fails 2 env KEYWARD_TOKEN=$(cat olga.token) keyward token lookup
        KEYWARD_TOKEN=$(cat orphan) keyward token lookup
        keyward offboard -yes -end=$(grep -om1 'it_[0-9a-f]*' shown) olga
        keyward people remove olga
        fails 2 env KEYWARD_TOKEN=$(cat orphan) keyward token lookup"
    ));
}

#[test]
fn only_a_file_with_a_credential_becomes_private() {
    script(
        r#"umask 022
        has_mode() { mode=$1; shift; rm -f file; keyward "$@" > file; [ -s file ]; [ "$(find file -perm $mode)" ]; }
        has_mode 644 kv put secret/a A=1
        has_mode 600 machine add app
        has_mode 600 machine rotate app -field=secret_id
        has_mode 600 people add ann
        has_mode 600 token create -field=token
        has_mode 600 print token
        has_mode 600 kv get -field=A secret/a
        has_mode 600 read -format=json secret/data/a
        has_mode 600 write -f auth/approle/role/app/secret-id
        has_mode 600 unwrap $(keyward kv get -wrap-ttl=1m -field=wrapping_token secret/a)
        has_mode 644 read -field=role_id auth/approle/role/app/role-id
        has_mode 644 write auth/approle/role/other token_ttl=1h
        has_mode 644 people list"#,
    );
}

#[test]
fn a_mistyped_field_loses_nothing() {
    script(
        r#"keyward kv put secret/a A=only-once
        fails 1 keyward kv get -field=B secret/a
        keyward list auth/token/accessors > before
        fails 1 keyward token create -field=tokn
        keyward list auth/token/accessors | cmp before -
        [ -z "$(find . -name 'keyward-response-*')" ]

        fails 1 keyward unwrap -field=B $(keyward write -field=wrapping_token sys/wrapping/wrap A=only-once)
        saved=$(find "$HOME" -name 'keyward-response-*' -perm 600)
        grep only-once "$saved"
        grep "$(basename "$saved")" said
        [ "$(grep -c only-once said)" = 0 ]
        rm "$saved"

        keyward machine add app
        fails 1 keyward write -f -field=secretid auth/approle/role/app/secret-id
        grep secret_id_accessor keyward-response-*"#,
    );
}
