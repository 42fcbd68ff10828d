//! One person's requests, in each of the four ways.

use std::process::{Command, Stdio};

use keyward_tests::client::{Client, Response};
use keyward_tests::server::{Server, binary};
use serde_json::{Value, json};
use tempfile::TempDir;

use super::model::Verb;
use super::{route, text, uri};

#[derive(Clone, Copy, Debug)]
pub(super) enum Way {
    Api,
    Command,
    Console,
    Vault,
}

impl Way {
    /// The ways that have a verb.
    pub(super) const fn of(verb: &Verb) -> &'static [Self] {
        match verb {
            Verb::Add(..) => &[Self::Api, Self::Console],
            Verb::Set(..) | Verb::Remove(_) => &[Self::Api, Self::Command, Self::Console, Self::Vault],
            _ => &[Self::Api, Self::Command, Self::Console],
        }
    }
}

/// Somebody who may write all secrets, with a token and a session of the console.
pub(super) struct Person {
    pub(super) name: String,
    pub(super) client: Client,
    address: String,
    home: TempDir,
    cookie: String,
    csrf_token: String,
}

impl Person {
    pub(super) fn add(server: &Server, name: String) -> Self {
        let mut root = server.client();
        let added = root.post("sys/people", &json!({ "name": name })).expect(200).json();
        root.post("sys/access/allow", &json!({ "who": name, "level": "write", "path": "secret/" })).expect(200);

        let password = json!({ "password": "a-password-of-my-own" });
        root.with_token(text(&added["data"]["invitation"])).post("sys/invitation", &password).expect(200);
        let login = root.without_token().post(&format!("auth/userpass/login/{name}"), &password).expect(200).json();
        let token = text(&login["auth"]["client_token"]);

        let mut person = Self {
            name,
            client: root.with_token(token),
            address: server.address.clone(),
            home: tempfile::tempdir().unwrap(),
            cookie: String::new(),
            csrf_token: "none".into(),
        };

        let session = person.submit("login", &[("method", "token"), ("token", token)]).unwrap();
        let (_, cookie) = session.headers.iter().find(|(_, value)| value.starts_with("keyward-session=")).unwrap();
        person.cookie = cookie.split(';').next().unwrap().to_owned();

        let session = person.client.send("GET", "/ui/session", &[("Cookie", &person.cookie)], None).unwrap();
        person.csrf_token = text(&session.expect(200).json()[1]).to_owned();
        person
    }

    /// The error is the text of the refusal.
    pub(super) fn send(&mut self, way: Way, path: &str, verb: &Verb) -> Result<(), String> {
        match way {
            Way::Api => self.by_api(path, verb),
            Way::Command => self.by_command(path, verb),
            Way::Console => self.by_console(path, verb),
            Way::Vault => self.by_patch(path, verb),
        }
    }

    fn by_api(&mut self, path: &str, verb: &Verb) -> Result<(), String> {
        let (name, edit) = match verb {
            Verb::Set(name, value) => (name, json!({ "value": value })),
            Verb::Add(name, value) => (name, json!({ "value": value, "overwrite": false })),
            Verb::Generate(name) => (name, json!({ "generate": {}, "overwrite": true })),
            Verb::Remove(name) => (name, json!({ "remove": true })),
            Verb::Rename(old, new) => (new, json!({ "move": { "key": old } })),
            Verb::Copy(source, from, to) => {
                (to, json!({ "copy": { "uri": uri(source), "key": from }, "overwrite": true }))
            }
            Verb::Undo(name) => (name, json!({ "undo": true })),
            Verb::Read(name) => {
                let body = json!({ "uri": format!("{}#{name}", uri(path)) });
                return succeeded(self.client.post("secrets/read", &body)).map(drop);
            }
        };

        let operation = json!({ "op": "edit", "uri": uri(path), "variables": { *name: edit } });
        let response = self.client.post("bulk", &json!({ "operations": [operation] })).json();
        if response["results"][0]["status"] == "done" { Ok(()) } else { Err(response.to_string()) }
    }

