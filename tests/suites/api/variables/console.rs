//! The console shows the server's findings, and accepts only those.

use keyward_tests::client::Client;
use keyward_tests::server::Server;
use serde_json::{Value, json};

use super::clients::Person;
use super::{route, text};

const URL: &str = "db://app:${PASS}@db/wiki";
const REMOVAL: [(&str, &str); 2] = [("field.0", r#""PASS""#), ("action.0", "remove")];

/// Creates a secret in which `URL` refers to `PASS`, and returns its variables.
fn create(root: &mut Client, path: &str) -> Value {
    let values = json!({ "PASS": "wiki-password-1", "URL": URL, "NOTE": "text", "API_TOKEN": "Zx81kQpw7Lm2Vb82" });
    root.post(&route(path, "data"), &json!({ "data": values })).expect(200);
    values
}

/// A person reads, because a read with the development server's token counts as a program's use.
fn stored(person: &mut Person, path: &str) -> Value {
    person.client.get(&route(path, "data")).expect(200).json()["data"]["data"].take()
}

/// The text between `start` and the next quotation mark.
fn quoted<'a>(html: &'a str, start: &str) -> &'a str {
    let (_, rest) = html.split_once(start).unwrap_or_else(|| panic!("{start} is not in {html}"));
    rest.split('"').next().unwrap()
}

#[track_caller]
fn assert_shows(html: &str, kind: &str) {
    assert!(html.contains(&format!(">{kind}</span>")) && !html.contains('`'), "{html}");
}

