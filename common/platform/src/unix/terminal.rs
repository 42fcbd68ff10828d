//! The controlling terminal: its echo, its foreground and its width.

use std::fs::File;
use std::io::{self, Read as _};
use std::iter;

use rustix::process::getpgrp;
use rustix::termios::{
    LocalModes, OptionalActions, SpecialCodeIndex, Termios, tcgetattr, tcgetpgrp, tcgetwinsize, tcsetattr,
};
use zeroize::Zeroizing;

/// The file that writes to the terminal, whatever standard error is.
pub const SCREEN: &str = "/dev/tty";
/// A paste has ended when nothing has arrived for this many tenths of a second.
const PASTE_PAUSE: u8 = 1;

/// Returns whether this process may read from its terminal. A job in the background would be suspended.
pub fn is_foreground() -> bool {
    File::open("/dev/tty").is_ok_and(|terminal| tcgetpgrp(terminal).is_ok_and(|group| group == getpgrp()))
}

/// The width of the terminal of standard error. Some terminals report none.
pub fn columns() -> Option<usize> {
    tcgetwinsize(io::stderr()).ok().map(|size| usize::from(size.ws_col)).filter(|columns| *columns > 0)
}

/// Returns true: terminals understand escape sequences.
pub fn enable_escapes() -> bool {
    true
}

/// Disables the echo before a prompt appears, since a script or a password manager may answer at once. The previous
/// settings are restored on drop.
pub struct EchoGuard(Option<(File, Termios)>);

impl EchoGuard {
    /// Disables echo on the controlling terminal, if there is one.
    pub fn begin() -> Self {
        let silenced = || {
            let terminal = File::open("/dev/tty").ok()?;
            let before = tcgetattr(&terminal).ok()?;
            let mut silent = before.clone();
            silent.local_modes.remove(LocalModes::ECHO);
            tcsetattr(&terminal, OptionalActions::Now, &silent).ok()?;
            Some((terminal, before))
        };
        Self(silenced())
    }

    /// Returns the bytes that are typed from now on, each at once. Ctrl-C is one of them, and sends no signal.
    ///
    /// # Errors
    /// This process has no terminal.
    pub fn keys(&self) -> io::Result<impl Iterator<Item = u8>> {
        let (terminal, before) = self.opened()?;

        // A terminal that edits the line itself cuts it at a few thousand bytes.
        let mut raw = before.clone();
        raw.local_modes.remove(LocalModes::ECHO | LocalModes::ICANON | LocalModes::ISIG | LocalModes::IEXTEN);
        raw.special_codes[SpecialCodeIndex::VMIN] = 1;
        raw.special_codes[SpecialCodeIndex::VTIME] = 0;
        tcsetattr(terminal, OptionalActions::Now, &raw)?;

        // A buffer would take the lines that follow from their reader.
        let mut reader: &File = terminal;
        Ok(iter::from_fn(move || {
            let mut byte = [0];
            reader.read_exact(&mut byte).ok().map(|()| byte[0])
        }))
    }

    fn opened(&self) -> io::Result<&(File, Termios)> {
        self.0.as_ref().ok_or_else(|| io::Error::other("this process has none"))
    }

    /// Takes the rest of a paste, which the shell would otherwise run and keep in its history.
    /// Returns whether it had any text.
    pub fn discard_rest(self) -> bool {
        let Some((terminal, before)) = &self.0 else { return false };

        // The last line of a paste may have no end.
        let mut brief = before.clone();
        brief.local_modes.remove(LocalModes::ECHO | LocalModes::ICANON);
        brief.special_codes[SpecialCodeIndex::VMIN] = 0;
        brief.special_codes[SpecialCodeIndex::VTIME] = PASTE_PAUSE;
        if tcsetattr(terminal, OptionalActions::Now, &brief).is_err() {
            return false;
        }

        let mut rest = Zeroizing::new(Vec::new());
        let mut reader: &File = terminal;
        reader.read_to_end(&mut rest).ok();
        rest.iter().any(u8::is_ascii_graphic)
    }
}

impl Drop for EchoGuard {
    fn drop(&mut self) {
        if let Some((terminal, before)) = &self.0 {
            // Ignore errors: the terminal may be closed.
            tcsetattr(terminal, OptionalActions::Now, before).ok();
        }
    }
}
