//! Provider for a directory in which each file is a secret, such as a mounted volume or a machine's startup
//! credentials.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use keyward_model::text::decode;
use keyward_model::{Secret, SecretBytes};
use rustix::fs::{Dir, FileType, OFlags};

use crate::Fault;
use crate::folder::{Folder, content, io, open};
use crate::kv::{Metadata, RequestedVersion, Value};
use crate::only_version::{self, check_version};
use crate::text::to_json;

/// Maximum size of a file.
const BYTES_MAX: usize = 1 << 20;
/// Maximum number of entries in a directory.
const NAMES_MAX: usize = 100_000;

/// The key that holds the content of a text file.
pub const TEXT: &str = "value";
/// The key that holds the content of a binary file, in Base64.
pub const BYTES: &str = "base64";

/// A directory of files, which are read again for each request.
#[derive(Clone, Debug)]
pub struct Files {
    folder: Folder,
}

impl Files {
    /// Creates a provider for `path` below the configured directory.
    pub fn new(configured: &Path, path: &str) -> Self {
        Self { folder: Folder::new(configured, &PathBuf::from(path)) }
    }

    /// Reads a secret, which has a single key.
    ///
    /// # Errors
    /// The file does not exist or cannot be read.
    pub async fn read(&self, path: &str, selector: RequestedVersion) -> Result<Value, Fault> {
        check_path(path)?;
        let path = path.to_owned();
        let read = self.folder.read_stable(move |folder| {
            let (file, stamp) = folder.file(&path)?;
            Ok(content(&file, &stamp, BYTES_MAX, "the file is larger than 1 MiB")?.map(|bytes| (bytes, stamp)))
        });
        let (bytes, stamp) = read.await?;
        check_version(selector)?;
        Ok(only_version::value(entry(&bytes), stamp.modified()))
    }

    /// Reads a secret's metadata.
    ///
    /// # Errors
    /// As [`Files::read`].
    pub async fn metadata(&self, path: &str) -> Result<Metadata, Fault> {
        check_path(path)?;
        let path = path.to_owned();
        let (_, stamp) = self.folder.read_stable(move |folder| folder.file(&path).map(Some)).await?;
        Ok(only_version::metadata(stamp.modified()))
    }

    /// Lists a folder, sorted. The folder's path and the names of subfolders end with a slash.
    ///
    /// # Errors
    /// The folder is empty or cannot be read.
    pub async fn list(&self, folder: &str) -> Result<Vec<String>, Fault> {
        let below = folder.strip_suffix('/').unwrap_or(folder).to_owned();
        if !below.is_empty() {
            check_path(&below)?;
        }
        let mut names = self.folder.read_stable(move |folder| names(folder, &below).map(Some)).await?;
        names.sort_unstable();
        if names.is_empty() { Err(Fault::Absent) } else { Ok(names) }
    }
}

/// Rejects paths that would give a file a second name. Kubernetes stores the files of a volume in directories like
/// `..data` and links to them.
fn check_path(path: &str) -> Result<(), Fault> {
    let hidden = |name: &str| name.is_empty() || name == "." || name.starts_with("..");
    if path.split('/').any(hidden) { Err(Fault::Absent) } else { Ok(()) }
}

fn names(folder: &Folder, below: &str) -> Result<Vec<String>, Fault> {
    let directory = open(&folder.mount_directory()?, Path::new(below), OFlags::RDONLY | OFlags::DIRECTORY)?;
    let mut names = Vec::new();
    for entry in Dir::read_from(&directory).map_err(|error| io(&error.into()))? {
        let entry = entry.map_err(|error| io(&error.into()))?;
        let Ok(name) = entry.file_name().to_str() else { continue };
        if check_path(name).is_err() {
            continue;
        }

        let kind = match entry.file_type() {
            FileType::Symlink | FileType::Unknown => {
                // Skip links that are dangling or lead out of the directory.
                let Ok(found) = open(&directory, Path::new(name), keyward_platform::OPEN_TO_INSPECT) else { continue };
                let Ok(data) = rustix::fs::fstat(&found) else { continue };
                FileType::from_raw_mode(data.st_mode)
            }
            kind => kind,
        };
        match kind {
            FileType::RegularFile => names.push(name.to_owned()),
            FileType::Directory => names.push(format!("{name}/")),
            _ => {}
        }

        if names.len() > NAMES_MAX {
            return Err(Fault::Protocol("the folder has more than 100,000 files".into()));
        }
    }

    Ok(names)
}

/// Converts a file's content to a JSON object with one key.
fn entry(bytes: &SecretBytes) -> SecretBytes {
    let bytes = bytes.expose();
    let (name, text) = text(bytes).map_or_else(|| (BYTES, Secret::new(STANDARD.encode(bytes))), |text| (TEXT, text));
    to_json(&BTreeMap::from([(name, text.expose())]))
}

/// Decodes a text file; `None` if the file is binary. A single line loses its trailing newline.
///
/// Editors and `echo` add a newline to a password, which would make it wrong. A private key in PEM must keep its final
/// newline, or OpenSSH rejects it.
fn text(bytes: &[u8]) -> Option<Secret<String>> {
    let mut text = Secret::new(decode(bytes).ok()?);
    if text.expose().contains(|c: char| c.is_control() && !matches!(c, '\t' | '\n' | '\r')) {
        return None;
    }

    let line = text.expose().strip_suffix('\n').map(|line| line.strip_suffix('\r').unwrap_or(line));
    if let Some(length) = line.filter(|line| !line.contains('\n')).map(str::len) {
        text.expose_mut().truncate(length);
    }
    Some(text)
}
