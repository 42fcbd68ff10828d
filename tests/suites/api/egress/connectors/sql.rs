use std::time::Duration;

use keyward_tests::database::{ADMIN, DATABASE, Database, PASSWORD, Product, ROLE};
use keyward_tests::suite;
use serde_json::{Value, json};

use super::{Fixture, other_ca};

const WAIT_MAX: Duration = Duration::from_secs(30);

#[test]
fn registered_statements_run_on_postgres() {
    let Some(mut it) = Sql::start(Product::Postgres) else { return };
    let types = "SELECT 1::int2, 9007199254740993, 1.5::float4, 1.10, true, NULL, 'é', '{\"a\":[1]}'::jsonb, \
                 date '2020-01-02', timestamp '2020-01-02 03:04:05', '\\xff00'::bytea, ARRAY[1,2], interval '1 day'";
    let expected = json!([[1, 9_007_199_254_740_993_i64, 1.5, "1.10", true, null, "é", { "a": [1] }, "2020-01-02",
        "2020-01-02T03:04:05", { "base64": "/wA=" }, [1, 2], "1 day"]]);
    assert_eq!(it.run(json!({ "text": types }), &json!([]))["body"]["rows"], expected);
    let inferred = json!({ "text": "SELECT date '2020-01-02' = $1 AS same" });
    assert_eq!(it.run(inferred, &json!(["2020-01-02"]))["body"], json!({ "columns": ["same"], "rows": [[true]] }));
    let endless = json!({ "text": "SELECT generate_series(1, 1e15::int8)", "max_rows": 2 });
    assert_eq!(it.truncated_rows(endless), json!([[1], [2]]));
    let writable = json!({ "text": "SELECT set_config('transaction_read_only', 'off', true)" });
    assert_eq!(it.run(writable, &json!([]))["body"], json!({ "sqlstate_class": "25" }));
    let copy = it.run(json!({ "text": "COPY items FROM STDIN", "write": true }), &json!([]));
    assert_eq!(copy["code"], "EGRESS_PROTOCOL_ERROR");
    it.check_common();

    // A writing statement runs to its end, even if its rows are left out.
    let text = "INSERT INTO items SELECT generate_series(101, 105) RETURNING id";
    let inserted = it.run(json!({ "text": text, "write": true, "max_rows": 1 }), &json!([]));
    assert_eq!(inserted["body"], json!({ "columns": ["id"], "rows": [[101]], "rows_affected": 5 }));
    assert_eq!(it.database.sql("SELECT count(*) FROM items WHERE id > 100"), [["5"]]);
    let pinned = json!({ "tls": { "ca_pem": it.database.ca(), "spki_pins": [format!("{}=", "A".repeat(43))] } });
    it.fixture.allow(&it.rule(json!({ "text": "SELECT 1" })), &pinned);
    it.fixture.fails("admin", &request(&json!([])), "EGRESS_TLS_FAILED");
    it.check_roles();
    it.check_commands();
    it.fixture.assert_no_leak(&[PASSWORD]);
}

#[test]
fn registered_statements_run_on_mariadb() {
    check_mysql(Product::MariaDb);
}

#[test]
fn registered_statements_run_on_mysql() {
    check_mysql(Product::MySql);
}

fn check_mysql(product: Product) {
    let Some(mut it) = Sql::start(product) else { return };
    let types = "SELECT -1, 18446744073709551615, 1.5e0, 1.10, NULL, 'é', DATE '2020-01-02', \
                 TIMESTAMP '2020-01-02 03:04:05.5', TIME '-25:00:01', x'6100'";
    let expected = json!([[-1, u64::MAX, 1.5, "1.10", null, "é", "2020-01-02", "2020-01-02T03:04:05.500000",
        "-25:00:01", { "base64": "YQA=" }]]);
    assert_eq!(it.run(json!({ "text": types }), &json!([]))["body"]["rows"], expected);
    let tables = ["a", "b", "c"].map(|name| format!("information_schema.collations {name}"));
    let endless = json!({ "text": format!("SELECT 7 FROM {}", tables.join(", ")), "max_rows": 2 });
    assert_eq!(it.truncated_rows(endless), json!([[7], [7]]));
    it.database.sql("SET GLOBAL local_infile = 1");
    let file = it.database.ca_file();
    let text = format!("LOAD DATA LOCAL INFILE '{}' IGNORE INTO TABLE items", file.display());
    assert_ne!(it.run(json!({ "text": text, "write": true }), &json!([]))["status"], 0);
    assert_eq!(it.database.sql("SELECT count(*) FROM items"), [["0"]]);
    let rule = it.rule(json!({ "text": "SELECT 1" }));
    it.fixture.refuses_rule(&rule, &json!({ "tls": { "min": "1.3" } }), "cannot enforce");
    it.check_common();
    it.check_roles();
    it.check_commands();
    it.fixture.assert_no_leak(&[PASSWORD]);
}

