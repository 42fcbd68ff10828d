//! Counts the reads of each secret version by subject, and denials, as an index of each node's audit log.
//!
//! [`count`] notes a read. [`readers`] and [`watch`] ask every member about one secret, [`reads`] and [`denials`] about
//! all. Counts are bounded and can be lost, but never silently: [`Readers`] and [`Coverage`] say what may be missing.
//!
//! | module | content |
//! |---|---|
//! | `key`, `read`, `events`, `entry` | a read, and how it gets into an audit record |
//! | `indexer`, `folder` | from the audit log to the files of a tenant |
//! | `index`, `counter` | from those files to memory |
//! | `callers` | the origins of the reads of a count |
//! | `copies`, `removed`, `silent` | the files of other members; the counts of removed ones, and of those that are down |
//! | `table`, `denied`, `days`, `surge` | the reads and denials of a node, by day; their recent rate |
//! | `eviction`, `history` | the choice of counts to drop at a limit; the periods without counts |
//! | `ranges` | the versions and callers of the counts that a much-read secret has dropped |
//! | `node`, `file` | start, seal and stop; the encrypted snapshot |
//! | `tenants` | the losses and the deletion of tenants |
//! | `members` | the calls to other members |
//! | `cluster`, `readers` | the readers of one secret |
//! | `users`, `remaining`, `restore` | the one list of who has a value; its form in the API; those that a restore hides |
//! | `left` | the readers whose tokens have all fetched the next value |
//! | `dependence` | the programs that a removal would harm |
//! | `query`, `scan`, `gather` | the counts of all secrets: their types, the part of one node, the sum of all |
//! | [`holders`] | the cached versions that clients report |
//! | [`offline`] | the copies that `keyward run` has written for an outage |
//! | [`decisions`] | the distinct inputs of the requests that rules decided, for replay |

mod callers;
mod cluster;
mod copies;
mod counter;
mod days;
pub mod decisions;
mod denied;
mod dependence;
mod entry;
mod events;
mod eviction;
mod file;
mod folder;
mod gather;
mod history;
pub mod holders;
mod index;
mod indexer;
mod key;
mod left;
mod members;
mod node;
pub mod offline;
mod query;
mod ranges;
mod read;
mod readers;
mod remaining;
mod removed;
mod restore;
mod scan;
mod silent;
mod surge;
mod table;
mod tenants;
mod users;

pub use keyward_core::audit::caller_name::Subject;

pub use self::callers::Callers;
pub use self::cluster::{READERS, readers, watch};
pub use self::copies::COPY;
pub use self::counter::Counter;
pub use self::dependence::{DEPENDENCE_DAYS, can_return, is_other_program, recent_reads};
pub use self::events::{ValueRead, count, count_account};
pub use self::gather::{DENIALS, READS, denials, reads};
pub use self::key::{SecretKey, SeenKeys, Version};
pub use self::node::{JOBS, start, stop, surges};
pub use self::query::{
    ANONYMOUS, Controls, Counted, Coverage, DAYS_KEPT, Denials, Gap, GapCause, Kind, Name, OTHERS, Query, SecretReads,
    SubjectReads, Subjects, TEXTS_MAX, Target,
};
pub use self::read::{Flags, Read, ReadKind};
pub use self::readers::{Cause, MissingNode, Reader, Readers};
pub use self::remaining::{Replacement, Wait, show_holder};
pub use self::scan::NodeReads;
pub use self::tenants::remove_deleted;
pub use self::users::{Evidence, OldValue, User, Users};
