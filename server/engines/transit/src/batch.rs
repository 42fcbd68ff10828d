//! The items of a request: those of `batch_input`, or the one that its other parameters make.
//!
//! A malformed batch gets Vault's status, which is mostly 500, and Vault's message, which names Go's types.

use std::borrow::Cow;

use keyward_core::error::Refusal;
use keyward_model::Secret;
use keyward_wire::fields::{Input, Params};
use keyward_wire::json::{Kind, Raw};

use crate::unsupported::{PADDINGS, Unsupported};

/// The most items of `batch_input`.
const BATCH_ITEMS_MAX: usize = 10_000;

/// The parameters of one operation. Texts that hold bytes are still base64.
#[derive(Default)]
pub(crate) struct Item {
    /// The position in the batch.
    pub(crate) index: usize,
    /// `plaintext` or `input`.
    pub(crate) input: Option<Secret<String>>,
    pub(crate) ciphertext: String,
    pub(crate) signature: Option<String>,
    pub(crate) hmac: Option<String>,
    pub(crate) context: String,
    pub(crate) associated_data: String,
    /// 0 for the latest.
    pub(crate) key_version: i64,
    pub(crate) reference: String,
    pub(crate) unsupported: Unsupported,
}

pub(crate) struct Items {
    /// At least one.
    pub(crate) items: Vec<Item>,
    pub(crate) is_batch: bool,
}

/// The members that an endpoint reads of each item.
#[derive(Clone, Copy)]
pub(crate) struct Shape {
    pub(crate) members: &'static [&'static str],
    /// A member that every item of a batch must have, and its purpose for the error: `("plaintext", "to encrypt")`.
    pub(crate) required: Option<(&'static str, &'static str)>,
}

impl Items {
    /// Reads the items. Members that `shape` does not list are ignored, except for `reference` in a batch.
    pub(crate) fn read(params: &Params<'_>, shape: Shape) -> Result<Self, Refusal> {
        let batch = match params.get("batch_input") {
            Some(Input::Json(raw)) if raw.kind() != Kind::Null => raw,
            // A query parameter is a string, and is refused below as any string is.
            Some(Input::Query(_)) => Raw::trusted("\"\""),
            _ => return Ok(Self { items: vec![Item::of_params(params, shape.members)?], is_batch: false }),
        };

        // A padding that is given beside the batch applies to every item.
        let paddings = Item::of_params(params, &PADDINGS)?.unsupported;
        let malformed = |cause: String| Refusal::MalformedAs500(format!("failed to parse batch input: {cause}").into());
        if batch.kind() != Kind::Array {
            return Err(malformed(format!("source data must be an array or slice, got {}", batch.go_type())));
        }

        // The faults of members are collected, so that one error names every item that has one.
        let mut items = Vec::new();
        let mut causes = Vec::new();
        for (index, raw) in batch.elements().enumerate() {
            if index == BATCH_ITEMS_MAX {
                let text = format!("batch_input has more than {BATCH_ITEMS_MAX} items: send several requests");
                return Err(Refusal::malformed(text));
            }
            if raw.kind() != Kind::Object {
                return Err(malformed(format!("[{index}] expected a map, got '{}'", raw.go_type())));
            }
            match Item::of_json(index, raw, shape, paddings.clone()) {
                Ok(item) => items.push(item),
                Err(cause) => causes.push(cause),
            }
        }

        if !causes.is_empty() {
            return Err(malformed(causes.join("\n")));
        }
        if items.is_empty() {
            return Err(Refusal::malformed("missing batch input to process"));
        }
        Ok(Self { items, is_batch: true })
    }

    /// The item of a request without a batch.
    pub(crate) fn single(&self) -> Option<&Item> {
        if self.is_batch { None } else { self.items.first() }
    }

    /// Whether the items have contexts. All must agree.
    pub(crate) fn have_contexts(&self) -> Result<bool, Refusal> {
        let with_context = self.items.iter().filter(|item| !item.context.is_empty()).count();
        if with_context != 0 && with_context != self.items.len() {
            return Err(Refusal::malformed("context should be set either in all the request blocks or in none"));
        }
        Ok(with_context != 0)
    }
}

impl Item {
    /// The item that these `members` of the request itself make.
    pub(crate) fn of_params(params: &Params<'_>, members: &[&str]) -> Result<Self, Refusal> {
        let mut item = Self::default();
        for &name in members.iter().filter(|name| params.get(name).is_some()) {
            match name {
                "key_version" => item.key_version = params.int(name)?.unwrap_or(0),
                _ => item.set(name, params.verbatim(name)?.unwrap_or_default()),
            }
        }
        Ok(item)
    }

    /// One item of a batch. The messages are Vault's, except that none quotes a value.
    fn of_json(index: usize, raw: Raw<'_>, shape: Shape, unsupported: Unsupported) -> Result<Self, String> {
        let mut item = Self { index, unsupported, ..Self::default() };
        let mut missing = shape.required;
        for (name, value) in raw.members().filter(|(name, _)| name == "reference" || shape.members.contains(&&**name)) {
            if missing.is_some_and(|(required, _)| name == required) {
                missing = None;
            }

            let mismatch = |expected: &str| {
                format!("'[{index}].{name}' expected type '{expected}', got unconvertible type '{}'", value.go_type())
            };
            match (&*name, value.kind()) {
                ("key_version", Kind::Null) => {}
                ("key_version", _) => item.key_version = value.text().parse().map_err(|_| mismatch("int"))?,
                // As in Vault, `null` is an empty text, except that it is no plaintext.
                (_, Kind::Null) if name != "plaintext" => item.set(&name, Cow::Borrowed("")),
                // Vault takes a number for a string in the endpoints that require no member.
                (_, Kind::Number) if shape.required.is_none() => item.set(&name, value.text().into()),
                _ => item.set(&name, value.string().ok_or_else(|| mismatch("string"))?),
            }
        }

        if let Some((name, purpose)) = missing {
            return Err(format!("'[{index}].{name}' missing {name} {purpose}"));
        }
        Ok(item)
    }

    fn set(&mut self, name: &str, text: Cow<'_, str>) {
        let text = text.into_owned();
        match name {
            "plaintext" | "input" => self.input = Some(Secret::new(text)),
            "ciphertext" => self.ciphertext = text,
            "signature" => self.signature = Some(text),
            "hmac" => self.hmac = Some(text),
            "context" => self.context = text,
            "associated_data" => self.associated_data = text,
            "reference" => self.reference = text,
            _ => self.unsupported.add(name, &text),
        }
    }
}
