//! Renders one template to the content of its files.

use keyward_model::text::printable;
use keyward_sdk::{Error, files};
use zeroize::Zeroizing;

use super::context::{Context, Fetch};
use super::evaluate::evaluate;
use super::parse::{self, Parsed};
use super::settings::{Template, Text};
use crate::describe;
use crate::file::Destination;

/// A file that is ready to be written.
pub(super) struct Rendered {
    /// The path, for messages.
    pub(super) name: String,
    pub(super) destination: Destination,
    pub(super) content: Zeroizing<Vec<u8>>,
}

/// Reads the template's text and checks its syntax and its functions.
pub(super) fn parse(template: &Template) -> Result<Parsed, String> {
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
    let (left, right) = &template.delimiters;
    parse::parse(&name, &text, left, right).map_err(|why| printable(&why))
}

/// Returns the files of `writeToFile`, and last the template's destination.
pub(super) fn render(template: &Template, fetch: Fetch<'_>) -> Result<Vec<Rendered>, String> {
    let parsed = parse(template)?;
    let mut context = Context::new(&parsed, fetch, template.error_on_missing_key);
    context.destination.clone_from(&template.destination.path);
    let content = evaluate(&mut context).map_err(|why| printable(&why))?.to_bytes();
    let mut files = context.files;
    if files.iter().any(|file| file.destination.path == template.destination.path) {
        return Err("`writeToFile` names the template's own destination".into());
    }
    let name = format!("`{}`", template.destination.path.display());
    files.push(Rendered { name, destination: template.destination.clone(), content });
    Ok(files)
}
