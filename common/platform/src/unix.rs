//! The modules for Linux and other Unix systems. `windows` has the same ones.

pub mod companion;
pub mod files;
pub mod held_files;
pub mod memory;
pub mod owner;
pub mod private;
pub mod process;
pub mod program;
pub(crate) mod replacement;
mod signals;
pub mod streams;
pub mod terminal;
