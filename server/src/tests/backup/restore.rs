use std::cell::RefCell;

use keyward_backup::restore::state::*;
use keyward_core::audit::record::AuditContext;
use keyward_core::error::Refusal;
use keyward_peers::rows;
use keyward_peers::rows::NodeRow;

use crate::testing::on_a_node;

#[test]
fn admitted_node_counts_as_member_before_raft_adds_it() {
    on_a_node(async |worker, _| {
        assert!(check_target(worker, Target::AnyKeys).is_ok());
        let (audit, row) = (RefCell::new(AuditContext::for_server(&worker.app.barrier)), NodeRow::sample(2, "other"));
        worker.write(&audit, |draft| Ok(rows::put_node(draft, 2, &row)?)).await.unwrap();
        let Err(Refusal::Malformed(message)) = check_target(worker, Target::AnyKeys) else { panic!() };
        assert!(message.contains("one of several"), "{message}");
    });
}
