//! Certificates, requests and CRLs as other programs write and read them.

use keyward_tests::server::{ROOT, Server, binary};
use keyward_tests::{guide, prerequisite};

const SETUP: &str = "$ keyward pki init example.test\n$ keyward pki issue a.example.test -out=.";

fn run(steps: &str) {
    let Some(_) = prerequisite::program("openssl") else { return };
    let server = Server::dev();
    let folder = tempfile::tempdir().unwrap();
    let programs = binary().parent().unwrap().display();
    let export = format!("export PATH=\"{programs}:$PATH\" KEYWARD_ADDR={} KEYWARD_TOKEN={ROOT}", server.address);
    guide::run_text("certificate files", &format!("```console\n{SETUP}{steps}\n```"), folder.path(), &export);
}

#[test]
fn requests_are_read_in_every_usual_form() {
    run(r"
$ openssl req -new -key a.example.test.key -subj /CN=a.example.test -out plain
$ sed G plain >blank
$ openssl req -in plain -outform der -out der
$ iconv -t UTF-16 plain >wide
$ printf '[req]\nprompt=no\nstring_mask=nombstr\ndistinguished_name=n\nattributes=a\n[n]\nCN=a.example.test\n[a]\nchallengePassword=a_b@c\n' >conf
$ openssl req -new -key a.example.test.key -config conf -out old && openssl asn1parse -in old
…IA5STRING…a_b@c
$ for form in blank der wide old; do keyward write pki/sign/example.test csr=@$form || exit; done
$ openssl req -in old -outform der | sed s/a_b@c/a_b@d/ >altered
$ keyward write pki/sign/example.test csr=@altered # exit code 2
…signature invalid…");
}

#[test]
fn pkcs7_is_read_with_its_leaf_first_and_a_secret_keeps_its_bytes() {
    run(r"
$ openssl crl2pkcs7 -nocrl -certfile ca.crt -certfile a.example.test.crt -outform der -out chain.p7b
$ keyward pki revoke chain.p7b
$ keyward read -field=crl pki/issuer/default/crl | openssl crl -text | grep $(openssl x509 -in a.example.test.crt -noout -serial | cut -d= -f2)
$ openssl crl2pkcs7 -nocrl -certfile ca.crt -out ca.p7b
$ sed s/PKCS7/CERTIFICATE/ ca.p7b >windows.p7b
$ for form in ca windows; do keyward write pki/issuers/import/cert pem_bundle=@$form.p7b || exit; done
$ keyward write cubbyhole/a certificate=@ca.p7b
$ keyward read -field=certificate cubbyhole/a
-----BEGIN PKCS7-----");
}

#[test]
fn a_pfx_file_is_named() {
    run(r"
$ openssl pkcs12 -export -in a.example.test.crt -inkey a.example.test.key -passout pass:a -out a.bin
$ keyward write pki/config/ca pem_bundle=@a.bin # exit code 1
…PFX…");
}

#[test]
fn a_crl_is_not_imported_silently() {
    run(r"
$ keyward read -field=crl pki/issuer/default/crl >list
$ keyward write pki/issuers/import/bundle pem_bundle=@list # exit code 2
…a CRL cannot be imported…
$ cat ca.crt list | keyward write pki/issuers/import/bundle pem_bundle=-
…a CRL cannot be imported…");
}

#[test]
fn an_authority_without_key_cert_sign_issues_nothing() {
    run(r"
$ openssl req -x509 -key a.example.test.key -subj /CN=Bad -addext keyUsage=cRLSign -out bad.crt
$ keyward secrets enable -path=bad pki
$ cat bad.crt a.example.test.key | keyward write bad/config/ca pem_bundle=-
…keyCertSign…
$ keyward write bad/roles/any allow_any_name=true key_type=ec ttl=1h
$ keyward write bad/issue/any common_name=a # exit code 2
…keyCertSign…");
}

#[test]
fn openssl_verifies_the_delta_crl() {
    run(r"
$ keyward read -field=crl pki/issuer/keyward-root/crl/delta | openssl crl -noout -CAfile ca.crt
verify OK");
}

#[test]
fn only_a_renewed_key_keeps_the_access_of_its_group() {
    run(r"
$ keyward kv put secret/app/db password=a && keyward secrets enable transit && keyward write -f transit/keys/a
$ touch all.json plain && chmod 640 all.json plain a.example.test.key
$ keyward kv export secret/app all.json && keyward pki issue a.example.test -out=.
$ echo a | keyward transit encrypt a | keyward transit decrypt a -out=plain
$ stat -c %a all.json plain a.example.test.key | xargs
600 600 640");
}

#[test]
fn a_parent_without_key_cert_sign_is_named_at_each_issuance() {
    run(r"
$ openssl req -x509 -key a.example.test.key -subj /CN=Bad -addext keyUsage=cRLSign -out bad.crt
$ openssl req -x509 -newkey ed25519 -nodes -keyout sub.key -subj /CN=Sub -CA bad.crt -CAkey a.example.test.key -out sub.crt
$ keyward secrets enable -path=sub pki
$ cat sub.key sub.crt bad.crt | keyward write sub/config/ca pem_bundle=-
$ keyward write sub/roles/any allow_any_name=true key_type=ec ttl=1h
$ keyward write sub/issue/any common_name=a
…Bad…keyCertSign…");
}

#[test]
fn the_correction_of_an_address_includes_the_intermediate() {
    run(r"
$ keyward pki init example.test -mount=old
$ keyward write old/config/cluster aia_path=https://example.test/v1/old
$ keyward pki init example.test -mount=old
…keyward pki rotate -mount=old -intermediate");
}

#[test]
fn a_later_run_of_a_rotation_asks_for_the_same_approval() {
    run(r#"
$ echo 'path "*" { policy = "sudo" }' | keyward policy write everything -
$ keyward token create -orphan -policy=everything -field=token > admin.token
$ keyward write -f -force=locks-out auth/token/revoke-self
$ KEYWARD_TOKEN=$(cat admin.token) keyward approvals enable -force
$ for run in 1 2; do sleep 1; KEYWARD_TOKEN=$(cat admin.token) keyward pki rotate 2>&1 | grep -o 'ch_[0-9A-Z]*'; done | sort -u | wc -l
1"#);
}
