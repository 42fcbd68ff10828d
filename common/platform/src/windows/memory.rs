//! The memory for keys, and the system's allocator.

#![expect(unsafe_code, reason = "the standard library has no calls for pages")]

use std::io;
use std::ptr::{self, NonNull};

use windows_sys::Win32::System::Memory::{MEM_COMMIT, MEM_RESERVE, PAGE_READWRITE, VirtualAlloc, VirtualLock};

/// Returns `None`: Windows hides no pages from its kernel.
pub fn hidden_pages(_bytes: usize) -> Option<NonNull<u8>> {
    None
}

/// Maps zeroed pages for the life of the process. Also returns whether they are locked into RAM.
pub fn locked_pages(bytes: usize) -> Option<(NonNull<u8>, bool)> {
    // SAFETY: new pages at an address of the system's choice overlap nothing, and the lock applies to them.
    unsafe {
        let start = NonNull::new(VirtualAlloc(ptr::null(), bytes, MEM_COMMIT | MEM_RESERVE, PAGE_READWRITE))?;
        Some((start.cast(), VirtualLock(start.as_ptr(), bytes) != 0))
    }
}

/// Does nothing: the allocator returns large blocks itself.
///
/// # Safety
/// The caller owns the block, and no longer needs its content.
pub unsafe fn release_pages(_block: *mut u8, _bytes: usize) {}

/// Does nothing.
pub fn configure_allocator() {}

/// Does nothing: a process has no limit for its dumps.
pub fn forbid_core_dumps() -> io::Result<()> {
    Ok(())
}
