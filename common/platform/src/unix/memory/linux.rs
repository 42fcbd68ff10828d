//! The pages that only Linux has, and the advice that only it takes.

use std::ffi::c_void;
use std::os::fd::{FromRawFd as _, OwnedFd};
use std::ptr::{self, NonNull};

use rustix::fs::ftruncate;
use rustix::mm::{Advice, MapFlags, ProtFlags, madvise, mmap, munmap};

/// Maps `memfd_secret` pages, which are removed from the kernel's own mapping, implicitly locked and not inherited by
/// children.
pub fn hidden_pages(bytes: usize) -> Option<NonNull<u8>> {
    // SAFETY: the system call takes flags and returns a descriptor or an error; it does not touch our memory.
    let fd = unsafe { libc::syscall(libc::SYS_memfd_secret, libc::O_CLOEXEC) };
    let fd = i32::try_from(fd).ok().filter(|fd| *fd >= 0)?;

    // SAFETY: the descriptor was just created and has no other owner.
    let fd = unsafe { OwnedFd::from_raw_fd(fd) };
    ftruncate(&fd, bytes as u64).ok()?;

    // SAFETY: a new mapping at a kernel-chosen address overlaps nothing.
    let start =
        unsafe { mmap(ptr::null_mut(), bytes, ProtFlags::READ | ProtFlags::WRITE, MapFlags::SHARED, &fd, 0).ok()? };

    // Some kernels count these pages against the lock limit only at their first use, and then raise SIGBUS. A system
    // call that writes to them gets an error instead.
    // SAFETY: the call writes at most `bytes` bytes to the mapping just created, which nothing refers to yet.
    unsafe {
        if usize::try_from(libc::getrandom(start, bytes, 0)) != Ok(bytes) {
            let _best_effort = munmap(start, bytes);
            return None;
        }
    }

    // SAFETY: the advice applies to the mapping just created. If it fails, forked children keep access, as they do by
    // default.
    let _best_effort = unsafe { madvise(start, bytes, Advice::LinuxDontFork) };
    NonNull::new(start.cast())
}

/// Leaves pages out of core files, and wipes them in forked children. Returns whether the kernel does both.
///
/// # Safety
/// The caller owns the mapping.
pub(super) unsafe fn keep_in_process(start: *mut c_void, bytes: usize) -> bool {
    // SAFETY: guaranteed by the caller.
    unsafe {
        madvise(start, bytes, Advice::LinuxDontDump).is_ok() & madvise(start, bytes, Advice::LinuxWipeOnFork).is_ok()
    }
}

/// Returns the whole pages of a block to the system before it is freed. glibc keeps up to 64 MiB for each thread, and
/// version 2.36 does not reuse an aligned block, such as that of a password hash.
///
/// # Safety
/// The caller owns the block, and no longer needs its content.
pub unsafe fn release_pages(block: *mut u8, bytes: usize) {
    /// A multiple of every size of pages on Linux.
    const UNIT: usize = 256 << 10;

    let skipped = block.addr().next_multiple_of(UNIT) - block.addr();
    let length = bytes.saturating_sub(skipped) / UNIT * UNIT;
    // SAFETY: these whole pages are within the block, which is still allocated, and whose content is not needed.
    let _best_effort = unsafe { madvise(block.wrapping_add(skipped).cast(), length, Advice::LinuxDontNeed) };
}
