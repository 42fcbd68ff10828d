//! The settings of the log, and its file with rotation.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::PathBuf;
use std::time::Duration;

use keyward_model::{Clock as _, SystemClock};
use keyward_platform::files::open_log;
use keyward_sdk::Error;
use keyward_sdk::time::now;

use crate::config::Block;

const ROTATE_DURATION: Duration = Duration::from_secs(24 * 3600);
/// The name of the file if the setting names a directory.
const FILE_NAME: &str = "agent.log";
/// The digits of a time in nanoseconds, which is in the name of each older file.
const STAMP_DIGITS: usize = 19;

/// The settings `log_…`.
#[derive(Default)]
pub struct LogSettings {
    /// The least severe level that is logged.
    pub level: Option<String>,
    /// `standard` or `json`.
    pub format: Option<String>,
    /// The file that gets a copy of the log, or its directory.
    pub file: Option<PathBuf>,
    /// The size at which a new file is started; 0 for no limit.
    pub rotate_bytes: Option<u64>,
    /// The time after which a new file is started.
    pub rotate_duration: Option<Duration>,
    /// How many older files are kept; 0 for all, and negative for none.
    pub rotate_max_files: Option<i64>,
}

/// A log file. Older parts are renamed from `NAME.log` to `NAME-TIME.log`.
pub struct LogFile {
    path: PathBuf,
    file: File,
    opened_at: Duration,
    bytes_max: u64,
    age_max: Duration,
    older_files_max: usize,
}

impl LogSettings {
    pub(crate) fn read(top: &mut Block) -> Result<Self, Error> {
        Ok(Self {
            level: top.text("log_level")?,
            format: top.text("log_format")?,
            file: top.path("log_file")?,
            rotate_bytes: top.number("log_rotate_bytes")?,
            rotate_duration: top.duration("log_rotate_duration")?,
            rotate_max_files: top.number("log_rotate_max_files")?,
        })
    }

    /// Opens the log file, if one is set.
    ///
    /// # Errors
    /// It cannot be written.
    pub fn open_file(&self) -> Result<Option<LogFile>, Error> {
        let Some(path) = &self.file else { return Ok(None) };
        let path = if path.is_dir() { path.join(FILE_NAME) } else { path.clone() };
        Ok(Some(LogFile {
            file: open_log(&path).map_err(|error| Error::file(&path, "cannot write the log to", &error))?,
            path,
            opened_at: now(),
            bytes_max: self.rotate_bytes.filter(|bytes| *bytes > 0).unwrap_or(u64::MAX),
            age_max: self.rotate_duration.filter(|time| !time.is_zero()).unwrap_or(ROTATE_DURATION),
            older_files_max: match self.rotate_max_files {
                None | Some(0) => usize::MAX,
                Some(count) => usize::try_from(count).unwrap_or(0),
            },
        }))
    }
}

impl LogFile {
    fn rotate_if_due(&mut self, now: Duration) -> io::Result<()> {
        if self.file.metadata()?.len() < self.bytes_max && now.saturating_sub(self.opened_at) < self.age_max {
            return Ok(());
        }

        let start = format!("{}-", self.path.file_stem().unwrap_or_default().display());
        let end = format!(".{}", self.path.extension().unwrap_or("log".as_ref()).display());
        let named = |stamp: i64| self.path.with_file_name(format!("{start}{stamp:0STAMP_DIGITS$}{end}"));
        let stamp_of = |name: &str| {
            name.strip_prefix(&start)?.strip_suffix(&end).filter(|stamp| stamp.len() == STAMP_DIGITS)?.parse().ok()
        };

        // A path like `/dev/stdout` is not renamed.
        if fs::symlink_metadata(&self.path).is_ok_and(|found| found.is_file()) {
            let entries = fs::read_dir(self.path.with_file_name("."))?.flatten();
            let mut stamps: Vec<i64> = entries.filter_map(|entry| stamp_of(entry.file_name().to_str()?)).collect();
            stamps.sort_unstable();
            let time = SystemClock.now().seconds().saturating_mul(1_000_000_000);
            // The stamps keep their order even if the clock goes back, or two files end within a second.
            let stamp = stamps.last().map_or(time, |last| time.max(last.saturating_add(1)));
            fs::rename(&self.path, named(stamp))?;
            stamps.push(stamp);
            stamps.iter().rev().skip(self.older_files_max).for_each(|stamp| drop(fs::remove_file(named(*stamp))));
        }

        (self.file, self.opened_at) = (open_log(&self.path)?, now);
        Ok(())
    }
}

impl Write for LogFile {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        // If no new file can be started, the line belongs in the old one.
        self.rotate_if_due(now()).ok();
        self.file.write_all(line).map(|()| line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rotates_by_size_and_age_and_removes_only_its_oldest_files() {
        for (max_files, expected) in [(0, "other|ab|cd|e|f"), (2, "other|cd|e|f"), (-1, "other|f")] {
            let dir = tempfile::tempdir().unwrap();
            fs::write(dir.path().join("agent-0.log"), "other").unwrap();
            let settings = LogSettings {
                file: Some(dir.path().into()),
                rotate_bytes: Some(2),
                rotate_max_files: Some(max_files),
                ..LogSettings::default()
            };
            let mut log = settings.open_file().unwrap().unwrap();
            b"abcde".chunks(1).for_each(|line| log.write_all(line).unwrap());
            log.rotate_if_due(now() + ROTATE_DURATION).unwrap();
            log.write_all(b"f").unwrap();
            let mut paths: Vec<_> = fs::read_dir(&dir).unwrap().map(|entry| entry.unwrap().path()).collect();
            paths.sort();
            let contents: Vec<_> = paths.iter().map(|path| fs::read_to_string(path).unwrap()).collect();
            assert_eq!(contents.join("|"), expected);
        }
    }
}
