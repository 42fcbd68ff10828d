//! Renders one template to the content of its file.

use std::fmt;
use std::sync::{Arc, Mutex};

use gotmpl::parse::Node;
use gotmpl::{MissingKey, TemplateError, Value};
use keyward_model::text::printable;
use keyward_sdk::{Error, files};
use zeroize::Zeroizing;

use super::functions::{self, Context};
use super::secrets::Secrets;
use super::settings::{Template, Text};
use crate::describe;

/// Maximum size of the output.
pub(super) const OUTPUT_BYTES_MAX: usize = 16 << 20;
/// Maximum total `range` iterations per render.
const ITERATIONS_MAX: u64 = 1_000_000;
const MISSING: &str = "the template prints a key that is missing or null; `error_on_missing_key = true` names a missing one, `false` \
                       prints `<no value>`";

/// Reads the template's text and checks its syntax.
pub(super) fn parse(template: &Template) -> Result<gotmpl::Template, String> {
    let (name, text) = match &template.text {
        Text::Contents(text) => ("contents".into(), text.clone()),
        Text::Source(path) => {
            let text =
                files::read_text(path).map_err(|error| describe::line(&Error::file(path, "cannot read", &error)))?;
            if text.is_empty() {
                // Most likely it is being written.
                return Err(format!("`{}` is empty", path.display()));
            }
            (path.display().to_string(), text)
        }
    };
    let missing = if template.error_on_missing_key == Some(true) { MissingKey::Error } else { MissingKey::ZeroValue };
    let (left, right) = &template.delimiters;
    let engine = gotmpl::Template::new(&name).delims(left, right).missing_key(missing).max_range_iters(ITERATIONS_MAX);
    let engine = engine.parse(&text).map_err(explain)?;
    if !is_balanced(&text, left, right) {
        return Err(format!("{}: an `end` is missing, or an `end` or `else` closes nothing", printable(&name)));
    }
    Ok(engine)
}

/// Checks that blocks are balanced. The library silently stops at an extra `end`, and treats end of input as a missing
/// one. In both cases a marker appended to the text is not the last top-level node.
fn is_balanced(text: &str, left: &str, right: &str) -> bool {
    const LAST: &str = "\u{1}the end";
    let parsed = gotmpl::Template::new(LAST).delims(left, right).parse(&format!("{text}{LAST}"));
    let last = parsed.as_ref().ok().and_then(|parsed| parsed.lookup(LAST)?.nodes.last());
    matches!(last, Some(Node::Text(last)) if last.text.ends_with(LAST))
}

pub(super) fn render(template: &Template, secrets: &Arc<Mutex<Secrets>>) -> Result<Zeroizing<Vec<u8>>, String> {
    let context = Arc::new(Context { secrets: Arc::clone(secrets), values: Mutex::default() });
    let prints_missing = template.error_on_missing_key == Some(false);
    let engine = functions::add(parse(template)?, &context);
    let engine = if prints_missing { engine } else { reject_missing_keys(engine) };
    let mut output = Output { text: Zeroizing::default(), prints_missing, failure: None };
    match engine.execute_fmt(&mut output, &Value::Nil) {
        Ok(()) => Ok(Zeroizing::new(context.values().bytes(&output.text))),
        Err(error) => Err(output.failure.map_or_else(|| explain(error), str::to_owned)),
    }
}

/// Makes Go's formatting functions fail on a missing key. They would otherwise print a placeholder, which an
/// application would use as its password.
fn reject_missing_keys(engine: gotmpl::Template) -> gotmpl::Template {
    ["print", "println", "printf", "urlquery", "html", "js"].into_iter().fold(engine, |engine, name| {
        engine.func(name, move |arguments| {
            if arguments.contains(&Value::Nil) {
                return Err(TemplateError::Exec(MISSING.into()));
            }
            // The library's built-in functions can be called only from a template.
            let passed: String = (0..arguments.len()).map(|at| format!(" (index . {at})")).collect();
            let text =
                gotmpl::execute(&format!("{{{{{name}{passed}}}}}"), &Value::List(arguments.iter().cloned().collect()))?;
            Ok(Value::String(text.into()))
        })
    })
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
    failure: Option<&'static str>,
}

impl fmt::Write for Output {
    fn write_str(&mut self, piece: &str) -> fmt::Result {
        // Go's output for a missing key.
        if piece == "<no value>" && !self.prints_missing {
            self.failure = Some(MISSING);
        } else if self.text.len() + piece.len() > OUTPUT_BYTES_MAX {
            self.failure = Some("the output is larger than 16 MiB");
        } else {
            self.text.push_str(piece);
            return Ok(());
        }
        Err(fmt::Error)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn detects_unbalanced_blocks() {
        for (text, balanced) in [
            ("", true),
            ("{{ with 1 }}a{{ else }}b{{ end -}} ", true),
            ("{{ define \"x\" }}a{{ end }}{{ template \"x\" }}", true),
            ("a{{ end }}b", false),
            ("a{{ else }}b", false),
            ("a{{ if false }}b", false),
            ("{{ with 1 }}{{ range 2 }}a{{ end }}", false),
        ] {
            assert_eq!(is_balanced(text, "{{", "}}"), balanced, "{text}");
        }
    }

    #[test]
    fn formatting_functions_reject_missing_keys() {
        let data = Value::List([Value::String("a b".into()), Value::Nil].into_iter().collect());
        for call in ["urlquery", "print 1", "printf \"%q\"", "html", "js"] {
            let run = |at: usize| {
                let engine = gotmpl::Template::new("t").parse(&format!("{{{{ index . {at} | {call} }}}}")).unwrap();
                reject_missing_keys(engine).execute_to_string(&data).map_err(explain)
            };
            assert_eq!(
                run(0).unwrap(),
                gotmpl::execute(&format!("{{{{ \"a b\" | {call} }}}}"), &Value::Nil).unwrap(),
                "{call}"
            );
            assert!(run(1).unwrap_err().contains(MISSING), "{call}");
        }
    }
}
