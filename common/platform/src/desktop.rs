//! The programs that a person works with: a shell, a browser and an editor.

use std::ffi::OsString;
use std::io;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use crate::process;

/// True if most people on this system use PowerShell, and false for a POSIX shell.
pub const USES_POWERSHELL: bool = cfg!(windows);

/// Opens an address with the program in `BROWSER`, or else with the system's browser. No shell sees the address.
///
/// # Errors
/// The program cannot be started.
pub fn open_browser(url: &str) -> io::Result<()> {
    let (usual, options): (&str, &[&str]) = match std::env::consts::OS {
        "windows" => ("rundll32.exe", &["url.dll,FileProtocolHandler"]),
        "macos" => ("open", &[]),
        _ => ("xdg-open", &[]),
    };
    let named = std::env::var_os("BROWSER");
    let options = if named.is_some() { &[] } else { options };

    let mut command = process::command(named.unwrap_or_else(|| OsString::from(usual)));
    command.args(options).arg(url).stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null()).spawn().map(drop)
}

/// The editor of a user who has named none.
pub fn usual_editor() -> &'static str {
    if cfg!(unix) {
        return "vi";
    }
    // Notepad keeps unsaved text in the user's profile, so the console's editor of Windows 11 comes first.
    let has_edit =
        std::env::var_os("SystemRoot").is_some_and(|root| Path::new(&root).join("System32/edit.exe").exists());
    if has_edit { "edit.exe" } else { "notepad.exe" }
}

/// The command for a line as in `EDITOR`. Further arguments follow those of the line.
#[cfg(unix)]
pub fn command_of(line: &str) -> Command {
    let mut shell = Command::new("/bin/sh");
    shell.args(["-c", &format!("{line} \"$@\""), "sh"]);
    shell
}

/// The command for a line as in `EDITOR`. Further arguments follow those of the line.
#[cfg(windows)]
pub fn command_of(line: &str) -> Command {
    // The path of a program often has spaces and no quotes.
    let mut words = if Path::new(line).is_file() { vec![line.to_owned()] } else { words(line) }.into_iter();
    let mut command = process::command(words.next().unwrap_or_default());
    command.args(words);
    command
}

/// The file that runs for the first word of such a line, after symbolic links.
pub fn program_of(line: &str) -> Option<PathBuf> {
    if cfg!(windows) {
        return Some(command_of(line).get_program().into());
    }
    let script = format!("command -v {}", line.split_whitespace().next()?);
    let found = Command::new("/bin/sh").args(["-c", &script]).output().ok()?;
    std::fs::canonicalize(String::from_utf8(found.stdout).ok()?.trim_end()).ok()
}

/// Starts a process that removes `folder` when its input closes: at [`Child::wait`], or when this process is killed.
///
/// # Errors
/// The shell cannot be started.
pub fn remove_at_end(folder: &Path) -> io::Result<Child> {
    remover(folder).stdin(Stdio::piped()).spawn()
}

/// The remover has a process group of its own, so that a signal to this command's group does not end it.
#[cfg(unix)]
fn remover(folder: &Path) -> Command {
    use std::os::unix::process::CommandExt as _;

    let mut shell = Command::new("/bin/sh");
    shell.args(["-c", r#"trap '' HUP INT TERM; read -r _; command -p rm -rf -- "$0""#]).arg(folder).process_group(0);
    shell
}

/// The remover has a hidden console of its own, so that neither Ctrl-C nor a closed window ends it.
#[cfg(windows)]
fn remover(folder: &Path) -> Command {
    use std::os::windows::process::CommandExt as _;
    const CREATE_NO_WINDOW: u32 = 0x0800_0000;

    // The shell expands a variable only once, so the path may have any character.
    let mut shell = Command::new("cmd.exe");
    shell.raw_arg(r#"/d /v:off /c set /p _=& rd /s /q "%KEYWARD_FOLDER%""#).env("KEYWARD_FOLDER", folder);
    shell.stdout(Stdio::null()).stderr(Stdio::null()).creation_flags(CREATE_NO_WINDOW);
    shell
}

/// Splits a line at the spaces outside double quotes. A backslash is part of a path.
#[cfg(any(windows, test))]
fn words(line: &str) -> Vec<String> {
    let mut is_quoted = false;
    let parts = line.split(|character: char| {
        is_quoted ^= character == '"';
        character.is_whitespace() && !is_quoted
    });
    parts.filter(|part| !part.is_empty()).map(|part| part.replace('"', "")).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_editors_line_keeps_quoted_spaces_and_backslashes() {
        assert_eq!(words("code  --wait"), ["code", "--wait"]);
        assert_eq!(words(r#""C:\Program Files\a.exe" -x="b c""#), [r"C:\Program Files\a.exe", "-x=b c"]);
    }
}
