//! The same requests to Keyward and to a real Vault.

use keyward_tests::client::Client;
use keyward_tests::database::{ADMIN, Database, PASSWORD, Product};
use keyward_tests::hashicorp::Vault;
use keyward_tests::server::Server;
use serde_json::{Value, json};

use super::CREATE;

/// Keyward and Vault, each with the engine at `db/`.
struct Pair {
    clients: [Client; 2],
    differences: Vec<String>,
    /// The last response of each.
    last: [Value; 2],
}

impl Pair {
    /// Expects the same status and body.
    fn same(&mut self, verb: &str, path: &str, body: Value) {
        self.compare(verb, path, &[body.clone(), body], None);
    }

    /// Expects the same status, and errors that begin with `start`. The rest comes from a driver or parser.
    fn alike(&mut self, verb: &str, path: &str, body: Value, start: &str) {
        self.compare(verb, path, &[body.clone(), body], Some(start));
    }

    fn compare(&mut self, verb: &str, path: &str, bodies: &[Value; 2], start: Option<&str>) {
        let [ours, theirs] = [0, 1].map(|side| {
            let response = self.clients[side].call(verb, path, Some(&bodies[side]).filter(|body| !body.is_null()));
            assert!(side == 1 || !response.text().contains(PASSWORD), "{path}: {}", response.text());
            self.last[side] = if response.status == 204 { Value::Null } else { response.json() };
            let shown = match start {
                Some(start) if self.last[side]["errors"][0].as_str().is_some_and(|text| text.starts_with(start)) => {
                    json!(start)
                }
                _ => without_random_parts(self.last[side].clone()),
            };
            (response.status, shown)
        });
        if ours != theirs {
            self.differences.push(format!("{verb} {path} {}\n  Keyward: {ours:?}\n  Vault:   {theirs:?}", bodies[0]));
        }
    }

    /// Issues an account on each side, logs in with it, and renews and revokes its lease.
    fn lease(&mut self, role: &str, database: &Database) {
        self.same("GET", &format!("db/creds/{role}?unknown=1"), Value::Null);
        let issued = self.last.clone();
        let log_in = |issued: &Value| {
            let [name, password] = ["username", "password"].map(|key| issued["data"][key].as_str());
            database.login(name.unwrap_or_else(|| panic!("{issued}")), password.unwrap()).map(drop)
        };
        assert_eq!(issued.each_ref().map(log_in), [Ok(()), Ok(())]);
        let with =
            |more: Value| issued.each_ref().map(|issued| merged(&more, json!({ "lease_id": issued["lease_id"] })));
        self.compare("PUT", "sys/leases/renew", &with(json!({ "increment": 90 })), None);
        self.compare("PUT", "sys/leases/revoke", &with(json!({ "sync": true })), None);
        assert_eq!(database.accounts(), [""; 0]);
    }
}

/// Keeps of each random text only its fixed start and its length.
fn without_random_parts(mut body: Value) -> Value {
    for (pointer, separator) in [("/lease_id", '/'), ("/data/username", '-'), ("/data/password", ' ')] {
        if let Some(Value::String(text)) = body.pointer_mut(pointer) {
            let parts: Vec<_> = text.split(separator).collect();
            let shape = |part: &&str| if part.len() > 5 { part.len().to_string() } else { (*part).to_owned() };
            *text = parts.iter().map(shape).collect::<Vec<_>>().join(" ");
        }
    }
    if let Some(envelope) = body.as_object_mut() {
        // With any other warning, Vault also lists the parameters that its plugin has used as ignored.
        if let Some(Value::Array(warnings)) = envelope.get_mut("warnings") {
            warnings.retain(|warning| warning != "Endpoint ignored these unrecognized parameters: [tls_ca]");
        }
        envelope.retain(|name, _| !["request_id", "mount_type"].contains(&name.as_str()));
    }
    body
}

fn merged(base: &Value, more: Value) -> Value {
    let (Value::Object(mut all), Value::Object(more)) = (base.clone(), more) else { panic!("not objects") };
    all.extend(more);
    all.into()
}

#[test]
fn responses_equal_those_of_vault() {
    let Some(vault) = Vault::start() else { return };
    let server = Server::dev();
    // Account names have the display name, which differs between the two root tokens.
    let clients = [server.client(), vault.client()].map(|mut root| {
        let child = root.post("auth/token/create", &json!({})).expect(200).json();
        root.with_token(child["auth"]["client_token"].as_str().unwrap())
    });
    let mut pair = Pair { clients, differences: Vec::new(), last: Default::default() };
    pair.same("POST", "sys/mounts/db", json!({ "type": "database" }));
    paths(&mut pair);
    if let Some(database) = Database::start(Product::Postgres) {
        connections(&mut pair, &database);
        roles(&mut pair, &database);
        rotate_root(&mut pair, &database);
    }
    if let Some(database) = Database::start(Product::MariaDb) {
        mysql_plugins(&mut pair, &database);
    }
    assert!(pair.differences.is_empty(), "{}", pair.differences.join("\n"));
}

fn paths(pair: &mut Pair) {
    for path in ["config", "roles", "creds", "config/x", "roles/x", "creds/x", "config/x/", "config/-x", "reset/x", "x"]
    {
        for verb in ["GET", "LIST", "DELETE", "POST"] {
            pair.same(verb, &format!("db/{path}"), if verb == "POST" { json!({}) } else { Value::Null });
        }
    }
    pair.same("POST", "db/rotate-root/x", json!({}));
    pair.same("POST", "db/reload/x", json!({}));
}

