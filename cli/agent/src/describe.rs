//! Formats errors as single log lines.

use keyward_api::error::Code;
use keyward_model::text::printable;
use keyward_sdk::Error;

/// Formats an error as the CLI does: `error: `, the message, and one line per hint. The caller supplies it because
/// hints name its flags and environment variables.
pub type Explain = fn(&Error) -> String;

const BIND_HINT: &str = "set `bind_token = true` in the `vault` block of the agent's configuration";
const PURPOSE_HINT: &str = "set `purpose` in the `template_config` block of the agent's configuration";

/// Formats a request error, with its hints, on one line.
pub(crate) fn cause(explain: Explain, error: &Error) -> String {
    match error {
        // The command line's own hints for these are meant for a user at a terminal.
        Error::Refused(refusal) => {
            let binding = refusal.is(Code::NEEDS_BOUND_TOKEN).then(|| BIND_HINT.to_owned());
            let hint = binding.or_else(|| refusal.login_hint()).or_else(|| refusal.details.hint.clone());
            collapse_whitespace(&hint.map_or_else(|| refusal.to_string(), |hint| format!("{refusal}; {hint}")))
        }
        other => collapse_whitespace(&explain(other).trim_start_matches("error: ").trim_end().replace('\n', ";")),
    }
}

/// Like [`cause`], for a template's read. Names the setting if a purpose would permit the read.
pub(crate) fn cause_in_template(explain: Explain, error: &Error) -> String {
    let text = cause(explain, error);
    let Error::Refused(refusal) = error else { return text };

    let lacks = refusal.details.advice.as_ref().and_then(|advice| advice.lacks.as_ref());
    if lacks.is_some_and(|lacks| lacks.purpose.is_some()) { format!("{text}; {PURPOSE_HINT}") } else { text }
}

/// Formats an error without hints, such as a file error, on one line.
pub(crate) fn line(error: &Error) -> String {
    collapse_whitespace(&error.to_string().replace('\n', ";"))
}

fn collapse_whitespace(text: &str) -> String {
    printable(&text.split_whitespace().collect::<Vec<_>>().join(" "))
}

#[cfg(test)]
mod tests {
    use keyward_sdk::{ErrorDetails, Refusal, TokenSent};

    use super::*;

    #[test]
    fn names_the_setting_that_binds_the_token() {
        let error = Error::Refused(Refusal {
            status: 401,
            method: "GET",
            path: "secret/data/app".to_owned(),
            errors: vec!["a secret of this class needs a token that is bound to a key".to_owned()],
            token: TokenSent::Yes(None),
            location: None,
            details: Box::new(ErrorDetails { codes: Code::NEEDS_BOUND_TOKEN.into(), ..ErrorDetails::default() }),
        });
        let text = cause(line, &error);
        assert!(text.contains("bound to a key; set `bind_token = true`"), "{text}");
    }
}
