//! Routes of schedules and deadlines. The schedules here only set a maximum age, so that no secret changes later.

use serde_json::json;

use super::{Check, Expected, Listing, OWN_KV2, Route, Scope, Steps, Write};
use crate::fixture::Target;
use crate::http::Request;
use crate::oracle::{Oracle, Verdict};
use crate::policy::Selector;
use crate::state::Setup;

pub(super) fn routes() -> Vec<Route> {
    let by_id = |secret: &Target, _: &Target| {
        Request::new("PUT", format!("secrets/{}/schedule", secret.id)).json(&json!({ "max_age": "7d" }))
    };
    let by_uri = |secret: &Target, _: &Target| {
        Request::new("PUT", "rotations/schedule").json(&json!({ "uri": secret.uri(), "max_age": "7d" }))
    };
    // The record of a caller who is rejected before the handler has no secret of a query, so these state no action.
    let remove = |secret: &Target, _: &Target| Request::new("DELETE", "rotations/schedule").query("uri", &secret.uri());
    let show = |secret: &Target, _: &Target| Request::get("rotations/schedule").query("uri", &secret.uri());
    let list = |path: &'static str| {
        let request = move |folder: &Target, _: &Target| Request::get(path).query("prefix", &folder.uri());
        let listing =
            Listing { folders: &["", "prod/"], scope: Scope::Subtree, parts: Box::new(reported), paged_by: None };
        Route::new(format!("GET {path}"), OWN_KV2, "", request, Check::List(listing))
    };
    vec![
        Route::new("native PUT <id>/schedule", OWN_KV2, "administer", by_id, changed(Setup::Native)),
        Route::new("PUT rotations/schedule", OWN_KV2, "administer", by_uri, changed(Setup::Native)),
        Route::new("DELETE rotations/schedule", OWN_KV2, "", remove, changed(Setup::Scheduled)),
        Route::new("GET rotations/schedule", OWN_KV2, "", show, Check::Read(Box::new(shown), Steps::None)),
        list("rotations/schedules"),
        list("rotations/overdue"),
    ]
}

fn changed(setup: Setup) -> Check {
    let verdict = |oracle: &Oracle<'_>, secret: &Target, _: &Target| {
        oracle.by_policy(secret, ("metadata", "update"), "administer", Selector::Current)
    };
    Check::Write(Write { setup, verdict: Box::new(verdict), changes: vec!["schedule"], other: None })
}

fn shown(oracle: &Oracle<'_>, secret: &Target) -> Expected {
    let verdict = oracle.metadata(secret).verdict();
    let names = |markers: &[&str]| {
        markers.iter().filter(|_| verdict != Verdict::Refused).map(|part| secret.marker(part)).collect()
    };
    Expected { verdict, may: names(&["name", "label"]), must: names(&["name"]) }
}

/// The owner in the overdue report is a label.
fn reported(oracle: &Oracle<'_>, _: &Target, secret: &Target) -> Vec<(&'static str, Verdict)> {
    let name = Verdict::of(oracle.is_listed(secret)).and(oracle.metadata(secret).verdict());
    vec![("name", name), ("label", name.optional_if(true))]
}
