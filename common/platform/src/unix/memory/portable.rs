//! The replacements of Linux's pages and advice.

use std::ffi::c_void;
use std::ptr::NonNull;

/// Returns `None`: the system hides no pages from its kernel.
pub fn hidden_pages(_bytes: usize) -> Option<NonNull<u8>> {
    None
}

/// Returns true, since there is no advice that could fail.
///
/// # Safety
/// The caller owns the mapping.
pub(super) unsafe fn keep_in_process(_start: *mut c_void, _bytes: usize) -> bool {
    true
}

/// Does nothing: the allocator returns large blocks itself.
///
/// # Safety
/// The caller owns the block, and no longer needs its content.
pub unsafe fn release_pages(_block: *mut u8, _bytes: usize) {}