#[test]
fn a_broken_reference_is_saved_only_after_a_review_has_shown_it() {
    let server = Server::dev();
    let mut root = server.client();
    let mut ann = Person::add(&server, "ann".into());

    let emptied = [("field.1", r#""NOTE""#), ("action.1", "set"), ("format.1", "empty")];
    let edited =
        [("field.1", r#""URL""#), ("action.1", "set"), ("format.1", "text"), ("value.1", "db://${PASS}@other")];
    let whole = json!({ "URL": URL, "NOTE": "text", "API_TOKEN": "Zx81kQpw7Lm2Vb82" }).to_string();
    let forms = [[&REMOVAL[..], &emptied].concat(), [&REMOVAL[..], &edited].concat(), vec![("json", whole.as_str())]];

    for (number, inputs) in forms.iter().enumerate() {
        let path = format!("secret/prod/wiki{number}");
        let before = create(&mut root, &path);
        let mut form = vec![("path", path.as_str())];
        form.extend_from_slice(inputs);
        let review = ann.submit("secret-review", &form).unwrap().text();
        assert_shows(&review, "breaks");

        form.push(("reviewed", quoted(&review, r#"name="reviewed" value=""#)));
        assert_shows(&ann.submit("secret-save", &form).err().unwrap(), "breaks");
        assert_eq!(stored(&mut ann, &path), before);

        form.push(("accept", quoted(&review, r#"name="accept" value=""#)));
        ann.submit("secret-save", &form).unwrap();
        assert_eq!(stored(&mut ann, &path).get("PASS"), None);
    }
}

#[test]
fn a_save_accepts_no_harm_that_its_review_did_not_show() {
    let server = Server::dev();
    let mut root = server.client();
    let mut ann = Person::add(&server, "ann".into());
    let path = "secret/prod/wiki";
    let before = create(&mut root, path);

    let mut form = vec![("path", path)];
    form.extend(REMOVAL);
    let review = ann.submit("secret-review", &form).unwrap().text();
    form.push(("reviewed", quoted(&review, r#"name="reviewed" value=""#)));
    form.push(("accept", quoted(&review, r#"name="accept" value=""#)));
    form.extend([("field.1", r#""API_TOKEN""#), ("action.1", "set"), ("format.1", "empty")]);

    assert_shows(&ann.submit("secret-save", &form).err().unwrap(), "drops");
    assert_eq!(stored(&mut ann, path), before);
}

#[test]
fn harm_in_one_environment_refuses_the_save_of_all() {
    let server = Server::dev();
    let mut root = server.client();
    let mut ann = Person::add(&server, "ann".into());
    let paths = ["secret/dev/wiki", "secret/prod/wiki"];
    let before = paths.map(|path| create(&mut root, path));

    // Each form is one encoded parameter.
    let forms = [("NOTE", paths[0]), ("PASS", paths[1])]
        .map(|(name, path)| format!(r#"path={path}%26field.0="{name}"%26action.0=remove%26reviewed=1:1"#));
    let mut form = vec![("environment", forms[0].as_str()), ("environment", forms[1].as_str())];
    let refusal = ann.submit("secret-save", &form).err().unwrap();
    assert_shows(&refusal, "breaks");
    assert_eq!(paths.map(|path| stored(&mut ann, path)), before);

    form.push(("accept", quoted(&refusal, r#"data-accept=""#)));
    assert_eq!(ann.submit("secret-save", &form).unwrap().json()["written"], json!(paths));
    assert_eq!(stored(&mut ann, paths[0]).get("NOTE"), None);
    assert_eq!(stored(&mut ann, paths[1]).get("PASS"), None);
}

#[test]
fn a_failure_in_one_environment_names_it() {
    let server = Server::dev();
    let mut root = server.client();
    let mut ann = Person::add(&server, "ann".into());
    let paths = ["secret/dev/wiki", "secret/prod/wiki"];
    let before = paths.map(|path| create(&mut root, path));

    let forms = [(paths[0], "remove"), (paths[1], "unknown")]
        .map(|(path, action)| format!(r#"path={path}%26field.0="NOTE"%26action.0={action}%26reviewed=1:1"#));
    let form = [("environment", forms[0].as_str()), ("environment", forms[1].as_str())];
    let refusal = ann.submit("secret-save", &form).err().unwrap();
    assert!(refusal.contains("secret/prod/wiki: "), "{refusal}");
    assert_eq!(paths.map(|path| stored(&mut ann, path)), before);
}

#[test]
fn a_save_that_fails_after_its_first_write_is_an_error_that_names_what_was_written() {
    let server = Server::dev();
    let mut root = server.client();
    let mut ann = Person::add(&server, "ann".into());
    let path = "secret/dev/wiki";
    let mut whole = create(&mut root, path);
    whole["MORE"] = json!("more");

    // Both rest on the first version, so the edit overtakes the whole value.
    let edit = format!(r#"path={path}%26field.0="NOTE"%26action.0=set%26format.0=text%26value.0=new%26reviewed=1:1"#);
    let whole = format!("path={path}%26json={whole}%26reviewed=1:1");
    let form = [("environment", edit.as_str()), ("environment", whole.as_str())];
    let report: Value = serde_json::from_str(&ann.submit("secret-save", &form).err().unwrap()).unwrap();

    assert_eq!(report["written"], json!([path]));
    assert_eq!(report["warnings"], json!([]));
    assert!(text(&report["failure"]["message"]).contains(path), "{report}");
    let values = stored(&mut ann, path);
    assert!(values["NOTE"] == "new" && values.get("MORE").is_none(), "{values}");
}

#[test]
fn the_promotion_of_a_version_with_a_broken_reference_is_refused() {
    let server = Server::dev();
    let mut root = server.client();
    let mut ann = Person::add(&server, "ann".into());
    let path = "secret/prod/wiki";
    let before = create(&mut root, path);

    let mut staged = before.clone();
    staged.as_object_mut().unwrap().remove("PASS");
    let aliases = root.get(&route(path, "aliases")).expect(200).json();
    let versions = format!("secrets/{}/versions", text(&aliases["data"]["secret_id"]));
    root.post(&versions, &json!({ "status": "PENDING", "value": staged })).expect(201);

    let mut form = vec![("path", path), ("alias", "current"), ("version", "2"), ("expected", "1")];
    let refusal = ann.submit("secret-alias", &form).err().unwrap();
    assert_shows(&refusal, "breaks");
    assert_eq!(stored(&mut ann, path), before);

    form.push(("accept", quoted(&refusal, r#"data-accept=""#)));
    ann.submit("secret-alias", &form).unwrap();
    assert_eq!(stored(&mut ann, path), staged);
}
