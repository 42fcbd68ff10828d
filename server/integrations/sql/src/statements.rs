//! An operator's statements: Vault's forms of lists, splitting, and placeholders. No I/O.
//!
//! Vault replaces placeholders as text. Here a value is escaped if its placeholder is a whole quoted string or name.
//! Anywhere else the right escaping is unknown, since the text may be run as SQL again, so a value that needs any is refused.

#[cfg(test)]
mod tests;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use keyward_model::Secret;
use keyward_model::text::without_mark;

use crate::{Error, Kind};

/// The most text in one list of statements, before and after its placeholders are replaced.
pub const STATEMENTS_BYTES_MAX: usize = 1024 * 1024;
/// The most dollar quotes within each other.
const DOLLAR_DEPTH_MAX: usize = 16;

/// Statements for one transaction.
pub(crate) struct Script {
    pub(crate) statements: Vec<Secret<String>>,
    /// An operator's statements may commit, or change the session.
    pub(crate) is_own: bool,
}

impl Script {
    pub(crate) fn own(statements: impl IntoIterator<Item = String>) -> Self {
        Self { statements: statements.into_iter().map(Secret::new).collect(), is_own: true }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.statements.is_empty()
    }
}

/// The values of placeholders. One without a value stays as it is, as in Vault.
pub(crate) struct Values<'a> {
    pub(crate) name: &'a str,
    pub(crate) password: Option<&'a String>,
    pub(crate) expiration: Option<&'a String>,
}

impl<'a> Values<'a> {
    /// Returns the placeholder at the start of `text`, and its value.
    fn find(&self, text: &str) -> Option<(&'static str, &'a str)> {
        let all = [
            ("{{name}}", Some(self.name)),
            ("{{username}}", Some(self.name)),
            ("{{password}}", self.password.map(String::as_str)),
            ("{{expiration}}", self.expiration.map(String::as_str)),
        ];
        all.into_iter().find(|(key, _)| text.starts_with(key)).and_then(|(key, value)| Some((key, value?)))
    }
}

/// Replaces the placeholders. Statements for MySQL are split at `;`; PostgreSQL does that itself.
pub(crate) fn render(kind: Kind, statements: &[String], values: &Values<'_>) -> Result<Script, Error> {
    check_size(statements.iter().map(String::len).sum())?;
    let mut script = Script { statements: Vec::new(), is_own: false };
    let mut size = 0;
    for text in statements.iter().flat_map(|text| unpack(text)) {
        let rest = without_mark(&text);
        let out = Secret::new(String::new());
        let renderer = Renderer { kind, values, rest, out, has_code: false, tags: Vec::new(), size: &mut size };
        renderer.run(&mut script.statements)?;
    }
    Ok(script)
}

fn check_size(bytes: usize) -> Result<(), Error> {
    if bytes > STATEMENTS_BYTES_MAX {
        return Err(Error::invalid(format!("the statements are longer than {STATEMENTS_BYTES_MAX} bytes")));
    }
    Ok(())
}

/// Vault accepts base64, and a JSON array in place of a statement.
fn unpack(text: &str) -> Vec<String> {
    let decoded = STANDARD.decode(text.trim()).ok().and_then(|bytes| String::from_utf8(bytes).ok());
    let text = decoded.as_deref().unwrap_or(text);
    serde_json::from_str(text).unwrap_or_else(|_| vec![text.to_owned()])
}

struct Renderer<'a> {
    kind: Kind,
    values: &'a Values<'a>,
    rest: &'a str,
    out: Secret<String>,
    /// Whether `out` has more than comments and spaces.
    has_code: bool,
    /// PostgreSQL's open dollar quotes. Their text is read as code, which it usually is.
    tags: Vec<&'a str>,
    /// The bytes of all values so far.
    size: &'a mut usize,
}

