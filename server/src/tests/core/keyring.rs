use std::cell::RefCell;

use keyward_core::audit::record::Facts;
use keyward_core::runtime::keyring::*;
use keyward_model::Table;
use keyward_state::{Columns, Draft};

use crate::testing::{ask, on_a_node};

#[test]
fn unreadable_rotation_settings_can_be_overwritten() {
    on_a_node(async |worker, _| {
        for (row, stands) in [(&b"{\"interval_s\":90000}"[..], 200), (b"{", 500)] {
            let facts = RefCell::new(Facts::of_server(&worker.app.barrier));
            let put = |draft: &mut Draft<'_>| Ok(draft.put(Table::Config, SETTINGS, Columns::default(), row)?);
            worker.write(&facts, put).await.unwrap();
            let config = "sys/rotate/config";
            assert_eq!(ask(worker, "root", "GET", config, "").await.0, stands);
            assert_eq!(ask(worker, "root", "POST", config, r#"{"interval":"24h"}"#).await.0, 204);
            let expected = Settings { interval_s: INTERVAL_MIN_S, ..Settings::default() };
            assert_eq!(Settings::load(worker.reader()).unwrap(), expected);
        }
    });
}
