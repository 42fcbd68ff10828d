//! The state of each member's chain.
//!
//! Each member's audit records form a hash chain, which shows if one was changed or removed. These types only carry the
//! API's response to the template.

use askama::Template;
use keyward_api::audit::search::Remark;
use serde::Deserialize;

use super::{CHAIN, member_name};
use crate::call::Call;
use crate::context::Context;
use crate::reply::{Outcome, Reply};
use crate::view::{Count, Time};

#[derive(Default, Deserialize, Template)]
#[template(path = "audit/chain.html")]
struct Chains {
    members: Vec<Member>,
    missing: Vec<Remark>,
}

#[derive(Deserialize)]
struct Member {
    name: String,
    head: u64,
    checkpoint: Option<Checkpoint>,
    checked: Option<Checked>,
}

#[derive(Deserialize)]
struct Checkpoint {
    seq: u64,
    ts: String,
}

#[derive(Deserialize)]
struct Checked {
    first: u64,
    last: u64,
    ok: bool,
    findings: Vec<Finding>,
}

#[derive(Deserialize)]
struct Finding {
    seq: u64,
    kind: String,
}

pub(super) async fn fragment(context: &Context) -> Outcome {
    Reply::fragment(&context.data::<Chains>(Call::get(CHAIN)).await?)
}
