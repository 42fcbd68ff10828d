//! Session tests with a mock store and a manual clock.

use std::sync::Mutex;

use keyward_model::{ManualClock, Secret, Timestamp};

use super::*;
use crate::testing::{Action, Server};

const DEAD: &str = r#"{"errors":["2 errors occurred:\n\t* permission denied\n\t* invalid token\n\n"]}"#;

fn approle() -> Login {
    Login::AppRole { mount: "approle".into(), role_id: "r".into(), secret_id: Secret::new("s\"".to_owned()) }
}

fn store_at(address: String, login: Login) -> (Vault, Arc<ManualClock>) {
    let clock = Arc::new(ManualClock::new(Timestamp::default()));
    let settings = Settings {
        address,
        mount: "team/kv".into(),
        namespace: Some("one".into()),
        engine: Some(Engine::V1),
        ..Settings::default()
    };
    (Vault::new(&settings, login, Arc::<ManualClock>::clone(&clock)).unwrap(), clock)
}

/// Returns the paths of the requests received so far.
fn requested_paths(server: &Server) -> Vec<String> {
    let path = |request: &String| request.split(' ').nth(1).unwrap().trim_start_matches("/v1/").to_owned();
    server.seen().iter().map(path).collect()
}

fn session(token: &str, seconds: i64, renewable: bool) -> Action {
    let auth = serde_json::json!({ "client_token": token, "lease_duration": seconds, "renewable": renewable });
    Action::Respond(200, serde_json::json!({ "data": null, "auth": auth }).to_string())
}

