//! Clippy forbids the methods that decrypt and encrypt values outside `SecretStore`. It cannot forbid a table or a field, so
//! this test does.

use crate::sources::product_sources;

/// The crates below `server/` that serve requests.
const SEARCHED: [&str; 20] = [
    "features/grants/src",
    "features/native/src",
    "features/rules/src",
    "features/break-glass/src",
    "features/rotation/src",
    "features/authzen/src",
    "features/execute/src",
    "src",
    "http/src",
    "node/src",
    "peers/src",
    "core/src",
    "engines/secrets/src",
    "auth/src",
    "operations/cluster/src",
    "operations/backup/src",
    "services/usage/src",
    "features/reports/src",
    "operations/sinks/src",
    "operations/telemetry/src",
];
const STORE: [&str; 2] = ["engines/secrets/src/store.rs", "engines/secrets/src/store/"];

/// Patterns, and the paths that may contain them besides the store.
const RULES: [(&[&str], &[&str]); 6] = [
    // The clients of external stores and files, which only their providers use.
    (
        &["providers::vault", "providers::yaml", "providers::file"],
        &["engines/secrets/src/engines/external/", "engines/secrets/src/engines/folder.rs"],
    ),
    // The table of a mount's secrets, found through its engine.
    (&["engine.names", "engine?.names"], &["core/src/tables/mounts.rs", "operations/backup/src/restore/secrets.rs"]),
    // The lookups for authorization decisions.
    (
        &["engine?.attributes", "engine.attributes", "endpoint.existence_check"],
        &[
            "core/src/authorization/decision.rs",
            "core/src/pipeline/grants/cache.rs",
            "core/src/pipeline/pep/sampling.rs", // only low classifications may be sampled
            "core/src/pipeline/pep/verdict.rs",
            "core/src/pipeline/login.rs",
            "src/sys/openapi.rs",
        ],
    ),
    // Only the decision about a use may open an `egressOnly` value.
    (
        &["Reason::Egress"],
        &[
            "core/src/authorization/secret/",
            "core/src/pipeline/uses.rs",
            "services/usage/src/events.rs", // matches the reason of a read that has happened
        ],
    ),
    (
        &["Table::Secrets", "Table::SecretIds", ".secret(&", "SecretRecord::decode"],
        &[
            "engines/secrets/src/engines/kv2.rs",           // declares the table of its engine
            "core/src/runtime/events/change.rs",            // holds the rows of a command, still encrypted
            "core/src/runtime/events/position.rs",          // writes a name into a command
            "features/rotation/src/schedules/survey.rs",    // counts rows
            "operations/backup/src/format/manifest.rs",     // counts rows
            "operations/backup/src/restore/differences.rs", // counts rows
            "operations/backup/src/format/unpack.rs",       // checks offline that rows decrypt
            "features/execute/src/steps/render.rs",         // `Running::secret` returns a value that the store has read
        ],
    ),
    (
        &["Table::Entries", "Table::Folders", "tree::", "rows::folder", "tables::parsed::"],
        &[
            "auth/src/",                              // roles and users are entries of their own mounts
            "core/src/pipeline/login/",               // reads those
            "core/src/pipeline/names/directory.rs",   // asks whether those have changed
            "core/src/rows",                          // the rows of engines and auth methods
            "core/src/tables/parsed.rs",              // caches those
            "core/src/pipeline/listing.rs",           // an engine lists its own roles
            "core/src/pipeline/certificates.rs",      // an engine pages through its own records
            "core/src/pipeline/provider/external.rs", // the settings of an external store
            "core/src/identity/token/revoke.rs",      // removes a cubbyhole
            "engines/secrets/src/engines/kv1.rs",     // declares the table of its engine
            "operations/backup/src/format/manifest.rs",
            "operations/backup/src/restore/differences.rs",
        ],
    ),
];

#[test]
fn only_the_secret_store_names_the_tables_of_secrets() {
    let (mut searched, mut found) = (0, Vec::new());
    for directory in SEARCHED {
        for source in product_sources(&format!("server/{directory}")) {
            let path = format!("{directory}/{}", source.path);
            let is_allowed = |paths: &[&str]| paths.iter().chain(&STORE).any(|allowed| path.starts_with(allowed));
            let patterns = RULES.iter().filter(|(_, allowed)| !is_allowed(allowed)).flat_map(|(patterns, _)| *patterns);
            let present = patterns.filter(|pattern| source.code.contains(**pattern));
            found.extend(present.map(|pattern| format!("{path} has `{pattern}`")));
            searched += 1;
        }
    }
    assert!(searched > 300, "found only {searched} files");
    assert!(found.is_empty(), "use SecretStore: {found:#?}");
}