struct Sql {
    database: Database,
    fixture: Fixture,
}

impl Sql {
    fn start(product: Product) -> Option<Self> {
        let (database, mut fixture) = (Database::start(product)?, Fixture::start("sql"));
        fixture.store("admin", &json!({ "username": ADMIN, "password": PASSWORD }));
        Some(Self { database, fixture })
    }

    fn choose<'a>(&self, postgres: &'a str, mysql: &'a str) -> &'a str {
        if self.database.product == Product::Postgres { postgres } else { mysql }
    }

    /// A rule with the statement `s`.
    fn rule(&self, mut statement: Value) -> Value {
        statement["id"] = "s".into();
        json!({ "id": "db", "driver": self.choose("postgres", "mysql"), "port": self.database.port(),
            "database": DATABASE, "tls": { "ca_pem": self.database.ca() }, "statements": [statement] })
    }

    /// Registers a statement and calls it.
    fn run(&mut self, statement: Value, params: &Value) -> Value {
        self.fixture.allow(&self.rule(statement), &json!({}));
        self.fixture.call("admin", &request(params))
    }

    #[track_caller]
    fn truncated_rows(&mut self, statement: Value) -> Value {
        let answer = self.run(statement, &json!([]));
        assert_eq!(answer["truncated"], true, "{answer}");
        answer["body"]["rows"].clone()
    }

    fn check_common(&mut self) {
        self.check_parameters();
        self.check_transactions();
        self.check_login();
        assert_eq!(self.truncated_rows(json!({ "text": "SELECT repeat('a', 3000000)" })), json!([]));

        // MySQL's own time limit covers only a `SELECT`.
        let text = format!("INSERT INTO items SELECT 9 FROM {}", self.choose("pg_sleep(90)", "(SELECT sleep(90)) t"));
        self.fixture.allow(&self.rule(json!({ "text": text, "write": true })), &json!({}));
        let late = self.fixture.call_with("admin", &request(&json!([])), &json!({ "timeout_ms": 500 }));
        assert_eq!(late["code"], "EGRESS_TIMEOUT", "{late}");
        let sessions = self.choose("pg_stat_activity WHERE usename", "information_schema.processlist WHERE user");
        let sessions = format!("SELECT count(*) FROM {sessions} = '{ADMIN}'");
        suite::wait_for("all sessions end", WAIT_MAX, || (self.database.sql(&sessions) == [["0"]]).then_some(()));
        assert_eq!(self.database.sql("SELECT count(*) FROM items WHERE id = 9"), [["0"]]);
    }

    fn check_parameters(&mut self) {
        let none = json!({});
        for (statement, reason) in [
            (json!({ "text": "SELECT 1; DELETE FROM items" }), "followed by another"),
            (json!({ "text": "SELECT 1", "params": ["string"] }), "has 0 parameters"),
            (json!({ "text": "SELECT 1", "max_rows": 0 }), "max_rows"),
        ] {
            self.fixture.refuses_rule(&self.rule(statement), &none, reason);
        }
        let text = self.choose("SELECT $1 AS t, $2 + 1, $3 > 1.25, $4, $5", "SELECT ? AS t, ? + 1, ? > 1.25, ?, ?");
        let statement = json!({ "text": text, "params": ["string", "integer", "number", "boolean", "string"] });
        let (odd, yes) = (r"'; DROP TABLE items; -- \' $1 ?", self.choose("true", "1").parse::<Value>().unwrap());
        let answer = self.run(statement, &json!([odd, "41", 1.5, true, null]));
        assert_eq!(answer["body"]["rows"], json!([[odd, 42, yes, yes, null]]), "{answer}");
        for params in [json!([]), json!(["a", "b", 1, true, null]), json!([["a"], 1, 1, true, null])] {
            self.fixture.fails("admin", &request(&params), "INVALID_FIELD");
        }
        self.fixture.fails("admin", &json!({ "statement_id": "other" }), "EGRESS_NOT_ALLOWED");

        let echo = request(&json!([PASSWORD, 1, 1, true, "x"]));
        let answer = self.fixture.call("admin#password", &echo);
        assert!(answer["body"]["rows"][0][0] == "[REDACTED:login]" && answer["redactions"]["login"] == 1, "{answer}");
        let listed = json!({ "response": { "mode": "json_allow", "json_allow": ["/rows/0/4"] } });
        let listed = self.fixture.call_with("admin", &echo, &listed)["body"].to_string();
        assert!(listed.contains("\"x\"") && !listed.contains("columns"), "{listed}");
    }

