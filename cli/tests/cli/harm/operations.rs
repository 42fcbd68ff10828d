//! The commands that operate the server, its engines and its rotations.

use std::fs;

use keyward_tests::database::{Database, PASSWORD, Product};
use keyward_tests::server::Server;

use super::{Case, check};

fn on_a_server(cases: &[Case<'_>]) {
    let server = Server::dev();
    let folder = tempfile::tempdir().unwrap();
    check(folder.path(), &[("KEYWARD_ADDR", &server.address), ("KEYWARD_TOKEN", "root")], cases);
}

#[test]
fn a_further_destination_ends_none_of_the_folder() {
    on_a_server(&[Case {
        prepare: "keyward egress allow secret/pay/ https://a.example/ -in=header:authorization",
        harmful: "keyward egress allow secret/pay/key https://b.example/ -in=header:authorization",
        refusal: "has from secret/pay/ (https://a.example",
        state: "keyward egress list secret/pay/key",
        harmless: "keyward egress list secret/pay/other -format=json | keyward egress allow secret/pay/other -file=-
            keyward egress allow secret/pay/other https://b.example/ -in=header:authorization
            keyward egress remove secret/pay/third -all",
    }]);
}

#[test]
fn a_schedule_replaces_and_drops_only_what_it_names() {
    let state = "keyward rotate schedule list || true";
    on_a_server(&[
        Case {
            prepare: "keyward kv put secret/vendor API_KEY=issued-elsewhere",
            harmful: "keyward rotate schedule set secret/vendor -interval=30d",
            refusal: "secret/vendor: a random value would replace a key that is not named: name it as `secret/vendor#API_KEY`",
            state,
            harmless: "keyward rotate schedule set secret/ -interval=30d",
        },
        Case {
            prepare: "keyward kv put secret/app A=1 B=2 C=3 D=4
                keyward rotate schedule set secret/app -key=A -interval=30d -blackout='0 0 * * SAT for 4h'",
            harmful: "keyward rotate schedule set secret/app -key=C -key=D -interval=7d",
            refusal: "drops the schedule of A",
            state,
            harmless: "keyward rotate schedule set secret/app -key=B -interval=7d
                keyward rotate schedule get 'secret/app#A' | grep 'every 30d'
                keyward rotate schedule get 'secret/app#B' | grep 'every 7d'",
        },
        Case {
            prepare: "keyward rotate schedule set 'secret/app#B' -blackout='0 0 * * SUN for 4h'",
            harmful: "keyward rotate schedule set 'secret/app#B' -interval=9d -overwrite",
            refusal: "drops a blackout",
            state,
            harmless: "keyward rotate schedule set 'secret/app#B' -paused -blackout='0 0 * * MON for 4h'
                keyward rotate schedule set 'secret/app#B' -interval=8d | grep 'paused, every 8d.*SUN.*MON'
                keyward rotate schedule set 'secret/app#B' -paused=false | grep ': every 8d.*SUN.*MON'",
        },
    ]);
}

#[test]
fn an_issuer_stays_while_roles_use_it() {
    on_a_server(&[
        Case {
            prepare: "keyward secrets enable pki
                keyward write pki/root/generate/internal common_name=used issuer_name=used key_type=ec
                keyward write pki/root/generate/internal common_name=idle issuer_name=idle key_type=ec
                keyward write pki/roles/web allow_any_name=true",
            harmful: "keyward delete pki/issuer/used",
            refusal: "could issue no more certificates",
            state: "keyward list pki/issuers",
            harmless: "keyward delete pki/issuer/idle",
        },
        Case {
            prepare: "keyward secrets enable ssh
                keyward write ssh/config/ca key_type=ed25519
                keyward write ssh/roles/ops key_type=ca allow_user_certificates=true",
            harmful: "keyward delete ssh/config/ca",
            refusal: "roles sign with this key",
            state: "keyward read -field=public_key ssh/config/ca",
            harmless: "keyward secrets enable -path=idle ssh
                keyward write idle/config/ca key_type=ed25519
                keyward delete idle/config/ca",
        },
        Case {
            prepare: "keyward secrets enable -path=hosts ssh
                for name in first second third; do keyward write hosts/issuers/import/$name key_type=ed25519; done",
            harmful: "keyward write hosts/config/issuers default=third",
            refusal: "hosts may not trust it",
            state: "keyward read -field=default hosts/config/issuers",
            harmless: "keyward write hosts/issuer/second publish=true
                keyward write hosts/config/issuers default=second",
        },
    ]);
}

#[test]
fn an_authority_stays_while_its_certificates_are_valid() {
    on_a_server(&[
        Case {
            prepare: "for path in pki revoked; do
                    keyward secrets enable -path=$path pki
                    keyward write $path/root/generate/internal common_name=$path key_type=ec
                    keyward write $path/roles/web allow_any_name=true key_type=ec
                    keyward write -field=serial_number $path/issue/web common_name=a.example ttl=1h > serial
                done
                keyward write revoked/revoke serial_number=$(cat serial)",
            harmful: "keyward secrets disable pki",
            refusal: "its valid certificates",
            state: "keyward list pki/issuers",
            harmless: "keyward secrets disable revoked",
        },
        Case {
            prepare: "for path in ssh keyless; do
                    keyward secrets enable -path=$path ssh
                    keyward write $path/config/ca key_type=ed25519
                    keyward write $path/roles/ops key_type=ca allow_user_certificates=true allowed_users=ops
                    keyward write $path/issue/ops valid_principals=ops key_type=ed25519
                done
                keyward delete keyless/config/ca -force",
            harmful: "keyward secrets disable ssh",
            refusal: "its valid certificates",
            state: "keyward read -field=public_key ssh/config/ca",
            harmless: "keyward secrets disable keyless",
        },
    ]);
}

#[test]
fn a_namespace_with_secrets_stays() {
    on_a_server(&[Case {
        prepare: r#"keyward tenant create shop -field=wrapping_token >invitation; keyward namespace create empty
            export KEYWARD_TOKEN="$(KEYWARD_TOKEN="$(cat invitation)" keyward unwrap -field=token)"
            keyward secrets enable -path=secret kv-v2; keyward kv put secret/app A=1"#,
        harmful: "keyward namespace delete shop",
        refusal: "keyward tenant suspend shop",
        state: "keyward tenant read shop -field=status",
        harmless: "keyward namespace delete empty",
    }]);
}

#[test]
fn database_roles_and_connections_stay_while_they_are_needed() {
    let Some(database) = Database::start(Product::Postgres) else { return };
    database.sql("CREATE ROLE busy LOGIN PASSWORD 'first'; CREATE ROLE idle LOGIN PASSWORD 'first'");
    let _program = database.login("busy", "first").unwrap();

    let server = Server::dev();
    let folder = tempfile::tempdir().unwrap();
    fs::write(folder.path().join("ca.pem"), database.ca()).unwrap();
    fs::write(folder.path().join("password"), PASSWORD).unwrap();
    let connect = format!("postgres://admin@127.0.0.1:{}/app -tls-ca=ca.pem -password=@password", database.port());
    let elsewhere = connect.replace("/app ", "/postgres ");
    let variables = [
        ("KEYWARD_ADDR", server.address.as_str()),
        ("KEYWARD_TOKEN", "root"),
        ("CONNECT", &connect),
        ("ELSEWHERE", &elsewhere),
    ];

    let state = "keyward database list";
    let cases = [
        Case {
            prepare: "keyward database connect shop $CONNECT",
            harmful: "keyward database role old -username=busy",
            refusal: "has open connections (1)",
            state,
            harmless: "keyward database role idle -username=idle",
        },
        Case {
            prepare: "true",
            harmful: "keyward database delete-role old",
            refusal: "its password would be lost",
            state,
            harmless: "keyward database delete-role idle",
        },
        Case {
            prepare: "keyward database role web -member-of=app_owner
                KEYWARD_TOKEN=$(keyward token create -display-name=web -field=token) keyward read database/static-creds/web",
            harmful: "keyward database delete-role web",
            refusal: "its users would be dropped",
            state,
            harmless: "keyward database role new -member-of=app_owner; keyward read database/static-creds/new
                keyward database delete-role new",
        },
        Case {
            prepare: "keyward database role job -member-of=app_owner -dynamic; keyward read database/creds/job",
            harmful: "keyward database delete-role job",
            refusal: "it has accounts (1)",
            state,
            harmless: "keyward database role new -member-of=app_owner -dynamic; keyward database delete-role new",
        },
        Case {
            prepare: "keyward database connect -mount=third shop $CONNECT
                keyward database role -mount=third job -member-of=app_owner -dynamic",
            harmful: "keyward database connect -mount=third shop $ELSEWHERE",
            refusal: "would use another host or database",
            state: "keyward read -field=connection_details -format=json third/config/shop",
            harmless: "keyward database connect -mount=third shop $CONNECT",
        },
        Case {
            prepare: "true",
            harmful: "keyward delete third/config/shop",
            refusal: "roles use this connection (1)",
            state: "keyward list third/config 2>&1 || true",
            harmless: "keyward database connect -mount=fourth shop $CONNECT; keyward delete fourth/config/shop",
        },
        Case {
            prepare: "keyward database connect -mount=other shop $CONNECT -rotate-root",
            harmful: "keyward database disconnect -mount=other shop",
            refusal: "only Keyward knows the password",
            state: "keyward database list -mount=other",
            harmless: "keyward write other/config/new plugin_name=postgresql-database-plugin verify_connection=false \
                    connection_url=postgres://127.0.0.1:1/app
                keyward database disconnect -mount=other new",
        },
    ];
    check(folder.path(), &variables, &cases);
}
