//! The commands that change secrets, variables and mounts.

use keyward_tests::server::{ROOT, Server};
use serde_json::json;

use super::{Case, check};
use crate::project::Home;

/// Defines `as_program`, which runs a command with a token of another name that may read everything.
const PROGRAM: &str = r#"echo 'path "+/*" { capabilities = ["read"] }' | keyward policy write reader -
    as_program() { KEYWARD_TOKEN=$(keyward token create -policy=reader -display-name=shop -field=token) keyward "$@"; }"#;

fn check_at_home(cases: &[Case<'_>]) {
    check(&Home::new().path(""), &[], cases);
}

#[test]
fn a_write_drops_and_empties_no_key() {
    let of_secret = |prepare, harmful, refusal, harmless| Case {
        prepare,
        harmful,
        refusal,
        state: "keyward kv get -format=env secret/a",
        harmless,
    };
    let both = "keyward kv put -force secret/a TOKEN=one B=2";
    let with_file = |name: &str, text: &str| format!("{both}; echo '{text}' > {name}");
    let less = with_file("a.json", r#"{"data": {"TOKEN": "two"}}"#);
    let emptied = with_file("a.json", r#"{"data": {"TOKEN": ""}}"#);
    let import = with_file("all.json", r#"{"a": {"TOKEN": "two"}}"#);
    let null = with_file("null.json", r#"{"B": null}"#);
    let sources = format!("{both}; keyward kv put secret/one TOKEN=one; keyward kv put secret/two TOKEN=two B=4");
    let drops = "would drop `B`";
    let empties = "would empty `TOKEN`";
    check_at_home(&[
        of_secret(both, "keyward kv put secret/a TOKEN=two", drops, "keyward kv put secret/a TOKEN=three B=2"),
        of_secret(both, "keyward kv put secret/a TOKEN= B=2 C=", empties, "keyward kv put secret/a TOKEN=one B=2 C="),
        of_secret(both, "keyward kv patch secret/a TOKEN=", empties, "keyward kv patch secret/a C="),
        of_secret(
            both,
            "keyward kv patch -method=rw secret/a TOKEN=",
            empties,
            "keyward kv patch -method=rw secret/a C=",
        ),
        of_secret(both, "true | keyward kv patch secret/a TOKEN=-", empties, "echo 1 | keyward kv patch secret/a D=-"),
        of_secret(both, "keyward kv patch secret/a 'TOKEN=  '", empties, "keyward kv patch secret/a 'E= '"),
        of_secret(both, "keyward set -secret=secret/a TOKEN=", empties, "keyward set -secret=secret/a C="),
        of_secret(&less, "keyward write secret/data/a @a.json", drops, "keyward write secret/data/new @a.json"),
        of_secret(
            &emptied,
            "keyward patch secret/data/a @a.json",
            empties,
            r#"echo '{"data": {"C": ""}}' | keyward patch secret/data/a -"#,
        ),
        of_secret(
            &import,
            "keyward kv import -overwrite secret all.json",
            drops,
            "keyward kv import secret/other all.json",
        ),
        of_secret(
            &sources,
            "keyward kv copy -overwrite secret/one secret/a",
            drops,
            "keyward kv copy -overwrite secret/two secret/a",
        ),
        of_secret(
            &null,
            "keyward kv patch secret/a @null.json",
            "null would remove `B`",
            "keyward kv patch -remove-data=TOKEN secret/a",
        ),
        Case {
            prepare: "keyward kv metadata put -custom-metadata=owner=x secret/a",
            harmful: "keyward kv metadata put -custom-metadata=team=y secret/a",
            refusal: "would drop `owner`",
            state: "keyward read -field=custom_metadata secret/metadata/a",
            harmless: "keyward kv metadata put -max-versions=50 secret/a",
        },
        Case {
            prepare: "keyward secrets enable -path=flat -version=1 kv; keyward kv put flat/a A=1 B=2",
            harmful: "keyward kv put flat/a A=2",
            refusal: "would drop `B`",
            state: "keyward kv get -format=env flat/a",
            harmless: "keyward kv put flat/a A=3 B=2",
        },
    ]);
}

#[test]
fn a_mistaken_name_is_not_stored() {
    let of_list = |harmful, refusal, harmless| Case {
        prepare: "keyward kv put secret/a A=1",
        harmful,
        refusal,
        state: "keyward kv list -r secret",
        harmless,
    };
    check_at_home(&[
        of_list("keyward kv put secret/{env}/a A=1", "`{env}`", "keyward kv put secret/dev/a A=1"),
        of_list("keyward set -secret=secret/{env}/b A=1", "`{env}`", "keyward set -secret=secret/{env}/a A=2"),
        of_list("keyward kv put 'secret/a#B' B=1", "`#`", "keyward kv patch secret/dev/a B=1"),
    ]);
}

#[test]
fn a_variable_that_another_refers_to_stays() {
    let case = |harmful, harmless| Case {
        prepare: "keyward kv put -force secret/a PASS=1 HOST=db FREE=2 'URL=db://${PASS}@${HOST}/${FREE:-0}'",
        harmful,
        refusal: "`URL` in secret/a refers to `${PASS}`",
        state: "keyward kv get -format=json -field=data secret/a",
        harmless,
    };
    check_at_home(&[
        case("keyward unset -secret=secret/a PASS", "keyward unset -secret=secret/a FREE"),
        case("keyward kv move secret/a#PASS secret/b#PASS", "keyward kv move secret/a#FREE secret/b#FREE"),
        case("keyward rename -secret=secret/a PASS WORD", "keyward unset -secret=secret/a URL HOST"),
        case("keyward kv patch -remove-data=PASS secret/a", "keyward kv patch -remove-data=FREE secret/a"),
    ]);
}

#[test]
fn a_copy_and_an_undo_leave_no_referred_variable_behind() {
    let copy = |harmful, harmless| Case {
        prepare: "keyward kv put -force secret/dev PASS=1 'URL=db://${PASS}' 'OWN=${HOME}' 'LOG=${PASS:-0}'
            keyward kv put -force secret/a A=1",
        harmful,
        refusal: "`URL` refers to `${PASS}`, which secret/a would lack",
        state: "keyward kv get -format=json -field=data secret/a",
        harmless,
    };
    let undo = |harmful| Case {
        prepare: "keyward kv metadata delete -force secret/a
            keyward kv put secret/a PASS=1 B=1 'URL=db://${PASS}'
            keyward kv put -force secret/a WORD=1 B=2 'URL=db://${WORD}'",
        ..copy(harmful, "keyward undo -secret=secret/a B")
    };
    check_at_home(&[
        copy("keyward copy secret/dev secret/a URL", "keyward copy secret/dev secret/a OWN LOG"),
        copy("keyward kv copy secret/dev#URL secret/a#DB", "keyward copy secret/dev secret/a URL PASS"),
        Case {
            prepare: "keyward secrets enable -path=flat -version=1 kv; keyward kv put flat/dev KEY=1 'API=${KEY}'",
            refusal: "`API` refers to `${KEY}`",
            ..copy("keyward copy flat/dev secret/a API", "keyward copy flat/dev secret/b")
        },
        copy("keyward copy -keep secret/dev secret/a URL", "keyward copy -keep secret/dev secret/a LOG"),
        Case {
            refusal: "which secret/new would lack",
            state: "keyward kv list secret",
            ..copy("keyward copy secret/dev secret/new URL", "keyward copy secret/dev secret/other OWN")
        },
        undo("keyward undo -secret=secret/a URL"),
        undo("keyward kv rollback secret/a#URL"),
    ]);
}

#[test]
fn set_changes_only_the_environment_that_it_names() {
    let project = "keyward kv put -force secret/dev/shop A=dev; keyward kv put -force secret/prod/shop A=prod
        keyward kv put secret/mail host=smtp; keyward kv put secret/mail host=mail
        printf '@environment=dev\\n*=secret/{env}/shop?names=exact\\nHOST=secret/mail#host\\nMODE:=fast\\n' > keyward.env";
    let case = |harmful, refusal, harmless| Case {
        prepare: project,
        harmful,
        refusal,
        state: "keyward kv export secret",
        harmless,
    };
    check_at_home(&[
        case("keyward set HOST=localhost", "secret/mail is shared", "keyward set -secret=secret/mail host=other"),
        case("keyward undo HOST", "secret/mail is shared", "keyward undo -secret=secret/mail host"),
        case("keyward unset HOST", "secret/mail is shared", "keyward unset A"),
        case("keyward set -environment=production A=1", "beside secret/", "keyward set -environment=prod A=1"),
        case("keyward set MODE=slow", "`run` will not get this MODE", "keyward set A=1"),
    ]);
}

#[test]
fn a_secret_that_a_program_uses_stays() {
    let cases = [
        ("a", "keyward kv metadata delete secret/a", "keyward kv metadata delete -force=erases secret/unused-a"),
        (
            "b",
            "keyward kv destroy -versions=1 secret/b",
            "keyward kv destroy -force=erases -versions=1 secret/unused-b",
        ),
        ("c", "keyward kv move secret/c secret/new-c", "keyward kv move secret/unused-c secret/new"),
        ("e", "keyward kv move secret/e#A secret/e#B", "keyward kv move secret/unused-e#A secret/unused-e#B"),
        ("d", "keyward delete secret/metadata/d", "keyward delete -force=erases secret/metadata/unused-d"),
        ("f", "keyward kv delete secret/f", "keyward kv delete secret/unused-f"),
        ("h", "keyward kv delete -versions=1 secret/h", "keyward kv delete -versions=1 secret/unused-h"),
        ("g", "keyward environments delete secret/g", "keyward environments delete secret/unused-g"),
    ];
    let home = Home::new();
    for (name, harmful, harmless) in cases {
        let prepare = format!(
            "{PROGRAM}
            keyward kv put secret/{name} A=1; as_program kv get secret/{name}
            keyward kv put secret/unused-{name} A=1; keyward kv get secret/unused-{name}"
        );
        let state = format!("keyward kv get -field=A secret/{name}");
        let case = Case { prepare: &prepare, harmful, refusal: "(`token-shop`)", state: &state, harmless };
        check(&home.path(""), &[], &[case]);
    }
}

#[test]
fn the_advice_of_a_refused_removal_lets_it_pass() {
    check_at_home(&[Case {
        prepare: &format!(
            "{PROGRAM}
            for name in a tried; do keyward kv put secret/$name A=1; as_program kv get secret/$name; done"
        ),
        harmful: "keyward kv metadata delete secret/a",
        refusal: "first try it with `keyward kv delete`",
        state: "keyward kv get -field=A secret/a",
        harmless: "keyward kv delete -force secret/tried; keyward kv metadata delete secret/tried",
    }]);
}

#[test]
fn a_secret_that_a_program_uses_gets_no_end() {
    let prepare = format!(
        "{PROGRAM}
        keyward kv put secret/a A=1; as_program kv get secret/a; keyward kv put secret/unused A=1"
    );
    let case = |harmful, state, harmless| Case {
        prepare: &prepare,
        harmful,
        refusal: "while it is the current one",
        state,
        harmless,
    };
    check_at_home(&[
        case(
            "keyward kv metadata patch -delete-version-after=1h secret/a",
            "keyward read -field=delete_version_after secret/metadata/a",
            "keyward kv metadata patch -delete-version-after=1h secret/unused",
        ),
        case(
            "keyward write secret/config delete_version_after=1h",
            "keyward read -field=delete_version_after secret/config",
            "keyward write secret/config delete_version_after=0 max_versions=20",
        ),
    ]);
}

#[test]
fn destroy_leaves_no_copy_and_no_dangling_alias() {
    check_at_home(&[
        Case {
            prepare: "keyward kv put secret/a API_KEY=right PORT=1; keyward kv patch secret/a API_KEY=pasted
                keyward kv patch secret/a PORT=2; keyward kv patch secret/a API_KEY=right",
            harmful: "keyward kv destroy -versions=2 secret/a",
            refusal: "-versions=2,3 ",
            state: "keyward kv get -version=2 -field=API_KEY secret/a",
            harmless: "keyward kv destroy -versions=1 secret/a",
        },
        Case {
            prepare: "for value in 1 2 3; do keyward kv put secret/b A=$value; done; keyward alias set secret/b stable 2",
            harmful: "keyward kv destroy -versions=2 secret/b",
            refusal: "an alias points to version 2",
            state: "keyward kv get -version=2 -field=A secret/b",
            harmless: "keyward kv destroy -versions=1 secret/b",
        },
    ]);
}

#[test]
fn no_move_lifts_a_denial() {
    let prepare = |mount: &str, version: u8, denied: &str| {
        format!(
            r#"for path in {mount} {mount}-open; do keyward secrets enable -path=$path -version={version} kv; done
            keyward kv put {mount}/closed A=1; keyward kv put {mount}/open A=1
            echo 'path "{mount}/{denied}" {{ capabilities = ["deny"] }}' | keyward policy write {mount} -"#
        )
    };
    check_at_home(&[
        Case {
            prepare: &prepare("one", 2, "data/closed"),
            harmful: "keyward kv move one/closed one/other",
            refusal: "a denial would stop applying",
            state: "keyward kv list one",
            harmless: "keyward kv move one/open one/new",
        },
        Case {
            prepare: &prepare("two", 2, "data/closed"),
            harmful: "keyward secrets move two other",
            refusal: "the ACL policy `two`",
            state: "keyward kv list two",
            harmless: "keyward secrets move two-open new",
        },
        Case {
            prepare: &prepare("three", 1, "closed"),
            harmful: "keyward kv enable-versioning three",
            refusal: "the ACL policy `three`",
            state: "keyward read -field=options sys/mounts/three",
            harmless: "keyward kv enable-versioning three-open",
        },
    ]);
}

#[test]
fn a_moved_mount_gets_no_new_readers() {
    let prepare = |mount: &str, access: &str| {
        format!(
            "for path in {mount} {mount}-trial {mount}-open; do keyward secrets enable -path=$path kv-v2; done
            keyward kv put {mount}/pay PASSWORD=right-4Rk9; {access}; keyward secrets disable {mount}-open"
        )
    };
    check_at_home(&[
        Case {
            prepare: &prepare("one", "keyward people add ann; keyward access allow ann read one-open/"),
            harmful: "keyward secrets move one one-open",
            refusal: "entries for one-open/ would give the secrets of one/ to new readers",
            state: "keyward kv list one",
            harmless: "keyward secrets move one-trial one-new",
        },
        Case {
            prepare: &prepare(
                "two",
                r#"echo 'path "two-open/*" { policy = "read" }' | keyward policy write open -
                keyward token create -policy=open"#,
            ),
            harmful: "keyward secrets move two two-open",
            refusal: "the ACL policy `open`",
            state: "keyward kv list two",
            harmless: "keyward secrets move two-trial two-new",
        },
    ]);
}

#[test]
fn a_move_that_exposes_nothing_needs_no_flag() {
    crate::credentials::script(
        r#"for path in empty full; do keyward secrets enable -path=$path kv-v2; done
        keyward kv put full/pay PASSWORD=right-4Rk9
        echo 'path "held/*" { policy = "read" }' | keyward policy write held -
        echo 'path "unheld/*" { policy = "read" }' | keyward policy write unheld -
        keyward token create -policy=held

        keyward secrets move full unheld
        fails 1 keyward secrets move unheld held
        keyward secrets move empty held"#,
    );
}

#[test]
fn a_mount_that_is_in_use_or_protected_stays() {
    check_at_home(&[
        Case {
            prepare: &format!(
                "{PROGRAM}
                for path in used unused; do keyward secrets enable -path=$path kv-v2; keyward kv put $path/a A=1; done
                as_program kv get used/a"
            ),
            harmful: "keyward secrets disable used",
            refusal: "programs have used used/",
            state: "keyward kv list used",
            harmless: "keyward kv delete unused/a; keyward secrets disable unused",
        },
        Case {
            prepare: "for path in office trial; do keyward secrets enable -path=$path kv-v2; done
                keyward kv put office/bank/codes RECOVERY_CODE=only-copy",
            harmful: "keyward secrets disable office",
            refusal: "[erases] this would erase the secrets of office/",
            state: "keyward kv list office",
            harmless: "keyward secrets disable trial",
        },
        Case {
            prepare: "for path in old empty; do keyward secrets enable -path=$path -version=1 kv; done
                keyward kv put old/bank/codes RECOVERY_CODE=only-copy",
            harmful: "keyward secrets disable old",
            refusal: "[erases] this would erase the secrets of old/",
            state: "keyward kv list old",
            harmless: "keyward secrets disable empty",
        },
        // The commands that the refusal names lift it.
        Case {
            prepare: "for path in needed retired; do
                    keyward secrets enable -path=$path kv-v2; keyward kv put $path/a A=1
                    keyward machine add $path-shop -field=role_id > role-id
                    keyward machine rotate $path-shop -field=secret_id > secret-id
                    keyward access allow $path-shop read $path/
                    token=$(keyward login -token-only -method=approle role_id=@role-id secret_id=@secret-id)
                    KEYWARD_TOKEN=$token keyward kv get $path/a
                done",
            harmful: "keyward secrets disable needed",
            refusal: "`keyward machine remove NAME`",
            state: "keyward kv list needed",
            harmless: "keyward report reads -by=principal retired/ | grep retired-shop
                keyward machine remove retired-shop; keyward kv delete -r -yes retired/; keyward secrets disable retired",
        },
        Case {
            prepare: "for path in kept free; do keyward secrets enable -path=$path transit; keyward write -f $path/keys/a; done
                keyward write free/keys/a/config deletion_allowed=true",
            harmful: "keyward secrets disable kept",
            refusal: "do not allow their deletion",
            state: "keyward list kept/keys",
            harmless: "keyward secrets disable free",
        },
        Case {
            prepare: "for path in staff idle; do
                    keyward auth enable -path=$path userpass; keyward write auth/$path/users/ann password=correct-horse-battery
                done
                keyward write auth/staff/login/ann password=correct-horse-battery",
            harmful: "keyward auth disable staff",
            refusal: "would end the tokens",
            state: "keyward list auth/staff/users",
            harmless: "keyward auth disable idle",
        },
    ]);
}

#[test]
fn an_empty_input_replaces_no_file() {
    let case = |harmful, harmless| Case {
        prepare: "keyward write transit/keys/cipher type=aes256-gcm96; keyward write transit/keys/signer type=ed25519
            echo earlier > result; : > empty",
        harmful,
        refusal: "the input is empty",
        state: "cat result",
        harmless,
    };
    let home = Home::new();
    home.out("secrets enable transit");
    check(
        &home.path(""),
        &[],
        &[
            case(
                "keyward transit encrypt cipher empty -out=result",
                "echo a | keyward transit encrypt cipher -out=result",
            ),
            case("keyward transit sign signer empty -out=result", "echo a | keyward transit sign signer -out=result"),
        ],
    );
}

#[test]
fn a_promotion_undoes_no_later_change() {
    let server = Server::dev();
    let mut root = server.client();
    root.put("secret/data/shop", &json!({"data": {"A": "a", "B": "b"}})).expect(200);
    let id = root.get("secret/aliases/shop").json()["data"]["secret_id"].as_str().unwrap().to_owned();
    let staged = json!({"status": "PENDING", "value": {"A": "staged", "B": "b"}});
    root.post(&format!("secrets/{id}/versions"), &staged).expect(201);

    let home = tempfile::tempdir().unwrap();
    let case = Case {
        prepare: "keyward kv patch secret/shop B=later",
        harmful: "keyward alias set secret/shop current 2",
        refusal: "undoes the later change of `B`",
        state: "keyward kv get -format=env secret/shop",
        harmless: "keyward alias set secret/shop canary 2",
    };
    check(home.path(), &[("KEYWARD_ADDR", &server.address), ("KEYWARD_TOKEN", ROOT)], &[case]);
}

#[test]
fn vaults_clients_are_not_refused_but_a_batch_is() {
    let server = Server::dev();
    let mut root = server.client();
    root.put("secret/data/a", &json!({"data": {"A": "1", "B": "2", "C": "3"}})).expect(200);
    root.put("secret/data/a", &json!({"data": {"A": "1", "B": "2"}})).expect(200);

    let other = json!({"op": "edit", "uri": "secret/other", "variables": {"A": {"value": "1"}}});
    let emptying = json!({"op": "edit", "uri": "secret/a", "variables": {"A": {"value": ""}}});
    let refusal = root.post("bulk", &json!({"operations": [other, emptying], "continue_on_error": true}));
    assert_eq!(refusal.json()["code"], "NEEDS_FORCE");
    root.get("secret/data/other").expect(404);
    root.post("bulk", &json!({"operations": [emptying], "force": true})).expect(200);

    let home = tempfile::tempdir().unwrap();
    let vault = home.path().join("vault");
    std::os::unix::fs::symlink(crate::variables::KEYWARD, &vault).unwrap();
    let mut put = std::process::Command::new(vault);
    put.args(["kv", "put", "secret/a", "A=4"]).env("VAULT_ADDR", &server.address).env("VAULT_TOKEN", ROOT);
    assert!(put.env("HOME", home.path()).output().unwrap().status.success());
    assert_eq!(root.get("secret/data/a").json()["data"]["data"], json!({"A": "4"}));
}

#[test]
fn a_writer_who_may_not_read_learns_no_key() {
    let home = Home::new();
    home.out("kv put secret/a HIDDEN=1");
    home.write("writer.hcl", r#"path "secret/data/*" { capabilities = ["update"] }"#);
    home.out("policy write writer writer.hcl");
    let token = home.out("token create -policy=writer -field=token");

    let refusal = home.run_as(&token, "kv put secret/a A=1").expect(1).err;
    assert!(refusal.contains("would drop other keys") && !refusal.contains("HIDDEN"), "{refusal}");
}
