//! Reports about secrets, and the reports of clients.

use serde_json::json;

use super::{Check, Listing, OWN_KV2, Route, Scope, WRITABLE_KV2};
use crate::fixture::{FILE, KV1, STORE_KV1, STORE_KV2, Target, UNOWNED, YAML};
use crate::http::Request;
use crate::oracle::{Oracle, Verdict};

pub(super) fn routes() -> Vec<Route> {
    // Their rows depend on what other cells do, or name no secret. They only must not show too much.
    let at_most = |name: &'static str, query: &'static [(&'static str, &'static str)]| {
        Route { supported: &[], ..report(name, query, |_| true) }.unsupported_on(OWN_KV2)
    };
    vec![
        report("rotations", &[("by", "secret")], |_| true),
        report("stale", &[("since", "1ns")], |_| true),
        report("unowned", &[], |secret| secret.stem == UNOWNED),
        report("reads", &[], |_| true).unsupported_on(&[YAML, FILE, STORE_KV2]),
        report("exposure", &[("principal", "root")], |_| true),
        at_most("unread", &[("since", "1ns")]),
        at_most("denied", &[]),
        at_most("controls", &[]),
        at_most("break-glass", &[]),
        at_most("certificates", &[]),
        Route::new("POST sdk/report", WRITABLE_KV2, "", client_report, Check::ClientReport)
            .unsupported_on(&[YAML, FILE, KV1, STORE_KV1]),
    ]
}

/// The cell adds the members that identify its client.
fn client_report(secret: &Target, _: &Target) -> Request {
    let version = if secret.mount.has_labels() { 2 } else { 1 };
    Request::post("sdk/report", &json!({ "holds": [{ "uri": secret.bulk_uri(), "version": version }] }))
}

fn report(name: &'static str, query: &'static [(&str, &str)], has_row: fn(&Target) -> bool) -> Route {
    let request = move |folder: &Target, _: &Target| {
        let prefix = format!("{}/{}", folder.mount.name, folder.path);
        let request = Request::get(format!("sys/reports/{name}")).query("prefix", &prefix);
        query.iter().fold(request, |request, (name, value)| request.query(name, value))
    };
    // The owner is a label.
    let parts = move |oracle: &Oracle<'_>, _: &Target, secret: &Target| {
        let name = Verdict::of(has_row(secret) && oracle.is_listed(secret)).and(oracle.metadata(secret).verdict());
        vec![("name", name), ("label", name.optional_if(true))]
    };
    let listing = Listing { folders: &[""], scope: Scope::Subtree, parts: Box::new(parts), paged_by: None };
    Route::new(format!("GET sys/reports/{name}"), OWN_KV2, "", request, Check::List(listing))
}