    fn check_transactions(&mut self) {
        let (insert, none) = ("INSERT INTO items VALUES (1), (2)", json!([]));
        for (text, class) in [(insert, "25"), ("DROP TABLE items", "25"), ("SELECT * FROM missing", "42")] {
            let answer = self.run(json!({ "text": text }), &none);
            assert_eq!(
                (&answer["status"], &answer["body"]),
                (&json!(1), &json!({ "sqlstate_class": class })),
                "{text}"
            );
        }
        assert_eq!(self.run(json!({ "text": insert, "write": true }), &none)["body"]["rows_affected"], 2);
        assert_eq!(self.database.sql("SELECT count(*) FROM items"), [["2"]]);
    }

    fn check_login(&mut self) {
        let (rule, call) = (self.rule(json!({ "text": "SELECT 1" })), request(&json!([])));
        let it = &mut self.fixture;
        it.store("bare", &json!({ "value": PASSWORD }));
        it.store("wrong", &json!({ "username": ADMIN, "password": "not-the-right-password" }));
        it.allow(&rule, &json!({}));
        assert_eq!(it.call("wrong", &call)["body"], json!({ "sqlstate_class": "28" }));
        it.fails("bare", &call, "SLOT_UNSET");
        it.allow(&rule, &json!({ "user": ADMIN, "host": "localhost", "host_ip": false }));
        assert_eq!(it.body("bare", &call)["rows"], json!([[1]]));
        it.allow(&rule, &json!({ "user": "other" }));
        it.fails("admin", &call, "EGRESS_NOT_ALLOWED");
        it.allow(&rule, &json!({ "tls": { "ca_pem": other_ca() } }));
        it.fails("admin", &call, "EGRESS_TLS_FAILED");
    }

    /// In PostgreSQL, `left` takes no `bigint`.
    fn check_commands(&mut self) {
        let url = format!("{}://127.0.0.1:{}/{DATABASE}", self.choose("postgres", "mysql"), self.database.port());
        let statement = format!("-statement=cut=SELECT left('abcdef', {}) AS t", self.choose("$1", "?"));
        let rule = ["secret/t/admin", &url, &statement, "-params=cut=integer", "-target-ca-cert=trusted"];
        self.fixture.allow_by_command(&rule, &self.database.ca());
        let (code, stdout, stderr) = self.fixture.exec(&["cut", "2", "-secret=secret/t/admin"]);
        assert_eq!((code, String::from_utf8(stdout).unwrap().lines().last()), (0, Some("ab")), "{stderr}");
        let (code, _, stderr) = self.fixture.exec(&["cut", "two", "-secret=secret/t/admin"]);
        assert!(code == 2 && stderr.contains("1 must be of the type integer"), "{stderr}");
    }

    fn check_roles(&mut self) {
        let create = if self.database.product == Product::Postgres {
            self.database.sql("CREATE ROLE fixed LOGIN");
            format!("CREATE ROLE \"{{{{name}}}}\" LOGIN PASSWORD '{{{{password}}}}' IN ROLE {ROLE}")
        } else {
            let grant = format!("GRANT SELECT ON {DATABASE}.* TO");
            self.database.sql("CREATE USER fixed@'%'");
            self.database.sql(&format!("{grant} fixed@'%'"));
            format!("CREATE USER '{{{{name}}}}'@'%' IDENTIFIED BY '{{{{password}}}}'; {grant} '{{{{name}}}}'@'%'")
        };
        for (path, body) in [
            ("sys/mounts/db", json!({ "type": "database" })),
            ("db/config/main", self.database.config()),
            ("db/roles/job", json!({ "db_name": "main", "creation_statements": create })),
            ("db/static-roles/web", json!({ "db_name": "main", "username": "fixed", "rotation_period": "24h" })),
        ] {
            let response = self.fixture.root.post(path, &body);
            assert!(response.status < 300, "{path}: {}", response.text());
        }
        let (rule, call) = (
            self.rule(json!({ "text": self.choose("SELECT session_user", "SELECT current_user") })),
            request(&json!([])),
        );
        for (role, prefix) in [("web", "fixed"), ("job", "v-")] {
            self.fixture.try_allow(&format!("db/{role}"), &rule, &json!({})).expect(200);
            let body = self.fixture.body(&format!("keyward+db://db/{role}"), &call);
            assert!(body["rows"][0][0].as_str().unwrap().starts_with(prefix), "{body}");
        }
        suite::wait_for("the account is dropped", WAIT_MAX, || (self.database.accounts() == ["fixed"]).then_some(()));
    }
}

fn request(params: &Value) -> Value {
    json!({ "dsn_ref": "db", "statement_id": "s", "params": params })
}
