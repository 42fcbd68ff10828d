//! The direct reader and writer of a value agree with the shared types.

use keyward_api::reads::{READ_FIELDS, ReadRequest, SecretValue};
use serde_json::json;

use crate::testing::{on_a_node_with, send_request};

#[test]
fn the_direct_reader_knows_the_members_of_the_type() {
    let error = keyward_api::parse::<ReadRequest>(&json!({ "other": 1 })).unwrap_err();
    let members = std::collections::BTreeSet::from_iter(error.known_fields().unwrap());
    assert_eq!(members, READ_FIELDS.iter().collect());
}

#[test]
fn a_read_fits_its_types() {
    on_a_node_with(
        |_| {},
        async |worker, _| {
            Box::pin(send_request(worker, "root", "POST", "secret/data/prod/a", r#"{"data": {"value": "x"}}"#)).await;
            let by_uri = ReadRequest { uri: Some("keyward+kv2://secret/prod/a".into()), ..ReadRequest::default() };
            let by_path =
                ReadRequest { environment: Some("prod".into()), path: Some("a".into()), ..ReadRequest::default() };
            for request in [by_uri, by_path] {
                let body = json!(request).to_string();
                let (_, response) = Box::pin(send_request(worker, "root", "POST", "secrets/read", &body)).await;
                let read: SecretValue = keyward_api::parse(&response).unwrap();
                let mut sent = response.as_object().unwrap().clone();
                sent.retain(|_, member| !member.is_null());
                assert_eq!(json!(read), json!(sent));
                assert_eq!(read.version, Some(1));
                assert!(read.secret_id.is_some());
                assert_eq!(read.data.unwrap()["value"].expose().get(), r#""x""#);
            }
        },
    );
}
