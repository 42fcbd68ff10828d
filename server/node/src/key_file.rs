//! The key file: one line of base64 that opens the seal of this node.

use std::io;
use std::path::{Path, PathBuf};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use keyward_model::{Entropy, Secret};

use crate::config::{Config, Location};
use crate::files::{self, write_private};

/// An error reading or creating the key file.
#[derive(Debug, thiserror::Error)]
pub enum KeyFileError {
    /// The file cannot be read.
    #[error("{}: {source}", path.display())]
    File {
        /// The file's path.
        path: PathBuf,
        /// The I/O error.
        source: io::Error,
    },
    /// The file cannot be created or is invalid. The message suggests a fix.
    #[error("{0}")]
    Seal(String),
}

/// Reads the key of the key-file seal, generating and writing one if there is none.
///
/// # Errors
/// The file cannot be read or written, or is invalid.
pub fn ensure(config: &Config, entropy: &dyn Entropy) -> Result<Secret<[u8; 32]>, KeyFileError> {
    ensure_as(config, None, entropy)
}

/// Like [`ensure`], but a missing file is created with the key `wanted`, if given.
///
/// # Errors
/// Same as [`ensure`].
pub fn ensure_as(
    config: &Config,
    wanted: Option<&Secret<[u8; 32]>>,
    entropy: &dyn Entropy,
) -> Result<Secret<[u8; 32]>, KeyFileError> {
    let path = config.key_file();
    if let Some(key) = read(&path).map_err(unreadable)? {
        if let Some(warning) = files::permission_warning(&path) {
            tracing::error!("{warning}");
        }
        return Ok(key);
    }

    check_place(config, &path)?;
    match wanted {
        Some(wanted) => write(&path, wanted).map(|()| Secret::new(*wanted.expose())),
        None => generate(&path, entropy),
    }
}

/// Fails if a new key at `path` would be lost before the data, or be stored with the backups that it opens.
fn check_place(config: &Config, path: &Path) -> Result<(), KeyFileError> {
    let is_new_default = config.seal.key_file.is_none() && config.seal.new_key_file.as_deref() == Some(path);
    if is_new_default && path.parent().is_some_and(|folder| !folder.is_dir()) {
        return Err(KeyFileError::Seal(format!(
            "{}: there is no lasting place for the key, apart from the data\n\
             mount a key file there, or a volume at its folder: docs/operate/container.md",
            path.display()
        )));
    }

    // The folder decides, because a new key replaces a link to a file elsewhere.
    if path.parent().is_some_and(is_in_memory) && !is_in_memory(&config.data) {
        return Err(KeyFileError::Seal(format!(
            "{}: a new key would be in memory only, and the next reboot would lose it and the data\n\
             set seal.key_file to a place on a disk, or put a key there of which you keep a copy",
            path.display()
        )));
    }

    if matches!(&config.backup.destination, Some(Location::Directory(folder)) if path.starts_with(folder))
        && !path.starts_with(&config.data)
    {
        return Err(KeyFileError::Seal(format!(
            "{}: the key would be stored with the backups that it opens\nset seal.key_file to another place",
            path.display()
        )));
    }
    Ok(())
}

/// Whether a file at `path` is in memory, or would be once it is created.
fn is_in_memory(path: &Path) -> bool {
    Path::new(".").join(path).ancestors().find_map(|place| keyward_platform::is_in_memory(place).ok()).unwrap_or(false)
}

/// Generates a new key file. The `old` key is first saved next to it: it unseals the node until the new one is
/// enrolled, and opens older backups afterwards.
///
/// # Errors
/// The place is unfit for a new key, or a file cannot be written; the old key is unchanged.
pub fn replace(
    config: &Config,
    old: &Secret<[u8; 32]>,
    entropy: &dyn Entropy,
) -> Result<Secret<[u8; 32]>, KeyFileError> {
    let path = config.key_file();
    check_place(config, &path)?;
    save(&path, old)?;
    generate(&path, entropy)
}

/// Generates the key that replaces the `present` one if a rotation of the root key takes effect. It is stored next to
/// the key file, in place of that of any earlier attempt.
///
/// # Errors
/// The place is unfit for a new key, or a file cannot be written; the present key is unchanged.
pub fn stage(
    config: &Config,
    present: &Secret<[u8; 32]>,
    entropy: &dyn Entropy,
) -> Result<Secret<[u8; 32]>, KeyFileError> {
    let path = config.key_file();
    check_place(config, &path)?;
    write(&path, present)?; // fails now, not in `promote`, if the file is a mount point
    generate(&staged_path(&path), entropy)
}

/// The key that [`stage`] generated, until [`promote`] moves it.
pub fn staged(path: &Path) -> Option<Secret<[u8; 32]>> {
    read(&staged_path(path)).ok().flatten()
}

/// Moves the staged key to `path`, and saves the key that is there as [`replace`] does.
///
/// # Errors
/// A file cannot be read or written. The call can be repeated.
pub fn promote(path: &Path) -> Result<(), KeyFileError> {
    if let Some(old) = read(path)? {
        save(path, &old)?;
    }
    // After a power loss that undoes the renaming, the key is staged again.
    std::fs::rename(staged_path(path), path).map_err(|source| KeyFileError::File { path: path.to_owned(), source })
}

