//! Short runs of `keyward-chaos differential` against a real Vault.

use std::sync::atomic::AtomicBool;

use keyward_chaos::differential::{Arguments, Summary, run};
use keyward_tests::{prerequisite, server};

fn compare(sequences: u64, more: Arguments) -> Option<Summary> {
    let (binary, vault) = (server::binary().to_owned(), Some(prerequisite::program("vault")?));
    let arguments = Arguments { binary, vault, seed: 1, minutes: 10.0, sequences: Some(sequences), ..more };
    Some(run(&arguments, &AtomicBool::new(false)).unwrap())
}

#[test]
fn random_calls_get_the_answers_of_vault() {
    let Some(summary) = compare(8, Arguments::default()) else { return };
    assert!(summary.differences.is_empty(), "{}", summary.differences.join("\n"));
    for status in [200, 204, 400, 403, 404] {
        assert!(summary.statuses.get(&status) > Some(&20), "too few calls get {status}: {summary:?}");
    }
}

/// Keyward refuses a write to `kv2/metadata/` by its policy first, and Vault by its fields. The list of this run lacks
/// that deviation.
#[test]
fn a_difference_is_found_and_shrunk() {
    let calls = tempfile::NamedTempFile::new().unwrap();
    let grammar = r#"
        length = 1
        setup = [
            'root POST sys/mounts/${RUN}-other {"type": "kv"}',
            'root POST sys/mounts/${RUN}-kv2 {"type": "kv", "options": {"version": "2"}}',
            'root POST ${RUN}-other/a {"k": "a"}',
            'root POST auth/token/create {"policies": ["default"]} | t1=auth.client_token',
            'root GET ${RUN}-other/a',
        ]
        words.call = ['t1 POST ${RUN}-kv2/metadata/a {"max_versions": "many"}']
    "#;
    std::fs::write(&calls, grammar).unwrap();
    let Some(summary) = compare(1, Arguments { calls: Some(calls.path().to_owned()), ..Arguments::default() }) else {
        return;
    };
    let [report] = &summary.differences[..] else { panic!("{summary:?}") };
    assert!(report.contains("status: Vault 400") && report.contains("Keyward 403"), "{report}");
    assert!(report.matches("call \"$").count() == 3 && !report.contains("-other"), "{report}");
}
