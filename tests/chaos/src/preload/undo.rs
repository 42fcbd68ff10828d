//! Puts back the bytes that unflushed writes replaced. `faults.c` defines the undo files.
//!
//! Names are not taken back: a file that was created, renamed or removed stays so.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{FileExt as _, MetadataExt as _};
use std::path::Path;
use std::time::UNIX_EPOCH;

use keyward_tests::suite::SeededRng;

/// The unit that a disk writes completely or not at all.
const SECTOR_BYTES: u64 = 512;
const HEADER_BYTES: usize = 24;
const RECORD_BYTES: usize = 32;

/// A write or a truncation.
struct Write<'a> {
    offset: u64,
    length: u64,
    /// The size of the file before it.
    size: u64,
    /// The bytes that it replaced. They end at `size`.
    old: &'a [u8],
}

/// Takes back the unflushed writes of all files below `data`, and returns their number.
pub(super) fn directory(undo_files: &Path, data: &Path, torn: Option<u64>) -> io::Result<usize> {
    let mut count = 0;
    for entry in fs::read_dir(data)? {
        let path = entry?.path();
        let status = fs::symlink_metadata(&path)?;
        if status.is_dir() {
            count += directory(undo_files, &path, torn)?;
            continue;
        }
        let born = status.created().ok().and_then(|time| time.duration_since(UNIX_EPOCH).ok()).unwrap_or_default();
        let undo_file = undo_files.join(format!("{}-{}.undo", status.ino(), born.as_nanos()));
        let Ok(content) = fs::read(&undo_file) else { continue };
        fs::remove_file(undo_file)?;
        let writes = unflushed(&content);
        // The library does not see `open` truncate a file, so the records of an empty one may be outdated.
        if writes.is_empty() || status.len() == 0 {
            continue;
        }
        let file = File::options().write(true).open(&path)?;
        match torn {
            Some(seed) => tear(&file, &writes, seed)?,
            None => writes.iter().rev().try_for_each(|write| {
                file.set_len(write.size)?;
                file.write_all_at(write.old, write.offset)
            })?,
        }
        count += writes.len();
    }
    Ok(count)
}

fn unflushed(content: &[u8]) -> Vec<Write<'_>> {
    let number = |at: usize| content.get(at..at + 8).map_or(0, |bytes| u64::from_ne_bytes(bytes.try_into().unwrap()));
    let (end, durable) = (number(0) as usize, number(16));
    let (mut writes, mut at) = (Vec::new(), HEADER_BYTES);
    while at < end {
        let (offset, length, size) = (number(at + 8), number(at + 16), number(at + 24));
        let old = &content[at + RECORD_BYTES..][..length.min(size.saturating_sub(offset)) as usize];
        if number(at) >= durable {
            writes.push(Write { offset, length, size, old });
        }
        at += RECORD_BYTES + old.len();
    }
    writes
}

/// Leaves each sector, and the size of the file, as it was after a random number of the writes.
fn tear(file: &File, writes: &[Write<'_>], seed: u64) -> io::Result<()> {
    let kept = |sector: u64| SeededRng::seeded(seed ^ sector).below(writes.len() as u64 + 1) as usize;
    let size = writes.get(kept(u64::MAX)).map_or(file.metadata()?.len(), |write| write.size);
    for (number, write) in writes.iter().enumerate().rev() {
        let end = write.offset + write.length;
        for sector in write.offset / SECTOR_BYTES..end.div_ceil(SECTOR_BYTES) {
            if number >= kept(sector) {
                let (from, to) = (write.offset.max(sector * SECTOR_BYTES), end.min((sector + 1) * SECTOR_BYTES));
                let old = write.old.get((from - write.offset) as usize..).unwrap_or_default();
                let mut bytes = old[..old.len().min((to - from) as usize)].to_vec();
                bytes.resize((to - from) as usize, 0);
                file.write_all_at(&bytes, from)?;
            }
        }
    }
    file.set_len(size)
}
