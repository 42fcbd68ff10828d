//! A record in a table, and as JSON.

use keyward_api::audit::record::Record;
use keyward_api::audit::text::{Label, action, outcome};
use keyward_api::wording::time;
use serde_json::json;

use super::names::Names;
use super::requests::{Line, is_frame};
use crate::terminal::text::escaped;

const COLUMNS: usize = 7;
const HEADERS: [&str; COLUMNS] = ["Time", "Node", "Who", "From", "Action", "What", "Outcome"];
const RIGHTS_HEADERS: [&str; 5] = ["Time", "Who", "Approved by", "Reaches", "Change"];
/// No column is wider, so that one long sentence does not pad every row.
const WIDEST_COLUMN: usize = 100;
/// Blanks between columns.
const GAP: usize = 3;

/// A table that is written in batches; columns never shrink.
#[derive(Default)]
pub(super) struct Table {
    widths: [usize; COLUMNS],
    /// For a table of gains and losses: the paths that they must concern, if any.
    rights: Option<Vec<String>>,
}

impl Table {
    pub(super) fn of_rights(paths: &[String]) -> Self {
        Self { rights: Some(paths.to_vec()), ..Self::default() }
    }

    /// The table is empty until its first line is written.
    pub(super) fn is_empty(&self) -> bool {
        self.widths == [0; COLUMNS]
    }

    /// Renders a batch of lines, with headers before the first.
    pub(super) fn lines(&mut self, lines: &[Line<'_>], names: &Names) -> String {
        let headers: &[&str] = if self.rights.is_some() { &RIGHTS_HEADERS } else { &HEADERS };
        let mut rows: Vec<Vec<String>> = match &self.rights {
            Some(paths) => lines.iter().flatten().flat_map(|record| rights_rows(record, names, paths)).collect(),
            None => lines.iter().map(|line| row(line, names)).collect(),
        };
        if self.is_empty() && !rows.is_empty() {
            rows.insert(0, headers.iter().copied().map(str::to_owned).collect());
            rows.insert(1, headers.iter().map(|header| "-".repeat(header.len())).collect());
        }

        for row in &rows {
            for (width, cell) in self.widths.iter_mut().zip(row) {
                *width = (*width).max(cell.chars().count().min(WIDEST_COLUMN));
            }
        }
        let mut text = String::new();
        for row in rows {
            let cells = row.iter().zip(self.widths).map(|(cell, width)| format!("{cell:<width$}{:GAP$}", ""));
            text.push_str(cells.collect::<String>().trim_end());
            text.push('\n');
        }
        text
    }
}

/// The line of one record, or of several of one command.
fn row(records: &[&Record], names: &Names) -> Vec<String> {
    let Some(record) = records.first() else { return Vec::new() };
    let node = names.node(record).map_or_else(|| record.node.chars().take(8).collect(), str::to_owned);

    let (Label::Name(mut who) | Label::Id(mut who)) = names.known.who(record);
    // Many tokens have the same display name.
    if let (None, Some(token)) = (record.entity_id(), names.known.token(record)) {
        who = format!("{who} ({})", token.accessor);
    }

    let what = |record: &Record| {
        let (Label::Name(mut what) | Label::Id(mut what)) = names.known.what(record);
        let version = record.kv_version.filter(|_| records.len() == 1 || !record.names_only);
        what.extend(version.map(|version| format!(" version {version}")));
        what
    };
    // A batch that was refused as a whole has the action, and its views have the secrets.
    let action = joined(records.iter().filter(|it| it.outcome == record.outcome).map(|it| action(it)));
    let what = joined(records.iter().filter(|it| records.len() == 1 || !is_frame(it)).map(|it| what(it)));

    let outcome = format!("{} {}", outcome(record), record.code);
    let cells: [&str; COLUMNS] = [&time(&record.ts), &node, &who, &record.source.ip, &action, &what, &outcome];
    cells.map(cell).to_vec()
}

/// Each text once, in their order.
fn joined(texts: impl Iterator<Item = String>) -> String {
    let mut distinct = Vec::new();
    for text in texts {
        if !distinct.contains(&text) {
            distinct.push(text);
        }
    }
    distinct.join(", ")
}

/// One row for each gain or loss in the record.
fn rights_rows(record: &Record, names: &Names, paths: &[String]) -> Vec<Vec<String>> {
    let time = time(&record.ts);
    let time = time.as_str();
    let (Label::Name(who) | Label::Id(who)) = names.known.who(record);
    let Some(summary) = names.known.summary(record) else {
        return vec![[time, &who, "?", "?", "(the server did not decrypt this change)"].map(cell).to_vec()];
    };

    let approvers = summary.approvers.join(", ");
    let wanted = summary.sentences.iter().filter(|it| paths.is_empty() || paths.iter().any(|path| it.concerns(path)));
    let rows = wanted.filter_map(|sentence| {
        let reach = sentence.paths.as_ref()?.join(", ");
        Some([time, &who, &approvers, &reach, &sentence.text].map(cell).to_vec())
    });
    rows.collect()
}

/// A line break in a name must not look like the start of another record.
fn cell(text: &str) -> String {
    if text.is_empty() { "-".to_owned() } else { escaped(text).into_owned() }
}

/// Renders the record as one line of JSON, with the names of its references under `resolved`.
pub(super) fn json(record: &Record, names: &Names) -> String {
    let token = names.known.token(record);
    let resolved = [
        ("uri", json!(names.known.resource(record))),
        ("object", json!(names.known.object(record))),
        ("summary", json!(names.known.summary(record))),
        ("pod", json!(names.known.pod(record))),
        ("accessor", json!(token.map(|token| &token.accessor))),
        ("display_name", json!(token.map(|token| &token.display_name))),
    ];
    let mut stored = record.stored.clone();
    stored["resolved"] = resolved.into_iter().filter(|(_, value)| !value.is_null()).collect();
    format!("{stored}\n")
}
