//! The `grant` commands: the requests they send, where handles are stored or printed, and that a use is never sent
//! twice.

use std::fs;
use std::path::Path;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde_json::{Value, json};

use crate::responder::{Responder, Run};

const URI: &str = "keyward+kv2://secret/prod/app/db";
const HANDLE: &str = "kgr1_AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA_aaaaaa";

fn granted(id: &str, uses: Option<u64>) -> Value {
    json!({"grant_id": id, "handle": HANDLE, "uri": URI, "action": "read", "purpose": "demo", "aud": "keyward.secrets", "cnf": null,
        "issued_at": "2026-12-22T14:05:31.250Z", "expires_at": "2026-12-22T14:10:31.250Z", "ttl_seconds": 300, "max_uses": uses,
        "uses_remaining": uses, "revalidate": "on_change", "renewable": false, "decision_id": "ev_1", "policy_version": "pv_1",
        "obligations": []})
}

fn value(left: Option<u64>) -> Value {
    json!({"uri": URI, "secretId": "s", "version": 1, "status": "CURRENT", "created": "2026-12-22T14:00:00.000Z",
        "data": {"password": "s3cr3t"}, "decision_id": "ev_2",
        "grant": {"grant_id": "gr_1", "uses_remaining": left, "max_uses": left.map(|_| 2), "expires_at": "2026-12-22T14:10:31.250Z"}})
}

fn problem(status: u16, code: &str) -> Value {
    json!({"type": format!("urn:keyward:error:{code}"), "title": "The title", "status": status, "code": code, "request_id": "r",
        "retryable": false, "decision_id": "ev_3"})
}

fn at(server: &Responder, home: &Path, arguments: &[&str], stdin: &str) -> Run {
    server.run_at(home, arguments, stdin, &[("KEYWARD_TOKEN", "test-token")])
}

#[test]
fn grant_is_created_used_and_exhausted() {
    let home = tempfile::tempdir().unwrap();
    let home = home.path();
    let server = Responder::start().on("POST /v1/grants", 201, granted("gr_1", Some(2)));
    let run = at(&server, home, &["grant", "create", "secret/prod/app/db", "-purpose=demo", "-uses=2"], "").expect(0);
    assert_eq!(
        run.out,
        "grant      gr_1\nsecret     secret/prod/app/db\npurpose    demo\nuses       2\nends       2026-12-22T14:10:31Z, in 5m\n"
    );
    assert_eq!(run.err, "use it: `keyward grant read secret/prod/app/db`\n");
    assert_eq!(server.body("POST /v1/grants"), json!({"uri": URI, "action": "read", "purpose": "demo", "max_uses": 2}));

    let read = ["grant", "read", "secret/prod/app/db", "-field=password"];
    let server = server.on("POST /v1/secrets/read", 200, value(Some(1)));
    let run = at(&server, home, &read, "").expect(0);
    assert_eq!((run.out.as_str(), run.err.as_str()), ("s3cr3t", "1 of 2 uses is left, for 4m\n"));
    assert_eq!(server.header("keyward-grant"), Some(HANDLE.into()));
    assert_eq!(server.body("POST /v1/secrets/read"), json!({"uri": URI}));
    let server = server.on("POST /v1/secrets/read", 200, value(Some(0)));
    assert_eq!(at(&server, home, &read, "").expect(0).err, "that was the last of 2 uses\n");

    let server = server.on("POST /v1/secrets/read", 403, problem(403, "GRANT_EXHAUSTED"));
    let run = at(&server, home, &read, "").expect(2);
    assert_eq!(
        run.err,
        "error: the grant for `secret/prod/app/db` is used up (2 of 2); nothing was read\n  \
         a new one: `keyward grant create secret/prod/app/db -purpose=demo -uses=2`\n"
    );
    let keys = server.headers_of("POST /v1/secrets/read", "idempotency-key");
    assert!(keys.len() == 3 && keys[0] != keys[1] && keys[1] != keys[2] && keys[0].is_some(), "{keys:?}");
}

