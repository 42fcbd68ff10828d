//! Conversions for the system's functions, and the calls that need no module of their own.

#![expect(unsafe_code, reason = "the standard library has none of these calls")]

use std::fs::File;
use std::io;
use std::os::windows::ffi::OsStrExt as _;
use std::os::windows::io::{AsRawHandle as _, FromRawHandle as _, OwnedHandle};
use std::path::Path;
use std::time::{Duration, Instant};

use windows_sys::Win32::Foundation::{HANDLE, INVALID_HANDLE_VALUE};
use windows_sys::Win32::Storage::FileSystem::{FILE_TYPE, GetFileType};
use windows_sys::core::BOOL;

/// The longest path that works for every call without the prefix `\\?\`.
const SHORT_PATH_MAX: usize = 247;
/// The time for which another process may briefly keep a file open, or take to end.
pub(super) const BRIEFLY: Duration = Duration::from_secs(2);
/// The pause between the questions of [`poll`].
const POLL_EVERY: Duration = Duration::from_millis(20);

/// The result of a function that returns zero when it fails.
pub(super) fn check(result: BOOL) -> io::Result<()> {
    if result == 0 { Err(io::Error::last_os_error()) } else { Ok(()) }
}

/// The result of a function that returns a handle.
///
/// # Safety
/// The handle is new, and has no other owner.
pub(super) unsafe fn own(handle: HANDLE) -> io::Result<OwnedHandle> {
    if handle.is_null() || handle == INVALID_HANDLE_VALUE {
        return Err(io::Error::last_os_error());
    }
    // SAFETY: guaranteed by the caller.
    Ok(unsafe { OwnedHandle::from_raw_handle(handle) })
}

/// A path of any length in UTF-16, with a zero at its end.
pub(super) fn wide_path(path: &Path) -> io::Result<Vec<u16>> {
    let units = |text: &str| text.encode_utf16().collect::<Vec<_>>();
    let mut wide: Vec<u16> = std::path::absolute(path)?.as_os_str().encode_wide().collect();
    if wide.contains(&0) {
        return Err(io::ErrorKind::InvalidFilename.into());
    }

    if wide.len() > SHORT_PATH_MAX && ![r"\\?\", r"\\.\"].into_iter().any(|start| wide.starts_with(&units(start))) {
        wide = match wide.strip_prefix(units(r"\\").as_slice()) {
            Some(share) => [units(r"\\?\UNC\").as_slice(), share].concat(),
            None => [units(r"\\?\"), wide].concat(),
        };
    }
    wide.push(0);
    Ok(wide)
}

/// Asks until `is_done` returns true, or the time is over.
#[expect(clippy::disallowed_methods, reason = "Windows has no event for a file that is closed or a job that is empty")]
pub(super) fn poll(time: Duration, mut is_done: impl FnMut() -> bool) {
    let start = Instant::now();
    while !is_done() && start.elapsed() < time {
        std::thread::sleep(POLL_EVERY);
    }
}

/// Tells a file on a disk from a pipe or a device.
pub(super) fn file_type(file: &File) -> FILE_TYPE {
    // SAFETY: the handle is open.
    unsafe { GetFileType(file.as_raw_handle()) }
}
