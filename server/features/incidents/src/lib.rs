//! Incidents: one command contains a principal or a secret, and a checklist follows what is left to do.
//!
//! One write blocks the principal. The other steps are ordinary requests in the caller's name.
//!
//! | module | content |
//! |---|---|
//! | `endpoints`, `input`, `open`, `update`, `view` | the routes, their parameters, the first and later steps, the responses |
//! | `record`, `run` | the stored form; the caller of the steps, and the workflow that continues them |
//! | `principal`, `logins`, `lockout` | the meaning of a name; the tokens in a leaked text; blocks that need a confirmation |
//! | `inventory`, `certificates`, `removed`, `replicas`, `contain` | the things that a principal holds or made, and their end |
//! | `declared`, `sessions` | further credentials that endpoints declare; the sessions of replaced passwords |
//! | `changes`, `issued` | its changes, writes and unstored credentials, from the audit log |
//! | `shared`, `choices`, `successor`, `review` | the things that others may hold, and the decisions of a person |
//! | `secrets`, `disable`, `rotate` | the exposed values, their removal, and their replacement |
//! | `copies`, `retire` | the other places of these values, and their end |
//! | `offline` | the offline copies of the principal and of these values |
//! | `credentials` | the fate of each value |
//! | `checklist`, `gaps`, `answers` | the rows; what was not searched; the steps in which a person ticks rows |
//! | `lift` | the end of a block, with a new login |
//! | `restore` | incidents after a restore to an earlier time |
//!
//! The principal is the person, role or token that an incident is about. Its block is a stored list of origins: ids
//! that tokens and other credentials carry to say from whom they stem. The server refuses what a block covers. An item
//! is a thing that the principal holds or made. A gap is a reason why the lists may be incomplete. A plan is an
//! incident that is only computed and not stored, so its `summary.id` is empty.

mod answers;
mod certificates;
mod changes;
mod checklist;
mod choices;
mod contain;
mod copies;
mod credentials;
mod declared;
mod disable;
mod endpoints;
mod gaps;
mod input;
mod inventory;
mod issued;
mod lift;
mod lockout;
mod logins;
mod offline;
mod open;
mod principal;
mod record;
mod removed;
mod replicas;
mod restore;
mod retire;
mod review;
mod rotate;
mod run;
mod secrets;
mod sessions;
mod shared;
mod successor;
mod update;
mod view;

pub use self::endpoints::ENDPOINTS;
pub use self::removed::remember_mount;
pub use self::replicas::HAS_BLOCK;
pub use self::restore::REVOCATIONS;
pub use self::run::WORKFLOW;
