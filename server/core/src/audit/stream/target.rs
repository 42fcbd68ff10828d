//! Where the plain stream goes: a file that is only added to, and may be renamed at any time, or standard output.

use std::fs::{File, OpenOptions};
use std::io::{self, Write as _};
use std::os::fd::AsFd as _;
use std::os::unix::fs::{FileExt as _, MetadataExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

use super::Place;

/// The name that stands for standard output.
pub const STDOUT: &str = "stdout";
/// How much of the end of a file is looked at for its last record; a good deal longer than any.
const END_BYTES: u64 = 256 << 10;

/// A file or standard output, and what is on its way there.
pub(super) struct Target {
    /// `None`: standard output.
    path: Option<PathBuf>,
    file: Option<File>,
    /// Whole lines. The first bytes of them are written.
    lines: Vec<u8>,
    written: usize,
    /// What the file ends with behind its last whole line: a crash came in between.
    begun: Vec<u8>,
}

impl Target {
    pub(super) fn new(path: &Path) -> Self {
        let path = (path != Path::new(STDOUT)).then(|| path.to_path_buf());
        Self { path, file: None, lines: Vec::new(), written: 0, begun: Vec::new() }
    }

    /// Makes sure that the file is the one of that name. One that was renamed is left as it is.
    pub(super) fn open(&mut self) -> io::Result<()> {
        let Some(path) = &self.path else {
            if self.file.is_none() {
                self.file = Some(File::from(io::stdout().as_fd().try_clone_to_owned()?));
            }
            return Ok(());
        };
        let named = |error: io::Error| io::Error::new(error.kind(), format!("{}: {error}", path.display()));
        if let Some(file) = &self.file {
            let (open, there) = (file.metadata()?, path.metadata());
            if there.is_ok_and(|there| (there.dev(), there.ino()) == (open.dev(), open.ino())) {
                return Ok(());
            }
            // Its last records are nowhere else in the stream.
            file.sync_data().map_err(named)?;
            self.begun.clear();
        }
        // Those who ship logs are often in the file's group.
        let file = OpenOptions::new().read(true).append(true).create(true).mode(0o640).open(path).map_err(named)?;
        self.file = Some(file);
        // A line that did not get into the other file whole begins anew in this one.
        let whole = self.lines.get(..self.written).and_then(|done| done.iter().rposition(|byte| *byte == b'\n'));
        self.written = whole.map_or(0, |end| end + 1);
        Ok(())
    }

    /// The last record in the file, if there is one. What stands behind it is completed by the next record.
    pub(super) fn last(&mut self) -> io::Result<Option<Place>> {
        let (Some(file), Some(_)) = (&self.file, &self.path) else { return Ok(None) };
        let length = file.metadata()?.len();
        let from = length.saturating_sub(END_BYTES);
        let mut end = vec![0; usize::try_from(length - from).unwrap_or_default()];
        file.read_exact_at(&mut end, from)?;
        let whole = end.iter().rposition(|byte| *byte == b'\n').map_or(0, |at| at + 1);
        self.begun = end.split_off(whole);
        let mut lines = end.split(|byte| *byte == b'\n').rev();
        Ok(lines.find_map(|line| serde_json::from_slice(line).ok()))
    }

    /// Adds a line to what is to be written.
    pub(super) fn push(&mut self, line: &[u8]) {
        let begun = std::mem::take(&mut self.begun);
        match line.strip_prefix(begun.as_slice()) {
            Some(rest) => self.lines.extend_from_slice(rest),
            None => {
                self.lines.push(b'\n');
                self.lines.extend_from_slice(line);
            }
        }
    }

    /// How many bytes wait to be written.
    pub(super) fn waiting(&self) -> usize {
        self.lines.len() - self.written
    }

    /// Writes what waits. After a failure it goes on at the same byte.
    pub(super) fn flush(&mut self) -> io::Result<()> {
        if self.waiting() > 0 {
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

    /// Waits until the disk has what was written. Standard output has no disk.
    pub(super) fn sync(&self) -> io::Result<()> {
        match (&self.path, &self.file) {
            (Some(_), Some(file)) => file.sync_data(),
            _ => Ok(()),
        }
    }
}
