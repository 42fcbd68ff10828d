//! The readers in `kv metadata get`.

use serde_json::{Value, json};

use crate::responder::{Responder, envelope, preflight};

#[test]
fn metadata_shows_the_readers_if_the_server_counts_them() {
    let run = |status: u16, readers: Value| {
        let metadata = envelope(&json!({"versions": {"1": {}}}));
        let server =
            Responder::start().on("GET /v1/sys/internal/ui/mounts/secret/app/db", 200, preflight("secret/", "2"));
        let server = server.on("GET /v1/secret/metadata/app/db?destroyed_by=true", 200, metadata);
        let server = server.on("GET /v1/sys/readers/secret/app/db", status, readers);
        server.run(&["kv", "metadata", "get", "secret/app/db"], "").expect(0)
    };
    let reader = json!({"version": 1, "subject": "approle role web", "reads": 3, "last_read": "t", "seconds_ago": 300});
    let readers =
        json!({"readers": [reader], "incomplete": true, "gaps": ["node `b` is sealed"], "missing_nodes": ["b"]});
    let counted = run(200, envelope(&readers));
    assert!(counted.out.ends_with("1          web        3        5 min ago\n"), "{}", counted.out);
    assert_eq!(counted.err, "note: readers may be missing: node `b` is sealed\n");
    for status in [403, 404] {
        let older = run(status, json!({"errors": ["no"]}));
        assert!(older.err.is_empty() && !older.out.contains("Read by"), "{}{}", older.out, older.err);
    }
}