#[test]
fn use_is_not_retried_when_the_response_is_lost() {
    let home = tempfile::tempdir().unwrap();
    let home = home.path();
    let unknown = |mut problem: Value| {
        problem["detail"] = "it is not known whether this was done: read before you try again".into();
        problem
    };
    let server = Responder::start().on("POST /v1/grants", 201, granted("gr_1", Some(2)));
    at(&server, home, &["grant", "create", "secret/prod/app/db"], "").expect(0);
    let read = ["grant", "read", "secret/prod/app/db"];
    let grants_file = home.join(".keyward-grants/grants.json");
    let move_to = |address: &str| {
        let mut content: Value = serde_json::from_str(&fs::read_to_string(&grants_file).unwrap()).unwrap();
        content["grants"][0]["address"] = format!("{address}/").into();
        fs::write(&grants_file, content.to_string()).unwrap();
    };
    let assert_lost = |run: Run| {
        assert!(
            run.err.contains("may have consumed a use of the grant for `secret/prod/app/db`; nothing was read"),
            "{}",
            run.err
        );
        assert!(run.out.is_empty() && run.err.contains("keyward grant show gr_1"), "{}{}", run.out, run.err);
    };
    for (status, response) in
        [(503, unknown(problem(503, "UNAVAILABLE"))), (409, problem(409, "USE_ALREADY_CONSUMED")), (200, json!("x"))]
    {
        let server = Responder::start().on("POST /v1/secrets/read", status, response);
        move_to(&server.address());
        assert_lost(at(&server, home, &read, "").expect(2));
        assert_eq!(server.count("POST"), 1, "{status}");
    }

    // A server that reads the request and closes the connection without responding.
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let address = format!("http://{}", listener.local_addr().unwrap());
    move_to(&address);
    let silent = std::thread::spawn(move || {
        let (mut stream, _) = listener.accept().unwrap();
        let bytes_read = std::io::Read::read(&mut stream, &mut [0; 4096]).unwrap();
        drop(stream);
        listener.set_nonblocking(true).unwrap();
        (bytes_read, listener)
    });
    assert_lost(Run::of(home, &read, "", &[("KEYWARD_ADDR", &address), ("KEYWARD_TOKEN", "t")]).expect(2));
    let (bytes_read, listener) = silent.join().unwrap();
    assert!(bytes_read > 0 && listener.accept().is_err(), "the request was retried");
}

#[test]
fn read_without_a_grant_does_not_fall_back_to_a_plain_read() {
    let home = tempfile::tempdir().unwrap();
    let home = home.path();
    let server = Responder::start().on("POST /v1/grants", 201, granted("gr_1", None));
    let run = at(&server, home, &["grant", "read", "secret/prod/app/db"], "").expect(2);
    assert!(run.err.contains("there is no grant for `secret/prod/app/db`; nothing was read"), "{}", run.err);
    assert_eq!(server.count(""), 0);
    assert!(!home.join(".keyward-grants").exists());

    at(&server, home, &["grant", "create", "secret/prod/app/db", "-uses=unlimited"], "").expect(0);
    assert_eq!(server.body("POST /v1/grants")["max_uses"], Value::Null);
    for (arguments, needle) in [
        (&["-purpose=other"][..], "keyward grant read secret/prod/app/db -purpose=demo"),
        (&["-key=password"], "keyward grant read secret/prod/app/db -purpose=demo"),
        (&["-wrap-ttl=60s"], "keyward kv get -wrap-ttl=5m secret/prod/app/db"),
    ] {
        let run = at(&server, home, &[&["grant", "read", "secret/prod/app/db"], arguments].concat(), "");
        assert!(run.code > 0 && run.err.contains(needle), "{}", run.err);
    }
    assert_eq!(server.count("POST /v1/secrets/read"), 0);
}

