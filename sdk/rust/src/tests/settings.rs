use std::time::Duration;

use crate::{Builder, Client, Credential, ErrorKind, Login};

fn builder(variables: &[(&str, &str)]) -> Builder {
    Client::builder().environment(variables.iter().copied())
}

#[test]
fn arguments_win_over_variables_in_the_order_of_their_prefixes() {
    let variables = [
        ("VAULT_ADDR", "https://vault"),
        ("BAO_ADDR", "\u{feff} https://a:1, https://b:2\n"),
        ("KEYWARD_ADDR", " "),
        ("VAULT_CLIENT_TIMEOUT", "1"),
        ("KEYWARD_CLIENT_TIMEOUT", "5m"),
        ("VAULT_NAMESPACE", "variable"),
        ("VAULT_TOKEN", "hunter2"),
    ];
    let settings = builder(&variables).namespace("argument").resolve().unwrap();
    assert_eq!(settings.addresses.iter().map(|url| url.as_str()).collect::<Vec<_>>(), ["https://a:1/", "https://b:2/"]);
    assert_eq!((settings.timeout, settings.namespace.as_deref()), (Duration::from_secs(300), Some("argument")));
}

#[test]
fn invalid_settings_are_named_without_their_secrets() {
    let token = ("KEYWARD_TOKEN", "hunter2");
    for (builder, message) in [
        (builder(&[]), "there is no login"),
        (builder(&[token, ("VAULT_ROLE_ID", "hunter2")]), "VAULT_ROLE_ID and KEYWARD_TOKEN"),
        (builder(&[("KEYWARD_SECRET_ID", "hunter2")]), "needs KEYWARD_ROLE_ID"),
        (builder(&[("KEYWARD_TOKEN", "hunter\n2")]), "the token"),
        (builder(&[("KEYWARD_JWT", "hunter2"), ("KEYWARD_AUTH_MOUNT", "../sys")]), "not the mount"),
        (builder(&[token, ("KEYWARD_ADDR", "http://keyward.invalid")]), "unencrypted"),
        (builder(&[token, ("KEYWARD_ADDR", "https://me:hunter2@keyward.invalid")]), "has a user"),
        (builder(&[token, ("KEYWARD_ADDR", ",")]), "has no address"),
        (builder(&[token, ("KEYWARD_CLIENT_TIMEOUT", "-1")]), "KEYWARD_CLIENT_TIMEOUT"),
        (builder(&[token, ("KEYWARD_CLIENT_CERT", "a.pem")]), "needs KEYWARD_CLIENT_KEY"),
        (builder(&[token, ("KEYWARD_CACERT_BYTES", "none")]), "authority"),
        (builder(&[token]).retry_for(Duration::MAX), "a day at most"),
        (builder(&[token]).fail_open_on_explicit_revocation(true), "cannot be true"),
    ] {
        let error = builder.build().unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Configuration);
        assert!(error.to_string().contains(message) && !format!("{error:?}").contains("hunter"), "{error}");
    }
}

#[test]
fn logins_and_clients_print_no_secret() {
    let login = Login::approle("hunter1", Some(Credential::text("hunter2")));
    let builder = builder(&[("KEYWARD_ADDR", "http://127.0.0.1:1"), ("KEYWARD_JWT", "hunter3")]).login(login);
    let text = format!("{builder:?}");
    assert!(!format!("{text} {:?}", builder.build().unwrap()).contains("hunter"));
}
