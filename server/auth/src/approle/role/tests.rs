use super::*;

fn update(role: &mut Role, body: &Value, is_new: bool) -> Result<Vec<String>, String> {
    let text = body.to_string();
    let body = keyward_wire::json::Object::parse(text.as_bytes(), &keyward_wire::json::Limits::DEFAULT).unwrap();
    let params = Params::from_body(body, keyward_wire::fields::Check::Existence);
    role.update(&params, is_new).map_err(|refusal| match refusal {
        Refusal::Malformed(text) | Refusal::MalformedAs500(text) => text.into_owned(),
        other => format!("{other:?}"),
    })
}

fn role() -> Role {
    Role::new("web", Id([1; 16]), "r1".into())
}

#[test]
fn update_changes_only_given_parameters() {
    let mut role = role();
    assert_eq!(
        update(&mut role, &json!({ "secret_id_num_uses": 5, "policies": "a,b", "token_ttl": "10m" }), true),
        Ok(vec![])
    );
    assert_eq!(update(&mut role, &json!({ "secret_id_ttl": "2h", "role_id": " r2\n" }), false), Ok(vec![]));
    assert_eq!((role.secret_id_uses, role.secret_id_ttl_s, role.role_id.as_str()), (5, 7200, "r2"));
    assert_eq!((role.token.policies.as_slice(), role.token.ttl_s), (&["a".to_owned(), "b".to_owned()][..], 600));
    assert!(role.bind_secret_id);
}

#[test]
fn networks_are_null_until_some_are_set() {
    let mut role = role();
    assert_eq!(role.to_response()["secret_id_bound_cidrs"], Value::Null);
    update(&mut role, &json!({ "bound_cidr_list": "10.0.0.0/8" }), false).unwrap();
    assert_eq!(role.to_response()["secret_id_bound_cidrs"], json!(["10.0.0.0/8"]));
    update(&mut role, &json!({ "bound_cidr_list": "10.0.0.0/8", "secret_id_bound_cidrs": [] }), false).unwrap();
    assert_eq!(role.to_response()["secret_id_bound_cidrs"], json!([]), "the new name wins");
    update(&mut role, &json!({ "secret_id_bound_cidrs": null }), false).unwrap();
    assert_eq!(role.to_response()["secret_id_bound_cidrs"], Value::Null);
}

#[test]
fn rejects_invalid_roles() {
    for (body, text) in [
        (json!({ "bind_secret_id": false }), "at least one constraint should be enabled on the role"),
        (json!({ "role_id": "" }), "invalid role_id supplied, or failed to generate a role_id"),
        (json!({ "secret_id_num_uses": -1 }), "secret_id_num_uses cannot be negative"),
        (
            json!({ "secret_id_bound_cidrs": "10.0.0.1" }),
            "failed to validate CIDR blocks: invalid CIDR address: 10.0.0.1",
        ),
        (json!({ "local_secret_ids": true }), "local_secret_ids can only be modified during role creation"),
        (
            json!({ "secret_id_ttl": "soon" }),
            "error converting input for field \"secret_id_ttl\": time: invalid duration \"soon\"",
        ),
    ] {
        assert_eq!(update(&mut role(), &body, false).unwrap_err(), text);
    }
    let networks = json!({ "bind_secret_id": false, "token_bound_cidrs": "127.0.0.0/8", "local_secret_ids": true });
    assert_eq!(update(&mut role(), &networks, true), Ok(vec![]));
}