    fn by_patch(&mut self, path: &str, verb: &Verb) -> Result<(), String> {
        let (name, value) = match verb {
            Verb::Set(name, value) => (name, json!(value)),
            Verb::Remove(name) => (name, Value::Null),
            _ => panic!("Vault has no {verb:?}"),
        };

        let headers = [("Content-Type", "application/merge-patch+json")];
        let body = json!({ "data": { *name: value } });
        succeeded(self.client.call_with("PATCH", &route(path, "data"), &headers, Some(&body))).map(drop)
    }

    fn by_command(&self, path: &str, verb: &Verb) -> Result<(), String> {
        let line = match verb {
            Verb::Set(name, value) => format!("set -secret={path} {name}={value}"),
            Verb::Add(..) => panic!("the command line has no {verb:?}"),
            Verb::Generate(name) => format!("set -secret={path} -replace -generate {name}"),
            Verb::Remove(name) => format!("kv delete {path}#{name}"),
            Verb::Rename(old, new) => format!("kv move {path}#{old} {path}#{new}"),
            Verb::Copy(source, from, to) => format!("kv copy -overwrite {source}#{from} {path}#{to}"),
            Verb::Undo(name) => format!("kv rollback {path}#{name}"),
            Verb::Read(name) => format!("kv get -field={name} {path}#{name}"),
        };

        let mut command = Command::new(binary());
        command.args(line.split(' ')).env_clear().env("HOME", self.home.path()).current_dir(self.home.path());
        command.env("KEYWARD_ADDR", &self.address).env("KEYWARD_TOKEN", self.client.token());
        let output = command.stdin(Stdio::null()).output().unwrap();
        if output.status.success() { Ok(()) } else { Err(String::from_utf8_lossy(&output.stderr).into_owned()) }
    }

    /// Reviews and saves one row, as the table of an application does.
    fn by_console(&mut self, path: &str, verb: &Verb) -> Result<(), String> {
        let (name, action, input) = match verb {
            Verb::Set(name, value) | Verb::Add(name, value) => (name, "set", ("value.0", value.clone())),
            Verb::Generate(name) => (name, "set", ("format.0", "generate".to_owned())),
            Verb::Remove(name) => (name, "remove", ("source.0", String::new())),
            Verb::Rename(old, new) => (new, "move", ("source.0", json!({ "key": old }).to_string())),
            Verb::Copy(source, from, to) => {
                (to, "copy", ("source.0", json!({ "uri": source, "key": from }).to_string()))
            }
            Verb::Undo(name) => (name, "undo", ("source.0", String::new())),
            Verb::Read(name) => {
                return self.submit("secret-value", &[("path", path), ("field", &json!(name).to_string())]).map(drop);
            }
        };

        let field = json!(name).to_string();
        let mut form = vec![("path", path), ("existing", "keep"), ("action.0", action), ("format.0", "same")];
        form.push(if matches!(verb, Verb::Add(..)) { ("name.0", *name) } else { ("field.0", &field) });
        form.push((input.0, &input.1));

        let review = self.submit("secret-review", &form)?.text();
        let (_, rest) = review.split_once(r#"name="reviewed" value=""#).ok_or("there is nothing to save")?;
        form.push(("reviewed", rest.split('"').next().unwrap()));
        if let Some((_, rest)) = review.split_once(r#"name="accept" value=""#) {
            form.push(("accept", rest.split('"').next().unwrap()));
        }
        self.submit("secret-save", &form).map(drop)
    }

    /// Posts a form of the console.
    pub(super) fn submit(&mut self, page: &str, form: &[(&str, &str)]) -> Result<Response, String> {
        // No value of these forms needs an escape.
        let pairs: Vec<_> = form.iter().map(|(name, value)| format!("{name}={value}")).collect();
        let headers =
            [("Cookie", &*self.cookie), ("X-Keyward-CSRF", &*self.csrf_token), ("Sec-Fetch-Site", "same-origin")];
        succeeded(self.client.send("POST", &format!("/ui/{page}"), &headers, Some(pairs.join("&").as_bytes())).unwrap())
    }
}

fn succeeded(response: Response) -> Result<Response, String> {
    if response.status < 300 { Ok(response) } else { Err(response.text()) }
}
