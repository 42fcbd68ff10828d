//! The console as a terminal: its echo, its width and its escape sequences.

use std::fs::File;
use std::io;
use std::iter;

use windows_sys::Win32::System::Console::{
    CONSOLE_MODE, ENABLE_ECHO_INPUT, ENABLE_PROCESSED_INPUT, ENABLE_VIRTUAL_TERMINAL_PROCESSING,
};
use windows_sys::Win32::System::Threading::INFINITE;

use super::console;

/// The file that writes to the terminal, whatever standard error is.
pub const SCREEN: &str = "CONOUT$";
/// A paste has ended when nothing has arrived for this long.
const PASTE_PAUSE_MS: u32 = 100;

/// Returns whether this process has a console.
pub fn is_foreground() -> bool {
    console::input().is_ok()
}

/// The width of the console of standard error.
pub fn columns() -> Option<usize> {
    terminal_size::terminal_size_of(io::stderr()).map(|(width, _)| usize::from(width.0))
}

/// Makes the console follow escape sequences. Returns whether it does.
pub fn enable_escapes() -> bool {
    let enable =
        |screen: File| console::set_mode(&screen, console::mode(&screen)? | ENABLE_VIRTUAL_TERMINAL_PROCESSING);
    console::output().and_then(enable).is_ok()
}

/// Disables the echo before a prompt appears. The previous mode is restored on drop.
pub struct EchoGuard(Option<(File, CONSOLE_MODE)>);

impl EchoGuard {
    /// Disables echo on the console, if there is one.
    pub fn begin() -> Self {
        let silenced = || {
            let input = console::input().ok()?;
            let before = console::mode(&input).ok()?;
            console::set_mode(&input, before & !ENABLE_ECHO_INPUT).ok()?;
            Some((input, before))
        };
        Self(silenced())
    }

    /// Returns the text that is typed from now on as UTF-8, each key at once. Ctrl-C is one of them, and ends nothing.
    ///
    /// # Errors
    /// This process has no console.
    pub fn keys(&self) -> io::Result<impl Iterator<Item = u8>> {
        let (input, before) = self.opened()?;
        console::set_mode(input, *before & !(ENABLE_ECHO_INPUT | ENABLE_PROCESSED_INPUT))?;

        let units = iter::from_fn(move || console::take_event(input, INFINITE)).filter(|unit| *unit != 0);
        Ok(char::decode_utf16(units).map_while(Result::ok).flat_map(|character| {
            let mut bytes = [0; 4];
            character.encode_utf8(&mut bytes);
            bytes.into_iter().take(character.len_utf8())
        }))
    }

    fn opened(&self) -> io::Result<&(File, CONSOLE_MODE)> {
        self.0.as_ref().ok_or_else(|| io::Error::other("this process has none"))
    }

    /// Takes the rest of a paste, which the shell would otherwise run and keep in its history.
    /// Returns whether it had any text.
    pub fn discard_rest(self) -> bool {
        let Some((input, _)) = &self.0 else { return false };
        let is_text = |unit: &u16| u8::try_from(*unit).is_ok_and(|byte| byte.is_ascii_graphic());
        iter::from_fn(|| console::take_event(input, PASTE_PAUSE_MS)).filter(is_text).count() > 0
    }
}

impl Drop for EchoGuard {
    fn drop(&mut self) {
        if let Some((input, before)) = &self.0 {
            // The console may be closed.
            console::set_mode(input, *before).ok();
        }
    }
}
