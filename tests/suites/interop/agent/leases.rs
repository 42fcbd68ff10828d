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
    let role = json!({"db_name": "main", "member_of": ROLE, "default_ttl": 15, "max_ttl": 17});
    root.put("database/roles/app", &role).expect(204);

    let config = format!("{BY_TOKEN}\n{TEMPLATE}");
    let ours = Process::with(&[("token", root.token())]).agent(&server.address, &config);
    let mut theirs = Process::with(&[("token", root.token())]);
    theirs.write("agent.hcl", &format!("vault {{ address = \"{}\" }}\n{config}\n", server.address));
    theirs.start(&vault, &["agent", "-config=agent.hcl"]);
    let [first, their_first] = [&ours, &theirs].map(|agent| {
        agent.wait("account", " ");
        agent.read("account")
    });
    wait_until("a second account", || ours.read("account") != first);
    for account in [&first, &ours.read("account")] {
        let (user, password) = account.split_once(' ').unwrap();
        assert!(database.login(user, password).is_ok(), "{user} is locked out: {}", ours.read("log"));
    }
    let user = first.split_once(' ').unwrap().0;
    assert!(database.statement_log().contains(&format!("ALTER ROLE \"{user}\" VALID UNTIL")), "not renewed");
    wait_until("HashiCorp's agent has a second account", || theirs.read("account") != their_first);
}