fn connections(pair: &mut Pair, database: &Database) {
    let (config, invalid) = (database.config(), "error creating database object: ");
    for more in [
        json!({ "connection_url": "" }),
        json!({ "password_authentication": "x" }),
        json!({ "max_connection_lifetime": "x" }),
        json!({ "auth_type": "x" }),
    ] {
        pair.same("POST", "db/config/main", merged(&config, more));
    }
    for (more, start) in [
        (json!({ "password": "wrong" }), "error creating database object: error verifying connection: "),
        (json!({ "verify_connection": "x" }), "error converting input for field \"verify_connection\": "),
        (json!({ "plugin_name": "x" }), invalid),
        (json!({ "plugin_version": "v1.0.0" }), invalid),
        (json!({ "username_template": "{{" }), invalid),
        (json!({ "username_template": "{{.X}}" }), "error creating database object: invalid username template: "),
        (json!({ "max_open_connections": "x" }), invalid),
        (json!({ "tls_ca": "x" }), invalid),
        (json!({ "self_managed": true }), invalid),
        (json!({ "rotation_period": "1h" }), "error registering rotation job: "),
    ] {
        pair.alike("POST", "db/config/main", merged(&config, more), start);
    }
    let literal = database.connection_url().replace("{{username}}", ADMIN).replace("{{password}}", PASSWORD);
    for (name, body) in [
        ("main", config.clone()),
        ("main", json!({ "allowed_roles": "app, b*", "max_open_connections": "3", "other": { "a": 1 }, "name": "x" })),
        ("main", json!({ "root_rotation_statements": "a, b", "verify_connection": false, "other": null })),
        (
            "main",
            json!({ "root_rotation_statements": [], "rotation_period": 0, "password_authentication": "scram-sha-256" }),
        ),
        (
            "Main",
            json!({ "plugin_name": config["plugin_name"], "tls_ca": config["tls_ca"], "connection_url": literal }),
        ),
    ] {
        pair.same("POST", &format!("db/config/{name}"), body);
        pair.same("GET", &format!("db/config/{name}"), Value::Null);
    }
    pair.same("LIST", "db/config", Value::Null);
    for path in ["rotate-root/Main", "reset/main", "reset/Main", "reload/postgresql-database-plugin"] {
        pair.same("POST", &format!("db/{path}"), json!({}));
    }
    pair.same("DELETE", "db/config/Main", Value::Null);
}

fn roles(pair: &mut Pair, database: &Database) {
    for body in [
        json!({ "db_name": "missing" }),
        json!({ "db_name": "main" }),
        json!({ "db_name": "" }),
        json!({ "default_ttl": "x" }),
        json!({ "credential_type": "x" }),
    ] {
        pair.same("POST", "db/roles/app", body);
        pair.same("GET", "db/creds/app", Value::Null);
    }
    pair.same("POST", "db/roles/other", json!({ "db_name": "main" }));
    pair.same("GET", "db/creds/other", Value::Null);
    pair.same("POST", "db/roles/bad", json!({ "db_name": "main", "creation_statements": "no SQL" }));
    pair.alike("GET", "db/creds/bad", Value::Null, "1 error occurred:");
    pair.same("LIST", "db/roles", Value::Null);
    pair.same(
        "POST",
        "sys/policies/password/short",
        json!({ "policy": "length = 9\nrule \"charset\" { charset = \"ab\" }" }),
    );
    for body in [
        json!({ "creation_statements": CREATE, "unknown": 1, "rollback_statements": [" a, b ", ""] }),
        json!({ "default_ttl": "2h", "max_ttl": "1h", "rollback_statements": "" }),
        json!({ "credential_config": { "password_policy": "short", "unknown": "1" }, "max_ttl": 0 }),
        json!({ "creation_statements": [json!([CREATE, "SELECT 1"]).to_string()], "credential_config": {} }),
        json!({ "revocation_statements": "DROP ROLE \"{{username}}\";", "renew_statements": "SELECT '{{expiration}}';" }),
    ] {
        pair.same("POST", "db/roles/app", body);
        pair.same("GET", "db/roles/app", Value::Null);
        pair.lease("app", database);
    }
    let template = "{{.RoleName | uppercase}}-{{.DisplayName | truncate_sha256 9}}-{{random 12 | lowercase}}";
    pair.same("POST", "db/config/main", json!({ "username_template": template }));
    pair.lease("app", database);
}

fn rotate_root(pair: &mut Pair, database: &Database) {
    let admins = ["admin_of_keyward", "admin_of_vault"];
    for admin in admins {
        database.sql(&format!("CREATE ROLE {admin} SUPERUSER LOGIN PASSWORD '{PASSWORD}'"));
    }
    pair.compare("POST", "db/config/main", &admins.map(|admin| json!({ "username": admin })), None);
    for _ in 0..2 {
        pair.same("POST", "db/rotate-root/main", json!({}));
    }
    assert!(admins.iter().all(|admin| database.login(admin, PASSWORD).is_err()));
    pair.same("GET", "db/creds/app", Value::Null);
    pair.same("PUT", "sys/leases/revoke-prefix/db/creds", json!({}));
    assert_eq!(database.accounts(), admins);
}

fn mysql_plugins(pair: &mut Pair, database: &Database) {
    let create = "CREATE USER '{{name}}'@'%' IDENTIFIED BY '{{password}}'; GRANT SELECT ON app.* TO '{{name}}'@'%';";
    pair.same("POST", "db/roles/my", json!({ "db_name": "my", "creation_statements": create }));
    for plugin in ["mysql", "mysql-aurora", "mysql-legacy", "mysql-rds"] {
        let more = json!({ "plugin_name": format!("{plugin}-database-plugin") });
        pair.same("POST", "db/config/my", merged(&database.config(), more));
        pair.same("GET", "db/config/my", Value::Null);
        pair.lease("my", database);
    }
}
