use keyward_wire::fields::Check;
use keyward_wire::json::{Limits, Object};

use super::*;

const OLD: &[&str] = &["policies", "ttl", "max_ttl", "bound_cidrs"];

fn update(settings: &mut Settings, body: &Value) -> Result<Vec<String>, String> {
    let text = body.to_string();
    let object = Object::parse(text.as_bytes(), &Limits::DEFAULT).unwrap();
    settings.update(&Params::from_body(object, Check::Handler), OLD).map_err(|refusal| match refusal {
        Refusal::Malformed(text) => text.into_owned(),
        other => format!("{other:?}"),
    })
}

#[test]
fn update_changes_only_given_parameters() {
    let mut settings = Settings::default();
    let first = json!({ "token_policies": "B, a", "token_ttl": "15m", "token_bound_cidrs": ["10.0.0.1/32"], "token_num_uses": 3 });
    assert_eq!(update(&mut settings, &first), Ok(vec![]));
    assert_eq!(update(&mut settings, &json!({ "token_ttl": 60, "token_type": "service" })), Ok(vec![]));
    assert_eq!(update(&mut settings, &json!({})), Ok(vec![]));
    assert_eq!(
        Value::Object(settings.to_json()),
        json!({
            "token_bound_cidrs": ["10.0.0.1"], "token_explicit_max_ttl": 0, "token_max_ttl": 0,
            "token_no_default_policy": false, "token_num_uses": 3, "token_period": 0, "token_policies": ["a", "b"],
            "token_strictly_bind_ip": false, "token_ttl": 60, "token_type": "service",
        })
    );
    assert_eq!(update(&mut settings, &json!({ "token_bound_cidrs": "", "token_policies": [] })), Ok(vec![]));
    assert!(settings.bound_cidrs.is_empty() && settings.policies.is_empty());
}

#[test]
fn legacy_name_is_returned_if_last_used() {
    let mut settings = Settings::default();
    update(&mut settings, &json!({ "policies": "x", "ttl": 5, "max_ttl": 0 })).unwrap();
    let shown = settings.to_json();
    assert_eq!((&shown["policies"], &shown["token_policies"]), (&json!(["x"]), &json!(["x"])));
    assert_eq!((&shown["ttl"], &shown["token_ttl"]), (&json!(5), &json!(5)));
    assert!(!shown.contains_key("max_ttl") && !shown.contains_key("bound_cidrs"));
    update(&mut settings, &json!({ "token_policies": "y", "ttl": 6, "token_ttl": 7 })).unwrap();
    let shown = settings.to_json();
    assert_eq!((shown.get("policies"), &shown["token_policies"]), (None, &json!(["y"])));
    assert_eq!((&shown["ttl"], &shown["token_ttl"]), (&json!(7), &json!(7)), "the new name wins");
    // Legacy names that the method does not accept are ignored.
    update(&mut settings, &json!({ "period": 9, "num_uses": 9 })).unwrap();
    assert_eq!((settings.period_s, settings.uses), (0, 0));
}

#[test]
fn rejects_invalid_and_conflicting_settings() {
    let address = "error parsing address \"x\": Unable to convert \"x\" to an IPv4 or IPv6 address, or a UNIX Socket";
    let negative =
        "Field validation failed: error converting input for field \"token_ttl\": cannot provide negative value '-5'";
    for (body, text) in [
        (json!({ "token_ttl": 10, "token_max_ttl": 5 }), "'token_ttl' cannot be greater than 'token_max_ttl'"),
        (json!({ "ttl": 10, "max_ttl": 5 }), "'token_ttl' cannot be greater than 'token_max_ttl'"),
        (json!({ "token_ttl": -5 }), negative),
        (json!({ "token_num_uses": -1 }), "'token_num_uses' cannot be negative"),
        (json!({ "token_bound_cidrs": "10.0.0.1,x" }), address),
        (json!({ "token_type": "x" }), "invalid 'token_type' value \"x\""),
        (json!({ "token_type": 7 }), "invalid 'token_type' value \"7\""),
        (json!({ "token_type": null }), "invalid 'token_type' value null"),
        (
            json!({ "token_strictly_bind_ip": true, "token_bound_cidrs": "10.0.0.1" }),
            "'token_strictly_bind_ip' conflicts with 'token_bound_cidrs'; set only one",
        ),
        (
            json!({ "token_type": "batch", "token_period": 5 }),
            "'token_type' cannot be 'batch' or 'default_batch' when set to generate periodic tokens",
        ),
        (
            json!({ "token_type": "batch", "token_num_uses": 5 }),
            "'token_type' cannot be 'batch' or 'default_batch' when set to generate tokens with limited use count",
        ),
    ] {
        assert_eq!(update(&mut Settings::default(), &body), Err(text.to_owned()), "{body}");
    }
    let adjusted = "default-batch has no useful meaning; adjusting to batch".to_owned();
    let mut settings = Settings::default();
    assert_eq!(update(&mut settings, &json!({ "token_type": "default-batch" })), Ok(vec![adjusted]));
    assert_eq!(settings.kind, Kind::Batch);
}

#[test]
fn mount_token_type_overrides_or_sets_default() {
    use Kind::{Batch, Default, Service};
    for (mount, own, kind) in [
        (None, Default, Service),
        (None, Batch, Batch),
        (Some("default-service"), Default, Service),
        (Some("default-service"), Batch, Batch),
        (Some("default-batch"), Default, Batch),
        (Some("default-batch"), Service, Service),
        (Some("service"), Batch, Service),
        (Some("batch"), Service, Batch),
    ] {
        assert_eq!(own.resolve(mount), kind, "{mount:?} {own:?}");
    }
}

#[test]
fn reads_row_with_missing_fields() {
    let settings = Settings { ttl_s: 5, kind: Kind::Batch, ..Settings::default() };
    let row = serde_json::to_string(&settings).unwrap();
    assert_eq!(serde_json::from_str::<Settings>(&row).unwrap(), settings);
    assert_eq!(serde_json::from_str::<Settings>("{\"ttl_s\":5,\"kind\":\"batch\"}").unwrap(), settings);
}
