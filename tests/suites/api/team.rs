//! People, machines and access entries. `clients/logins/test_team.py` runs their guide.

mod approvals;
mod credentials;
mod entries;
mod evidence;
mod file;
mod incidents;
mod inviters;
mod lifecycle;
mod machines;
mod people;
mod rights;
mod rotations;
mod second_factor;

use keyward_tests::client::{Client, Response};
use serde_json::{Value, json};

const PASSWORD: &str = "a-password-of-my-own";

#[track_caller]
fn data(response: Response) -> Value {
    response.expect(200).json()["data"].take()
}

#[track_caller]
fn refused(response: Response, status: u16, part: &str) {
    let text = response.expect(status).text();
    assert!(text.contains(part), "{text}");
}

/// Adds a person, and returns a client whose token is the invitation.
#[track_caller]
fn invite(admin: &mut Client, person: &Value) -> Client {
    let added = data(admin.post("sys/people", person));
    admin.with_token(added["invitation"].as_str().unwrap())
}

fn accept(invitation: &mut Client) -> Response {
    invitation.post("sys/invitation", &json!({ "password": PASSWORD }))
}

#[track_caller]
fn log_in(client: &Client, path: &str, credentials: &Value) -> Client {
    let login = client.without_token().post(path, credentials).expect(200).json();
    client.with_token(login["auth"]["client_token"].as_str().unwrap())
}

/// Adds an administrator, who accepts and logs in.
fn administrator(inviter: &mut Client, name: &str) -> Client {
    accept(&mut invite(inviter, &json!({ "name": name, "admin": true }))).expect(200);
    log_in(inviter, &format!("auth/userpass/login/{name}"), &json!({ "password": PASSWORD }))
}

/// Adds a machine of the group `crew`, which logs in.
fn machine(admin: &mut Client, name: &str) -> Client {
    let added = data(admin.post("sys/machines", &json!({ "name": name, "groups": ["crew"], "address": "unused" })));
    log_in(admin, "auth/approle/login", &json!({ "role_id": added["role_id"], "secret_id": added["secret_id"] }))
}

fn entry(who: &str, level: &str, path: &str) -> Value {
    json!({ "who": who, "level": level, "path": path })
}
