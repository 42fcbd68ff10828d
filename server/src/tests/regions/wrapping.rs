//! A wrapped response keeps the limit of its mount.

use keyward_core::pipeline::wrapping::decode;

use super::*;

const WRAP: [(&str, &str); 1] = [("x-vault-wrap-ttl", "60")];
const UNWRAP: &str = "sys/wrapping/unwrap";

/// Sends a request whose response is wrapped, and returns the wrapping token.
async fn wrap(via: Via<'_>, request: (&str, &str), body: &Value) -> String {
    let (status, response) = via.send_with(&WRAP, request, body).await;
    assert_eq!(status, 200, "{response}");
    response["wrap_info"]["token"].as_str().unwrap().to_owned()
}

/// Checks that no way to unwrap works from `far`, and that the response is still there afterwards.
async fn assert_stays_wrapped(far: Via<'_>, token: &str) {
    let holder = Via { token, ..far };
    assert!(is_refused(&holder.send("POST", UNWRAP, &Value::Null).await));
    assert!(is_refused(&far.send("POST", UNWRAP, &json!({ "token": token })).await));
    assert!(is_refused(&holder.get("cubbyhole/response").await));
    assert_eq!(holder.in_region("eu").ok("POST", UNWRAP, &Value::Null).await["data"]["data"]["password"], VALUE);
}

#[test]
fn it_is_unwrapped_only_where_the_mount_is_served() {
    on_a_node(async |worker, _| {
        let (far, none) = (prepare(worker).await, Value::Null);
        assert!(is_refused(&far.send_with(&WRAP, ("GET", DB), &none).await));
        assert_stays_wrapped(far, &wrap(far.voter(), ("GET", DB), &none).await).await;
        for again in ["sys/wrapping/rewrap", UNWRAP] {
            let first = wrap(far.voter(), ("GET", DB), &none).await;
            assert_stays_wrapped(far, &wrap(far, ("POST", again), &json!({ "token": first })).await).await;
        }
        let open = wrap(far, ("GET", "secret/data/prod/db"), &none).await;
        assert_eq!(Via { token: &open, ..far }.get("cubbyhole/response").await.0, 200);
    });
}

#[test]
fn a_later_limit_applies_also_after_a_move_and_an_earlier_one_after_a_removal() {
    on_a_node(async |worker, _| {
        let far = prepare(worker).await;
        let moved = wrap(far, ("GET", "secret/data/prod/db"), &Value::Null).await;
        let removed = wrap(far.voter(), ("GET", DB), &Value::Null).await;
        limit(worker, "secret", "eu").await;
        as_root(worker, "POST", "sys/remount", json!({ "from": "secret", "to": "moved" })).await;
        far.ok("DELETE", "sys/mounts/eu", &Value::Null).await;
        assert_stays_wrapped(far, &moved).await;
        assert_stays_wrapped(far, &removed).await;
    });
}

#[test]
fn the_mount_of_a_response_that_an_earlier_release_wrapped_is_found_by_its_path() {
    on_a_node(async |worker, _| {
        prepare(worker).await;
        let request = request_with(worker, &[], "POST", UNWRAP, "");
        request.set_forwarding_region(Some("ap"));
        for (path, is_served) in [(DB, false), ("secret/data/prod/db", true), ("auth/token/create", true)] {
            let row = json!({ "status": 200, "path": path, "created": worker.app.barrier.now(), "ttl_s": 1,
                "ttl_nanos": 1, "accessor_inside": null, "body": "{}" });
            let wrapped = decode(row.to_string().as_bytes()).unwrap();
            assert_eq!(wrapped.check_region(worker, &request).is_ok(), is_served, "{path}");
        }
    });
}
