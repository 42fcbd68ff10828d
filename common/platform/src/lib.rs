//! The differences between operating systems.
//!
//! `unix` and `windows` have the same modules, and the command line builds with either.
//! `linux` has the calls that only Linux has, and `portable` their replacements on other Unix systems. Tests on Linux
//! compile and run both.
//!
//! The published libraries cannot depend on this crate, so they have their few differences themselves.

#[cfg(unix)]
pub mod beneath;
pub mod desktop;
#[cfg(any(test, windows))]
mod executables;
#[cfg(target_os = "linux")]
mod linux;
#[cfg(all(unix, any(test, not(target_os = "linux"))))]
pub mod portable;
pub mod replacement;
#[cfg(target_os = "linux")]
mod socket_owner;
pub mod support;
pub mod systemd;
#[cfg(unix)]
mod unix;
pub mod variables;
#[cfg(windows)]
mod windows;

#[cfg(target_os = "linux")]
pub use self::linux::*;
#[cfg(all(unix, not(target_os = "linux")))]
pub use self::portable::*;
pub use self::system::{companion, files, held_files, memory, owner, private, process, program, streams, terminal};
#[cfg(unix)]
use self::unix as system;
#[cfg(windows)]
use self::windows as system;
#[cfg(windows)]
pub use self::windows::{SecretFile, forbid_new_privileges, hide_process, own_binary, socket_owner};

/// The uptime and memory of the machine.
#[derive(Clone, Copy, Debug)]
pub struct Host {
    /// Seconds since it started.
    pub uptime_s: u64,
    /// All memory.
    pub memory_bytes: u64,
    /// Unused memory.
    pub free_bytes: u64,
}

/// Whether `path` is on a tmpfs, which a reboot empties.
///
/// # Errors
/// The path does not exist, or cannot be reached.
#[cfg(unix)]
pub fn is_in_memory(path: &std::path::Path) -> std::io::Result<bool> {
    /// The type of that file system, from statfs(2).
    const TMPFS: i128 = 0x0102_1994;

    Ok(i128::from(rustix::fs::statfs(path)?.f_type) == TMPFS)
}

#[cfg(all(test, unix))]
macro_rules! common_tests {
    () => {
        #[test]
        fn secret_file_is_private_replaced_whole_and_gone_after_drop() {
            use std::os::unix::fs::PermissionsExt as _;
            let mut file = SecretFile::new(b"first").unwrap();
            let path = file.path();
            let opened = std::fs::File::open(&path).unwrap();
            file.replace(b"second").unwrap();
            assert_eq!(io::read_to_string(opened).unwrap(), "first");
            assert_eq!(std::process::Command::new("cat").arg(&path).output().unwrap().stdout, b"second");
            assert_eq!(std::fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o400);
            drop(file);
            assert!(std::fs::symlink_metadata(path).is_err());
        }

        #[test]
        fn own_binary_signals_and_socket_paths_work() {
            assert_eq!(own_binary().canonicalize().unwrap(), std::env::current_exe().unwrap().canonicalize().unwrap());
            assert_eq!([Signal::WINCH.as_raw(), 0, 200].map(signal), [Some(Signal::WINCH), None, None]);
            assert!(socket_address("/run/notify".as_ref()).unwrap().as_pathname().is_some());
        }
    };
}
#[cfg(all(test, unix))]
use common_tests;
