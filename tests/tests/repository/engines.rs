//! No control names an engine: each learns of it from its declaration.

use crate::sources::product_sources;

/// The code that decides, counts, reports or explains.
const CONTROLS: [&str; 10] = [
    "server/core/src",
    "server/services/approvals/src",
    "server/features/authzen/src",
    "server/features/break-glass/src",
    "server/features/incidents/src",
    "server/features/reports/src",
    "server/features/rotation/src/schedules",
    "server/services/usage/src",
    "server/features/native/src/events",
    "server/features/rules/src",
];
const ENGINES: [&str; 7] = ["database", "db", "dynamic", "transit", "pki", "ssh", "aws"];
/// It lists the values of a label, from which each engine chooses its own.
const LABELS: &str = "metrics/requests.rs";

#[test]
fn no_control_names_an_engine() {
    let forms =
        |name: &str| [format!("\"{name}\""), format!("+{name}\""), format!("is_{name}("), format!("keyward_{name}::")];
    let routes = ["\"creds", "\"static-creds", "\"static-roles"].map(str::to_owned);
    let (names, mut found) = (ENGINES.into_iter().flat_map(forms).chain(routes).collect::<Vec<_>>(), Vec::new());
    for folder in CONTROLS {
        for source in product_sources(folder).iter().filter(|source| source.path != LABELS) {
            let code = source.code.split("#[cfg(test)]\nimpl").next().unwrap();
            let named = names.iter().filter(|name| code.contains(name.as_str()));
            found.extend(named.map(|name| format!("{folder}/{} has {name}", source.path)));
        }
    }
    assert_eq!(found, [""; 0]);
}
