use std::collections::BTreeMap;
use std::rc::Rc;

use keyward_cluster::endpoints::*;
use keyward_cluster::members::keeps_up;
use keyward_cluster::rotation::Phase;
use keyward_cluster::{invitation, renewal, rotation};
use keyward_core::error::Refusal;
use keyward_core::pipeline::context::Context;
use keyward_core::pipeline::endpoint::{Act, Endpoint, Guard, Runs, SYS_WRITE, Told};
use keyward_core::runtime::worker::Worker;
use keyward_model::Id;
use keyward_node::build;
use keyward_node::config::{is_loopback, is_node_name};
use keyward_node::identity::raft_id;
use keyward_peers::authority::Authority;
use keyward_peers::rows;
use keyward_peers::rows::NodeRow;
use keyward_peers::token::TTL_S_MAX;
use keyward_policy::Operation;
use keyward_raft::{Candidacy, ChangeError, Member, Role};
use keyward_state::{Draft, seal};
use keyward_wire::answer::Answer;
use serde_json::{Value, json};

use crate::sys::init;
use crate::testing::{ask, on_a_node};

#[test]
fn nobody_gets_a_vote_that_cannot_be_recorded_before() {
    on_a_node(async |worker, _| {
        let node = worker.app.barrier.node();
        node.add_learner(9, "127.0.0.1:1").await.unwrap();
        let audit = worker.app.config.data.join("audit");
        std::fs::rename(&audit, worker.app.config.data.join("away")).unwrap();
        // One that has not written to this file yet, and cannot open it any more.
        let other = Rc::new(Worker::new(std::sync::Arc::clone(&worker.app)).unwrap());
        let path = "sys/cluster/members/0000000000000009/promote";
        assert_eq!(ask(&other, "root", "POST", path, r#"{"force":true}"#).await.0, 503);
        let members = node.members();
        let learner = members.iter().find(|member| member.node == 9).unwrap();
        assert_eq!(learner.role, Role::Learner, "nothing took effect");
    });
}

fn voter(node: u64, heard_ms: Option<u64>) -> Member {
    Member { node, address: String::new(), role: Role::Voter, matched: None, heard_ms }
}
