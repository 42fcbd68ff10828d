use std::rc::Rc;

use keyward_core::runtime::worker::Worker;
use keyward_raft::Role;

use crate::testing::{on_a_node, send_request};

#[test]
fn promotion_fails_if_it_cannot_be_audited_first() {
    on_a_node(async |worker, _| {
        let node = worker.app.barrier.node();
        node.add_learner(9, "127.0.0.1:1").await.unwrap();
        let audit = worker.app.config.data.join("audit");
        std::fs::rename(&audit, worker.app.config.data.join("away")).unwrap();
        // A worker that has not written to the audit file yet and can no longer open it.
        let other = Rc::new(Worker::new(std::sync::Arc::clone(&worker.app)).unwrap());
        let path = "sys/cluster/members/0000000000000009/promote";
        assert_eq!(send_request(&other, "root", "POST", path, r#"{"force":true}"#).await.0, 503);
        let members = node.members();
        let learner = members.iter().find(|member| member.node == 9).unwrap();
        assert_eq!(learner.role, Role::Learner, "nothing took effect");
    });
}
