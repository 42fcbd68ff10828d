//! The hosts that a tenant's administrator can make the node call. All are listeners of the test.

use std::io::ErrorKind;
use std::net::{SocketAddr, TcpListener};

use super::*;
use crate::tests::notifications::Receiver;

/// Lets every feature of `default` call loopback.
pub(super) fn allow_loopback(config: &mut Config) {
    config.notifications.destinations = vec!["127.0.0.1".into()];
    config.rotation.hook_destinations = vec!["127.0.0.1".into()];
    config.egress.private_networks = vec!["127.0.0.1".into()];
}

fn listener() -> (TcpListener, SocketAddr) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    listener.set_nonblocking(true).unwrap();
    let address = listener.local_addr().unwrap();
    (listener, address)
}

/// Enters the address in every feature, and checks that each refuses it without a connection.
async fn assert_unreachable(shop: TestTenant<'_>, listener: &TcpListener) {
    let address = listener.local_addr().unwrap();
    let (url, database) = (format!("http://{address}"), format!("postgresql://u:p@{address}/app?sslmode=disable"));
    for (path, kind) in
        [("auth/jwt", "jwt"), ("auth/oidc", "oidc"), ("auth/kubernetes", "kubernetes"), ("mounts/db", "database")]
    {
        shop.post("root", &format!("sys/{path}"), json!({ "type": kind })).await;
    }
    for table in ["auth", "mounts"] {
        shop.post("root", &format!("sys/{table}/aws"), json!({ "type": "aws" })).await;
    }
    for (path, body) in [
        ("auth/aws/config/client", json!({ "sts_endpoint": url, "iam_endpoint": url })),
        ("aws/config/root", json!({ "sts_endpoint": url, "iam_endpoint": url })),
        ("sys/notifications/channels/own", json!({ "url": url, "events": "approval" })),
        ("sys/hooks/own", json!({ "url": url, "secrets": ["secret/db"] })),
        ("auth/jwt/config", json!({ "jwks_url": url })),
        ("auth/oidc/config", json!({ "oidc_discovery_url": url })),
        ("auth/kubernetes/config", json!({ "kubernetes_host": url })),
        ("db/config/own", json!({ "plugin_name": "postgresql-database-plugin", "connection_url": database })),
    ] {
        let (status, response) = shop.try_post("root", path, body).await;
        assert!(status >= 400 && response.to_string().contains("tenants.destinations"), "{path}: {status} {response}");
    }
    assert_eq!(egress_verdict(shop, address).await["code"], "EGRESS_ADDRESS_BLOCKED");
    assert_eq!(listener.accept().unwrap_err().kind(), ErrorKind::WouldBlock);
}

async fn egress_verdict(shop: TestTenant<'_>, address: SocketAddr) -> Value {
    let rule = json!({ "host": "127.0.0.1", "host_ip": true, "port": address.port(),
        "network": "private", "cidrs": ["127.0.0.1"], "placements": ["body"] });
    shop.post("root", "sys/egress/secret/db", json!({ "rules": [rule] })).await;
    shop.post("root", "sys/egress-test/secret/db", json!({ "url": format!("https://{address}/") })).await["data"].take()
}

#[test]
fn an_internal_address_that_only_default_may_call_is_refused() {
    with_configured_tenants(allow_loopback, async |shop, _| {
        let (listener, address) = listener();
        assert_unreachable(shop, &listener).await;
        let default = TestTenant { name: "default", ..shop };
        default
            .post("root", "sys/hooks/own", json!({ "url": format!("http://{address}"), "secrets": ["secret/db"] }))
            .await;
        assert_eq!(egress_verdict(default, address).await["allowed"], true);
    });
}

#[test]
fn a_listed_address_is_called_unless_the_node_listens_there() {
    let ((of_node, node_address), (_other, other_address)) = (listener(), listener());
    let set = |config: &mut Config| {
        allow_loopback(config);
        config.tenants.destinations = vec!["127.0.0.1".into()];
        config.listen.address = node_address;
    };
    with_configured_tenants(set, async |shop, bank| {
        assert_unreachable(shop, &of_node).await;
        assert_eq!(egress_verdict(shop, other_address).await["allowed"], true);
        // The tenant `default` would need the pod's `ca.crt` here.
        shop.post("root", "auth/kubernetes/config", json!({ "kubernetes_host": format!("https://{other_address}") }))
            .await;

        let (own, _) = Receiver::add(&shop.worker(), "all", "approval").await;
        let (foreign, _) = Receiver::add(&bank.worker(), "all", "approval").await;
        let job = shop.post("root", "auth/token/create", json!({ "policies": ["job"] })).await;
        shop.post(&text(&job["auth"]["client_token"]), "sys/access-requests", json!({ "uri": URI })).await;
        shop.unload_after(IDLE_S).await;
        let mut events = Vec::new();
        shop.run_jobs_until("the notification is delivered", async || {
            events.extend(own.take_events());
            !events.is_empty()
        })
        .await;
        assert_eq!((events, foreign.take_events()), (vec!["approval.requested".to_owned()], Vec::new()));
    });
}
