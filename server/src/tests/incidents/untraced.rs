//! Access that no record ties to the principal.

use serde_json::json;

use super::copies::{end_link, share};
use super::{add_authority, pairs, with_alice};
use crate::testing::{execute_request, request_with};

#[test]
fn an_unopened_link_of_another_is_ended_or_confirmed() {
    with_alice(async |root, _, clock| {
        let sent = share(&root, "for-alice").await;
        let other = share(&root, "for-bob").await;
        let path = root.open(json!({ "principal": "alice" })).await;
        end_link(&root, &path, &sent).await;
        root.fails("sys/wrapping/unwrap", sent, "not valid").await;
        assert_eq!(root.status(&path).await["verdict"], "exposed");
        root.confirm_all(&path).await;
        clock.advance(1);
        share(&root, "after-the-block").await;
        assert_eq!(root.status(&path).await["verdict"], "clean");
        root.post("sys/wrapping/unwrap", other).await;
    });
}

#[test]
fn a_link_of_another_is_not_presented_as_the_principals() {
    with_alice(async |root, _, _| {
        share(&root, "for-a-machine").await;
        let path = root.open(json!({ "principal": "alice" })).await;
        let incident = root.status(&path).await;

        let link = incident["items"].as_array().unwrap().iter().find(|it| it["kind"] == "untraced link").unwrap();
        assert!(link["detail"].as_str().unwrap().starts_with("nothing shows that the principal made"), "{link}");
        let end = &incident["next"][0];
        assert!(end["text"].as_str().unwrap().starts_with("if the principal may have got it"), "{end}");
    });
}

#[test]
fn a_link_that_is_opened_meanwhile_still_needs_a_confirmation() {
    with_alice(async |root, _, _| {
        let link = share(&root, "for-alice").await;
        let path = root.open(json!({ "principal": "alice" })).await;
        root.post("sys/wrapping/unwrap", link).await;
        let body = root.status(&path).await["next"][0]["body"].take();
        root.fails(&format!("{path}/end"), body, "may have been opened").await;
        assert_eq!(root.status(&path).await["verdict"], "exposed");
    });
}

#[test]
fn a_link_that_is_opened_before_its_revocation_is_not_ended() {
    with_alice(async |root, _, _| {
        let mut links = Vec::new();
        for _ in 0..8 {
            links.push(share(&root, "for-alice").await);
        }
        let path = root.open(json!({ "principal": "alice" })).await;
        let items = root.status(&path).await["items"].take();
        let listed = items.as_array().unwrap().iter().filter(|it| it["kind"] == "untraced link");
        let ids: Vec<_> = listed.map(|it| &it["id"]).collect();
        let open_all = async {
            // The check of `end` runs during this write.
            root.write("other", "unrelated").await;
            let mut unopened = 0;
            for link in links {
                unopened += usize::from(root.send("sys/wrapping/unwrap", link).await.0 != 200);
            }
            unopened
        };
        let end = format!("{path}/end");
        let (_, unopened) = tokio::join!(root.send(&end, json!({ "items": ids })), open_all);
        let items = root.status(&path).await["items"].take();
        let listed = items.as_array().unwrap().iter().filter(|it| it["kind"] == "untraced link");
        assert_eq!(listed.filter(|it| it["state"] == "ended").count(), unopened, "{items}");
    });
}

#[test]
fn logins_outlast_an_unstored_certificate() {
    with_alice(async |root, alice, clock| {
        Box::pin(add_authority(&root, true)).await;
        root.post("sys/auth/cert", json!({ "type": "cert" })).await;
        alice.post("pki/issue/web", json!({ "common_name": "a.test" })).await;
        clock.advance(3600);
        let path = root.open(json!({ "principal": "alice" })).await;
        let incident = root.status(&path).await;
        assert!(pairs(&incident["items"], "kind", "name").contains("untraced login auth/cert/"), "{incident}");
        root.fails(&format!("{path}/end"), incident["next"][0]["body"].clone(), "no item").await;
        root.confirm_all(&path).await;
        assert_eq!(root.status(&path).await["verdict"], "clean");
        assert_eq!(root.status(&root.open(json!({ "principal": "web" })).await).await["verdict"], "clean");
    });
}

#[test]
fn a_wrapped_login_is_an_untraced_link() {
    with_alice(async |root, _, _| {
        let body = json!({ "password": "correct-horse-battery" });
        root.post("auth/userpass/users/carl", body.clone()).await;
        let headers = [("x-vault-wrap-ttl", "1h")];
        let login = request_with(root.worker, &headers, "POST", "auth/userpass/login/carl", &body.to_string());
        let link = Box::pin(execute_request(root.worker, login)).await.1["wrap_info"].take();
        let path = root.open(json!({ "principal": "alice" })).await;
        assert_eq!(root.status(&path).await["verdict"], "exposed");
        end_link(&root, &path, &link).await;
        assert_eq!(root.status(&path).await["verdict"], "clean");
    });
}
