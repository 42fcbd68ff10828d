use std::cell::RefCell;

use keyward_core::audit::record::AuditContext;
use keyward_core::runtime::keyring::*;
use keyward_model::Table;
use keyward_state::{Columns, Draft};

use crate::testing::{on_a_node, send_request};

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
