use std::cell::RefCell;
use std::sync::Arc;
use std::time::{Duration, Instant};

use keyward_backup::format::{Manifest, Summary, Unpacked};
use keyward_backup::restore::staging::Staging;
use keyward_backup::restore::state::*;
use keyward_cluster::founding;
use keyward_core::audit::record::Facts;
use keyward_core::error::Refusal;
use keyward_core::identity::token;
use keyward_core::pipeline::context::Context;
use keyward_core::runtime::app::App;
use keyward_core::runtime::worker::Worker;
use keyward_crypto::RootKey;
use keyward_model::{Id, Secret, SecretBytes};
use keyward_node::key_file;
use keyward_peers::recovery::{Recovery, Restore};
use keyward_peers::rows;
use keyward_peers::rows::NodeRow;
use keyward_state::error::storage;
use keyward_state::seal;
use keyward_state::seal::{KEY_FILE, OpenedKeys, Seals};
use keyward_wire::answer::Answer;
use serde_json::json;

use crate::testing::on_a_node;

#[test]
fn a_node_that_was_let_in_counts_before_raft_knows_it() {
    on_a_node(async |worker, _| {
        assert!(demand_target(worker, Target::AnyKeys).is_ok());
        let (facts, row) = (RefCell::new(Facts::of_server(&worker.app.barrier)), NodeRow::sample(2, "other"));
        worker.write(&facts, |draft| Ok(rows::put_node(draft, 2, &row)?)).await.unwrap();
        let Err(Refusal::Malformed(why)) = demand_target(worker, Target::AnyKeys) else { panic!() };
        assert!(why.contains("one of several"), "{why}");
    });
}
