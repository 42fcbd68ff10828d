//! A record in a table, and as JSON.

use keyward_api::audit::text::{Label, action, entity_id, outcome};
use keyward_model::text::printable;
use serde_json::{Value, json};

use super::names::Names;

const COLUMNS: usize = 7;
const HEADERS: [&str; COLUMNS] = ["Time", "Node", "Who", "From", "Action", "What", "Outcome"];
/// Blanks between columns.
const GAP: usize = 3;

/// A table that is written in batches; columns never shrink.
#[derive(Default)]
pub(super) struct Table {
    widths: [usize; COLUMNS],
}

impl Table {
    /// Renders a batch of records, with headers before the first.
    pub(super) fn lines(&mut self, records: &[Value], names: &Names) -> String {
        let mut rows: Vec<[String; COLUMNS]> = Vec::new();
        if self.widths == [0; COLUMNS] && !records.is_empty() {
            rows.push(HEADERS.map(str::to_owned));
            rows.push(HEADERS.map(|header| "-".repeat(header.len())));
        }
        rows.extend(records.iter().map(|record| row(record, names)));
        for row in &rows {
            for (width, cell) in self.widths.iter_mut().zip(row) {
                *width = (*width).max(cell.chars().count());
            }
        }
        let mut text = String::new();
        for row in rows {
            let cells = row.iter().zip(self.widths).map(|(cell, width)| format!("{cell:<0$}", width + GAP));
            text.push_str(cells.collect::<String>().trim_end());
            text.push('\n');
        }
        text
    }
}

fn row(record: &Value, names: &Names) -> [String; COLUMNS] {
    let text = |pointer: &str| record.pointer(pointer).and_then(Value::as_str).unwrap_or_default();
    let node = names.node(record).map_or_else(|| text("/node").chars().take(8).collect(), str::to_owned);

    let (Label::Name(mut who) | Label::Id(mut who)) = names.known.who(record);
    // Many tokens have the same display name.
    if let (None, Some(token)) = (entity_id(record), names.known.token(record)) {
        who = format!("{who} ({})", token.accessor);
    }

    let (Label::Name(mut what) | Label::Id(mut what)) = names.known.what(record);
    what.extend(record["kv_version"].as_u64().map(|version| format!(" version {version}")));

    let outcome = format!("{} {}", outcome(record), text("/code"));
    let cells: [&str; COLUMNS] = [text("/ts"), &node, &who, text("/source/ip"), &action(record), &what, &outcome];
    cells.map(|cell| if cell.is_empty() { "-".to_owned() } else { printable(cell) })
}

/// Renders the record as one line of JSON, with the names of its references under `resolved`.
pub(super) fn json(record: &Value, names: &Names) -> String {
    let mut record = record.clone();
    let mut resolved = json!({});
    if let Some(uri) = names.known.resource(&record) {
        resolved["uri"] = json!(uri);
    }
    if let Some(object) = names.known.object(&record) {
        resolved["object"] = json!(object);
    }
    if let Some(token) = names.known.token(&record) {
        resolved["accessor"] = json!(token.accessor);
        resolved["display_name"] = json!(token.display_name);
    }
    record["resolved"] = resolved;
    format!("{record}\n")
}
