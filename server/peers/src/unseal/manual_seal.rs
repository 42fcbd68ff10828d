//! Marks a manual seal, which peers must not undo. The node stays sealed across restarts until an operator unseals it.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};

use keyward_node::files;

/// Marker file. Its content is ignored.
const FILE: &str = "sealed-by-hand";

/// Whether the node was sealed manually.
#[derive(Debug)]
pub struct ManualSeal {
    path: PathBuf,
    is_set: AtomicBool,
}

impl ManualSeal {
    /// Loads the marker from the node's cluster directory.
    pub fn load(folder: &Path) -> Self {
        let path = folder.join(FILE);
        // If the check fails, assume the marker exists.
        Self { is_set: AtomicBool::new(path.try_exists().unwrap_or(true)), path }
    }

    /// Whether only an operator may unseal the node.
    pub fn is_set(&self) -> bool {
        self.is_set.load(Ordering::Acquire)
    }

    /// Sets the flag for this process. [`ManualSeal::save`] persists it.
    pub fn set(&self) {
        self.is_set.store(true, Ordering::Release);
    }

    /// Persists the flag for the next start. A standalone node has no peers to unseal it, and stores nothing. Blocks.
    ///
    /// # Errors
    /// The file cannot be written or removed.
    pub fn save(&self) -> io::Result<()> {
        if self.is_set() {
            let in_cluster = self.path.parent().is_some_and(Path::exists);
            return if in_cluster { files::write_private(&self.path, b"") } else { Ok(()) };
        }
        match fs::remove_file(&self.path) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
            _ => Ok(()),
        }
    }

    /// Clears the flag for this process, after a manual unseal.
    pub fn clear(&self) {
        self.is_set.store(false, Ordering::Release);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn manual_seal_survives_restart() {
        let folder = tempfile::tempdir().unwrap();
        let hold = ManualSeal::load(folder.path());
        assert!(!hold.is_set());
        hold.save().unwrap();
        hold.set();
        assert!(hold.is_set() && !ManualSeal::load(folder.path()).is_set());
        hold.save().unwrap();
        assert!(ManualSeal::load(folder.path()).is_set());
        hold.clear();
        hold.save().unwrap();
        assert!(!hold.is_set() && !ManualSeal::load(folder.path()).is_set());
        // A standalone node has no cluster directory and no peers.
        let alone = ManualSeal::load(&folder.path().join("none"));
        alone.set();
        alone.save().unwrap();
        assert!(alone.is_set());
    }
}
