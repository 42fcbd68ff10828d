//! The duties of a cluster: backups, and other work that a node does only if its own configuration asks for it.
//!
//! The cluster records each duty that one of its voters is configured for, until an operator ends it. A node that cannot
//! meet one reports that, and a leader hands over to a voter that can.

mod ability;
pub(crate) mod watch;

use std::collections::BTreeSet;

use keyward_api::cluster as api;
use keyward_api::routes::cluster::END_CLUSTER_DUTIES;
use keyward_core::error::Refusal;
use keyward_core::pipeline::context::Context;
use keyward_core::pipeline::declared::respond;
use keyward_core::pipeline::endpoint::{AuditSpec, Effect, Endpoint, Handler};
use keyward_core::rows::{Records, decode};
use keyward_model::Table;
use keyward_state::Draft;
use keyward_state::error::storage;
use keyward_storage::Reader;
use keyward_wire::response::ApiResponse;

pub use self::ability::ASK;
pub(crate) use self::ability::is_for_another_voter;
use self::ability::{Ability, ask_voters};

/// The key of the record in [`Table::Config`].
const ROW: &[u8] = b"cluster/duties";

/// The names of duties, which are those of their settings.
type Duties = BTreeSet<String>;

/// The endpoint that ends the duties for which no voter is configured any more.
pub static ENDPOINTS: &[Endpoint] = &[Endpoint {
    name: "sys.cluster.duties",
    effect: Effect::Neutral,
    audit: AuditSpec::config("duties"),
    handler: Handler::Async(|context, _| Box::pin(end(context))),
    ..Endpoint::WRITE.serving(&END_CLUSTER_DUTIES)
}];

async fn end(context: &Context<'_>) -> Result<ApiResponse, Refusal> {
    // A voter that is down and still has a setting brings its duty back when it returns.
    let mut configured = Ability::settings_of(&context.worker.app.config);
    for (_, voter) in ask_voters(context.worker, false).await {
        configured.extend(voter.settings);
    }

    let decide = |draft: &mut Draft<'_>| -> Result<(Duties, Duties), Refusal> {
        let (kept, ended): (Duties, Duties) = in_draft(draft)?.into_iter().partition(|duty| configured.contains(duty));
        if !ended.is_empty() {
            put(draft, &kept)?;
        } else if !kept.is_empty() {
            return Err(Refusal::malformed(format!(
                "no duty can end, because voters still have {}: remove the setting from each voter, and restart it",
                Vec::from_iter(kept).join(", ")
            )));
        }
        Ok((kept, ended))
    };
    let render = |(duties, ended): (Duties, Duties)| respond(&END_CLUSTER_DUTIES, &api::Duties { duties, ended });
    context.write_with_response(decide, render).await
}

fn load(reader: &Reader) -> Result<Duties, Refusal> {
    let row = reader.row(Table::Config, ROW).map_err(storage)?;
    row.map_or_else(|| Ok(Duties::new()), |row| decode(&row.body))
}

fn in_draft(draft: &mut Draft<'_>) -> Result<Duties, Refusal> {
    Ok(Records::new(Table::Config).get(draft, ROW)?.unwrap_or_default())
}

fn put(draft: &mut Draft<'_>, duties: &Duties) -> Result<(), Refusal> {
    Records::new(Table::Config).put(draft, ROW, duties)
}