#[test]
fn handle_is_printed_only_on_request() {
    let home = tempfile::tempdir().unwrap();
    let home = home.path();
    let server = Responder::start().on("POST /v1/grants", 201, granted("gr_1", Some(2))).on(
        "POST /v1/secrets/read",
        200,
        value(Some(1)),
    );
    let create = |home: &Path, more: &[&str]| {
        at(&server, home, &[&["grant", "create", "secret/prod/app/db"], more].concat(), "")
    };
    assert!(!create(home, &[]).expect(0).out.contains("kgr1_"));
    assert!(create(home, &["-show-handle"]).expect(0).out.contains(&format!("handle     {HANDLE}\n")));
    assert_eq!(create(home, &["-field=handle"]).expect(0).out, HANDLE);
    assert!(create(home, &["-format=json"]).expect(0).out.contains(HANDLE));
    assert_eq!(create(home, &["-field=grant"]).expect(0).out, "gr_1");

    // A service may have no home directory; the handle alone is enough.
    let nowhere = Path::new("/dev/null");
    let variables = [("KEYWARD_TOKEN", "t"), ("HOME", "/dev/null")];
    let line = ["grant", "create", "secret/prod/app/db"];
    let run = server.run_at(home, &line, "", &variables).expect(1);
    assert!(run.err.contains("cannot store the grant"), "{}", run.err);
    assert!(!nowhere.is_dir());
    let run = server.run_at(home, &[&line[..], &["-field=handle"]].concat(), "", &variables).expect(0);
    assert_eq!(run.out, HANDLE);
    let read = ["grant", "read", "secret/prod/app/db", "-grant=-", "-field=password"];
    let run = server.run_at(home, &read, &format!("{HANDLE}\n"), &variables).expect(0);
    assert_eq!(run.out, "s3cr3t");
    let shown = at(&server, home, &["grant", "read", "secret/prod/app/db", "-output-curl-string"], "").expect(0).out;
    assert!(shown.contains("\"Keyward-Grant: $GRANT\"") && !shown.contains("kgr1_"), "{shown}");
}

#[test]
fn batch_grants_all_secrets_or_none() {
    let home = tempfile::tempdir().unwrap();
    let home = home.path();
    let mut second = granted("gr_2", Some(1));
    second["uri"] = "keyward+kv2://secret/mail".into();
    let response = json!({"batch_id": "b", "grants": [granted("gr_1", Some(1)), second], "denied": []});
    let server = Responder::start().on("POST /v1/grants/batch", 201, response);
    let create = ["grant", "create", "secret/prod/app/db", "secret/mail", "-purpose=deploy"];
    let run = at(&server, home, &create, "").expect(0);
    assert!(run.out.contains("gr_2     secret/mail           1       2026-12-22T14:10:31Z\n"), "{}", run.out);
    assert_eq!(server.body("POST /v1/grants/batch")["items"][1]["required"], true);
    let mut denied = problem(403, "ACCESS_DENIED");
    denied["errors"] = json!([{"index": 1, "code": "ACCESS_DENIED", "status": 403}]);
    let server = server.on("POST /v1/grants/batch", 403, denied);
    let run = at(&server, home, &create, "").expect(2);
    assert!(run.err.starts_with("error: the token may not read `secret/mail`; no grant was made\n"), "{}", run.err);
    assert!(run.err.contains("keyward authz explain ev_3"), "{}", run.err);
}

