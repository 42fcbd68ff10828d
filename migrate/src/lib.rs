//! Imports a snapshot of Vault or OpenBao into a Keyward server (`keyward migrate open`).
//!
//! The snapshot is decrypted on the client, so its unseal keys never reach the server. It is read twice: [`Import::plan`] has
//! the server report what would happen, and [`Import::apply`] makes it happen.
//!
//! Reading order: `import`, `names` (target names of mounts and policies), `item`, `read` (from the snapshot to items), `rules`
//! and `unsupported` (what differs in Keyward), `send`, `pass` (the order of items), `report`.

mod error;
mod import;
mod item;
mod names;
mod pass;
mod read;
mod report;
mod rules;
mod send;
mod unsupported;

pub use self::error::Error;
pub use self::import::{Import, Options, Reporter};
pub use self::report::Report;
