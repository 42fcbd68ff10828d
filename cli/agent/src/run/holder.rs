//! A second process that holds the program's files, and removes them when this one ends, even if it is killed.
//!
//! The holder has no token. It reads the contents as lines of JSON, and ends with its input.

use std::collections::BTreeMap;
use std::io::{self, BufRead as _, BufReader, Write as _};
use std::os::unix::process::CommandExt as _;
use std::process::{Child, Command, Stdio};
use std::sync::Arc;

use keyward_dotenv::project::ByName;
use signal_hook::consts::{SIGHUP, SIGINT, SIGQUIT, SIGTERM};
use zeroize::Zeroizing;

use super::files::{self, Files, Paths, RUNTIME_DIRECTORY};

/// The holder, once there is a file.
#[derive(Default)]
pub(super) struct Holder(Option<Child>);

/// Runs the holder: the command `hold-files` of this executable.
///
/// # Errors
/// A file cannot be created, or the input is malformed.
pub fn hold_files() -> io::Result<()> {
    // systemd signals all processes of a service at once, and the program needs its files while it stops.
    for signal in [SIGHUP, SIGINT, SIGQUIT, SIGTERM] {
        signal_hook::flag::register(signal, Arc::default())?;
    }

    let mut files = Files::new();
    for line in io::stdin().lines() {
        let contents: BTreeMap<String, String> = serde_json::from_str(&Zeroizing::new(line?))?;
        let contents = contents.into_iter().map(|(name, text)| (name, Zeroizing::new(text))).collect();
        writeln!(io::stdout(), "{}", serde_json::to_string(&files.set(&contents)?)?)?;
    }
    Ok(())
}

impl Holder {
    /// Replaces the contents atomically per file. The path for each name stays the same.
    pub(super) fn set(&mut self, contents: &ByName) -> io::Result<Paths> {
        if self.0.is_none() && !contents.is_empty() {
            let mut command = Command::new(keyward_platform::own_binary());
            // A group of its own keeps the terminal's signals from it.
            command.arg0("keyward").arg("hold-files").env_clear().process_group(0);
            command.envs(std::env::vars_os().filter(|(name, _)| name == RUNTIME_DIRECTORY || name == "TMPDIR"));
            self.0 = Some(command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?);
        }

        let Some(Child { stdin: Some(input), stdout: Some(output), .. }) = &mut self.0 else { return Ok(Paths::new()) };
        let contents: BTreeMap<_, _> = contents.iter().map(|(name, text)| (name, text.as_str())).collect();
        writeln!(input, "{}", Zeroizing::new(serde_json::to_string(&contents)?).as_str())?;

        let mut line = String::new();
        BufReader::new(output).read_line(&mut line)?;
        serde_json::from_str(&line).map_err(|_| io::Error::other("the process that holds the files has ended"))
    }
}

impl Drop for Holder {
    fn drop(&mut self) {
        // `wait` closes its input.
        if let Some(child) = &mut self.0 {
            child.wait().ok();
            // It may have been killed.
            files::remove_abandoned();
        }
    }
}