impl<'a> Renderer<'a> {
    fn run(mut self, statements: &mut Vec<Secret<String>>) -> Result<(), Error> {
        while let Some(next) = self.rest.chars().next() {
            if let Some(length) = self.comment() {
                self.copy(length);
                continue;
            }
            if next == ';' && self.kind == Kind::MySql {
                self.rest = &self.rest[1..];
                self.finish(statements);
                continue;
            }

            self.has_code |= !next.is_whitespace() && next != ';';
            if self.close_tag() {
                continue;
            }

            if let Some((key, value)) = self.values.find(self.rest) {
                let is_quoted = self
                    .tags
                    .last()
                    .is_some_and(|tag| self.out.expose().ends_with(tag) && self.rest[key.len()..].starts_with(tag));
                self.insert(key, value, if is_quoted { is_plain(value) } else { value.chars().all(is_word) })?;
            } else if let Some(tag) = self.tag() {
                if self.tags.len() == DOLLAR_DEPTH_MAX {
                    return Err(Error::invalid("the statements have too many dollar quotes within each other"));
                }
                self.tags.push(tag);
                self.copy(tag.len());
            } else if next == '\'' || next == '"' || (next == '`' && self.kind == Kind::MySql) {
                self.quoted(next)?;
            } else {
                self.copy(next.len_utf8());
            }
        }

        self.finish(statements);
        Ok(())
    }

    /// Copies a string or a quoted name.
    fn quoted(&mut self, quote: char) -> Result<(), Error> {
        let has_escapes = match self.kind {
            Kind::MySql => quote != '`',
            Kind::Postgres => {
                // A backslash escapes only in `E'…'`, where the `E` is not the end of a word.
                let before = self.out.expose().strip_suffix(['e', 'E']);
                quote == '\'' && before.is_some_and(|before| !before.ends_with(is_word))
            }
        };

        // A placeholder that is the whole quoted text is escaped by doubling. A doubled quote after it would continue
        // the text.
        let doubled = String::from_iter([quote, quote]);
        self.copy(1);
        if let Some((key, value)) = self.values.find(self.rest)
            && self.rest[key.len()..].starts_with(quote)
            && !self.rest[key.len()..].starts_with(&doubled)
        {
            let mut escaped = Secret::new(String::with_capacity(2 * value.len()));
            for character in value.chars() {
                let is_special = character == quote || (character == '\\' && has_escapes);
                escaped.expose_mut().extend(std::iter::repeat_n(character, 1 + usize::from(is_special)));
            }
            let ends_a_tag = self.tags.iter().any(|tag| value.contains(tag));
            self.insert(key, escaped.expose(), !ends_a_tag)?;
        }

        while let Some(next) = self.rest.chars().next() {
            if self.close_tag() {
                break;
            } else if let Some((key, value)) = self.values.find(self.rest) {
                // Between quotes of its own it is a string of the inner SQL; otherwise it may be a part of that code.
                let is_quoted = self.out.expose().ends_with(['\'', '"', '`'])
                    && self.rest[key.len()..].starts_with(['\'', '"', '`', '\\']);
                let is_simple = value.chars().all(|c| is_word(c) || "-.@+:".contains(c)) || key == "{{expiration}}";
                let ends_a_tag = self.tags.iter().any(|tag| value.contains(tag));
                let has_quotes = value.contains(['\'', '"', '`', '\\']);
                self.insert(key, value, is_simple || (is_quoted && !has_quotes && !ends_a_tag))?;
            } else if self.rest.starts_with(&doubled) {
                self.copy(2);
            } else if next == '\\' && has_escapes {
                self.copy(self.rest.chars().take(2).map(char::len_utf8).sum());
            } else {
                self.copy(next.len_utf8());
                if next == quote {
                    break;
                }
            }
        }

        Ok(())
    }

