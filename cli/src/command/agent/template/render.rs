//! One template to the content of its file, or to the reason why there is none.

use std::fmt;
use std::sync::{Arc, Mutex};

use gotmpl::{MissingKey, TemplateError, Value};
use keyward_server::files;
use zeroize::Zeroizing;

use super::functions::{self, Context};
use super::secrets::Secrets;
use super::settings::{Template, Text};
use crate::command::agent::cause;
use crate::error::CliError;
use crate::output::printable;

/// The longest rendering.
pub(super) const OUTPUT_BYTES_MAX: usize = 16 << 20;
/// Turns of all `range` loops of one rendering.
const TURNS_MAX: u64 = 1_000_000;

/// Reads the template's text and checks its syntax.
pub(super) fn parse(template: &Template) -> Result<gotmpl::Template, String> {
    let (name, text) = match &template.text {
        Text::Contents(text) => ("contents".into(), text.clone()),
        Text::Source(path) => {
            let text = files::read_text(path).map_err(|error| cause(&CliError::file(path, "cannot read", &error)))?;
            if text.is_empty() {
                // Most likely it is being written.
                return Err(format!("`{}` is empty", path.display()));
            }
            (path.display().to_string(), text)
        }
    };
    let missing = if template.error_on_missing_key == Some(true) { MissingKey::Error } else { MissingKey::ZeroValue };
    let (left, right) = &template.delimiters;
    let engine = gotmpl::Template::new(&name).delims(left, right).missing_key(missing).max_range_iters(TURNS_MAX);
    engine.parse(&text).map_err(explain)
}

pub(super) fn render(template: &Template, secrets: &Arc<Mutex<Secrets>>) -> Result<Zeroizing<Vec<u8>>, String> {
    let context = Arc::new(Context { secrets: Arc::clone(secrets), values: Mutex::default() });
    let engine = functions::add(parse(template)?, &context);
    let mut output = Output {
        text: Zeroizing::default(),
        prints_missing: template.error_on_missing_key == Some(false),
        refusal: None,
    };
    match engine.execute_fmt(&mut output, &Value::Nil) {
        Ok(()) => Ok(Zeroizing::new(context.values().bytes(&output.text))),
        Err(error) => Err(output.refusal.map_or_else(|| explain(error), str::to_owned)),
    }
}

fn explain(error: TemplateError) -> String {
    printable(&match error {
        TemplateError::Exec(why) => why,
        TemplateError::UndefinedFunction(name) => format!("the function `{name}` is not supported"),
        other => other.to_string(),
    })
}

struct Output {
    text: Zeroizing<String>,
    prints_missing: bool,
    refusal: Option<&'static str>,
}

impl fmt::Write for Output {
    fn write_str(&mut self, piece: &str) -> fmt::Result {
        // What Go prints for a missing key, by itself and through `printf`. An application would take it for its password.
        let is_missing = piece == "<no value>" || piece.contains("%!s(<nil>)");
        if is_missing && !self.prints_missing {
            self.refusal = Some(
                "the template prints a key that is missing or null; `error_on_missing_key = true` names a missing one, `false` prints `<no value>`",
            );
        } else if self.text.len() + piece.len() > OUTPUT_BYTES_MAX {
            self.refusal = Some("the rendering is longer than 16 MiB");
        } else {
            self.text.push_str(piece);
            return Ok(());
        }
        Err(fmt::Error)
    }
}
