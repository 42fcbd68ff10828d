//! The folder of `file` storage: the entry `a/b` is the file `a/_b`, which holds `{"Value": base64}`.

use std::fs::{self, File};
use std::io::Read as _;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use keyward_model::Timestamp;

use crate::json::Json;
use crate::spool::{ENTRY_BYTES_MAX, Spool, Writer};
use crate::{Error, Foreign};

/// All entries, and when the newest was written.
pub(crate) fn read(root: &Path) -> Result<(Spool, Option<Timestamp>), Error> {
    let keyring = root.join("core/_keyring");
    if !keyring.try_exists().map_err(unreadable(&keyring))? {
        return Err(if root.join("vault.db").exists() { Foreign::RaftFolder } else { Foreign::Folder }.into());
    }
    let (mut spool, mut newest) = (Writer::new()?, None);
    // What is still to be read, the next one last. The path of a folder ends with a slash, so entries come in their order.
    let mut waiting = children(root, b"")?;
    while let Some((path, place)) = waiting.pop() {
        if path.ends_with(b"/") {
            waiting.extend(children(&place, &path)?);
            continue;
        }
        let file = File::open(&place).map_err(unreadable(&place))?;
        let about = file.metadata().map_err(unreadable(&place))?;
        let mut content = Vec::new();
        if file.take(ENTRY_BYTES_MAX + 1).read_to_end(&mut content).map_err(unreadable(&place))? as u64
            > ENTRY_BYTES_MAX
        {
            return Err(Error::TooLarge { what: "bytes in one entry", limit: ENTRY_BYTES_MAX });
        }
        // A crash leaves empty files, which Vault takes for no entry.
        if !content.is_empty() {
            let cut = || Error::entry("is cut off or damaged in its file").at(&String::from_utf8_lossy(&path));
            spool.push(&path, &value(&content).ok_or_else(cut)?)?;
            newest = newest.max(Some(Timestamp(about.mtime_nsec()).plus_seconds(about.mtime())));
        }
    }
    Ok((spool.finish()?, newest))
}

/// The entries and folders in `folder`, whose path is `prefix`, in falling order.
fn children(folder: &Path, prefix: &[u8]) -> Result<Vec<(Vec<u8>, PathBuf)>, Error> {
    let mut found = Vec::new();
    for child in fs::read_dir(folder).map_err(unreadable(folder))? {
        let child = child.map_err(unreadable(folder))?;
        let (name, place) = (child.file_name(), child.path());
        // The folder is often the root of a volume.
        if prefix.is_empty() && name == "lost+found" {
            continue;
        }
        let kind = child.file_type().map_err(unreadable(&place))?;
        if kind.is_dir() {
            found.push(([prefix, name.as_bytes(), b"/"].concat(), place));
        } else if kind.is_symlink() {
            // To follow it could lead in circles, and to skip it could lose entries.
            return Err(unreadable(&place)(std::io::Error::other(
                "it is a symbolic link; copy the folder with `cp -rL`",
            )));
        } else if let Some(name) = name.as_bytes().strip_prefix(b"_").filter(|name| kind.is_file() && !name.is_empty())
        {
            found.push(([prefix, name].concat(), place));
        }
    }
    found.sort_unstable_by(|a, b| b.0.cmp(&a.0));
    Ok(found)
}

fn value(content: &[u8]) -> Option<Vec<u8>> {
    STANDARD.decode(Json::parse(content).ok()?.text("Value").ok()?).ok()
}

fn unreadable(path: &Path) -> impl Fn(std::io::Error) -> Error {
    move |source| Error::Read { path: path.to_owned(), source }
}
