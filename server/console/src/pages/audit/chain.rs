//! The state of each member's chain.
//!
//! Each member's audit records form a hash chain, which shows if one was changed or removed.

use askama::Template;
use keyward_api::audit::chain::{Chains, MemberChain};
use keyward_api::audit::search::MissingMember;
use keyward_api::routes::audit::CHECK_AUDIT_CHAINS;

use super::member_name;
use crate::context::Context;
use crate::reply::{Outcome, Reply};
use crate::view::{Count, Time};

#[derive(Template)]
#[template(path = "audit/chain.html")]
struct Table {
    members: Vec<MemberChain>,
    missing: Vec<MissingMember>,
}

pub(super) async fn fragment(context: &Context) -> Outcome {
    let Chains { members, missing } = context.call(CHECK_AUDIT_CHAINS.with(&())).await?;
    Reply::fragment(&Table { members, missing })
}
