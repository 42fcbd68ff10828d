//! `POST /v1/execute/stream`, at the level of its frames.

mod echoes;
mod endings;
mod hidden;
mod unchanged;
mod websocket;

use std::sync::Arc;
use std::time::{Duration, Instant};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use http_body_util::{BodyExt as _, Full};
use keyward_api::error::Code;
use keyward_sdk::{DpopSigner, Setting, Trust};
use keyward_tests::client::Client;
use keyward_tests::relay::{self, Exchange, Frame, Outcome, PLACEHOLDER, head, post};
use keyward_tests::server::{ROOT, Server};
use keyward_tests::suite;
use keyward_tests::target::Target;
use serde_json::{Value, json};

const SECRET: &str = "sk-live-Zq9x7Lm2Vt4Rb8Nc";
const MARKER: &str = "[REDACTED:key]";
const WAIT: Duration = Duration::from_secs(20);

/// A server, a target, and a token that may use every secret and read none.
struct Setup {
    server: Server,
    root: Client,
    target: Target,
    token: String,
    /// A secret with a rule for a bearer token.
    uri: String,
}

impl Setup {
    fn new(target: Target) -> Self {
        Self::on(Server::dev(), ROOT, target)
    }

    fn on(server: Server, root: &str, target: Target) -> Self {
        let mut root = server.client().with_token(root);
        let policy = r#"path "execute/secret/*" { capabilities = ["update"] }"#;
        root.put("sys/policies/acl/use", &json!({ "policy": policy })).expect(204);
        let uri = relay::allow(&mut root, ("secret", "app/key"), SECRET, &target, &Value::Null);
        let mut setup = Self { server, root, target, token: String::new(), uri };
        setup.token = setup.new_token("use");
        setup
    }

    fn new_token(&mut self, policy: &str) -> String {
        let created = self.root.post("auth/token/create", &json!({ "policies": [policy] })).expect(200).json();
        created["auth"]["client_token"].as_str().unwrap().to_owned()
    }

    fn allow(&mut self, name: &str, value: &str, more: &Value) -> String {
        relay::allow(&mut self.root, ("secret", &format!("app/{name}")), value, &self.target, more)
    }

    fn head(&self, path: &str) -> Value {
        head(&self.uri, "GET", &self.target.url(path))
    }

    fn open(&self, head: &Value) -> Exchange {
        Exchange::open(&self.server.address, &self.token, head)
    }

    fn get(&self, path: &str) -> Outcome {
        self.open(&self.head(path)).finish()
    }

    fn post(&self, path: &str) -> Exchange {
        self.open(&post(&self.uri, &self.target.url(path)))
    }

    /// Sends a whole body, with its length.
    fn send(&self, mut head: Value, body: &str) -> Outcome {
        (head["method"], head["body_bytes"]) = (json!("POST"), json!(body.len()));
        let mut exchange = self.open(&head);
        exchange.writer.data(body);
        exchange.writer.end();
        exchange.finish()
    }

    /// The newest result in the audit of a development server.
    fn last_result(&mut self) -> Value {
        let records = self.root.get("audit/records?limit=20").expect(200).json();
        let mut records = records["data"]["records"].as_array().unwrap().iter();
        records.find(|record| record.to_string().contains("EGRESS_RESULT")).cloned().unwrap_or_default()
    }

    fn await_no_call(&self) {
        suite::wait_for("the call ends at the target", WAIT, || (self.target.active() == 0).then_some(()));
    }
}

