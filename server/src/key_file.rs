//! The key file: one line of base64 that opens the seal of this node.

use std::io;
use std::path::{Path, PathBuf};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use keyward_model::{Entropy, Secret};

use crate::config::Config;
use crate::files::{self, write_private};

/// Why there is no key.
#[derive(Debug, thiserror::Error)]
pub enum KeyFileError {
    /// The file cannot be read.
    #[error("{}: {source}", path.display())]
    File {
        /// Which.
        path: PathBuf,
        /// Why.
        source: io::Error,
    },
    /// It cannot be made, or holds something else; with what to do.
    #[error("{0}")]
    Seal(String),
}

/// The key of the key-file seal: read, or drawn and written where there is none yet.
///
/// # Errors
/// The file cannot be read or written, or holds something else.
pub fn ensure(config: &Config, entropy: &dyn Entropy) -> Result<Secret<[u8; 32]>, KeyFileError> {
    ensure_as(config, None, entropy)
}

/// As [`ensure`]. A missing file gets the key `wanted`, if there is one.
///
/// # Errors
/// As [`ensure`].
pub fn ensure_as(
    config: &Config,
    wanted: Option<&Secret<[u8; 32]>>,
    entropy: &dyn Entropy,
) -> Result<Secret<[u8; 32]>, KeyFileError> {
    let path = config.key_file();
    if let Some(key) = read(&path).map_err(unreadable)? {
        if let Some(doubt) = files::open_to_others(&path) {
            tracing::error!("{doubt}");
        }
        return Ok(key);
    }
    let mut key = Secret::new([0; 32]);
    match wanted {
        Some(wanted) => key.expose_mut().copy_from_slice(wanted.expose()),
        None => entropy.fill(key.expose_mut()),
    }
    let text = Secret::new(STANDARD.encode(key.expose()) + "\n");
    let folder = path.parent().map_or(Ok(()), files::make_folder);
    folder.and_then(|()| write_private(&path, text.expose().as_bytes())).map_err(|error| {
        KeyFileError::Seal(format!(
            "{}: the key file cannot be made: {error}\n\
             its folder must be one that the server's user may write to (under systemd, name it in ReadWritePaths, too), or set \
             seal.key_file to another place",
            path.display()
        ))
    })?;
    Ok(key)
}

/// The key in a file; `None` if there is no file.
///
/// # Errors
/// It cannot be read, or holds something else.
pub fn read(path: &Path) -> Result<Option<Secret<[u8; 32]>>, KeyFileError> {
    let text = match files::read_text(path) {
        Ok(text) => Secret::new(text),
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        // Bytes, say, as they came from a generator.
        Err(error) if error.kind() == io::ErrorKind::InvalidData => return Err(no_key(path)),
        Err(source) => return Err(KeyFileError::File { path: path.to_owned(), source }),
    };
    let bytes = STANDARD.decode(text.expose().trim()).ok().and_then(|bytes| <[u8; 32]>::try_from(bytes).ok());
    bytes.map(|bytes| Some(Secret::new(bytes))).ok_or_else(|| no_key(path))
}

fn unreadable(error: KeyFileError) -> KeyFileError {
    let KeyFileError::File { path, source } = error else { return error };
    KeyFileError::Seal(format!(
        "{0}: the key file cannot be read: {source}\n\
         the server's user must be able to read it and to enter its folder; with a group of that user's own: \
         chgrp GROUP {0} && chmod 640 {0}",
        path.display()
    ))
}

fn no_key(path: &Path) -> KeyFileError {
    KeyFileError::Seal(format!(
        "{}: not a key: one line of base64 that holds 32 bytes is expected\n\
         put the right file back; without it the data cannot be opened. For a new installation remove the file: a key is drawn",
        path.display()
    ))
}
