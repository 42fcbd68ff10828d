//! The key service `aws_kms` against moto, and against a scripted server for the errors that moto does not have.

use std::sync::Arc;

use keyward_kms::aws_kms::Settings;
use keyward_kms::{Cause, Environment, KeyService, KmsError, SourceKind};
use keyward_model::SystemClock;
use keyward_tests::moto::{self, Moto};
use keyward_tests::scripted::Scripted;

fn settings(moto: &Moto, key_id: &str, overrides: &[(&str, &str)]) -> Settings {
    let variables = moto.variables();
    let all = variables.iter().map(|(name, value)| (*name, value.as_str())).chain(overrides.iter().copied());
    let environment = all.fold(Environment::isolated(), |environment, (name, value)| environment.with(name, value));
    Settings { key_id: key_id.into(), environment, ..Settings::default() }
}

fn service(settings: &Settings) -> Arc<dyn KeyService> {
    settings.service(Arc::new(SystemClock)).unwrap()
}

#[track_caller]
pub(super) fn assert_fails<T: std::fmt::Debug>(result: Result<T, KmsError>, cause: Cause, expected: &str) {
    let error = result.unwrap_err();
    assert!(error.cause == cause && error.message.contains(expected), "{error:?}");
}

#[tokio::test]
async fn decrypts_by_the_stored_key_and_names_each_failure() {
    const KEY: &[u8] = b"\0\xff key";
    let Some(moto) = Moto::start() else { return };
    let (first, second) = (moto.create_key(), moto.create_key());
    let kms = service(&settings(&moto, "alias/seal", &[]));
    assert_fails(kms.encrypt(KEY, "a").await, Cause::KeyMissing, "alias/seal does not exist in eu-west-1");
    moto.set_alias("alias/seal", &first);
    let encrypted = kms.encrypt(KEY, "a").await.unwrap();
    assert_eq!(encrypted.key, first);
    assert!(kms.identity().unwrap().ends_with("from the environment"));

    moto.set_alias("alias/seal", &second);
    assert_eq!(kms.encrypt(KEY, "a").await.unwrap().key, second);
    let elsewhere = service(&settings(&moto, "alias/other", &[("AWS_REGION", "us-east-2")]));
    for kms in [&kms, &elsewhere] {
        assert_eq!(kms.decrypt(&encrypted, "a").await.unwrap().expose(), KEY);
    }
    let shared = service(&settings(&moto, &moto.create_multi_region_key(), &[])).encrypt(KEY, "a").await.unwrap();
    assert_eq!(elsewhere.decrypt(&shared, "a").await.unwrap().expose(), KEY);

    let token = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&token, "a.b.c\n").unwrap();
    let variables = [("AWS_ROLE_ARN", moto::ROLE), ("AWS_WEB_IDENTITY_TOKEN_FILE", token.path().to_str().unwrap())];
    let pod = service(&Settings { credentials: SourceKind::WebIdentity, ..settings(&moto, &first, &variables) });
    assert_eq!(pod.decrypt(&encrypted, "a").await.unwrap().expose(), KEY);
    assert_eq!(pod.identity().unwrap(), format!("role {} from web identity", moto::ROLE));

    assert_fails(kms.decrypt(&encrypted, "b").await, Cause::WrongKey, "does not decrypt");
    for variable in ["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"] {
        let wrong = service(&settings(&moto, &first, &[(variable, "AKIAWRONG")]));
        assert_fails(wrong.decrypt(&encrypted, "a").await, Cause::Credentials, "does not accept the access key");
    }
    moto.disable_key(&first);
    assert_fails(kms.decrypt(&encrypted, "a").await, Cause::KeyDisabled, "is disabled");
    moto.schedule_key_deletion(&first);
    assert_fails(kms.decrypt(&encrypted, "a").await, Cause::KeyDisabled, "cancel-key-deletion");
    moto.enable_key(&first);
    moto.allow(&["kms:Decrypt"]);
    assert_fails(kms.encrypt(KEY, "a").await, Cause::Denied, "user/keyward is not authorized");
    moto.set_down(true);
    assert_fails(kms.decrypt(&encrypted, "a").await, Cause::Unreachable, "AWS KMS at 127.0.0.1");
    moto.set_down(false);
    assert_eq!(kms.decrypt(&encrypted, "a").await.unwrap().expose(), KEY);
}

#[tokio::test]
async fn a_replica_decrypts_after_the_loss_of_a_region() {
    let Some(moto) = Moto::start() else { return };
    let key = moto.create_multi_region_key();
    let encrypted = service(&settings(&moto, &key, &[])).encrypt(b"key", "a").await.unwrap();
    moto.fail_over(&key, "us-east-2");
    let replica = service(&settings(&moto, &key.replace(moto::REGION, "us-east-2"), &[]));
    assert_eq!(replica.decrypt(&encrypted, "a").await.unwrap().expose(), b"key");
    assert_eq!(moto.kms_calls(), 2);
}

#[tokio::test]
async fn names_throttling_expiry_and_a_wrong_endpoint() {
    for (status, code, requests, cause, expected) in [
        ("400 Bad Request", "ThrottlingException", 4, Cause::Throttled, "request quota"),
        ("400 Bad Request", "ExpiredTokenException", 1, Cause::Credentials, "has expired"),
        ("400 Bad Request", "InvalidKeyUsageException", 1, Cause::WrongKey, "symmetric"),
        ("200 OK", "", 1, Cause::Other, "check the endpoint"),
    ] {
        let server = Scripted::start(move |_, _| (status, format!(r#"{{"__type":"{code}"}}"#)));
        let kms = service(&Settings {
            key_id: "alias/a".into(),
            region: Some(moto::REGION.into()),
            endpoint: Some(server.url.clone()),
            environment: Environment::isolated().with("AWS_ACCESS_KEY_ID", "id").with("AWS_SECRET_ACCESS_KEY", "s"),
            ..Settings::default()
        });
        assert_fails(kms.encrypt(b"key", "a").await, cause, expected);
        assert_eq!(server.requests().len(), requests, "{code}");
    }
}

#[test]
fn refuses_unusable_settings() {
    for (key_id, region, expected) in [
        ("", Some("eu-west-1"), "key_id must"),
        ("arn:aws:s3:::bucket", Some("eu-west-1"), "key_id must"),
        ("alias/a", None, "region is missing"),
        ("alias/a", Some("EU West"), "region must"),
        ("arn:aws:kms:eu-west-1:1:key/a", Some("us-east-1"), "region differs"),
    ] {
        let settings = Settings {
            key_id: key_id.into(),
            region: region.map(str::to_owned),
            endpoint: Some("http://127.0.0.1:1".into()),
            environment: Environment::isolated(),
            ..Settings::default()
        };
        assert_fails(settings.service(Arc::new(SystemClock)).map(drop), Cause::Configuration, expected);
    }
}
