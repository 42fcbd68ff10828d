//! Small values that templates print: links, commands, times and numbers.

use std::fmt::{self, Display};

use askama::filters::HtmlSafe;
pub(crate) use keyward_api::directory::short_name as person;
pub(crate) use keyward_api::wording::{lease, left_out_of_run};
use keyward_api::wording::{version_number, with_entries};
use keyward_model::Timestamp;
use keyward_model::text::{printable, quoted};

use crate::call::{PATH, push_parameter};
pub(crate) use crate::prose::{plain, prose, prose_text, prose_with_code};

/// A link to a page. It is relative, so that it works below any path prefix.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Link(String);

impl Link {
    pub(crate) fn to(page: &str) -> Self {
        Self(page.to_owned())
    }

    /// Adds a parameter, unless its value is empty.
    pub(crate) fn with(mut self, name: &str, value: impl Display) -> Self {
        let name = percent_encoding::utf8_percent_encode(name, PATH).to_string();
        push_parameter(&mut self.0, &name, &value.to_string(), PATH);
        self
    }

    /// The page of a secret; `path` includes the mount.
    pub(crate) fn secret(path: impl Display) -> Self {
        Self::to("secret").with("path", path)
    }

    /// The page of a folder of secrets.
    pub(crate) fn folder(path: impl Display) -> Self {
        Self::to("secrets").with("path", path)
    }

    /// The page of the folder that holds `path`.
    pub(crate) fn folder_of(path: &str) -> Self {
        Self::folder(path.trim_end_matches(|c| c != '/'))
    }

    /// The form `id` of a kind of object.
    pub(crate) fn form(kind: &str, id: &str) -> Self {
        Self::to("form").with("kind", kind).with("do", id)
    }
}

impl Display for Link {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// The command line that does the same as a page. Arguments are quoted for a shell.
#[derive(Clone, Debug)]
pub(crate) struct Command(String);

impl Command {
    /// Starts with `keyward` and these words.
    pub(crate) fn new(words: &str) -> Self {
        Self(format!("keyward {words}"))
    }

    /// Adds `-name=value`, unless the value is empty. Flags go before arguments.
    pub(crate) fn flag(self, name: &str, value: impl Display) -> Self {
        let value = value.to_string();
        if value.is_empty() { self } else { Self(format!("{} -{name}={}", self.0, word(&value))) }
    }

    /// Adds an argument, unless it is empty.
    pub(crate) fn arg(self, value: impl Display) -> Self {
        let value = value.to_string();
        let end_of_flags = if value.starts_with('-') { " --" } else { "" };
        if value.is_empty() { self } else { Self(format!("{}{end_of_flags} {}", self.0, word(&value))) }
    }
}

fn word(text: &str) -> String {
    quoted(&printable(text))
}

impl Display for Command {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// A time. The script shows it in the browser's zone; a missing one is a dash.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Time {
    at: Option<Timestamp>,
    is_relative: bool,
}

impl Time {
    /// Shows an RFC 3339 time as "3 hours ago" or "in 2 days".
    pub(crate) fn relative(text: &str) -> Self {
        Self { at: Timestamp::parse_rfc3339(text), is_relative: true }
    }

    /// Shows an RFC 3339 time as date and time of day.
    pub(crate) fn exact(text: &str) -> Self {
        Self { at: Timestamp::parse_rfc3339(text), is_relative: false }
    }

    /// Shows the last second before an end, so that one at midnight has the date of its last day.
    pub(crate) fn until(text: &str) -> Self {
        Self { at: Timestamp::parse_rfc3339(text).map(|end| end.plus_seconds(-1)), is_relative: false }
    }
}

impl Display for Time {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Some(at) = self.at else { return f.write_str("<span class=\"muted\">–</span>") };
        let text = at.rfc3339_seconds();
        let relative = if self.is_relative { " data-relative" } else { "" };
        write!(f, "<time datetime=\"{text}\" title=\"{text}\"{relative}>{text}</time>")
    }
}

impl HtmlSafe for Time {}

/// Several callers, separated by commas.
pub(crate) fn people(names: &[impl AsRef<str>]) -> String {
    names.iter().map(person).collect::<Vec<_>>().join(", ")
}

/// The reason for a right, without the generated names of entries' rules.
pub(crate) fn reason(text: impl AsRef<str>) -> String {
    plain(with_entries(text.as_ref(), &[]))
}

/// A list of actions, with words in place of the API's names.
pub(crate) fn actions(list: impl Display) -> String {
    const WORDS: [(&str, &str); 5] = [
        ("read_metadata", "read metadata"),
        ("break_glass", "emergency access"),
        ("issue_lease", "get credentials"),
        ("renew_lease", "renew credentials"),
        ("revoke_lease", "revoke credentials"),
    ];
    WORDS.into_iter().fold(plain(list), |text, (name, words)| text.replace(name, words))
}

/// A holder of a right: a person, a machine, or the tokens that have a policy.
pub(crate) fn subject(name: impl AsRef<str>) -> String {
    let name = name.as_ref();
    name.strip_prefix("policy:").map_or_else(|| person(name), |policy| format!("Tokens with the policy {policy}"))
}

/// The number of a version of the rules.
pub(crate) fn rules_version(id: impl AsRef<str>) -> String {
    version_number(id.as_ref()).to_owned()
}

/// A whole number with commas between thousands.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Count(pub(crate) u64);

impl Display for Count {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            0..1000 => write!(f, "{}", self.0),
            _ => write!(f, "{},{:03}", Self(self.0 / 1000), self.0 % 1000),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_stay_text_in_links_and_commands() {
        assert_eq!(Link::secret("kv/a b&c#d+").with("v", "").to_string(), "secret?path=kv/a%20b%26c%23d%2B");
        let command = Command::new("kv get").flag("field", "it's").arg("-$(x)");
        assert_eq!(command.to_string(), r"keyward kv get -field='it'\''s' -- '-$(x)'");
    }

    #[test]
    fn people_have_one_spelling() {
        assert_eq!(["userpass user ann", "userpass-ann", "user:userpass/ann"].map(person), ["ann"; 3]);
        assert_eq!(["approle role web", "github-web role web", "entity:web"].map(person), ["web"; 3]);
        assert_eq!(people(&["userpass-root", "oidc-ci role web"]), "root (userpass), oidc-ci role web");
        assert_eq!(person("eu/corp user ann"), "ann (eu/corp)");
    }

    #[test]
    fn actions_and_policies_are_shown_in_words() {
        assert_eq!(actions("read, break_glass, issue_lease"), "read, emergency access, get credentials");
        assert_eq!(["policy:root", "userpass user ann"].map(subject), ["Tokens with the policy root", "ann"]);
    }

    #[test]
    fn counts_have_commas() {
        assert_eq!([999, 1000, 1_002_030].map(|n| Count(n).to_string()), ["999", "1,000", "1,002,030"]);
    }
}
