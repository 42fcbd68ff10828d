//! A small arena of locked memory, and boxes in it.

#![expect(unsafe_code, reason = "placing values in memory that the kernel locks needs raw pages")]

use std::alloc::{Layout, handle_alloc_error};
use std::fmt;
use std::ops::{Deref, DerefMut};
use std::ptr::{self, NonNull};

use keyward_model::Entropy;
use keyward_platform::memory::{hidden_pages, locked_pages};
use parking_lot::Mutex;

/// A 256-bit key in locked memory.
pub type LockedKey = Locked<[u8; 32]>;

/// How well the kernel protects the arena.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Protection {
    /// Neither locked nor hidden, because the memlock limit is too low. Keys may be swapped out.
    Plain,
    /// Locked into RAM. On Linux also left out of core files, and wiped in forked children.
    Locked,
    /// As `Locked`, and unmapped from the kernel itself (`memfd_secret`, Linux 5.14).
    Hidden,
}

/// A value in locked memory. Its bytes are zeroed on drop, regardless of its own `Drop`.
///
/// `Debug` does not print the value. `T` must have an alignment of at most 64 bytes and a size of at most 64 KiB.
pub struct Locked<T>(NonNull<T>);

// SAFETY: `Locked<T>` owns its `T` as `Box<T>` does.
unsafe impl<T: Send> Send for Locked<T> {}
// SAFETY: as above; shared access gives `&T` only.
unsafe impl<T: Sync> Sync for Locked<T> {}

impl<T> Locked<T> {
    const FITS: () = assert!(align_of::<T>() <= UNIT && size_of::<T>() <= REGION);

    /// Moves `value` into locked memory. A copy may remain on the stack, so prefer filling keys in place. Aborts if out
    /// of memory, like any allocation.
    pub fn new(value: T) -> Self {
        let () = Self::FITS;
        let block = ARENA.lock().allocate(units::<T>()).cast::<T>();
        // SAFETY: the arena gave this range to us alone; it is large enough and aligned (FITS, UNIT).
        unsafe { block.write(value) };
        Self(block)
    }
}

impl LockedKey {
    /// Generates a random key directly in locked memory.
    pub fn random(entropy: &dyn Entropy) -> Self {
        let mut key = Self::new([0; 32]);
        entropy.fill(&mut *key);
        key
    }

    /// A copy of `bytes` in locked memory.
    pub fn copy_of(bytes: &[u8; 32]) -> Self {
        let mut key = Self::new([0; 32]);
        key.copy_from_slice(bytes);
        key
    }
}

impl<T> Deref for Locked<T> {
    type Target = T;

    fn deref(&self) -> &T {
        // SAFETY: the pointer refers to a valid `T` from `new` until `drop`.
        unsafe { self.0.as_ref() }
    }
}

impl<T> DerefMut for Locked<T> {
    fn deref_mut(&mut self) -> &mut T {
        // SAFETY: as in `deref`, and `&mut self` makes it the only access.
        unsafe { self.0.as_mut() }
    }
}

impl<T> Drop for Locked<T> {
    fn drop(&mut self) {
        // SAFETY: the value is valid and never used again; we own its units until they are freed.
        unsafe {
            ptr::drop_in_place(self.0.as_ptr());
            wipe(self.0.cast(), units::<T>() * UNIT);
        }
        ARENA.lock().free(self.0.cast(), units::<T>());
    }
}

impl<T> fmt::Debug for Locked<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Locked(…)")
    }
}

/// Returns the protection level of the arena's weakest region. A server that requires locked keys checks this at
/// startup.
pub fn protection() -> Protection {
    let mut arena = ARENA.lock();
    if arena.regions.is_empty() {
        arena.grow();
    }
    arena.regions.iter().map(|region| region.protection).min().unwrap_or(Protection::Plain)
}

/// Zeroes `length` bytes at `start` in a way that cannot be optimised out.
///
/// # Safety
/// The range must be writable memory that nothing else uses.
#[inline]
pub(super) unsafe fn wipe(start: NonNull<u8>, length: usize) {
    // SAFETY: guaranteed by the caller; after the write the bytes are initialised, so they may be viewed as a slice.
    unsafe {
        ptr::write_bytes(start.as_ptr(), 0, length);
        zeroize::optimization_barrier(std::slice::from_raw_parts(start.as_ptr(), length));
    }
}

/// The arena hands out multiples of this many bytes, aligned to it.
const UNIT: usize = 64;

/// Bytes of one region: 16 pages, far below the usual lock limit of 8 MiB.
const REGION: usize = 64 * 1024;

const UNITS: usize = REGION / UNIT;

const fn units<T>() -> usize {
    let units = size_of::<T>().div_ceil(UNIT);
    if units == 0 { 1 } else { units }
}

/// Regions are never unmapped; they are reused across seal and unseal.
struct Arena {
    regions: Vec<Region>,
}

