//! The memory for keys, and the system's allocator.

#![expect(unsafe_code, reason = "the standard library has no calls for pages")]

#[cfg(target_os = "linux")]
mod linux;
#[cfg(not(target_os = "linux"))]
mod portable;

use std::io;
use std::ptr::{self, NonNull};

use rustix::mm::{MapFlags, ProtFlags, mlock, mmap_anonymous};
use rustix::process::{Resource, Rlimit, setrlimit};

pub use self::kernel::{hidden_pages, release_pages};
#[cfg(target_os = "linux")]
use self::linux as kernel;
#[cfg(not(target_os = "linux"))]
use self::portable as kernel;

/// Maps zeroed pages for the life of the process. Also returns whether they are locked into RAM, and on Linux kept from
/// core files and forked children.
pub fn locked_pages(bytes: usize) -> Option<(NonNull<u8>, bool)> {
    let access = ProtFlags::READ | ProtFlags::WRITE;

    // SAFETY: a new mapping at a kernel-chosen address overlaps nothing; the lock and advice apply to that mapping.
    unsafe {
        let start = mmap_anonymous(ptr::null_mut(), bytes, access, MapFlags::PRIVATE).ok()?;
        let is_locked = mlock(start, bytes).is_ok() & kernel::keep_in_process(start, bytes);
        NonNull::new(start.cast()).map(|start| (start, is_locked))
    }
}

/// Makes glibc map each large block by itself. Left alone, it raises that limit up to 32 MiB, and then keeps the freed
/// buffers of SQLite in every thread that has handled a large secret. This allocates nothing.
pub fn configure_allocator() {
    #[cfg(all(target_os = "linux", target_env = "gnu"))]
    // SAFETY: these only set two numbers of glibc's allocator, under its own lock.
    unsafe {
        const MAPPED_BYTES_MIN: std::ffi::c_int = 1 << 20;
        libc::mallopt(libc::M_MMAP_THRESHOLD, MAPPED_BYTES_MIN);
        libc::mallopt(libc::M_TRIM_THRESHOLD, 2 * MAPPED_BYTES_MIN);
    }
}

/// Turns off the core dumps of this process and of its children for good.
pub fn forbid_core_dumps() -> io::Result<()> {
    Ok(setrlimit(Resource::Core, Rlimit { current: Some(0), maximum: Some(0) })?)
}
