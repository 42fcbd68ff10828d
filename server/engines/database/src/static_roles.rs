//! Static roles: a user of a database, or two that take turns, whose passwords the server rotates.
//!
//! | module | content |
//! |---|---|
//! | `settings`, `timing`, `state`, `standing` | the row and its transitions, without I/O |
//! | `locked`, `link`, `passwords`, `lifecycle` | the steps that call a database, one task per role at a time |
//! | `users` | the index that gives each user one owner |
//! | `endpoints`, `credentials`, `import` | Vault's API and snapshots |
//! | `job` | rotations that are due, and work that a crash has interrupted |
//! | [`held`] | the changes that a rotation object makes |

mod credentials;
mod endpoints;
pub mod held;
mod import;
mod job;
mod lifecycle;
mod link;
mod locked;
mod passwords;
mod readiness;
mod settings;
mod standing;
mod state;
mod timing;
mod users;

pub use self::credentials::{Credentials, credentials};
pub(crate) use self::endpoints::ENDPOINTS;
pub(crate) use self::import::IMPORTER;
pub(crate) use self::job::{JOB, next_due};
pub use self::lifecycle::{delete_with_created_users, try_all_with_created_users};
pub(crate) use self::link::test_current;
pub use self::locked::{Halt, Locked};
pub(crate) use self::standing::{all_names, standings};
pub(crate) use self::state::STATIC_ROLES;
pub(crate) use self::users::check_admin;

/// The object in audit records.
const OBJECT: &str = "database static role";
