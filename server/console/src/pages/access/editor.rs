//! The parts that the editors of policies and rules share: the typed text, its errors, and its difference.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::time::Duration;

use askama::Template;
use keyward_model::text::without_mark;
use similar::{ChangeTag, TextDiff};

use crate::call::Failure;
use crate::context::Context;
use crate::view::Link;

/// Unchanged lines shown around a change or an error.
const CONTEXT_LINES: usize = 2;
/// After this time a difference is finished coarsely: still correct, but longer.
const DIFF_TIME_MAX: Duration = Duration::from_millis(200);

/// The form of an editor.
#[derive(Default, Template)]
#[template(path = "access/editor.html")]
pub(super) struct Editor<'a> {
    /// `policy` or `rule`: the beginning of the names of its routes.
    pub(super) kind: &'static str,
    /// Empty for a new text.
    pub(super) name: &'a str,
    pub(super) text: &'a str,
    /// The fingerprint of the text in force.
    pub(super) opened: String,
    /// The id of the draft that is edited, or empty.
    pub(super) draft: &'a str,
    pub(super) may_delete: bool,
    /// The reason why it cannot be changed, or empty.
    pub(super) read_only: String,
    /// Facts beside the text.
    pub(super) facts: Vec<(String, String)>,
    pub(super) holders: Option<Link>,
}

impl Editor<'_> {
    fn rows(&self) -> usize {
        (self.text.lines().count() + 2).clamp(10, 30)
    }
}

/// The content of an editor's form.
pub(super) struct Edit {
    pub(super) name: String,
    pub(super) text: String,
    pub(super) is_removal: bool,
}

impl Edit {
    /// Reads the form for a review.
    pub(super) fn typed(context: &Context) -> Result<Self, Failure> {
        Self::read(context, context.param("intent") == "delete")
    }

    /// Reads the form for saving, which takes only what the last review showed.
    pub(super) fn reviewed(context: &Context) -> Result<Self, Failure> {
        let edit = Self::read(context, context.param("removal") == "true")?;
        if edit.fingerprint() == context.param("reviewed") {
            return Ok(edit);
        }
        Err(Failure::invalid("You edited the text after the review. Nothing was saved: review it again."))
    }

    fn read(context: &Context, is_removal: bool) -> Result<Self, Failure> {
        let name = context.typed("name").to_lowercase();
        let text = normalized(context.param("text"));
        if name.is_empty() {
            return Err(Failure::invalid("Enter a name."));
        }
        if text.trim().is_empty() && !is_removal {
            return Err(Failure::invalid("The text is empty."));
        }
        Ok(Self { name, text, is_removal })
    }

    /// The text after the change.
    pub(super) fn after(&self) -> &str {
        if self.is_removal { "" } else { &self.text }
    }

    pub(super) fn fingerprint(&self) -> String {
        fingerprint((&self.name, &self.text, self.is_removal))
    }

    /// A warning if the text in force is not the one that the editor was opened with.
    pub(super) fn concurrent_change(&self, context: &Context, current: Option<&str>) -> &'static str {
        match context.param("opened") {
            opened if opened == fingerprint(current) => "",
            opened if opened == fingerprint(None::<&str>) => "This name is in use. Saving replaces its text.",
            _ => "Someone changed it after you opened it. The difference shows what saving does to their version.",
        }
    }

    /// Refuses to replace a text that the person did not start from, unless they have chosen that in the review.
    pub(super) fn require_no_conflict(&self, context: &Context, current: Option<&str>) -> Result<(), Failure> {
        if self.concurrent_change(context, current).is_empty() || context.param("replaces") == "true" {
            return Ok(());
        }
        Err(Failure::conflict("This would replace a text that you did not start from. Nothing was saved.")
            .with_hint("Take over what must stay and review it again. Then tick “Replace the present text”."))
    }
}

/// Browsers send every line end as CRLF.
pub(super) fn normalized(text: &str) -> String {
    without_mark(text).replace("\r\n", "\n")
}

/// Tells whether a text has changed between two requests. It gives no right, so it need not resist forgery.
pub(super) fn fingerprint(value: impl Hash) -> String {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    format!("{:016x}", hasher.finish())
}

pub(super) fn conflict() -> Failure {
    Failure::conflict("Someone made another change after your review. Nothing was saved.")
        .with_hint("Review it again to see the present difference.")
}

/// A line of a text, or with the number 0 a gap between lines.
pub(super) struct Line {
    pub(super) number: usize,
    pub(super) sign: char,
    pub(super) text: String,
}

/// The changed lines with their surroundings; empty if the texts are equal.
pub(super) fn difference(before: &str, after: &str) -> Vec<Line> {
    let before: Vec<_> = before.lines().collect();
    let after: Vec<_> = after.lines().collect();
    let diff = TextDiff::configure().timeout(DIFF_TIME_MAX).diff_slices(&before, &after);

    let mut lines = Vec::new();
    for group in diff.grouped_ops(CONTEXT_LINES) {
        if !lines.is_empty() {
            lines.push(Line { number: 0, sign: ' ', text: "…".into() });
        }
        lines.extend(group.iter().flat_map(|op| diff.iter_changes(op)).map(|change| Line {
            number: change.new_index().or(change.old_index()).unwrap_or_default() + 1,
            sign: match change.tag() {
                ChangeTag::Equal => ' ',
                ChangeTag::Delete => '-',
                ChangeTag::Insert => '+',
            },
            text: change.value().to_owned(),
        }));
    }

    lines
}

/// An error or a warning, with the lines around it.
pub(super) struct Finding {
    /// Such as "Line 3, column 7: ", or empty.
    pub(super) place: String,
    pub(super) message: String,
    pub(super) excerpt: Vec<Line>,
}

impl Finding {
    pub(super) fn new(message: &str, text: &str, line: Option<usize>, column: Option<usize>) -> Self {
        let message = message.to_owned();
        let Some(at) = line else { return Self { place: String::new(), message, excerpt: Vec::new() } };
        let column = column.map(|column| format!(", column {column}")).unwrap_or_default();
        let near = (1_usize..).zip(text.lines()).filter(|(number, _)| number.abs_diff(at) <= CONTEXT_LINES);
        let excerpt =
            near.map(|(number, text)| Line { number, sign: if number == at { '>' } else { ' ' }, text: text.into() });
        Self { place: format!("Line {at}{column}: "), message, excerpt: excerpt.collect() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn difference_numbers_lines_and_ignores_line_ends() {
        assert!(difference("a\r\nb", "a\nb\n").is_empty());
        let lines = difference("1\n2\n3\n4\n5", "1\n2\n3\n4\nfive");
        let lines: Vec<_> = lines.iter().map(|line| format!("{}{}{}", line.number, line.sign, line.text)).collect();
        assert_eq!(lines, ["3 3", "4 4", "5-5", "5+five"]);
    }
}
