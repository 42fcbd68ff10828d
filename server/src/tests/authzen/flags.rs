//! The enforcement flags, as variables and as keys of the file.

use keyward_node::config::{ByteSize, Config, Flags, PdpMode};

use super::*;

const PROD: &str = "ENVIRONMENT=prod PUBLIC_BASE_URLS=https://keyward.test";

/// `variables` are `NAME=value`, separated by spaces.
fn parse(file: &str, variables: &str) -> Result<Config, String> {
    let find =
        |name: &str| variables.split(' ').find_map(|pair| Some(pair.strip_prefix(name)?.strip_prefix('=')?.into()));
    let flags = Flags::from_variables(find).map_err(|error| error.to_string())?;
    Config::parse_with(&format!("[enforcement]\n{file}"), flags).map_err(|error| error.to_string())
}

#[test]
fn variables_override_the_file() {
    let variables = format!(
        "{PROD} TENANT_ID=acme TENANT_ALLOWED_MOUNTS=secret,db GRANT_TTL_DEFAULT=60 PDP_URL=https://pdp.test \
         AUDIT_BUFFER_MAX=2GiB ROTATION_CONCURRENCY=3 BREAK_GLASS_ENABLED=false SECRETS_AUDIENCE="
    );
    let file = "grant_ttl_default = 10\nrotation_concurrency = 5\naudit_sample_cache_hit_n = 7\npdp_mode = 'remote'";
    let config = parse(file, &variables).unwrap();
    let enforcement = &config.enforcement;
    assert!(enforcement.strict && !enforcement.break_glass_enabled && config.flags.warnings().is_empty());
    assert_eq!(enforcement.tenant_allowed_mounts, Some(vec!["secret".to_owned(), "db".to_owned()]));
    assert_eq!((enforcement.grant_ttl_default, &*enforcement.secrets_audience), (60, "keyward.secrets"));
    assert_eq!((config.rotation.concurrency, config.audit.sample_one_in), (3, 7));
    assert_eq!(config.audit.buffer_max, Some(ByteSize(2 << 30)));

    assert_eq!(parse("", "").unwrap().enforcement, Config::default().enforcement);
    assert_eq!(Config::parse("").unwrap().effective_flags(), None);
    assert_eq!(parse("", "TENANT_ALLOWED_MOUNTS=").unwrap().enforcement.tenant_allowed_mounts, Some(Vec::new()));
    assert!(parse("strict = true", "ENVIRONMENT=dev").unwrap().enforcement.strict);
    let shadow = parse("enable_authorization = 'shadow'", "PDP_URL=https://pdp.test").unwrap().enforcement;
    assert!(shadow.shadow_scopes && shadow.pdp_mode == Some(PdpMode::Shadow));
}

#[test]
fn production_refuses_what_development_allows() {
    for variable in [
        "ENABLE_AUTHORIZATION=false",
        "ENABLE_AUTHORIZATION=shadow",
        "SECRETS_API_REQUIRE_AUTH=false",
        "SECRETS_ENFORCE_SCOPES=false",
        "SECRET_URI_ACCEPT_LEGACY=true",
        "SECRETS_REQUIRE_BOUND_TOKENS_CLASS=4",
        "VAULT_VERIFY_SSL=false",
        "OPENBAO_URL=http://bao.test",
    ] {
        assert!(parse("", &format!("ENVIRONMENT=dev {variable}")).is_ok(), "{variable}");
        let error = parse("", &format!("{PROD} {variable}")).unwrap_err();
        assert!(error.starts_with(variable.split('=').next().unwrap()), "{error}");
    }
}

#[test]
fn wrong_values_are_refused_and_no_secret_is_repeated() {
    for (file, variables, why) in [
        ("", "ENVIRONMENT=staging", "ENVIRONMENT must be prod, dev or test"),
        ("", "ENVIRONMENT=prod", "needs PUBLIC_BASE_URLS"),
        ("", "BREAK_GLASS_ENABLED=1", "true or false"),
        ("", "GRANT_TTL_DEFAULT=3601", "from 1 to 3600"),
        ("", "NEGATIVE_CACHE_TTL_S=31", "from 0 to 30"),
        ("", "ANTI_REPLAY_TTL_S=121", "from 1 to 120"),
        ("", "AUDIT_SINKS_REQUIRED=0", "sinks_required"),
        ("", "AUDIT_ANCHOR=kafka", "needs [audit.kafka]"),
        ("", "TENANT_ID=acme", "TENANT_ALLOWED_MOUNTS"),
        ("", "TENANT_SALT=s3cr3t", "32 random bytes"),
        ("", "VAULT_TOKEN=s3cr3t HASHICORP_ROLE_ID=r HASHICORP_SECRET_ID=s3cr3t", "beside an AppRole"),
        ("secrets_enforce_scopes = 'true'", "", "line 2: enforcement.secrets_enforce_scopes"),
        ("environment = 'dev'\nenviroment = 'dev'", "", "line 3: there is no setting"),
    ] {
        let error = parse(file, variables).unwrap_err();
        assert!(error.contains(why) && !error.contains("s3cr3t"), "{file} {variables}: {error}");
    }
    let config = parse("", "VAULT_URL=https://bao.test VAULT_TOKEN=s3cr3t").unwrap();
    assert!(config.flags.warnings()[0].starts_with("VAULT_TOKEN has no effect"));
    assert!(!format!("{config:?} {:?}", config.effective_flags()).contains("s3cr3t"));
}

#[test]
fn the_tenant_can_have_a_second_name_and_no_break_glass() {
    let set = |config: &mut Config| {
        let variables = "TENANT_ID=acme TENANT_ALLOWED_MOUNTS=secret BREAK_GLASS_ENABLED=false";
        config.enforcement = parse("", variables).unwrap().enforcement;
    };
    on_a_node_with(set, async |worker, _| {
        write(worker, "prod/db").await;
        for (name, status) in [("acme", 200), ("default", 200), ("globex", 403)] {
            let headers = [("x-vault-token", "root"), ("x-tenant-id", name)];
            let request = request_with(worker, &headers, "GET", "secret/data/prod/db", "");
            assert_eq!(execute_request(worker, request).await.0, status, "{name}");
        }
        let ann = crate::testing::people::person(worker, "ann", &[], &[], true).await;
        let wanted = json!({ "uri": DB, "reason": "the database is down for all customers" }).to_string();
        let (status, refusal) = send_request(worker, &ann.token, "POST", "break-glass", &wanted).await;
        assert!(status == 403 && refusal.to_string().contains("break_glass_enabled"), "{refusal}");
    });
}

#[test]
fn neither_production_nor_the_remote_decision_point_is_lost_silently() {
    let prod = "environment = 'prod'\npublic_base_urls = ['https://keyward.test']";
    let config = parse(prod, "ENVIRONMENT=dev").unwrap();
    assert!(config.enforcement.strict && config.flags.warnings()[0].starts_with("ENVIRONMENT has no effect"));
    assert!(parse(prod, "ENVIRONMENT=dev SECRETS_ENFORCE_SCOPES=false").unwrap_err().contains("in production"));
    assert!(parse("secrets_enforce_scopes = false", PROD).unwrap_err().contains("in production"));
    assert!(parse("", "").unwrap().flags.warnings()[0].starts_with("ENVIRONMENT is not set"));
    assert!(Config::parse("").unwrap().flags.warnings().is_empty());

    let remote = "PDP_MODE=remote_guarded PDP_URL=https://pdp.test";
    let mode = |file| parse(file, remote).unwrap().enforcement.pdp_mode;
    assert_eq!(mode("enable_authorization = false"), mode(""));
}