fn value() -> Action {
    Action::Respond(200, r#"{"data":{"a":"b"}}"#.to_owned())
}

async fn read(store: &Vault) -> Result<(), Fault> {
    store.read("x", RequestedVersion::Current).await.map(drop)
}

/// Waits until the requested paths equal `wanted`, in any order.
async fn wait_for_paths(server: &Server, wanted: &[&str]) {
    let sorted = |mut paths: Vec<String>| {
        paths.sort();
        paths
    };
    let wanted = sorted(wanted.iter().map(|path| (*path).to_owned()).collect());
    let waited = async {
        while sorted(requested_paths(server)) != wanted {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    };
    assert!(tokio::time::timeout(Duration::from_secs(10), waited).await.is_ok(), "{:?}", requested_paths(server));
}

#[tokio::test]
async fn renews_sessions_without_blocking_requests() {
    let server = Server::start(|request, nth| match request {
        login if login.contains("/login") => session(&format!("t{nth}"), 60, true),
        // The second renewal returns a TTL of one second.
        renewal if renewal.contains("/renew-self") => session("t0", if nth == 2 { 60 } else { 1 }, true),
        _ => value(),
    })
    .await;
    let (store, clock) = store_at(server.address(), approle());
    read(&store).await.unwrap();
    let mut wanted = vec!["auth/approle/login", "team/kv/x"];
    let login = server.seen()[0].clone();
    assert!(login.contains("x-vault-namespace: one\r\n") && !login.contains("x-vault-token"), "{login}");
    assert!(login.ends_with(r#"{"role_id":"r","secret_id":"s\""}"#), "{login}");
    assert!(server.seen()[1].contains("x-vault-token: t0\r\n"));

    clock.advance(39);
    store.maintain_session().await.unwrap();
    assert_eq!(requested_paths(&server), wanted, "too early to renew");
    clock.advance(2);
    store.maintain_session().await.unwrap();
    store.maintain_session().await.unwrap();
    wanted.push("auth/token/renew-self");
    assert_eq!(requested_paths(&server), wanted, "once");
    clock.advance(41);
    store.maintain_session().await.unwrap();
    wanted.extend(["auth/token/renew-self", "auth/approle/login"]);
    assert_eq!(requested_paths(&server), wanted);

    clock.advance(41);
    read(&store).await.unwrap();
    wanted.extend(["team/kv/x", "auth/token/renew-self", "auth/approle/login"]);
    wait_for_paths(&server, &wanted).await;
}

#[tokio::test]
async fn logs_in_again_after_session_expires() {
    let server = Server::start(|request, _| match request {
        login if login.contains("/login") => session("t", 60, true),
        _ => value(),
    })
    .await;
    let (store, clock) = store_at(server.address(), approle());
    read(&store).await.unwrap();
    clock.advance(61);
    read(&store).await.unwrap();
    assert_eq!(requested_paths(&server), ["auth/approle/login", "team/kv/x", "auth/approle/login", "team/kv/x"]);
}

#[tokio::test]
async fn rejected_credentials_are_not_retried_per_request() {
    let refused = r#"{"errors":["invalid role or secret ID"]}"#;
    let server = Server::start(|_, _| Action::Respond(400, refused.to_owned())).await;
    let (store, clock) = store_at(server.address(), approle());
    for _ in 0..3 {
        assert!(matches!(read(&store).await, Err(Fault::Forbidden(_))));
    }
    assert_eq!(requested_paths(&server), ["auth/approle/login"]);
    clock.advance(61);
    assert!(matches!(read(&store).await, Err(Fault::Forbidden(_))));
    assert_eq!(requested_paths(&server).len(), 2);
}

#[tokio::test]
async fn stops_logging_in_when_new_tokens_are_rejected() {
    let server = Server::start(|request, _| match request {
        login if login.contains("/login") => session("t", 0, false),
        _ => Action::Respond(403, DEAD.to_owned()),
    })
    .await;
    let (store, _) = store_at(server.address(), approle());
    for _ in 0..3 {
        assert!(matches!(read(&store).await, Err(Fault::Forbidden(_))));
    }
    assert_eq!(requested_paths(&server), ["auth/approle/login", "team/kv/x", "auth/approle/login", "team/kv/x"]);
}

#[tokio::test]
async fn reports_expired_configured_token() {
    let server = Server::start(|_, _| Action::Respond(403, DEAD.to_owned())).await;
    let (store, _) = store_at(server.address(), Login::Token(Secret::new("t".to_owned())));
    for _ in 0..2 {
        assert_eq!(read(&store).await, Err(Fault::Forbidden("the token has expired or is unknown to the store")));
    }
    assert_eq!(requested_paths(&server), ["auth/token/lookup-self"]);
}

#[tokio::test]
async fn sends_requests_to_active_node() {
    let active = Arc::new(Mutex::new(2));
    let node = |number: i32| {
        let active = Arc::clone(&active);
        Server::start(move |request, _| match request {
            health if health.contains("/health") => {
                let status = if *active.lock().unwrap() == number { 200 } else { 429 };
                Action::Respond(status, "{}".to_owned())
            }
            login if login.contains("/login") => session("t", 0, false),
            _ => value(),
        })
    };
    let (one, two) = (node(1).await, node(2).await);
    let (store, clock) = store_at(format!("{},{}", one.address(), two.address()), approle());
    read(&store).await.unwrap();
    assert_eq!(requested_paths(&one), ["sys/health"]);
    assert!(!one.seen()[0].contains("x-vault-"), "the health check has no namespace and no token");
    assert_eq!(requested_paths(&two), ["sys/health", "auth/approle/login", "team/kv/x"]);
    *active.lock().unwrap() = 1;
    clock.advance(1);
    read(&store).await.unwrap();
    assert_eq!(requested_paths(&one), ["sys/health", "sys/health", "team/kv/x"]);
}

/// Retrying a change that was applied would apply it twice.
#[tokio::test]
async fn reports_unconfirmed_change() {
    let server = Server::start(|path, _| match path {
        path if path.contains("login") => session("a", 3600, true),
        _ => Action::SendAndClose(String::new()),
    })
    .await;
    let (store, _) = store_at(format!("http://127.0.0.1:{}", server.port), approle());
    let data = SecretBytes::new(b"{}".to_vec());
    let change = store.change("x", Change::Write { data: &data, cas: None }).await;
    assert!(matches!(change, Err(Fault::Unconfirmed(_))), "{change:?}");
    for _ in 0..5 {
        assert!(matches!(read(&store).await, Err(Fault::Unavailable(_))));
    }
    // The circuit breaker is open now, so nothing is sent.
    let (sent, change) = (server.seen().len(), store.change("x", Change::Remove).await);
    assert!(matches!(change, Err(Fault::Unavailable(_))), "{change:?}");
    assert_eq!(server.seen().len(), sent);
}
