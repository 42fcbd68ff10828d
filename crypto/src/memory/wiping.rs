//! An allocator that zeroes freed memory.

#![expect(unsafe_code, reason = "a global allocator is an unsafe trait")]

use std::alloc::{GlobalAlloc, Layout, System};
use std::ffi::c_long;
use std::ptr::NonNull;
use std::sync::Once;

use keyward_platform::memory::{configure_allocator, release_pages};
use mimalloc::MiMalloc;

use super::arena::wipe;

/// The largest block in mimalloc's small pages. Larger ones are rare, and mimalloc would keep at least 512 KiB for each
/// of their sizes in each thread.
const SMALL_BYTES_MAX: usize = 10 << 10;

/// The address space that mimalloc maps at first. Its default of 1 GiB could use up `ulimit -v` or `ulimit -d`.
const RESERVE_KIB: c_long = 64 << 10;

/// Unused pages return to the system after this many allocations on mimalloc's slow path. With its default of ten
/// times as many, a quiet server keeps its peak for long.
const COLLECT_INTERVAL: c_long = 1000;

/// The smallest buffer whose pages return to the system as soon as it is freed.
const RELEASED_BYTES_MIN: usize = 4 << 20;

/// Zeroes memory before it is freed or reallocated. Small blocks come from mimalloc, and others from the system.
///
/// ```
/// #[global_allocator]
/// static ALLOCATOR: keyward_crypto::memory::WipingAllocator = keyward_crypto::memory::WipingAllocator;
/// # let held = vec![1u8; 100];
/// # drop(held);
/// ```
#[derive(Debug)]
pub struct WipingAllocator;

/// Returns the pages of freed small blocks to the system now. For the end of work that needed very many.
pub fn release_unused() {
    mimalloc::collect(true);
}

/// Frees a block of the system's allocator. The pages of a large block are returned first.
///
/// # Safety
/// As [`GlobalAlloc::dealloc`] of [`System`].
unsafe fn free_large(block: *mut u8, layout: Layout) {
    if layout.size() >= RELEASED_BYTES_MIN {
        // SAFETY: the block is still allocated, and its content is not needed.
        unsafe { release_pages(block, layout.size()) };
    }
    // SAFETY: guaranteed by the caller.
    unsafe { System.dealloc(block, layout) }
}

/// Configures both allocators at mimalloc's first use, because Rust's runtime allocates before `main`.
#[inline]
fn small_blocks() -> MiMalloc {
    static SETUP: Once = Once::new();
    SETUP.call_once(|| {
        mimalloc::option_set(mimalloc::sys::mi_option_arena_reserve, RESERVE_KIB);
        mimalloc::option_set(mimalloc::sys::mi_option_generic_collect, COLLECT_INTERVAL);
        configure_allocator();
    });
    MiMalloc
}

const fn is_small(layout: Layout) -> bool {
    layout.size() <= SMALL_BYTES_MAX
}

// SAFETY: every method upholds the contract by delegating. A block is freed with the layout of its allocation, so it
// returns to the allocator that gave it. Wiping touches only the caller's own block, after the caller has released it.
unsafe impl GlobalAlloc for WipingAllocator {
    #[inline]
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        // SAFETY: passed on unchanged.
        unsafe { if is_small(layout) { small_blocks().alloc(layout) } else { System.alloc(layout) } }
    }

    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        // SAFETY: passed on unchanged.
        unsafe { if is_small(layout) { small_blocks().alloc_zeroed(layout) } else { System.alloc_zeroed(layout) } }
    }

    #[inline]
    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        // SAFETY: the caller gives up a block of this layout; it is wiped while it is still allocated.
        unsafe {
            if let Some(start) = NonNull::new(block) {
                wipe(start, layout.size());
            }
            if is_small(layout) { MiMalloc.dealloc(block, layout) } else { free_large(block, layout) }
        }
    }

    unsafe fn realloc(&self, block: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        // Either allocator's realloc may move the block and free the old one unwiped, so always move it manually.
        // SAFETY: the contract of `realloc` says that `size`, rounded up to the alignment, does not overflow; the new
        // block does not overlap the old one, and the smaller length is within both.
        unsafe {
            let fresh = self.alloc(Layout::from_size_align_unchecked(size, layout.align()));
            if !fresh.is_null() {
                fresh.copy_from_nonoverlapping(block, layout.size().min(size));
                self.dealloc(block, layout);
            }
            fresh
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn growing_and_shrinking_keeps_the_content() {
        let layout = Layout::array::<u8>(100).unwrap();
        // SAFETY: each block is used within its layout and freed with it.
        unsafe {
            let block = WipingAllocator.alloc(layout);
            block.write_bytes(7, 100);
            let grown = WipingAllocator.realloc(block, layout, SMALL_BYTES_MAX + 1);
            assert_eq!(std::slice::from_raw_parts(grown, 100), [7; 100]);
            let shrunk = WipingAllocator.realloc(grown, Layout::array::<u8>(SMALL_BYTES_MAX + 1).unwrap(), 10);
            assert_eq!(std::slice::from_raw_parts(shrunk, 10), [7; 10]);
            WipingAllocator.dealloc(shrunk, Layout::array::<u8>(10).unwrap());
            let zeroed = WipingAllocator.alloc_zeroed(layout);
            assert_eq!(std::slice::from_raw_parts(zeroed, 100), [0; 100]);
            WipingAllocator.dealloc(zeroed, layout);
        }
    }

    #[test]
    fn releasing_a_large_buffer_leaves_its_neighbours() {
        let layout = Layout::array::<u8>((4 << 20) + 1).unwrap();
        // glibc maps the first blocks one by one, and puts later ones side by side.
        for _ in 0..2 {
            // SAFETY: each block is used within its layout and freed with it.
            unsafe {
                let blocks = [(); 3].map(|()| WipingAllocator.alloc(layout));
                blocks.iter().for_each(|block| block.write_bytes(7, layout.size()));
                WipingAllocator.dealloc(blocks[1], layout);
                for block in [blocks[0], blocks[2]] {
                    assert!(!std::slice::from_raw_parts(block, layout.size()).contains(&0));
                    WipingAllocator.dealloc(block, layout);
                }
            }
        }
    }

    /// Reads memory through the kernel, which also works for freed blocks that Rust must not access.
    #[cfg(target_os = "linux")]
    fn peek(address: usize, out: &mut [u8]) {
        use std::os::unix::fs::FileExt as _;

        let read = std::fs::File::open("/proc/self/mem").unwrap().read_at(out, address as u64);
        assert_eq!(read.unwrap(), out.len());
    }

    #[test]
    #[cfg(target_os = "linux")]
    fn wipes_freed_and_reallocated_blocks() {
        // Small blocks are in pages of this thread, so no other test is given one meanwhile.
        let layout = Layout::array::<u8>(500).unwrap();
        let larger = Layout::array::<u8>(1000).unwrap();
        let mut seen = [0; 500];
        // SAFETY: each block is used within its layout and freed with it.
        unsafe {
            let block = WipingAllocator.alloc(layout);
            block.write_bytes(0xa7, 500);
            peek(block.addr(), &mut seen);
            assert_eq!(seen, [0xa7; 500]);
            let grown = WipingAllocator.realloc(block, layout, 1000);
            // The allocator writes its own list pointers into a free block: a few bytes at its start.
            peek(block.addr(), &mut seen);
            assert_eq!(seen[64..], [0; 436], "outgrown");
            WipingAllocator.dealloc(grown, larger);
            peek(grown.addr(), &mut seen);
            assert_eq!(seen[64..], [0; 436], "freed");
        }
    }
}
