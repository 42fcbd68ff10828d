use std::cell::RefCell;
use std::sync::Arc;

use keyward_core::audit::record::AuditContext;
use keyward_core::runtime::keyring::*;
use keyward_crypto::RootKey;
use keyward_model::Table;
use keyward_state::seal::{self, root};
use keyward_state::{Columns, Draft};

use crate::testing::{on_a_node, send_request};

#[test]
fn a_write_behind_a_new_root_key_waits_for_the_new_epoch() {
    on_a_node(async |worker, _| {
        let barrier = &worker.app.barrier;
        let (new, records) = (Arc::new(RootKey::generate(barrier.entropy())), seal::records(worker.reader()).unwrap());
        barrier.key_slot().expect_root(Arc::clone(&new));
        let [first, second] = [(); 2].map(|()| RefCell::new(AuditContext::for_server(barrier)));
        let held = worker.app.hold_state();
        let rotation = worker.write(&first, |draft| Ok(root::replace(draft, &new, &records, &[])?));
        let write = worker.write(&second, |draft| {
            draft.put(Table::Entries, b"k", Columns::default(), b"v")?;
            Ok((draft.keyring().active_epoch(), draft.root().expose() == new.expose()))
        });
        let (rotated, written, ()) = tokio::join!(rotation, write, async { drop(held) });
        rotated.unwrap();
        assert_eq!(written.unwrap().0, (2, true));
    });
}

#[test]
fn unreadable_rotation_settings_can_be_overwritten() {
    on_a_node(async |worker, _| {
        for (row, status) in [(&b"{\"interval_s\":90000}"[..], 200), (b"{", 500)] {
            let audit = RefCell::new(AuditContext::for_server(&worker.app.barrier));
            let put = |draft: &mut Draft<'_>| Ok(draft.put(Table::Config, SETTINGS, Columns::default(), row)?);
            worker.write(&audit, put).await.unwrap();
            let config = "sys/rotate/config";
            assert_eq!(send_request(worker, "root", "GET", config, "").await.0, status);
            assert_eq!(send_request(worker, "root", "POST", config, r#"{"interval":"24h"}"#).await.0, 204);
            let expected = Settings { interval_s: INTERVAL_MIN_S, ..Settings::default() };
            assert_eq!(Settings::load(worker.reader()).unwrap(), expected);
        }
    });
}
