//! A table as a CSV file, for a spreadsheet.

use std::collections::BTreeSet;

use http::StatusCode;
use keyward_model::text::spreadsheet_cell;

use crate::call::Failure;
use crate::context::Context;
use crate::reply::{Outcome, Reply};
use crate::view::prose_text;

/// The most rows of one file, which is made in memory.
pub(crate) const EXPORT_ROWS_MAX: usize = 10_000;
/// Without it, some spreadsheets do not read UTF-8.
const BYTE_ORDER_MARK: &str = "\u{feff}";

/// One cell.
pub(crate) enum Field {
    Text(String),
    Number(u64),
}

impl Field {
    pub(crate) fn text(text: impl Into<String>) -> Self {
        Self::Text(text.into())
    }
}

/// A file that is being collected.
pub(crate) struct Export {
    pub(crate) headings: Vec<&'static str>,
    /// A short row is filled up with empty cells.
    pub(crate) rows: Vec<Vec<Field>>,
    /// The reasons why rows may be missing. They are the last rows, since the file is passed on without its page.
    pub(crate) gaps: BTreeSet<String>,
    /// The page's notes about the filters. They come before the gaps.
    pub(crate) notes: Vec<String>,
}

impl Export {
    pub(crate) const fn new(headings: Vec<&'static str>) -> Self {
        Self { headings, rows: Vec::new(), gaps: BTreeSet::new(), notes: Vec::new() }
    }

    /// The download of `keyward-SUBJECT-DATE.csv`.
    pub(crate) fn reply(&self, context: &Context, subject: &str) -> Outcome {
        let date: String = context.now().rfc3339().chars().take_while(|c| *c != 'T').collect();
        let failed = |_| Failure::new(StatusCode::INTERNAL_SERVER_ERROR, "The file could not be written.");
        Ok(Reply::Csv(format!("keyward-{subject}-{date}.csv"), self.encode().map_err(failed)?))
    }

    pub(crate) fn encode(&self) -> std::io::Result<Vec<u8>> {
        let mut writer = csv::Writer::from_writer(BYTE_ORDER_MARK.as_bytes().to_vec());
        writer.write_record(&self.headings)?;
        let notes = self.notes.iter().map(|note| format!("Note: {}", prose_text(note)));
        let gaps = self.gaps.iter().map(|gap| format!("Incomplete: {}", prose_text(gap)));
        let remarks: Vec<_> = notes.chain(gaps).map(|remark| vec![Field::Text(remark)]).collect();
        for row in self.rows.iter().chain(&remarks) {
            writer.write_record((0..self.headings.len()).map(|column| match row.get(column) {
                Some(Field::Text(text)) => spreadsheet_cell(text).into_owned(),
                Some(Field::Number(number)) => number.to_string(),
                None => String::new(),
            }))?;
        }
        writer.into_inner().map_err(csv::IntoInnerError::into_error)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_stay_text_and_gaps_stay_in_the_file() {
        let mut export = Export::new(vec!["Name", "Reads"]);
        export.rows.push(vec![Field::text("=1+1"), Field::Number(1200)]);
        export.rows.push(vec![Field::text("a,\"b\"\n"), Field::text("007")]);
        export.gaps.insert("b did not answer;=x".to_owned());
        let expected = "\u{feff}Name,Reads\n'=1+1,1200\n\"a,\"\"b\"\"\\n\",'007\nIncomplete: b did not answer;'=x,\n";
        assert_eq!(String::from_utf8(export.encode().unwrap()).unwrap(), expected);
    }
}