#[test]
fn placeholders_are_replaced_where_the_rule_allows() {
    let mut setup = Setup::new(Target::tls());
    let echo = setup.get("/echo");
    assert_eq!(setup.target.last().header("authorization"), Some(&*format!("Bearer {SECRET}")));
    assert!(echo.text().contains(&format!("Bearer {PLACEHOLDER}")), "{}", echo.text());
    assert_eq!(echo.header("content-length"), Some(&*echo.body.len().to_string()));
    let record = setup.last_result().to_string();
    assert!(record.contains(echo.head["execution_id"].as_str().unwrap()) && !record.contains(SECRET), "{record}");

    let mut basic = setup.head("/echo");
    basic["headers"][0][1] = json!(format!("Basic {}", STANDARD.encode(format!("git:{PLACEHOLDER}"))));
    let (echo, pair) = (setup.open(&basic).finish().text(), STANDARD.encode(format!("git:{SECRET}")));
    assert_eq!(setup.target.last().header("authorization"), Some(&*format!("Basic {pair}")));
    assert!(echo.contains(basic["headers"][0][1].as_str().unwrap()) && !echo.contains(&pair[8..24]), "{echo}");

    // Git's first request has no credential.
    let mut bare = setup.head(&format!("/x?status=401&body={SECRET}"));
    bare["headers"] = json!([]);
    let challenge = setup.open(&bare).finish();
    assert_eq!((&challenge.head["status"], &*challenge.text()), (&json!(401), PLACEHOLDER));

    // A prompt may quote the placeholder.
    let prompt = format!("my key is {PLACEHOLDER}");
    setup.send(setup.head("/x"), &prompt).text();
    assert_eq!(setup.target.last().text(), prompt);
    let in_body = setup.allow("body", SECRET, &json!({"placements": ["body", "query:key"]}));
    let mut request = head(&in_body, "POST", &setup.target.url(&format!("/x?key={PLACEHOLDER}")));
    request["headers"] = json!([]);
    setup.send(request.clone(), &prompt).text();
    let received = setup.target.last();
    assert_eq!((received.text(), received.target), (format!("my key is {SECRET}"), format!("/x?key={SECRET}")));
    request["url"] = json!(setup.target.url("/x"));
    setup.send(request.clone(), &prompt).text();
    assert!(setup.last_result().to_string().contains(r#""placement":"body""#), "{}", setup.last_result());
    let long = prompt + &"x".repeat(1 << 20);
    request["body_bytes"] = Value::Null;
    let mut exchange = setup.open(&request);
    exchange.writer.data(&long);
    exchange.writer.end();
    exchange.finish().text();
    assert!(setup.target.last().body == long.as_bytes());

    let sign = json!({"type": "hmac", "algorithm": "sha256", "header": "x-signature"});
    let signing = setup.allow("hook", "key", &json!({"placements": ["sign:hmac"], "sign": sign}));
    let mut request = head(&signing, "POST", &setup.target.url("/x"));
    request["headers"] = json!([["x-signature", "made with the placeholder"]]);
    setup.send(request, "The quick brown fox jumps over the lazy dog").text();
    let signature = "f7bc83f430538424b13298e6aa6fb143ef4d59a14946175997479dbc2d1a3cd8";
    assert_eq!(setup.target.last().header("x-signature"), Some(signature));

    let fields = setup.get("/redirect?to=https://localhost/next%3Fa%3D1&set=set-cookie:a%3D1&set=alt-svc:clear");
    assert_eq!(fields.header("location"), Some("https://localhost/next?a=1"));
    assert_eq!((fields.header("set-cookie"), fields.header("alt-svc")), (None, None));
    let length = setup.open(&head(&setup.uri, "HEAD", &setup.target.url("/bytes?count=1000000"))).finish();
    assert_eq!((length.header("content-length"), &*length.text()), (Some("1000000"), ""));
    let long = setup.get("/bytes?count=1000000");
    assert_eq!((long.header("content-length"), long.text().len()), (None, 1_000_000));
}

#[test]
fn refused_calls_send_nothing() {
    let (mut setup, other) = (Setup::new(Target::plain()), Target::plain());
    let with = |member: &str, value: Value| {
        let mut head = setup.head("/x");
        head[member] = value;
        head
    };
    let mut cases = vec![
        (with("url", json!(other.url("/x"))), "EGRESS_NOT_ALLOWED"),
        (with("headers", json!([["x-key", PLACEHOLDER]])), "EGRESS_NOT_ALLOWED"),
        (with("headers", json!([["connection", "upgrade"], ["upgrade", "websocket"]])), "INVALID_FIELD"),
        (with("method", json!("TRACE")), "EGRESS_NOT_ALLOWED"),
        (with("slots", json!({})), "INVALID_FIELD"),
        (with("typo", json!(1)), "UNKNOWN_FIELD"),
    ];
    for (name, value, more, code) in [
        ("status", SECRET, json!({"response_mode": "status_only"}), "EGRESS_NOT_ALLOWED"),
        ("listed", SECRET, json!({"json_allow": ["/id"]}), "EGRESS_NOT_ALLOWED"),
        ("short", "short", Value::Null, "EGRESS_NOT_ALLOWED"),
        ("newline", "a value with a line break\n", Value::Null, "SLOT_VALUE_UNSAFE"),
    ] {
        cases.push((head(&setup.allow(name, value, &more), "GET", &setup.target.url("/x")), code));
    }
    for (head, code) in cases {
        let outcome = setup.open(&head).finish();
        assert_eq!((outcome.code(), &outcome.head), (code, &Value::Null), "{head}: {}", outcome.error);
    }

    // The refusal comes before the body, so that a program that waits for `100 Continue` never sends it.
    let (stranger, request) = (setup.new_token("default"), post(&setup.uri, &setup.target.url("/x")));
    for (token, status) in [(&*stranger, 403), ("wrong", 401)] {
        assert_eq!(Exchange::open(&setup.server.address, token, &request).permitted().unwrap_err()["status"], status);
    }
    for (kind, payload, status) in [(b'D', &b"data"[..], 400), (b'H', b"{", 400), (b'H', &[b' '; 300_000], 413)] {
        let mut exchange = Exchange::connect(&setup.server.address, &setup.token);
        exchange.writer.frame(kind, payload).unwrap();
        assert_eq!(exchange.permitted().unwrap_err()["status"], status);
    }
    assert_eq!((setup.target.connections(), other.connections()), (0, 0));

    let ask =
        |token: &str, uri: &str| setup.root.with_token(token).post("execute/destinations", &json!({ "uri": uri }));
    let found = &ask(&setup.token, &setup.uri).expect(200).json()["destinations"][0];
    assert_eq!((&found["host"], &found["port"]), (&json!("127.0.0.1"), &json!(setup.target.port())));
    let absent = "keyward+kv2://secret/app/absent";
    assert_eq!(ask(&setup.token, absent).expect(200).json(), json!({"destinations": []}));
    assert_eq!([&*setup.uri, absent].map(|uri| ask(&stranger, uri).status), [403, 403]);

    // Another secret for the same host imposes nothing on a request that does not use it.
    let mut two = setup.head("/x");
    two["slots"]["other"] =
        json!({"uri": "keyward+kv2://secret/app/status#value", "placeholder": "another-placeholder"});
    assert_eq!(setup.open(&two).finish().text(), r#"{"ok":true}"#);

    // A denial does not show whether a secret has a rule that signs.
    let signing = setup.allow("signing", SECRET, &json!({"placements": ["sign:hmac"]}));
    let [with_rule, without] = [&*signing, absent].map(|uri| {
        two["slots"]["other"]["uri"] = json!(uri);
        Exchange::open(&setup.server.address, &stranger, &two).permitted().unwrap_err()["errors"].take()
    });
    assert!(with_rule.is_array() && with_rule == without, "{with_rule} {without}");
}

#[test]
fn both_directions_stream_at_once() {
    for target in [Target::tls(), Target::plain()] {
        let setup = Setup::new(target);
        let mut request = post(&setup.uri, &setup.target.url("/mirror"));
        request["headers"].as_array_mut().unwrap().extend([json!(["te", "trailers"]), json!(["trailer", "x-sum"])]);
        let mut exchange = setup.open(&request);
        assert_eq!(exchange.status(), 200);
        let mut times: Vec<_> = (0..50)
            .map(|number| {
                let (line, began) = (format!("message {number}.\n"), Instant::now());
                exchange.writer.data(&line);
                exchange.expect_data(&line);
                began.elapsed()
            })
            .collect();
        times.sort();
        eprintln!("relay: a chunk goes there and back in {:?} (median), at least {:?}", times[25], times[0]);
        suite::assert_speed(times[0] < Duration::from_millis(10), times[0]);
        exchange.writer.frame(b'T', br#"[["x-sum","1"]]"#).unwrap();
        exchange.writer.end();
        assert_eq!((exchange.frame(), exchange.frame()), (Frame::Trailers(json!([["x-sum", "1"]])), Frame::End));

        let mut early = setup.post("/early");
        early.writer.data("the first part");
        let early = early.finish();
        assert_eq!((&early.head["status"], &*early.text()), (&json!(413), "too large"));

        let mut accepted = setup.post("/accept");
        accepted.writer.data("the first part");
        assert_eq!(accepted.status(), 202);
        accepted.expect_data("accepted");
        accepted.writer.data(" and the rest");
        accepted.writer.end();
        assert_eq!(accepted.finish().code(), "");
        suite::wait_for("the target has the whole body", WAIT, || setup.target.last().is_complete.then_some(()));
        assert_eq!(setup.target.last().text(), "the first part and the rest");

        let mut overriding = setup.post("/x");
        overriding.writer.frame(b'T', br#"[["x-http-method-override","DELETE"]]"#).unwrap();
        assert_eq!(overriding.finish().code(), "EGRESS_NOT_ALLOWED");

        // More than the limit of buffered calls, each with its own pace.
        let mut streams: Vec<_> = (0..20).map(|_| setup.open(&setup.head("/events?count=2"))).collect();
        for stream in &mut streams {
            assert_eq!(stream.status(), 200);
            stream.expect_data("data: 0\n\n");
        }
        (0..streams.len()).for_each(|_| setup.target.release());
        streams.into_iter().for_each(|stream| assert_eq!(stream.finish().text(), "data: 1\n\n"));
    }
}

#[test]
fn large_bodies_pass_in_flat_memory() {
    let setup = Setup::new(Target::plain());
    let (bytes, piece) = (if suite::long() { 1 << 30 } else { 32 << 20 }, vec![b'x'; 1 << 16]);
    setup.get("/bytes?count=1000000").text();
    let (before, began) = (setup.server.resident_kib(), Instant::now());
    let (mut most, mut unread) = (before, setup.open(&setup.head("/endless")));
    assert_eq!(unread.status(), 200);

    let mut upload = setup.post("/sink");
    for number in 0..bytes / piece.len() {
        upload.writer.data(&piece);
        most = most.max(if number % 64 == 0 { setup.server.resident_kib() } else { 0 });
    }
    upload.writer.end();
    assert_eq!(upload.finish().text(), format!(r#"{{"bytes":{bytes}}}"#));

    let (mut download, mut received) = (setup.open(&setup.head(&format!("/bytes?count={bytes}"))), 0);
    assert_eq!(download.status(), 200);
    let last = loop {
        let frame = download.frame();
        let Frame::Data(data) = frame else { break frame };
        most = most.max(if (received + data.len()) >> 22 > received >> 22 { setup.server.resident_kib() } else { 0 });
        received += data.len();
    };
    assert_eq!((last, received), (Frame::End, bytes));

    // The target mirrors, and nobody reads.
    let accepted = setup.post("/mirror").writer.fill(Duration::from_millis(300));
    assert!(accepted < 128 << 20, "{accepted} bytes were accepted");
    let grown = most.max(setup.server.resident_kib()) - before;
    eprintln!("relay: {} MiB up and down in {:?}; memory grew by {grown} KiB", bytes >> 20, began.elapsed());
    assert!(grown < 16 << 10, "memory grew by {grown} KiB");
}

#[test]
fn the_sdk_sends_a_body_once_although_its_first_proof_lacks_a_nonce() {
    let setup = Setup::new(Target::plain());
    let client = keyward_sdk::Client::new(keyward_sdk::Target {
        address: Setting { value: setup.server.address.clone(), origin: "the test".into() },
        trust: Trust::SkipVerify,
        identity: None,
        token: Some(keyward_model::Secret::new(setup.token.clone())),
        namespace: None,
        wrap_ttl: None,
        timeout: WAIT,
    });
    let relay = client.unwrap().with_dpop(Some(Arc::new(DpopSigner::generate().unwrap()))).relay().unwrap();
    let send = async |path: &str| {
        let head = serde_json::from_value(post(&setup.uri, &setup.target.url(path))).unwrap();
        let response = relay.send(&head, Full::new(bytes::Bytes::from("a body"))).await?;
        response.into_body().collect().await.map(|body| body.to_bytes())
    };
    tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(async {
        assert_eq!(send("/mirror").await.unwrap(), "a body");
        assert_eq!(setup.target.received().len(), 1);
        let error = send("/break").await.unwrap_err();
        assert!(matches!(&error, keyward_sdk::Error::Refused(it) if it.is(Code::EGRESS_PROTOCOL_ERROR)), "{error}");
    });
}