fn save(path: &Path, old: &Secret<[u8; 32]>) -> Result<(), KeyFileError> {
    if replaced(path).is_some_and(|saved| saved.expose() == old.expose()) {
        return Ok(());
    }
    write(&old_path(path, last_old(path).saturating_add(1)), old)
}

fn staged_path(path: &Path) -> PathBuf {
    path.with_added_extension("next")
}

/// The key that [`replace`] saved last, if it is still there.
pub fn replaced(path: &Path) -> Option<Secret<[u8; 32]>> {
    read(&old_path(path, last_old(path))).ok().flatten()
}

fn old_path(path: &Path, number: u64) -> PathBuf {
    path.with_added_extension(format!("old.{number}"))
}

/// The highest number among the saved keys; 0 if there are none.
fn last_old(path: &Path) -> u64 {
    let files = std::fs::read_dir(path.with_file_name(".")).into_iter().flatten().flatten();
    let numbers = files.filter_map(|file| file.path().extension()?.to_str()?.parse().ok());
    numbers.filter(|number| old_path(path, *number).exists()).max().unwrap_or(0)
}

fn generate(path: &Path, entropy: &dyn Entropy) -> Result<Secret<[u8; 32]>, KeyFileError> {
    let mut key = Secret::new([0; 32]);
    entropy.fill(key.expose_mut());
    write(path, &key).map(|()| key)
}

fn write(path: &Path, key: &Secret<[u8; 32]>) -> Result<(), KeyFileError> {
    let text = Secret::new(STANDARD.encode(key.expose()) + "\n");
    let folder = path.parent().map_or(Ok(()), files::create_private_dir);
    folder.and_then(|()| write_private(path, text.expose().as_bytes())).map_err(|error| {
        KeyFileError::Seal(format!(
            "{}: the key file cannot be made: {error}\n\
             its folder must be one that the server's user may write to (under systemd, name it in ReadWritePaths, too), or set \
             seal.key_file to another path",
            path.display()
        ))
    })
}

/// Reads the key, or returns `None` if the file does not exist.
///
/// # Errors
/// The file cannot be read or is invalid.
pub fn read(path: &Path) -> Result<Option<Secret<[u8; 32]>>, KeyFileError> {
    let text = match files::read_text(path) {
        Ok(text) => Secret::new(text),
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        // For example, raw bytes from a random generator.
        Err(error) if error.kind() == io::ErrorKind::InvalidData => return Err(invalid_key(path)),
        Err(source) => return Err(KeyFileError::File { path: path.to_owned(), source }),
    };
    let bytes = STANDARD.decode(text.expose().trim()).ok().and_then(|bytes| <[u8; 32]>::try_from(bytes).ok());
    bytes.map(|bytes| Some(Secret::new(bytes))).ok_or_else(|| invalid_key(path))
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

fn invalid_key(path: &Path) -> KeyFileError {
    KeyFileError::Seal(format!(
        "{}: not a key: one line of base64 that holds 32 bytes is expected\n\
         put the right file back; without it the data cannot be opened. For a new installation remove the file: a new key is generated",
        path.display()
    ))
}

#[cfg(test)]
mod tests {
    use keyward_model::SeededEntropy;

    use super::*;

    #[test]
    fn a_new_key_needs_a_place_of_its_own_and_an_existing_one_stays() {
        let folder = tempfile::tempdir().unwrap();
        let entropy = SeededEntropy::new(1);
        let mount = folder.path().join("mount");
        let mut config = Config { data: folder.path().join("data"), ..Config::default() };
        config.seal.new_key_file = Some(mount.join("key"));
        let refusal = |config: &Config| ensure(config, &entropy).map(drop).unwrap_err().to_string();
        assert!(refusal(&config).contains("no lasting place"));

        std::fs::create_dir(&mount).unwrap();
        config.backup.destination = Some(Location::Directory(mount.clone()));
        assert!(refusal(&config).contains("with the backups"));

        config.backup.destination = None;
        ensure(&config, &entropy).unwrap();
        assert!(mount.join("key").exists() && !config.data.exists());

        let existing = config.data.join("seal/key");
        generate(&existing, &entropy).unwrap();
        assert_eq!(config.key_file(), existing);
    }

    #[test]
    #[cfg(target_os = "linux")]
    fn a_key_is_made_in_memory_only_for_data_in_memory() {
        let memory = tempfile::tempdir_in("/dev/shm").unwrap();
        let entropy = SeededEntropy::new(1);
        // The temporary folder may be in memory, too. Nothing is written below `data`.
        let mut lasting = Config { data: "/proc/data".into(), ..Config::default() };
        lasting.seal.key_file = Some(memory.path().join("missing/key"));
        assert!(ensure(&lasting, &entropy).map(drop).unwrap_err().to_string().contains("the next reboot"));
        assert!(!memory.path().join("missing").exists());

        let mut temporary = Config { data: memory.path().join("data"), ..Config::default() };
        temporary.seal.key_file = Some(lasting.key_file());
        let key = ensure(&temporary, &entropy).unwrap();
        for renew in [stage, replace] {
            assert!(renew(&lasting, &key, &entropy).map(drop).unwrap_err().to_string().contains("the next reboot"));
        }
        assert_eq!(std::fs::read_dir(memory.path().join("missing")).unwrap().count(), 1);
        assert_eq!(ensure(&lasting, &entropy).unwrap().expose(), key.expose());
        stage(&temporary, &key, &entropy).unwrap();
    }
}
