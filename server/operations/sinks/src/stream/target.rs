//! The destination of the plain stream: standard output, or an append-only file that may be renamed at any time.

use std::fs::{File, OpenOptions, Permissions};
use std::io::{self, Write as _};
use std::os::fd::AsFd as _;
use std::os::unix::fs::{FileExt as _, MetadataExt as _, OpenOptionsExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};

use keyward_node::config::Audit;

use super::StreamPosition;

/// Bytes at the end of a file that are searched for its last record; far more than any record.
const TAIL_BYTES: u64 = 256 << 10;

/// A file or standard output, with its write buffer.
#[derive(Default)]
pub(super) struct Target {
    /// `None`: standard output.
    path: Option<PathBuf>,
    file: Option<File>,
    /// The permissions of a new file.
    mode: u32,
    /// Whether an existing file gets them too.
    forces_mode: bool,
    /// Complete lines, of which the first `written` bytes have been written.
    lines: Vec<u8>,
    written: usize,
    /// The incomplete last line of the file, left by a crash.
    partial_line: Vec<u8>,
}

impl Target {
    pub(super) fn new(path: &Path) -> Self {
        let path = (path != Path::new(Audit::STDOUT)).then(|| path.to_path_buf());
        // Log shippers are often in the file's group.
        Self { path, mode: 0o640, ..Self::default() }
    }

    /// Applies the `mode` of a device, whose default is Vault's.
    pub(super) fn set_mode(&mut self, mode: Option<u32>) {
        let mode = mode.filter(|mode| *mode != 0);
        (self.mode, self.forces_mode) = (mode.unwrap_or(0o600), mode.is_some());
    }

    /// Opens the file, or reopens it if it was renamed. A renamed file is left unchanged.
    pub(super) fn open(&mut self) -> io::Result<()> {
        let Some(path) = &self.path else {
            if self.file.is_none() {
                self.file = Some(File::from(io::stdout().as_fd().try_clone_to_owned()?));
            }
            return Ok(());
        };

        let named = |error: io::Error| io::Error::new(error.kind(), format!("{}: {error}", path.display()));
        if let Some(file) = &self.file {
            let open = file.metadata()?;
            let on_disk = path.metadata();
            if on_disk.is_ok_and(|on_disk| (on_disk.dev(), on_disk.ino()) == (open.dev(), open.ino())) {
                return Ok(());
            }
            // The old file has the stream's only copy of its last records.
            self.sync().map_err(named)?;
            self.partial_line.clear();
        }

        let file = OpenOptions::new().read(true).append(true).create(true).mode(self.mode).open(path).map_err(named)?;
        let found = file.metadata()?;
        if self.forces_mode && found.is_file() && found.mode() & 0o777 != self.mode {
            file.set_permissions(Permissions::from_mode(self.mode)).map_err(named)?;
        }
        self.file = Some(file);

        // A line that was only partly written to the old file is rewritten in full.
        let whole = self.lines.get(..self.written).and_then(|done| done.iter().rposition(|byte| *byte == b'\n'));
        self.written = whole.map_or(0, |end| end + 1);
        Ok(())
    }

    /// Returns the position of the file's last record, if any. The next record completes a partial line after it.
    pub(super) fn last(&mut self) -> io::Result<Option<StreamPosition>> {
        let (Some(file), Some(_)) = (&self.file, &self.path) else { return Ok(None) };
        let length = file.metadata()?.len();
        let from = length.saturating_sub(TAIL_BYTES);
        let mut end = vec![0; usize::try_from(length - from).unwrap_or_default()];
        file.read_exact_at(&mut end, from)?;
        let whole = end.iter().rposition(|byte| *byte == b'\n').map_or(0, |at| at + 1);
        self.partial_line = end.split_off(whole);
        let mut lines = end.split(|byte| *byte == b'\n').rev();
        Ok(lines.find_map(|line| serde_json::from_slice(line).ok()))
    }

    /// Buffers a line, and adds its newline.
    pub(super) fn push(&mut self, line: &[u8]) {
        let partial_line = std::mem::take(&mut self.partial_line);
        match line.strip_prefix(partial_line.as_slice()) {
            Some(rest) => self.lines.extend_from_slice(rest),
            None => {
                self.lines.push(b'\n');
                self.lines.extend_from_slice(line);
            }
        }
        self.lines.push(b'\n');
    }

    /// Returns the number of buffered bytes.
    fn buffered(&self) -> usize {
        self.lines.len() - self.written
    }

    /// Writes the buffer. After a failure, the next call resumes at the same byte.
    pub(super) fn flush(&mut self) -> io::Result<()> {
        if self.buffered() > 0 {
            self.open()?;
        }

        let Some(file) = &mut self.file else { return Ok(()) };
        while let Some(rest) = self.lines.get(self.written..).filter(|rest| !rest.is_empty()) {
            match file.write(rest) {
                Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
                Ok(count) => self.written += count,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }

        self.lines.clear();
        self.written = 0;
        Ok(())
    }

    /// Syncs the file. Does nothing for standard output, a pipe or a terminal.
    pub(super) fn sync(&self) -> io::Result<()> {
        match (&self.path, &self.file) {
            (Some(_), Some(file)) if file.metadata()?.is_file() => file.sync_data(),
            _ => Ok(()),
        }
    }
}
