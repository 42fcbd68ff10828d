//! Lists as files: their names, reading them beside backups, and sending them ahead of a backup in a restore.
//!
//! Each cluster has its own file. A restored cluster has a new id, so it never replaces the list of its predecessor.

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

use keyward_core::runtime::app::App;
use keyward_model::encoding::EncodeError;
use keyward_model::{Id, OrderBy as _};
use keyward_node::config::Location;
use serde::{Deserialize, Serialize};

use super::list::{LIST_BYTES_MAX, ListError, Parsed};
use crate::destination::{Destination, Revision};

/// File name extension of a list.
pub const EXTENSION: &str = ".destroyed";
/// Maximum size of all lists of one restore. Further lists are not used.
pub const LISTS_BYTES_MAX: usize = 128 << 20;

/// A file that should be a list.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ListFile {
    /// Its path or URL.
    pub name: String,
    /// Its bytes, or the reason why it cannot be read.
    pub content: Result<Vec<u8>, String>,
}

/// The name of a cluster's list. A manual copy has its own, so that it never replaces the newer one of the schedule.
pub fn name(cluster: Id, scheduled: bool) -> String {
    format!("keyward-{}{}{EXTENSION}", cluster.to_uuid(), if scheduled { "" } else { "-manual" })
}

/// Splits the name of a numbered list, as buckets and write-once directories have them.
pub(super) fn split_numbered(file: &str) -> Option<(&str, u64)> {
    let (stem, number) = file.strip_suffix(EXTENSION)?.split_once('.')?;
    Some((stem, number.parse().ok()?))
}

/// The lists of a cluster's schedule, oldest first. Blocks.
pub(crate) fn scheduled(destination: &Destination, cluster: Id) -> io::Result<Vec<(String, Revision)>> {
    let mut files = destination.revisions(&format!("keyward-{}.", cluster.to_uuid()), "")?;
    files.retain(|(file, _)| file.ends_with(EXTENSION));
    files.order_by_key(|(file, _)| split_numbered(file).map(|(_, number)| number));
    Ok(files)
}

/// Whether a stored list has a wrong checksum or signature. Blocks.
pub(crate) fn is_damaged(app: &App, destination: &Destination, file: &str, bytes: u64) -> io::Result<bool> {
    let parsed = match Parsed::new(&destination.read_start(file, bytes.min(LIST_BYTES_MAX as u64))?) {
        Ok(parsed) => parsed,
        Err(error) => return Ok(error != ListError::Newer),
    };

    let keys = app.barrier.keyring().map_err(|_| io::Error::other("the node is sealed"))?;
    let domain = parsed.list.domain;
    Ok(parsed.verify(domain, Some(&*keys)).is_err())
}

/// Reads all lists at a destination. Blocks.
///
/// # Errors
/// The destination cannot be listed.
pub fn read_all(destination: &Destination, location: &Location) -> io::Result<Vec<ListFile>> {
    let mut files = destination.files()?;
    files.retain(|(file, _)| file.ends_with(EXTENSION));
    files.sort();

    // Of a cluster's numbered lists, the last has the entries of the others.
    files.reverse();
    files.dedup_by_key(|(file, _)| split_numbered(file).map_or(file.as_str(), |(stem, _)| stem).to_owned());
    files.reverse();

    let mut left = LISTS_BYTES_MAX as u64;
    let read = |(file, bytes): (String, u64)| {
        let content = match left.checked_sub(bytes) {
            _ if bytes > LIST_BYTES_MAX as u64 => Err(too_large()),
            None => Err(io::Error::other("the lists are too large together; remove those of clusters without backups")),
            Some(rest) => {
                left = rest;
                match destination {
                    // The file may have been replaced since it was listed.
                    Destination::Directory(folder) => read_file(&folder.join(&file)),
                    Destination::S3(..) => destination.read_start(&file, bytes),
                }
            }
        };
        ListFile { name: format!("{location}{file}"), content: content.map_err(|error| error.to_string()) }
    };
    Ok(files.into_iter().map(read).collect())
}

/// Reads one list.
///
/// # Errors
/// It cannot be read, or is too large.
pub fn read_file(path: &Path) -> io::Result<Vec<u8>> {
    let mut content = Vec::new();
    File::open(path)?.take(LIST_BYTES_MAX as u64 + 1).read_to_end(&mut content)?;
    if content.len() > LIST_BYTES_MAX {
        return Err(too_large());
    }
    Ok(content)
}

/// The bytes that precede the backup in a restore. Empty without lists.
///
/// # Errors
/// The encoder fails, which does not happen in practice.
pub fn encode(files: &[ListFile]) -> Result<Vec<u8>, EncodeError> {
    if files.is_empty() { Ok(Vec::new()) } else { postcard::to_vec(files) }
}

/// The reverse of [`encode`].
pub fn decode(bytes: &[u8]) -> Option<Vec<ListFile>> {
    match postcard::take_from_bytes::<Vec<ListFile>>(bytes) {
        _ if bytes.is_empty() => Some(Vec::new()),
        Ok((files, [])) => Some(files),
        _ => None,
    }
}

fn too_large() -> io::Error {
    io::Error::other(format!("it is larger than {} MiB", LIST_BYTES_MAX >> 20))
}
