//! The audit log, and the reports.

use serde_json::json;

use super::client::{Api, URI};

#[test]
fn audit() {
    let mut api = Api::start();
    let accessor = api.set_up("auth/token/create", &json!({}))["auth"]["accessor"].take();
    let hashed = api.post("resolveAuditNames", &json!({ "uri": URI, "accessor": accessor }))["data"].take();
    let names = api.post("resolveAuditNames", &json!({ "refs": hashed["refs"], "tokens": [hashed["token"]] }));
    assert_eq!(names["data"]["tokens"].as_object().unwrap().len(), 1);
    api.refused("resolveAuditNames", &json!({ "body": {} }));
    api.call("listAuditRecords", &json!({ "limit": 1 }));

    let page = api.post("searchAudit", &json!({ "refs": hashed["refs"], "limit": 10 }))["data"].take();
    let id = page["records"][0]["record"]["id"].as_str().unwrap();
    api.post("proveAuditRecords", &json!({ "records": [id] }));
    api.post("signAuditCheckpoints", &json!({}));
    for id in ["checkAuditChains", "getAuditKey", "listAuditHeads", "getAuditSinks"] {
        api.call(id, &json!({}));
    }
    api.assert_all_called("audit");
}

#[test]
fn a_null_list_does_not_widen_a_search() {
    let api = Api::start();
    for name in ["refs", "origins", "except", "actions", "subjects"] {
        api.server.client().post("sys/audit-search", &json!({ name: null })).expect(400);
    }
    api.server.client().post("sys/audit-search", &json!({ "since": null, "actions": "read,write" })).expect(200);
}

#[test]
fn reports() {
    let mut api = Api::start();
    api.server.client().get("secret/data/prod/db").expect(200);

    for by in ["secret", "principal"] {
        api.call("reportReads", &json!({ "by": by, "since": "1d" }));
    }
    for by in ["owner", "secret"] {
        api.call("reportRotations", &json!({ "by": by }));
    }
    let unowned = api.call("reportUnowned", &json!({ "prefix": "secret/prod/", "limit": 10 }));
    assert_eq!(unowned["data"]["rows"][0]["secret"], "secret/prod/db");

    api.call("reportExposure", &json!({ "principal": "token" }));
    api.refused("reportExposure", &json!({}));
    api.call("reportDenied", &json!({ "shadow": false }));
    api.call("reportCertificates", &json!({ "due": true }));
    api.server.client().get("sys/reports/certificates?due=").expect(400);
    for id in ["reportUnread", "reportStale", "reportControls", "reportBreakGlass"] {
        api.call(id, &json!({}));
    }

    api.call("listDeadlines", &json!({ "quick": true }));
    api.assert_all_called("reports");
}