    /// Returns the length of the comment that starts here. MySQL runs the text of `/*!` and MariaDB that of `/*M!`.
    fn comment(&self) -> Option<usize> {
        let rest = self.rest;
        let is_mysql = self.kind == Kind::MySql;
        let is_line = match rest.strip_prefix("--") {
            // In MySQL, `--` begins a comment only before a space or a control character.
            Some(after) => !is_mysql || after.chars().next().is_none_or(|c| c == ' ' || c.is_ascii_control()),
            None => is_mysql && rest.starts_with('#'),
        };

        let is_code = is_mysql && (rest.starts_with("/*!") || rest.starts_with("/*M!"));
        if !is_line && (!rest.starts_with("/*") || is_code) {
            return None;
        }

        // Only PostgreSQL nests block comments. The end of a dollar quote also ends a comment within it.
        let bytes = rest.as_bytes();
        let mut at = if is_line { 1 } else { 2 };
        let mut depth = 1;
        while at < bytes.len() && depth > 0 && !self.tags.iter().any(|tag| bytes[at..].starts_with(tag.as_bytes())) {
            match bytes[at..] {
                [b'\n', ..] if is_line => break,
                [b'\r', ..] if is_line && !is_mysql => break,
                [b'*', b'/', ..] if !is_line => (at, depth) = (at + 2, depth - 1),
                [b'/', b'*', ..] if !is_line && !is_mysql => (at, depth) = (at + 2, depth + 1),
                _ => at += 1,
            }
        }

        Some(at)
    }

    /// Returns the dollar quote that opens here, such as `$body$`.
    fn tag(&self) -> Option<&'a str> {
        if self.kind != Kind::Postgres {
            return None;
        }

        let rest = self.rest;
        let after = rest.strip_prefix('$')?;
        let length = after.find(|c: char| !is_word(c) && c.is_ascii())?;

        // `$1` is a parameter, and a `$` after a word is part of that name.
        let is_tag = after[length..].starts_with('$') && !after.starts_with(|c: char| c.is_ascii_digit());
        (is_tag && !self.out.expose().ends_with(is_word)).then(|| &rest[..length + 2])
    }

    /// Copies the end of a dollar quote, which also ends everything within it.
    fn close_tag(&mut self) -> bool {
        let Some(depth) = self.tags.iter().position(|tag| self.rest.starts_with(tag)) else { return false };
        self.copy(self.tags[depth].len());
        self.tags.truncate(depth);
        true
    }

    fn insert(&mut self, key: &str, value: &str, is_safe: bool) -> Result<(), Error> {
        if !is_safe {
            return Err(Error::invalid(format!(
                "the value of {key} has characters that are not safe at its place in the statements; \
                 put the placeholder alone between quotes"
            )));
        }
        *self.size += value.len();
        check_size(*self.size)?;
        self.push(value);
        self.rest = &self.rest[key.len()..];
        Ok(())
    }

    fn copy(&mut self, length: usize) {
        let (text, rest) = self.rest.split_at(length);
        self.push(text);
        self.rest = rest;
    }

    /// Appends without leaving a copy in freed memory.
    fn push(&mut self, text: &str) {
        let out = self.out.expose();
        if out.capacity() - out.len() < text.len() {
            let mut larger = String::with_capacity(2 * (out.len() + text.len()));
            larger.push_str(out);
            self.out = Secret::new(larger);
        }
        self.out.expose_mut().push_str(text);
    }

    fn finish(&mut self, statements: &mut Vec<Secret<String>>) {
        let out = std::mem::replace(&mut self.out, Secret::new(String::new()));
        if std::mem::take(&mut self.has_code) {
            statements.push(Secret::new(out.expose().trim().to_owned()));
        }
    }
}

fn is_word(character: char) -> bool {
    character.is_ascii_alphanumeric() || character == '_'
}

fn is_plain(value: &str) -> bool {
    !value.contains(['\'', '"', '`', '\\', '$'])
}

/// A password full of syntax is refused, or else yields as many statements as a harmless one.
pub(crate) fn fuzz(kind: Kind, text: &str) {
    let count = |password: &str| {
        let values = Values { name: "n", password: Some(&password.to_owned()), expiration: None };
        let script = render(kind, &[text.to_owned()], &values).ok()?;
        let again: Vec<_> = script.statements.iter().map(|statement| statement.expose().clone()).collect();
        // Reading the result again shows whether a value has ended a string or a statement.
        let values = Values { password: None, ..values };
        Some(render(kind, &again, &values).ok()?.statements.len())
    };
    for password in ["';x;'", "\\';x;", "\";x;`;x;\\", "x;x", "*/;x;\n;x"] {
        if let (Some(hostile), Some(harmless)) = (count(password), count("x")) {
            assert_eq!(hostile, harmless, "{text}: {password}");
        }
    }
}
