//! A test disk that can be slowed down or blocked.

use std::io;
use std::path::Path;
use std::sync::{Arc, Condvar, Mutex};
use std::time::Duration;

use keyward_raft::fs::{File, Fs, Open, OsFs};

/// The OS file system with blockable writes. Clones share their state.
#[derive(Clone, Default)]
pub struct Disk(Arc<(Mutex<Gate>, Condvar)>);

#[derive(Default)]
struct Gate {
    held: bool,
    /// Blocks appends only.
    held_appends: bool,
    waiting: usize,
    delay: Duration,
}

impl Disk {
    /// Blocks all writes until [`Disk::release`].
    pub fn hold(&self) {
        self.0.0.lock().unwrap().held = true;
    }

    /// Blocks appends until [`Disk::release`]: log entries wait, votes do not.
    pub fn hold_appends(&self) {
        self.0.0.lock().unwrap().held_appends = true;
    }

    /// Unblocks all writes.
    pub fn release(&self) {
        let mut gate = self.0.0.lock().unwrap();
        (gate.held, gate.held_appends) = (false, false);
        drop(gate);
        self.0.1.notify_all();
    }

    /// Adds `delay` to each append.
    pub fn slow_down(&self, delay: Duration) {
        self.0.0.lock().unwrap().delay = delay;
    }

    /// Whether a write is waiting.
    pub fn has_waiting_write(&self) -> bool {
        self.0.0.lock().unwrap().waiting > 0
    }

    /// Waits while this kind of write is blocked, then for the append delay if `is_append`.
    fn wait_at_gate(&self, is_append: bool) {
        let (gate, changed) = &*self.0;
        let mut gate = gate.lock().unwrap();
        gate.waiting += 1;
        let gate = changed.wait_while(gate, |gate| gate.held || is_append && gate.held_appends).unwrap();
        let delay = if is_append { gate.delay } else { Duration::ZERO };
        let mut gate = changed.wait_timeout_while(gate, delay, |_| true).unwrap().0;
        gate.waiting -= 1;
    }
}

impl Fs for Disk {
    fn create_dir(&self, dir: &Path) -> io::Result<()> {
        OsFs.create_dir(dir)
    }

    fn open(&self, path: &Path, how: Open) -> io::Result<Arc<dyn File>> {
        Ok(Arc::new(GatedFile { file: OsFs.open(path, how)?, disk: self.clone() }))
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<String>> {
        OsFs.list(dir)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        OsFs.rename(from, to)
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        OsFs.remove(path)
    }

    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        OsFs.sync_dir(dir)
    }

    fn available(&self, dir: &Path) -> io::Result<u64> {
        OsFs.available(dir)
    }
}

struct GatedFile {
    file: Arc<dyn File>,
    disk: Disk,
}

impl File for GatedFile {
    fn write_at(&self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        self.disk.wait_at_gate(false);
        self.file.write_at(offset, bytes)
    }

    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<usize> {
        self.file.read_at(offset, buffer)
    }

    fn append(&self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        self.disk.wait_at_gate(true);
        self.file.append(offset, bytes)
    }

    fn length(&self) -> io::Result<u64> {
        self.file.length()
    }

    fn sync(&self) -> io::Result<()> {
        self.file.sync()
    }
}