struct Region {
    start: NonNull<u8>,
    used: [bool; UNITS],
    /// The number of unused units, so that a full region is not searched.
    free: usize,
    protection: Protection,
}

// SAFETY: the pages are only allocated from while holding the arena's lock.
unsafe impl Send for Region {}

static ARENA: Mutex<Arena> = Mutex::new(Arena { regions: Vec::new() });

impl Arena {
    fn allocate(&mut self, count: usize) -> NonNull<u8> {
        loop {
            if let Some(found) = self.regions.iter_mut().find_map(|region| region.allocate(count)) {
                return found;
            }
            self.grow();
        }
    }

    fn free(&mut self, block: NonNull<u8>, count: usize) {
        for region in &mut self.regions {
            let offset = block.as_ptr().addr().wrapping_sub(region.start.as_ptr().addr());
            if offset < REGION {
                let first = offset / UNIT;
                region.used[first..first + count].fill(false);
                region.free += count;
            }
        }
    }

    fn grow(&mut self) {
        match map_hidden().or_else(map_locked) {
            Some((start, protection)) => {
                self.regions.push(Region { start, used: [false; UNITS], free: UNITS, protection });
            }
            None => handle_alloc_error(Layout::new::<[u8; REGION]>()),
        }
    }
}

impl Region {
    fn allocate(&mut self, count: usize) -> Option<NonNull<u8>> {
        if self.free < count {
            return None;
        }

        let mut run = 0;
        for unit in 0..UNITS {
            run = if self.used[unit] { 0 } else { run + 1 };
            if run == count {
                let first = unit + 1 - count;
                self.used[first..=unit].fill(true);
                self.free -= count;
                // SAFETY: `first` units of the region's pages are within the mapping.
                return Some(unsafe { self.start.add(first * UNIT) });
            }
        }

        None
    }
}

fn map_hidden() -> Option<(NonNull<u8>, Protection)> {
    hidden_pages(REGION).map(|start| (start, Protection::Hidden))
}

fn map_locked() -> Option<(NonNull<u8>, Protection)> {
    let (start, is_locked) = locked_pages(REGION)?;
    Some((start, if is_locked { Protection::Locked } else { Protection::Plain }))
}

#[cfg(test)]
mod tests {
    use std::fs::File;
    use std::os::unix::fs::FileExt;

    use super::*;

    #[test]
    fn values_are_disjoint_and_aligned() {
        let boxes: Vec<Locked<[u8; 100]>> = (0..2000u32).map(|i| Locked::new([(i % 251) as u8; 100])).collect();
        for (i, held) in boxes.iter().enumerate() {
            assert_eq!(**held, [(i % 251) as u8; 100]);
            assert_eq!(held.0.as_ptr().addr() % UNIT, 0);
        }
        assert_eq!(format!("{:?}", boxes[0]), "Locked(…)");
    }

    #[test]
    fn both_page_kinds_are_writable() {
        for (start, _) in [map_hidden(), map_locked()].into_iter().flatten() {
            // SAFETY: the pages were mapped for this test alone.
            unsafe {
                start.write_bytes(0xa5, REGION);
                assert_eq!(start.add(REGION - 1).read(), 0xa5);
                wipe(start, REGION);
                assert_eq!(start.add(REGION - 1).read(), 0);
                rustix::mm::munmap(start.as_ptr().cast(), REGION).unwrap();
            }
        }
        assert!(protection() >= Protection::Plain);
    }

    #[test]
    #[cfg(target_os = "linux")]
    fn hidden_pages_cannot_be_read_through_the_kernel() {
        let key = LockedKey::copy_of(&[0x5a; 32]);
        let mut seen = [0; 32];
        let read = File::open("/proc/self/mem").unwrap().read_at(&mut seen, key.0.as_ptr().addr() as u64);
        if protection() == Protection::Hidden {
            assert!(read.is_err());
        } else {
            assert_eq!(seen, [0x5a; 32], "plain and locked pages are readable: the test can tell the difference");
        }
        assert_eq!(*key, [0x5a; 32]);
    }

    #[test]
    fn drop_runs_once_and_wipes() {
        let mut arena = Arena { regions: Vec::new() };
        let block = arena.allocate(2);
        // SAFETY: we own the two units and wipe them before freeing, as `Locked` does.
        unsafe {
            block.write_bytes(1, 128);
            wipe(block, 128);
            assert_eq!(*block.cast::<[u8; 128]>().as_ref(), [0; 128]);
        }
        arena.free(block, 2);
        assert_eq!(arena.allocate(2), block, "freed units are used again");

        let counted = std::sync::Arc::new(());
        let held = Locked::new(counted.clone());
        assert_eq!(std::sync::Arc::strong_count(&counted), 2);
        drop(held);
        assert_eq!(std::sync::Arc::strong_count(&counted), 1);
    }
}
