//! Templates with dynamic credentials, rendered by Keyward's agent and by HashiCorp's.

use keyward_tests::database::{Database, Product, ROLE};
use keyward_tests::prerequisite;

use super::*;

const TEMPLATE: &str = r#"template {
  destination = "account"
  contents    = "{{ with secret \"database/creds/app\" }}{{ .Data.username }} {{ .Data.password }}{{ end }}"
}"#;

#[test]
fn the_rendered_account_works_until_it_is_replaced() {
    let Some(database) = Database::start(Product::Postgres) else { return };
    let Some(vault) = prerequisite::program("vault") else { return };
    let server = Server::dev();
    let mut root = server.client();
    root.put("sys/mounts/database", &json!({"type": "database"})).expect(204);
    assert!(root.put("database/config/main", &database.config()).status < 300);
    let role = json!({"db_name": "main", "member_of": ROLE, "default_ttl": 4, "max_ttl": 10});
    root.put("database/roles/app", &role).expect(204);

    let config = format!("{BY_TOKEN}\n{TEMPLATE}");
    let ours = Process::with(&[("token", root.token())]).agent(&server.address, &config);
    let mut theirs = Process::with(&[("token", root.token())]);
    theirs.write("agent.hcl", &format!("vault {{ address = \"{}\" }}\n{config}\n", server.address));
    theirs.start(&vault, &["agent", "-config=agent.hcl"]);
    ours.wait("account", " ");
    let first = ours.read("account");
    let (_, lasted) = suite::wait_for("a second account", WAIT_MAX, || {
        let account = ours.read("account");
        let (user, password) = account.split_once(' ').unwrap();
        assert!(database.login(user, password).is_ok(), "{user} is locked out: {}", ours.read("log"));
        (account != first).then_some(())
    });
    assert!(lasted > Duration::from_secs(4), "the lease was not renewed");

    theirs.wait("account", " ");
    let first = theirs.read("account");
    wait_until("HashiCorp's agent has a second account", || theirs.read("account") != first);
}
