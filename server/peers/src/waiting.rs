//! The mark of a data folder that was empty when a node with `cluster.peers` started on it.
//!
//! Such a node runs like any uninitialised one, with a log and a state of its own that hold nothing. The mark says that they may
//! be discarded for those of a cluster. It is removed before the node is initialised, so that a folder with data never has it.

use std::path::Path;
use std::{fs, io};

use keyward_node::files;

const MARK: &str = "waiting";
/// Where a folder is while it is deleted: half of it must not be taken for the whole.
const DISCARDED: &str = "discarded";

/// Whether the folder has the mark.
pub fn is_marked(data: &Path) -> bool {
    data.join(MARK).exists()
}

/// Marks the folder if no node was ever started on it.
///
/// # Errors
/// The mark cannot be written.
pub fn mark_if_new(data: &Path) -> io::Result<()> {
    for part in ["identity.json", "state", "log", "cluster"] {
        if data.join(part).try_exists()? {
            return Ok(());
        }
    }
    files::write_private(&data.join(MARK), b"This node is not initialised, and waits to join its peers.\n")
}

/// Removes the mark. Durable when this comes back.
///
/// # Errors
/// It cannot be removed.
pub fn unmark(data: &Path) -> io::Result<()> {
    unless_absent(fs::remove_file(data.join(MARK)))?;
    fs::File::open(data)?.sync_all()
}

/// Deletes what the node had for itself while it waited, then the mark. Its identity and its audit stay.
///
/// # Errors
/// Something cannot be deleted; another call goes on there.
pub fn discard(data: &Path) -> io::Result<()> {
    let discarded = data.join(DISCARDED);
    for part in ["state", "log"] {
        unless_absent(fs::remove_dir_all(&discarded))?;
        unless_absent(fs::rename(data.join(part), &discarded))?;
    }
    unless_absent(fs::remove_dir_all(&discarded))?;
    // The cluster's authority issues the next certificate of the API.
    unless_absent(keyward_node::tls::forget_issued(&data.join("tls")))?;
    fs::File::open(data)?.sync_all()?;
    unmark(data)
}

fn unless_absent(done: io::Result<()>) -> io::Result<()> {
    done.or_else(|error| if error.kind() == io::ErrorKind::NotFound { Ok(()) } else { Err(error) })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_folder_without_a_past_is_marked() {
        for (part, marked) in
            [("lost+found", true), ("identity.json", false), ("state", false), ("log", false), ("cluster", false)]
        {
            let data = tempfile::tempdir().unwrap();
            fs::create_dir(data.path().join(part)).unwrap();
            mark_if_new(data.path()).unwrap();
            assert_eq!(is_marked(data.path()), marked, "{part}");
        }
    }

    #[test]
    fn discarding_goes_on_where_it_was_cut_off_and_keeps_the_audit() {
        let data = tempfile::tempdir().unwrap();
        mark_if_new(data.path()).unwrap();
        for part in ["discarded/half", "log/0", "audit/0"] {
            fs::create_dir_all(data.path().join(part)).unwrap();
        }
        discard(data.path()).unwrap();
        let left: Vec<_> = fs::read_dir(data.path()).unwrap().map(|entry| entry.unwrap().file_name()).collect();
        assert_eq!(left, ["audit"]);
    }
}