#[test]
fn grants_are_listed_shown_and_revoked() {
    let home = tempfile::tempdir().unwrap();
    let home = home.path();
    let grant = json!({"grant_id": "gr_1", "uri": URI, "action": "read", "purpose": null, "state": "active",
        "issued_at": "2026-12-22T14:05:31.250Z", "expires_at": "2026-12-22T14:10:31.250Z", "max_uses": 2, "uses": 1,
        "uses_remaining": 1, "cnf": null, "subject": "token:x"});
    let server = Responder::start()
        .on("GET /v1/grants?limit=1000", 200, json!({"grants": [grant], "next": "gr_1"}))
        .on("GET /v1/grants?after=gr_1&limit=1000", 200, json!({"grants": [], "next": null}))
        .on(
            "GET /v1/grants?limit=1000&prefix=keyward%2Bkv2%3A%2F%2Fsecret%2Fprod%2Fapp%2Fdb",
            200,
            json!({"grants": [grant]}),
        )
        .on("GET /v1/grants/gr_1", 200, grant)
        .on("DELETE /v1/grants/gr_1", 204, Value::Null)
        .on("POST /v1/grants/revoke", 200, json!({"revoked": 3}));
    let list = at(&server, home, &["grant", "list"], "").expect(0).out;
    assert!(
        list.contains("gr_1     secret/prod/app/db    -          1 of 2    2026-12-22T14:10:31Z    active\n"),
        "{list}"
    );
    assert!(at(&server, home, &["grant", "show", "gr_1"], "").expect(0).out.contains("left       1\n"));
    for arguments in [&["gr_1"][..], &["secret/prod/app/db"]] {
        let run = at(&server, home, &[&["grant", "revoke"], arguments].concat(), "").expect(0);
        assert_eq!(run.out, "revoked 1 grant\n", "{arguments:?}");
    }
    assert_eq!(at(&server, home, &["grant", "revoke", "-all"], "").expect(0).out, "revoked 3 grants\n");
    assert_eq!(server.body("POST /v1/grants/revoke"), json!({"selector": {"subject": "self"}}));
    let run = at(&server, home, &["grant", "revoke", "-below=secret/prod/", "-subject=entity:web"], "").expect(0);
    assert_eq!(run.out, "revoked 3 grants\n");
    let selector = json!({"subject": "entity:web", "resource_prefix": "keyward+kv2://secret/prod/"});
    assert_eq!(server.body("POST /v1/grants/revoke")["selector"], selector);
    at(&server, home, &["grant", "revoke"], "").expect(1);
}

#[test]
fn bound_grant_is_used_with_a_dpop_proof() {
    let home = tempfile::tempdir().unwrap();
    let home = home.path();
    let mut bound = granted("gr_1", Some(2));
    bound["cnf"] = json!({"jkt": "thumb"});
    let server = Responder::start().on("POST /v1/grants", 201, bound);
    let create = ["grant", "create", "secret/prod/app/db", "-bind"];
    assert!(at(&server, home, &create, "").expect(0).out.contains("bound to    the key thumb\n"));
    assert_eq!(
        (server.header("authorization"), server.header("x-vault-token")),
        (Some("DPoP test-token".into()), None)
    );

    let parts = |proof: &str| {
        let part = |at: usize| {
            let text = proof.split('.').nth(at).unwrap();
            serde_json::from_slice::<Value>(&URL_SAFE_NO_PAD.decode(text).unwrap()).unwrap()
        };
        (part(0)["jwk"].clone(), part(1))
    };
    let (key, _) = parts(&server.header("dpop").unwrap());
    let server =
        server.with_header("dpop-nonce", "n1").on("POST /v1/secrets/read", 401, problem(401, "USE_DPOP_NONCE"));
    at(&server, home, &["grant", "read", "secret/prod/app/db"], "").expect(2);
    let proofs = server.headers_of("POST /v1/secrets/read", "dpop");
    let [first, second] = proofs.as_slice() else { panic!("expected exactly one retry with the nonce: {proofs:?}") };
    let (first, second) = (parts(first.as_ref().unwrap()), parts(second.as_ref().unwrap()));
    assert_eq!((&first.0, &second.0), (&key, &key));
    assert_eq!((&first.1["nonce"], &second.1["nonce"]), (&Value::Null, &json!("n1")));
    assert_eq!(second.1["htu"], format!("{}/v1/secrets/read", server.address()));
    assert_ne!(first.1["jti"], second.1["jti"]);
    let keys = server.headers_of("POST /v1/secrets/read", "idempotency-key");
    assert_eq!(keys[0], keys[1], "it is the same use");
}
