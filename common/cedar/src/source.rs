//! Source text, with conversion of byte offsets to lines and columns.

use std::cell::Cell;

use keyward_model::text::without_mark;

use crate::RuleDiagnostic;

/// A document's text without a byte order mark.
pub(crate) struct Source<'a> {
    pub(crate) text: &'a str,
    /// The last position computed. The next one usually follows it.
    last: Cell<(usize, u32, u32)>,
}

impl<'a> Source<'a> {
    pub(crate) fn new(text: &'a str) -> Self {
        Self { text: without_mark(text), last: Cell::new((0, 1, 1)) }
    }

    /// Returns the line and column of a byte. Both start at 1, and the column counts characters.
    pub(crate) fn position(&self, byte: usize) -> (u32, u32) {
        let known = self.last.get();
        let (from, mut line, mut column) = if known.0 <= byte { known } else { (0, 1, 1) };
        for character in self.text.get(from..byte).unwrap_or_default().chars() {
            (line, column) = if character == '\n' { (line + 1, 1) } else { (line, column + 1) };
        }
        self.last.set((byte, line, column));
        (line, column)
    }

    pub(crate) fn diagnostic(&self, byte: usize, text: impl Into<String>) -> RuleDiagnostic {
        let (line, column) = self.position(byte);
        RuleDiagnostic { line, column, text: text.into() }
    }

    /// Builds a syntax error. Names the cause if it is a character substituted by a word processor.
    pub(crate) fn syntax_error(&self, byte: usize, text: String) -> RuleDiagnostic {
        let cause = match self.text.get(byte..).and_then(|rest| rest.chars().next()) {
            Some(quote @ ('“' | '”' | '„' | '‟')) => Some(format!("`{quote}` is a curly quote: write `\"`")),
            Some(quote @ ('‘' | '’' | '‚' | '‛')) => {
                Some(format!("`{quote}` is a curly quote: write `'` or `\"`"))
            }
            Some('\u{a0}' | '\u{202f}') => Some("a non-breaking space: write a plain one".to_owned()),
            Some('\u{200b}'..='\u{200f}' | '\u{feff}') => Some("an invisible character: delete it".to_owned()),
            _ => None,
        };
        self.diagnostic(byte, cause.unwrap_or(text))
    }
}

/// Replaces each CR that ends a line alone. Call it before storing a text: only LF ends a comment between policies, and
/// a stored text must mean the same to every release.
pub fn with_line_feeds(text: &str) -> String {
    text.split("\r\n").map(|part| part.replace('\r', "\n")).collect::<Vec<_>>().join("\r\n")
}

/// One policy of a Cedar text, including its semicolon.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Statement<'a> {
    pub(crate) start: usize,
    pub(crate) text: &'a str,
    /// The maximum nesting depth of brackets and `if`s.
    pub(crate) depth: usize,
}

/// Splits a Cedar text into its policies, dropping the comments between them.
pub(crate) fn statements(text: &str) -> Vec<Statement<'_>> {
    let bytes = text.as_bytes();
    let mut found = Vec::new();
    let mut at = 0;
    let mut open: Option<Statement<'_>> = None;
    let mut brackets = 0_usize;
    let mut ifs = 0_usize;

    while let Some(byte) = bytes.get(at) {
        let start = at;
        at += 1;
        match byte {
            b' ' | b'\t' | b'\r' | b'\n' => continue,
            b'/' if bytes.get(at) == Some(&b'/') => {
                at = bytes[at..].iter().position(|b| *b == b'\n').map_or(bytes.len(), |end| at + end);
                continue;
            }
            b'"' => {
                while let Some(inner) = bytes.get(at) {
                    at += if *inner == b'\\' { 2 } else { 1 };
                    if *inner == b'"' {
                        break;
                    }
                }
            }
            b'(' | b'[' | b'{' => brackets += 1,
            b')' | b']' | b'}' => brackets = brackets.saturating_sub(1),
            b'a'..=b'z' | b'A'..=b'Z' | b'_' => {
                at += bytes[at..].iter().take_while(|b| b.is_ascii_alphanumeric() || **b == b'_').count();
                ifs += usize::from(&bytes[start..at] == b"if");
            }
            _ => {}
        }

        // A backslash at the end of the text has stepped past it.
        at = at.min(bytes.len());
        let statement = open.get_or_insert(Statement { start, text: "", depth: 0 });
        statement.depth = statement.depth.max(brackets + ifs);

        if *byte == b';' {
            statement.text = &text[statement.start..at];
            found.extend(open.take());
            brackets = 0;
            ifs = 0;
        }
    }

    found.extend(open.map(|rest| Statement { text: &text[rest.start..], ..rest }));
    found
}
