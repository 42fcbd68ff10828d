//! The shells for which the command line writes lines and advice.

use std::path::Path;

use clap::ValueEnum;
use keyward_dotenv::powershell_assignment;
use keyward_platform::desktop::USES_POWERSHELL;

/// The usual commands that are part of the Command Prompt, and so are no programs.
const COMMAND_PROMPT_WORDS: [&str; 6] = ["call", "dir", "echo", "set", "start", "type"];

/// A family of shells.
#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Shell {
    /// A POSIX shell
    #[value(name = "shell")]
    Posix,
    /// PowerShell
    #[value(alias = "pwsh")]
    Powershell,
}

impl Shell {
    /// The shell that most people use on this system.
    pub(crate) const USUAL: Self = if USES_POWERSHELL { Self::Powershell } else { Self::Posix };

    /// The way to run a `program` that did not start, if only a shell understands it.
    pub(crate) fn advice(self, program: &str) -> Option<&'static str> {
        let path = Path::new(program);
        let is_script = path.extension().is_some_and(|extension| extension.eq_ignore_ascii_case("ps1"));
        let is_line = program.split_once(' ').is_some_and(|(first, _)| !first.contains(['/', '\\']));
        let is_built_in = COMMAND_PROMPT_WORDS.iter().any(|word| word.eq_ignore_ascii_case(program));

        match self {
            Self::Posix if is_line => Some("a whole line needs a shell: keyward run -- sh -c 'LINE'"),
            Self::Powershell if is_line || is_built_in => Some("this needs a shell: keyward run -- cmd /c \"LINE\""),
            Self::Powershell if is_script => Some("a script needs its shell: keyward run -- powershell -File SCRIPT"),
            _ => None,
        }
    }
}

/// Translates the server's lines for a machine with a secret id. Returns `None` if one has an unknown form.
pub(crate) fn login_for_powershell(script: &str) -> Option<String> {
    let mut lines = String::new();
    for line in script.lines() {
        match line.split_once(' ')? {
            ("#", _) => lines.extend([line, "\n"]),
            ("export", mut rest) => {
                while !rest.is_empty() {
                    let (assignment, after) = first_assignment(rest)?;
                    lines.push_str(&assignment);
                    rest = if after.is_empty() { after } else { after.strip_prefix(' ')? };
                }
            }
            ("unset", names) => lines.extend(names.split(' ').flat_map(|name| ["$env:", name, " = $null\n"])),
            // This line fetches a token for the script's own use. The programs log in without it.
            ("command", _) => {}
            _ => return None,
        }
    }
    Some(lines)
}

/// Returns PowerShell's line for the `NAME=VALUE` at the start of `text`, and the rest of `text`.
fn first_assignment(text: &str) -> Option<(String, &str)> {
    let is_literal = |value: &str| !value.contains(['$', '`', '\\', '\'', '"']);
    let (name, text) = text.split_once('=')?;

    if let Some(text) = text.strip_prefix("\"$PWD/") {
        let (file, rest) = text.split_once('"')?;
        return is_literal(file).then(|| (format!("$env:{name} = Join-Path $PWD.ProviderPath '{file}'\n"), rest));
    }

    let (value, rest) = if let Some(text) = text.strip_prefix("\"$(printf %b '") {
        text.split_once("')\"").map(|(escaped, rest)| (escaped.replace("\\n", "\n"), rest))?
    } else if let Some(inner) = text.strip_prefix(['\'', '"']) {
        inner.split_once(text.chars().next()?).map(|(value, rest)| (value.to_owned(), rest))?
    } else {
        let (value, rest) = text.split_at(text.find(' ').unwrap_or(text.len()));
        (value.to_owned(), rest)
    };

    let line = powershell_assignment(name, value.trim_end_matches('\n')).ok()?;
    is_literal(&value).then(|| (line.as_str().to_owned(), rest))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_login_is_translated_whole_or_not_at_all() {
        let script = r#"export A='x y' B="shop" C=true
export D="$(printf %b 'one\ntwo\n')" E="$PWD/app.secret-id"
unset F G"#;
        let expected = "$env:A = 'x y'\n$env:B = 'shop'\n$env:C = 'true'\n$env:D = 'one', [char]10, 'two' -join ''\n\
                        $env:E = Join-Path $PWD.ProviderPath 'app.secret-id'\n$env:F = $null\n$env:G = $null\n";
        assert_eq!(login_for_powershell(script).unwrap(), expected);

        for unknown in ["export A=\"$B\"", r"export A='it'\''s'", "export A", "export A=1\ncd app"] {
            assert_eq!(login_for_powershell(unknown), None, "{unknown}");
        }
    }

    #[test]
    fn only_text_for_a_shell_gets_advice() {
        for (shell, program, expected) in [
            (Shell::Powershell, "ECHO", "cmd /c"),
            (Shell::Powershell, "npm ci && npm start", "cmd /c"),
            (Shell::Powershell, "build.ps1", "-File"),
            (Shell::Posix, "npm ci && npm start", "sh -c"),
        ] {
            assert!(shell.advice(program).unwrap().contains(expected), "{program}");
        }
        assert_eq!(Shell::Powershell.advice(r"C:\Program Files\absent.exe"), None);
        assert_eq!(Shell::Posix.advice("npm"), None);
    }
}
