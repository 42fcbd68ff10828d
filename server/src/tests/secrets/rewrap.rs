use keyward_crypto::keyring::row_epoch;
use keyward_model::Table;
use keyward_secrets::rewrap::*;

use crate::testing::{on_a_node, send_request};

#[test]
fn interrupted_pass_is_finished_by_the_next() {
    on_a_node(async |worker, _| {
        let secrets = 2 * ROWS_PER_COMMAND;
        for number in 0..secrets {
            let path = format!("secret/data/{number}");
            assert_eq!(send_request(worker, "root", "PUT", &path, r#"{"data":{"a":1}}"#).await.0, 200);
        }
        assert_eq!(send_request(worker, "root", "PUT", "sys/rotate", "{}").await.0, 204);
        let secret_rows = || worker.reader().scan(Table::Secrets, None, usize::MAX).unwrap();
        let done = || secret_rows().iter().filter(|row| row_epoch(&row.body) == Some(2)).count();
        let mut first = Progress::default();
        while done() == 0 {
            assert!(first.step(worker).await.unwrap());
        }
        assert!(done() < secrets, "the pass is incomplete");

        let mut next = Progress::default();
        while next.step(worker).await.unwrap() {}
        assert!(is_done(worker.reader(), 2));
        assert_eq!(send_request(worker, "root", "GET", "secret/data/0", "").await.0, 200);
    });
}

/// Returns whether all rows and versions are encrypted under `epoch`.
pub(in crate::tests) fn is_done(reader: &keyward_storage::Reader, epoch: u32) -> bool {
    let sealed = Table::ALL.into_iter().filter(|table| *table != Table::Config);
    let rows: Vec<_> = sealed.flat_map(|table| reader.scan(table, None, usize::MAX).unwrap()).collect();
    let versions = reader.versions_after(0, usize::MAX).unwrap();
    let versions = versions.iter().map(|(_, wrapped)| keyward_crypto::keyring::wrap_epoch(wrapped));
    rows.iter().map(|row| row_epoch(&row.body)).chain(versions).all(|sealed| sealed == Some(epoch))
}
