//! Counts the reads of each secret version by subject on each node, outside consensus.
//!
//! [`count`] notes a read. [`readers`] and [`watch`] ask every member and merge the answers. Counts are bounded and can
//! be lost, but never silently: [`Readers`] says which members are missing, and until when reads may be.
//!
//! | module | content |
//! |---|---|
//! | `key`, `subject` | the secret, version and caller of a read |
//! | `counter` | a buffer for each thread, in front of the table |
//! | `table` | the counts of a node, and their limits |
//! | `node`, `file` | start, seal and stop; the encrypted file |
//! | `cluster`, `readers` | the call to other members; the merged result |

mod cluster;
mod counter;
mod file;
mod key;
mod node;
mod readers;
mod subject;
mod table;

pub use self::cluster::{READERS, readers, watch};
pub use self::counter::Counter;
pub use self::key::{SecretKey, Version};
pub use self::node::{JOBS, count, start, stop};
pub use self::readers::{Cause, MissingNode, Reader, Readers};
pub use self::subject::Subject;
