//! JSON bodies. They stay text, since a tree of a large body takes many times its size.

use std::collections::BTreeMap;

use keyward_model::Secret;
use keyward_model::text::without_mark;
use keyward_redact::{Hits, Redactor};
use keyward_wire::json::{Kind, Raw, write_string};
use serde_json::value::RawValue;

/// The deepest nesting that is returned as JSON. Parsers of clients have limits of their own. A deeper body is treated
/// as text.
const DEPTH_MAX: usize = 100;
/// The longest JSON Pointer.
const POINTER_BYTES_MAX: usize = 256;

/// Whether `text` is a JSON Pointer (RFC 6901).
pub(crate) fn is_pointer(text: &str) -> bool {
    let has_valid_escapes = text.split('~').skip(1).all(|after| after.starts_with(['0', '1']));
    text.len() <= POINTER_BYTES_MAX && (text.is_empty() || text.starts_with('/')) && has_valid_escapes
}

/// Redacts the strings and names of a body that has been redacted as text, which leaves those with escapes. Returns
/// `None` if it is not JSON.
pub(super) fn redacted(text: &str, redactor: &Redactor, hits: &mut Hits) -> Option<Secret<String>> {
    let mut rest = serde_json::from_str::<&RawValue>(without_mark(text)).ok()?.get();
    let mut output = Secret::new(String::with_capacity(rest.len()));
    let mut depth = 0;
    while let Some(at) = rest.find(['"', '[', '{', ']', '}']) {
        let (before, token) = rest.split_at(at);
        let (token, after) = token.split_at_checked(if token.starts_with('"') { string_length(token) } else { 1 })?;
        match token {
            "[" | "{" if depth == DEPTH_MAX => return None,
            "[" | "{" => depth += 1,
            "]" | "}" => depth -= 1,
            _ => {}
        }

        let output = output.expose_mut();
        output.push_str(before);
        let decoded = if token.contains('\\') { Raw::trusted(token).string() } else { None };
        match decoded.filter(|decoded| redactor.contains(decoded.as_bytes())) {
            Some(decoded) => output.push_str(&serde_json::to_string(&redactor.redact_text(&decoded, hits)).ok()?),
            None => output.push_str(token),
        }

        rest = after;
    }

    output.expose_mut().push_str(rest);
    Some(output)
}

/// The length of the string at the start of valid JSON, with its quotes.
fn string_length(text: &str) -> usize {
    let mut at = 1;
    while let Some(byte) = text.as_bytes().get(at).filter(|byte| **byte != b'"') {
        at += if *byte == b'\\' { 2 } else { 1 };
    }
    at + 1
}

/// The value at a pointer, unless it is an object or an array.
pub(super) fn scalar_at<'a>(json: Raw<'a>, pointer: &str) -> Option<Raw<'a>> {
    tokens(pointer).try_fold(json, |parent, token| child(parent, &token)).filter(is_scalar)
}

/// Returns `json` with only the scalars at `pointers`, and none that contains `hidden`. An array keeps the order of its
/// remaining items.
pub(super) fn pick(json: Raw<'_>, pointers: &[String], hidden: Option<Raw<'_>>) -> Vec<u8> {
    let paths: Vec<Vec<String>> = pointers.iter().map(|pointer| tokens(pointer).collect()).collect();
    let hidden = hidden.map(|hidden| Secret::new(text_of(hidden).into_owned()));
    let is_visible = |value: Raw<'_>| hidden.as_ref().is_none_or(|hidden| !text_of(value).contains(hidden.expose()));
    let mut output = Vec::new();
    if !write(json, &paths.iter().map(Vec::as_slice).collect::<Vec<_>>(), &is_visible, &mut output) {
        output.extend_from_slice(match json.kind() {
            Kind::Object => b"{}",
            Kind::Array => b"[]",
            _ => b"null",
        });
    }

    output
}

/// Appends the parts of `json` at `paths`, and returns whether there are any.
fn write(json: Raw<'_>, paths: &[&[String]], is_visible: &dyn Fn(Raw<'_>) -> bool, output: &mut Vec<u8>) -> bool {
    if is_scalar(&json) {
        let is_picked = paths.iter().any(|path| path.is_empty()) && is_visible(json);
        output.extend_from_slice(if is_picked { json.text().as_bytes() } else { b"" });
        return is_picked;
    }
    let is_array = json.kind() == Kind::Array;

    // The length sorts indexes as numbers.
    let mut below = BTreeMap::<_, Vec<_>>::new();
    for (token, rest) in paths.iter().filter_map(|path| path.split_first()) {
        below.entry((if is_array { token.len() } else { 0 }, token)).or_default().push(rest);
    }

    let start = output.len();
    for ((_, token), paths) in below {
        let (Some(child), before) = (child(json, token), output.len()) else { continue };
        output.push(b',');
        if !is_array {
            write_string(output, token);
            output.push(b':');
        }
        if !write(child, &paths, is_visible, output) {
            output.truncate(before);
        }
    }

    let Some(first) = output.get_mut(start) else { return false };
    *first = if is_array { b'[' } else { b'{' };
    output.push(if is_array { b']' } else { b'}' });
    true
}

fn tokens(pointer: &str) -> impl Iterator<Item = String> {
    pointer.split('/').skip(1).map(|token| token.replace("~1", "/").replace("~0", "~"))
}

fn child<'a>(parent: Raw<'a>, token: &str) -> Option<Raw<'a>> {
    if parent.kind() != Kind::Array {
        return parent.get(token);
    }
    parent.elements().nth(token.parse().ok().filter(|index: &usize| index.to_string() == token)?)
}

fn is_scalar(value: &Raw<'_>) -> bool {
    !matches!(value.kind(), Kind::Object | Kind::Array)
}

fn text_of(value: Raw<'_>) -> std::borrow::Cow<'_, str> {
    value.string().unwrap_or(value.text().into())
}
