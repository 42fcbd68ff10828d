//! Process hardening, applied before any key is loaded.

use std::io;

/// Disables core dumps (`RLIMIT_CORE` 0), tracing by the same user (`PR_SET_DUMPABLE` 0, which also prevents core
/// dumps) and gaining privileges through `exec`.
///
/// Call this before reading the first key. Threads that are already running keep their privileges.
///
/// # Errors
/// The first failing system call; later steps are skipped. Keys are then less protected, and the caller decides whether
/// to continue.
pub fn harden_process() -> io::Result<()> {
    keyward_platform::memory::forbid_core_dumps()?;
    keyward_platform::hide_process()?;
    keyward_platform::forbid_new_privileges()
}
