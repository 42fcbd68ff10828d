//! The declared parameters of the engines.

use keyward_core::rows::{Applied, folder};
use serde_json::json;

use crate::testing::{on_a_node, send_request};

#[test]
fn a_misspelt_restriction_is_refused_and_nothing_is_stored() {
    on_a_node(async |worker, _| {
        for (kind, path, body, meant) in [
            ("aws", "aws/roles/a", r#"{"credential_type":"assumed_role","policy_arn":"a"}"#, "policy_arns"),
            ("database", "database/roles/a", r#"{"db_name":"a","max_tll":60}"#, "max_ttl"),
            ("pki", "pki/roles/a", r#"{"allow_ip_san":false}"#, "allow_ip_sans"),
            ("transit", "transit/keys/a", r#"{"auto_rotate_periode":"24h"}"#, "auto_rotate_period"),
        ] {
            let mount = json!({ "type": kind }).to_string();
            send_request(worker, "root", "POST", &format!("sys/mounts/{kind}"), &mount).await;
            let (status, response) = send_request(worker, "root", "POST", path, body).await;
            assert_eq!(status, 400, "{path}");
            assert!(response.to_string().contains(meant), "{response}");
            assert_eq!(send_request(worker, "root", "GET", path, "").await.0, 404, "{path}");
        }
    });
}

/// Older members of a cluster take a missing member for zero.
#[test]
fn the_row_of_auto_tidy_is_one_object_with_all_settings() {
    on_a_node(async |worker, _| {
        send_request(worker, "root", "POST", "sys/mounts/pki", r#"{"type":"pki"}"#).await;
        send_request(worker, "root", "POST", "pki/config/auto-tidy", r#"{"safety_buffer":7}"#).await;
        send_request(worker, "root", "POST", "pki/config/auto-tidy", r#"{"interval_duration":9}"#).await;
        let mount = worker.tables().unwrap().mounts.get("pki/").unwrap().id;
        let body = folder::get_body(&mut Applied::of(worker).unwrap(), mount, "config/auto-tidy").unwrap().unwrap();
        let text = String::from_utf8_lossy(body.expose());
        assert!(text.starts_with(r#"{"enabled":false,"interval_duration":9,"#), "{text}");
        assert!(text.contains(r#","safety_buffer":7,"issuer_safety_buffer":31536000,"#), "{text}");
        assert_eq!(text.matches(':').count(), 21, "{text}");
    });
}
