//! Errors as lines of the log.

use keyward_model::text::printable;
use keyward_sdk::Error;

/// Describes an error as the command line does: `error: `, the message, and a line for each hint. The hints name flags and
/// variables, which only the caller knows.
pub type Explain = fn(&Error) -> String;

/// An error of a request, with its hints, on one line.
pub(crate) fn cause(explain: Explain, error: &Error) -> String {
    match error {
        // The hints for these are meant for a user at a terminal.
        Error::Refused(refusal) => squeeze(&refusal.to_string()),
        other => squeeze(&explain(other).trim_start_matches("error: ").trim_end().replace('\n', ";")),
    }
}

/// An error without hints, such as that of a file, on one line.
pub(crate) fn line(error: &Error) -> String {
    squeeze(&error.to_string().replace('\n', ";"))
}

fn squeeze(text: &str) -> String {
    printable(&text.split_whitespace().collect::<Vec<_>>().join(" "))
}
