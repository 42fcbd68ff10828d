//! A line that is typed or pasted without echo.

use std::fs::File;
use std::io::{self, Write as _};

use keyward_platform::terminal::{EchoGuard, SCREEN};
use zeroize::Zeroizing;

use super::Text;
use crate::error::CliError;

/// The room for a line at first. A buffer that grows leaves copies behind, which nothing wipes.
const LINE_BYTES: usize = 16 * 1024;
/// The exit code of a program that Ctrl-C has ended.
const INTERRUPTED: u8 = 130;

const CTRL_C: u8 = 0x03;
const CTRL_D: u8 = 0x04;
const BACKSPACE: u8 = 0x08;
const CTRL_U: u8 = 0x15;
const CTRL_W: u8 = 0x17;
const ESCAPE: u8 = 0x1b;
const DELETE: u8 = 0x7f;

/// Asks on the controlling terminal, whatever standard input is.
pub(super) fn ask(prompt: &str) -> Text {
    let failed = |error: io::Error| CliError::Local(format!("cannot read from the terminal: {error}"));
    let terminal = EchoGuard::begin();
    let keys = terminal.keys().map_err(failed)?;
    let mut screen = File::options().write(true).open(SCREEN).map_err(failed)?;
    write!(screen, "{prompt}: ").map_err(failed)?;

    let line = edited(keys);
    writeln!(screen).map_err(failed)?;
    line
}

/// Applies the keys up to Enter. A tab is text, since a pasted value may have one.
fn edited(mut keys: impl Iterator<Item = u8>) -> Text {
    let ended = || CliError::Local("cannot read from the terminal: the input has ended".into());
    let mut line = Zeroizing::new(Vec::with_capacity(LINE_BYTES));
    loop {
        match keys.next().ok_or_else(ended)? {
            b'\n' | b'\r' => break,
            CTRL_C => return Err(CliError::Quiet(INTERRUPTED)),
            CTRL_D if line.is_empty() => return Err(ended()),
            BACKSPACE | DELETE => {
                let is_first_byte = |byte: &u8| !(0x80..0xc0).contains(byte);
                let start = line.iter().rposition(is_first_byte).unwrap_or(0);
                line.truncate(start);
            }
            CTRL_U => line.clear(),
            CTRL_W => {
                let start = line.trim_ascii_end().iter().rposition(u8::is_ascii_whitespace).map_or(0, |at| at + 1);
                line.truncate(start);
            }
            ESCAPE => skip_sequence(&mut keys),
            key if key == b'\t' || !key.is_ascii_control() => line.push(key),
            _ => {}
        }
    }

    let text = str::from_utf8(&line).map_err(|_| CliError::Usage("the terminal sent text that is not UTF-8".into()))?;
    Ok(Zeroizing::new(text.to_owned()))
}

/// Skips the rest of an arrow key, or of the marks around a paste.
fn skip_sequence(keys: &mut impl Iterator<Item = u8>) {
    if matches!(keys.next(), Some(b'[' | b'O')) {
        while keys.next().is_some_and(|key| !(b'@'..=b'~').contains(&key)) {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_tab_is_text_and_editing_keys_edit() {
        for (keys, line) in [
            ("\ta\tb\t\nnext", "\ta\tb\t"),
            ("p\u{e4}\u{65e5}\x7f\x08w\r", "pw"),
            ("wrong\x15one two \x17three\n", "one three"),
            ("\x1b[200~a\tb\x1b[201~\x1bOD\x04\n", "a\tb"),
        ] {
            assert_eq!(edited(keys.bytes()).unwrap().as_str(), line);
        }
    }

    #[test]
    fn an_unfinished_line_is_no_value() {
        assert!(matches!(edited("a\x03\n".bytes()), Err(CliError::Quiet(INTERRUPTED))));
        assert!(matches!(edited("\x04\n".bytes()), Err(CliError::Local(_))));
        assert!(matches!(edited("half".bytes()), Err(CliError::Local(_))));
        assert!(matches!(edited([0xe4, b'\n'].into_iter()), Err(CliError::Usage(_))));
    }
}
