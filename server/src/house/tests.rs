use super::REGISTRY;
use crate::core::endpoint::{Endpoint, Guard, Runs, Stands};

/// The table of endpoints, so that who may reach what shows in a diff.
#[test]
fn the_page_of_endpoints_is_the_table() {
    let page = page();
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/src/plugins/endpoints.md");
    if std::env::var_os("KEYWARD_BLESS").is_some() {
        std::fs::write(path, &page).unwrap();
    }
    let stands = std::fs::read_to_string(path).unwrap_or_default();
    assert!(stands == page, "run this test with KEYWARD_BLESS=1 to regenerate endpoints.md beside it");
}

fn page() -> String {
    let mut out = String::from(
        "# Endpoints\n\n\
         Each row is an endpoint as the enforcement point knows it. A test generates this page from the declarations beside the \
         handlers.\n\n\
         `*` in a path is one segment, `**` any rest. An endpoint without verbs refuses every verb.\n\n\
         | endpoint | path | verbs | needs | runs on | changes |\n|---|---|---|---|---|---|\n",
    );
    for engine in REGISTRY.engines.iter().copied().chain(REGISTRY.native.iter().copied()) {
        let place = match engine.stands {
            Stands::Fixed(place) => place,
            Stands::Secrets => "MOUNT/",
            Stands::Auth => "auth/MOUNT/",
        };
        engine.endpoints.iter().copied().flatten().for_each(|endpoint| row(&mut out, place, endpoint));
    }
    out
}

fn row(out: &mut String, place: &str, endpoint: &Endpoint) {
    let verbs: Vec<String> = endpoint.verbs.iter().map(|verb| format!("{verb:?}").to_lowercase()).collect();
    let runs = match endpoint.runs {
        Runs::ThisNode => "this node, of itself",
        Runs::ReadPoint => "any node",
        Runs::LeaderKnowsMost => "leader, or any node while there is none",
        Runs::Leader => "leader",
        Runs::AnyLeader => "leader, in any state",
    };
    let changes = if endpoint.changes { "yes" } else { "" };
    let (name, at, needs) = (endpoint.name, endpoint.at, endpoint.guard.shown());
    let row = format!("| {name} | `{place}{at}` | {} | {needs} | {runs} | {changes} |\n", verbs.join(", "));
    // Several engines have the same endpoints.
    if !out.contains(&row) {
        out.push_str(&row);
    }
}

#[test]
fn endpoints_are_declared_in_full() {
    let engines = REGISTRY.engines.iter().copied().chain(REGISTRY.native.iter().copied());
    for endpoint in engines.flat_map(|engine| engine.endpoints.iter().copied().flatten()) {
        assert!(!endpoint.name.is_empty(), "an endpoint at `{}` has no name", endpoint.at);
        let open = matches!(endpoint.guard, Guard::Nothing);
        assert!(
            !open || endpoint.runs != Runs::ReadPoint,
            "{} is open and answers with data of the state",
            endpoint.name
        );
    }
}
