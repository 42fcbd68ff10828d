//! Tenants, set up as an operator and a first administrator would.

use serde_json::{Value, json};

use crate::client::Client;

/// The setting that lets tenants reach the databases and other servers of a test.
pub const MAY_CALL_LOOPBACK: &str = "tenants.destinations = ['127.0.0.1']";

/// Creates a tenant with these settings, and returns a client of its administrator at the operator's node.
pub fn create(operator: &mut Client, name: &str, settings: &Value) -> Client {
    let created = operator.post(&format!("sys/tenants/{name}"), settings).expect(200).json();
    let mut invited = operator.with_token(created["data"]["admin"]["token"].as_str().unwrap());
    let unwrapped = invited.post("sys/wrapping/unwrap", &json!({})).expect(200).json();
    operator.with_token(unwrapped["auth"]["client_token"].as_str().unwrap())
}
