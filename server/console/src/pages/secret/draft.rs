//! The changes that a person has typed, and how they apply to a value.
//!
//! Fields are kept as JSON text, so numbers and nested values that nobody touched are written back as they were read.

use std::collections::{BTreeMap, BTreeSet};

use keyward_api::outcome::Outcome;
use keyward_api::rotations::Generator;
use keyward_api::variables::{VariableEdit, VariableSource};
use keyward_model::text::without_mark;
use serde_json::Value;
use serde_json::value::{RawValue, to_raw_value};

/// The most fields that one form changes, and that a page lists.
pub(super) const FIELDS_MAX: usize = 500;

/// The value of a secret. It must not be logged.
pub(super) type Fields = BTreeMap<String, Box<RawValue>>;

/// The conversion of typed text to a JSON value.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Format {
    /// The type and the line ends of the old value; text if there is none.
    Same,
    /// A string with LF line ends.
    Text,
    /// A string with CRLF line ends.
    Crlf,
    /// Any JSON value.
    Json,
}

impl Format {
    /// The value of the form's option.
    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::Same => "same",
            Self::Text => "text",
            Self::Crlf => "crlf",
            Self::Json => "json",
        }
    }

    fn parse(name: &str) -> Option<Self> {
        [Self::Same, Self::Text, Self::Crlf, Self::Json].into_iter().find(|format| format.name() == name)
    }
}

/// The text of a string, or the JSON of any other value.
pub(super) fn text(value: &RawValue) -> String {
    string(value).unwrap_or_else(|| value.get().to_owned())
}

/// The text and format that give `value` again after a text area has turned all line ends into LF.
pub(super) fn editable(value: &RawValue) -> (String, Format) {
    match string(value) {
        Some(text) if !text.contains(['\r', '\0']) => (text, Format::Text),
        Some(text) if !text.contains('\0') && is_crlf(&text) => (with_lf(&text), Format::Crlf),
        _ => (value.get().to_owned(), Format::Json),
    }
}

/// Whether a value is null or the empty string.
pub(super) fn is_empty(value: &RawValue) -> bool {
    matches!(value.get(), "null" | "\"\"")
}

fn string(value: &RawValue) -> Option<String> {
    serde_json::from_str(value.get()).ok()
}

/// Whether two values differ at most in white space, escapes and the order of members.
pub(super) fn is_same(one: &RawValue, other: &RawValue) -> bool {
    let [first, second] = [one, other].map(|value| serde_json::from_str::<Value>(value.get()).ok());
    one.get() == other.get() || (first.is_some() && first == second)
}

/// Whether a field was added, changed or removed between two values.
pub(super) fn differs(one: &Fields, other: &Fields, name: &str) -> bool {
    match (one.get(name), other.get(name)) {
        (Some(one), Some(other)) => !is_same(one, other),
        (one, other) => one.is_some() != other.is_some(),
    }
}

fn with_lf(text: &str) -> String {
    text.replace("\r\n", "\n").replace('\r', "\n")
}

fn with_crlf(text: &str) -> String {
    with_lf(text).replace('\n', "\r\n")
}

fn is_crlf(text: &str) -> bool {
    text.contains('\r') && with_crlf(text) == text
}

/// The JSON type, in a person's words.
pub(super) fn kind(value: &RawValue) -> &'static str {
    match value.get().as_bytes().first() {
        Some(b'"') => "text",
        Some(b'{') => "object",
        Some(b'[') => "list",
        Some(b't' | b'f') => "boolean",
        Some(b'n') => "null",
        _ => "number",
    }
}

/// Describes a value without showing it, with the details that are easy to miss in a form.
fn describe(value: &RawValue) -> String {
    let Some(text) = string(value) else { return kind(value).to_owned() };
    let mut parts = vec![match text.chars().count() {
        0 => return "empty text".to_owned(),
        1 => "text, 1 character".to_owned(),
        count => format!("text, {count} characters"),
    }];

    let lines = text.lines().count();
    parts.extend((lines > 1).then(|| format!("{lines} lines")));
    parts.extend(is_crlf(&text).then(|| "CRLF".to_owned()));
    parts.extend(text.starts_with('\u{feff}').then(|| "begins with a byte order mark".to_owned()));
    parts.extend(text.starts_with(char::is_whitespace).then(|| "begins with white space".to_owned()));
    parts.extend(text.ends_with('\n').then(|| "ends with a line break".to_owned()));
    parts.extend(text.ends_with([' ', '\t']).then(|| "ends with a space".to_owned()));
    parts.join(", ")
}

enum Edit {
    Set(String, Format),
    /// The exact text of a variable. It keeps an old type if it fits that.
    Import(String),
    Remove,
    Generate,
    Undo,
    /// The value of another variable, which is named as the server expects it.
    Copy(VariableSource),
    /// The same, and that variable is removed.
    Move(VariableSource),
}

impl Edit {
    /// Describes a value that only the server knows.
    const fn origin(&self) -> Option<&'static str> {
        match self {
            Self::Set(..) | Self::Import(_) | Self::Remove => None,
            Self::Generate => Some("a generated value"),
            Self::Undo => Some("its previous value"),
            Self::Copy(_) => Some("a copy of a saved value"),
            Self::Move(_) => Some("the value of its former name"),
        }
    }

    fn value(&self, name: &str, old: Option<&RawValue>) -> Result<Option<Box<RawValue>>, String> {
        match self {
            Self::Set(typed, format) => encode(name, typed, *format, old).map(Some),
            // Text goes by way of JSON, because `encode` would change its line ends.
            Self::Import(text) => match encode(name, text, Format::Same, old) {
                Ok(value) if kind(&value) != "text" => Ok(Some(value)),
                _ => encode(name, &Value::from(text.as_str()).to_string(), Format::Json, None).map(Some),
            },
            Self::Remove => Ok(None),
            Self::Generate | Self::Undo | Self::Copy(_) | Self::Move(_) => {
                Err(format!("This change writes the whole secret, so enter the value of “{name}” yourself."))
            }
        }
    }
}

/// The fields to set and to remove. All others stay.
pub(super) struct Draft {
    edits: BTreeMap<String, Edit>,
    /// Whether the other fields are removed instead.
    is_whole: bool,
    /// The fields whose names were typed or imported, and which must not replace one that exists.
    added: BTreeSet<String>,
}

/// The effect of a draft on one field.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Effect {
    Added,
    Changed,
    Removed,
    /// Set without knowledge of the old value.
    Set,
    Unchanged,
}

impl Effect {
    pub(super) const fn tone(self) -> &'static str {
        match self {
            Self::Added => "ok",
            Self::Removed => "bad",
            Self::Changed | Self::Set => "warn",
            Self::Unchanged => "",
        }
    }

    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::Added => "added",
            Self::Changed => "changed",
            Self::Removed => "removed",
            Self::Set => "set",
            Self::Unchanged => "unchanged",
        }
    }
}

/// One line of the difference. It holds no value.
pub(super) struct Change {
    pub(super) name: String,
    pub(super) effect: Effect,
    /// The old type; empty if there is none.
    pub(super) before: &'static str,
    /// A description of a new value; empty if there is none.
    pub(super) after: String,
}

impl Draft {
    /// Reads the rows of the form. The inputs of row `N` are `name.N` or `field.N`, `action.N`, `format.N` and
    /// `value.N`. `field` is the name of an existing field as a JSON string, which survives HTML unchanged.
    /// The actions `copy` and `move` have a `source.N`.
    ///
    /// # Errors
    /// A sentence that names the row at fault.
    pub(super) fn parse<'a>(inputs: impl Iterator<Item = (&'a str, &'a str)>) -> Result<Self, String> {
        let mut rows: BTreeMap<&str, BTreeMap<&str, &str>> = BTreeMap::new();
        for (input, value) in inputs {
            if let Some((input, row)) = input.split_once('.') {
                rows.entry(row).or_default().insert(input, value);
            }
        }

        let mut edits = BTreeMap::new();
        let mut added = BTreeSet::new();
        for row in rows.values() {
            let input = |name: &str| row.get(name).copied().unwrap_or_default();
            let name = match row.get("field") {
                Some(field) => serde_json::from_str(field).map_err(|_| "A variable of the form has no valid name.")?,
                // Names are shown unmasked, so a pasted assignment would expose its value.
                None if input("name").contains('=') => {
                    return Err("A variable's name has “=”. Use “Import a .env file”, or edit as JSON.".to_owned());
                }
                None if !input("name").trim().is_empty() => input("name").trim().to_owned(),
                None if input("value").is_empty() => continue,
                None => return Err("A value has no name. Name its variable, or clear it.".to_owned()),
            };

            let is_blank = row.contains_key("field") && input("value").is_empty();
            let source =
                || serde_json::from_str::<VariableSource>(input("source")).map_err(|_| "A copy has no valid source.");
            let edit = match (input("action"), Format::parse(input("format"))) {
                ("remove", _) => Edit::Remove,
                ("undo", _) => Edit::Undo,
                ("copy", _) => Edit::Copy(source()?),
                ("move", _) => Edit::Move(source()?),
                ("set", None) if input("format") == "generate" && input("value").is_empty() => Edit::Generate,
                ("set", None) if matches!(input("format"), "empty" | "generate") => {
                    Edit::Set(input("value").to_owned(), Format::Text)
                }
                // A row opens without its value, so a blank one was left alone.
                ("set", Some(Format::Same)) if is_blank => continue,
                ("set", _) if is_blank => {
                    return Err(format!("“{name}” has no value. Enter one, or choose the type Empty."));
                }
                ("set", Some(format)) => Edit::Set(input("value").to_owned(), format),
                _ => return Err(format!("The form has no valid action or type for “{name}”.")),
            };

            if edits.contains_key(&name) {
                return Err(format!("The variable “{name}” is in the form twice."));
            }
            if edits.len() == FIELDS_MAX {
                return Err(format!("One form changes at most {FIELDS_MAX} variables."));
            }

            if !row.contains_key("field") {
                added.insert(name.clone());
            }
            edits.insert(name, edit);
        }

        Ok(Self { edits, is_whole: false, added })
    }

    /// Reads a whole value.
    ///
    /// # Errors
    /// A sentence with the position of the fault.
    pub(super) fn from_json(text: &str) -> Result<Self, String> {
        let fields: Fields = serde_json::from_str(without_mark(text)).map_err(|error| {
            format!("The value is not a valid JSON object: see line {}, column {}.", error.line(), error.column())
        })?;
        let edits = fields.into_iter().map(|(name, value)| (name, Edit::Set(value.get().to_owned(), Format::Json)));
        Ok(Self { edits: edits.collect(), is_whole: true, added: BTreeSet::new() })
    }

    /// Lets the fields that were added so far replace those that exist.
    pub(super) fn allow_replacing(&mut self) {
        self.added.clear();
    }

    /// Whether the draft renames the variable, so that its name is free for a new one.
    fn frees(&self, name: &str) -> bool {
        self.edits.values().any(|edit| matches!(edit, Edit::Move(source) if source.key.as_deref() == Some(name)))
    }

    fn is_addition(&self, name: &str) -> bool {
        self.added.contains(name) || self.frees(name)
    }

    /// Drops the additions whose names exist, and returns a warning if there were any.
    pub(super) fn keep_existing<'a>(&mut self, existing: impl Iterator<Item = &'a String>) -> Option<String> {
        let kept: Vec<_> = existing.map(String::as_str).filter(|name| self.added.contains(*name)).collect();
        if kept.is_empty() {
            return None;
        }

        self.edits.retain(|name, _| !kept.contains(&name.as_str()));
        Some(format!(
            "These variables exist already, and keep their values: {}. To change them, tick “Replace variables that \
             exist”.",
            kept.join(", ")
        ))
    }

    /// Reduces a whole value to its differences from `base`, so that later changes of other fields stay.
    pub(super) fn rebase(&mut self, base: Fields) -> Result<(), String> {
        for change in self.apply(base)?.1 {
            match change.effect {
                Effect::Unchanged => self.edits.remove(&change.name),
                Effect::Removed => self.edits.insert(change.name, Edit::Remove),
                _ => None,
            };
        }
        self.is_whole = false;
        Ok(())
    }

    /// Adds the variables of a `.env` file that the form does not set itself, and returns notes on how they were read.
    ///
    /// # Errors
    /// A sentence that names a bad line by its number, or the limit of fields.
    pub(super) fn import(&mut self, text: &str) -> Result<Vec<String>, String> {
        let document = keyward_dotenv::parse(text).map_err(|error| format!("In the .env file, {error}."))?;
        let mut notes: Vec<_> = document.notes.iter().map(|note| format!("In the .env file, {note}.")).collect();
        for variable in &document.variables {
            if variable.is_base64_end() {
                notes.push(format!(
                    "In the .env file, line {} looks like the end of a Base64 value, but is read as a name. Put a \
                     value of several lines in quotes.",
                    variable.line
                ));
            }

            if self.edits.contains_key(&variable.name) {
                notes.push(format!("“{}” is taken from its row, and not from the .env file.", variable.name));
                continue;
            }

            self.added.insert(variable.name.clone());
            self.edits.insert(variable.name.clone(), Edit::Import(variable.value.as_str().to_owned()));
        }

        if self.edits.len() > FIELDS_MAX {
            return Err(format!("One form changes at most {FIELDS_MAX} variables."));
        }
        Ok(notes)
    }

    /// For a write that cannot see the old types: returns a warning if fields without a chosen type become text.
    ///
    /// # Errors
    /// A sentence that names a field whose text could also be a value of another type.
    pub(super) fn check_types(&self) -> Result<Option<String>, String> {
        let mut names = Vec::new();
        for (name, edit) in self.edits.iter().filter(|(name, _)| !self.is_addition(name)) {
            let (Edit::Set(typed, Format::Same) | Edit::Import(typed)) = edit else { continue };
            let typed = typed.trim().to_lowercase();
            if typed.starts_with(['[', '{'])
                || serde_json::from_str::<Value>(&typed).is_ok_and(|value| !value.is_string())
            {
                return Err(format!(
                    "The old type of “{name}” is unknown, because the secret is not read. Choose the type Text or JSON for that variable."
                ));
            }
            names.push(name.as_str());
        }

        Ok((!names.is_empty())
            .then(|| format!("The old types are unknown, so these become text: {}.", names.join(", "))))
    }

    /// Whether the draft replaces the whole value.
    pub(super) const fn is_whole(&self) -> bool {
        self.is_whole
    }

    /// Whether the server must supply a value.
    pub(super) fn needs_server(&self) -> bool {
        self.edits.values().any(|edit| edit.origin().is_some())
    }

    /// Whether it takes a saved value, which only the server's `edit` can do.
    pub(super) fn takes_saved_value(&self) -> bool {
        self.edits.values().any(|edit| matches!(edit, Edit::Undo | Edit::Copy(_) | Edit::Move(_)))
    }

    /// Makes the generated values here, for a write of the whole value.
    pub(super) fn generate(&mut self, random_text: impl Fn() -> String) {
        for edit in self.edits.values_mut().filter(|edit| matches!(edit, Edit::Generate)) {
            *edit = Edit::Set(random_text(), Format::Text);
        }
    }

    /// The fields whose typed text may replace a value, which then gives the text its type and line ends.
    pub(super) fn replaced_names(&self) -> Vec<&str> {
        let typed = self.edits.iter().filter(|(_, edit)| matches!(edit, Edit::Set(..) | Edit::Import(_)));
        typed.map(|(name, _)| name.as_str()).filter(|name| !self.is_addition(name)).collect()
    }

    /// The new value, and how it differs from `old`.
    ///
    /// # Errors
    /// A sentence that names a field whose text does not fit its type.
    pub(super) fn apply(&self, mut fields: Fields) -> Result<(Fields, Vec<Change>), String> {
        let untouched = fields.iter().filter(|(name, _)| !self.edits.contains_key(*name));
        let untouched: Vec<_> = untouched
            .map(|(name, old)| Change {
                name: name.clone(),
                effect: if self.is_whole { Effect::Removed } else { Effect::Unchanged },
                before: kind(old),
                after: String::new(),
            })
            .collect();
        fields.retain(|name, _| !self.is_whole || self.edits.contains_key(name));

        let mut changes = Vec::new();
        for (name, edit) in &self.edits {
            let old = fields.remove(name);
            let new = edit.value(name, old.as_deref())?;
            let effect = match (&old, &new) {
                (None, None) => continue,
                (None, Some(_)) => Effect::Added,
                (Some(_), None) => Effect::Removed,
                (Some(old), Some(new)) if is_same(old, new) => Effect::Unchanged,
                (Some(_), Some(_)) => Effect::Changed,
            };
            let after = match new.as_deref() {
                Some(new) if effect != Effect::Unchanged => describe(new),
                _ => String::new(),
            };
            changes.push(Change { name: name.clone(), effect, before: old.as_deref().map_or("", kind), after });
            fields.extend(new.map(|new| (name.clone(), new)));
        }

        changes.extend(untouched);
        Ok((fields, changes))
    }

    /// The draft as the server's verbs, without the values that `old` has already.
    ///
    /// # Errors
    /// A sentence that names a field whose text does not fit its type.
    pub(super) fn verbs(&self, old: &Fields) -> Result<BTreeMap<String, VariableEdit>, String> {
        let mut verbs = BTreeMap::new();
        for (name, edit) in &self.edits {
            // An addition leaves it out, so that the server keeps a present value.
            let overwrite = (!self.is_addition(name) || self.frees(name)).then_some(true);
            let old = old.get(name).map(Box::as_ref);
            let verb = match edit {
                Edit::Generate => VariableEdit { overwrite, ..VariableEdit::generate(Generator::default()) },
                Edit::Undo => VariableEdit::undo(),
                Edit::Copy(source) => VariableEdit { overwrite: Some(true), ..VariableEdit::copy(source.clone()) },
                Edit::Move(source) => VariableEdit::move_from(source.clone()),
                Edit::Set(..) | Edit::Import(_) | Edit::Remove => match edit.value(name, old)? {
                    Some(value) if old.is_some_and(|old| is_same(old, &value)) => continue,
                    Some(value) => VariableEdit { overwrite, ..VariableEdit::set(value.into()) },
                    None => VariableEdit::remove(),
                },
            };
            verbs.insert(name.clone(), verb);
        }

        Ok(verbs)
    }

    /// The difference that the server has reported for [`Self::verbs`].
    pub(super) fn changes(&self, keys: Outcome, verbs: &BTreeMap<String, VariableEdit>, old: &Fields) -> Vec<Change> {
        let lists = [
            (keys.added, Effect::Added),
            (keys.changed, Effect::Changed),
            (keys.set, Effect::Set),
            (keys.removed, Effect::Removed),
        ];

        let mut changes = Vec::new();
        for (names, effect) in lists {
            for name in names {
                let after = match verbs.get(&name).and_then(|verb| verb.value.as_ref()) {
                    Some(value) => describe(value.expose()),
                    None => self.edits.get(&name).and_then(Edit::origin).unwrap_or_default().to_owned(),
                };
                let before = old.get(&name).map_or("", |old| kind(old));
                changes.push(Change { name, effect, before, after });
            }
        }

        changes
    }
}

/// Replaces the effects of `changes`, which are those of a whole value, with the ones that the server has reported.
pub(super) fn follow_outcome(changes: &mut Vec<Change>, outcome: &Outcome) {
    let lists = [
        (&outcome.added, Effect::Added),
        (&outcome.changed, Effect::Changed),
        (&outcome.set, Effect::Set),
        (&outcome.removed, Effect::Removed),
        (&outcome.unchanged, Effect::Unchanged),
    ];
    let mut effects: BTreeMap<_, _> =
        lists.into_iter().flat_map(|(names, effect)| names.iter().map(move |name| (name.as_str(), effect))).collect();

    for change in &mut *changes {
        change.effect = effects.remove(change.name.as_str()).unwrap_or(change.effect);
    }
    // The form does not know the variables of a value that it has not read.
    let others = effects.into_iter();
    changes.extend(others.map(|(name, effect)| Change {
        name: name.to_owned(),
        effect,
        before: "",
        after: String::new(),
    }));
}

fn encode(name: &str, typed: &str, format: Format, old: Option<&RawValue>) -> Result<Box<RawValue>, String> {
    let json = || serde_json::from_str::<Box<RawValue>>(without_mark(typed));
    let old_text = old.and_then(string);
    let text = match (format, old) {
        (Format::Json, _) => {
            return json().map_err(|error| {
                let line = error.line();
                let column = error.column();
                format!("The value of “{name}” is not valid JSON: see line {line}, column {column}.")
            });
        }
        (Format::Same, Some(old)) if old_text.is_none() => {
            return json().ok().filter(|new| kind(new) == kind(old)).ok_or_else(|| {
                format!(
                    "“{name}” has the type {}, and the new value does not. Correct it, or choose a type.",
                    kind(old)
                )
            });
        }
        (Format::Same, _) if old_text.as_deref().is_some_and(is_crlf) => with_crlf(typed),
        (Format::Crlf, _) => with_crlf(typed),
        (Format::Same | Format::Text, _) => with_lf(typed),
    };
    match old {
        // The old spelling stays, so that other escapes do not count as a change.
        Some(old) if old_text.as_ref() == Some(&text) => Ok(old.to_owned()),
        _ => to_raw_value(&text).map_err(|_| format!("The value of “{name}” cannot be written as JSON.")),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    const OLD: &str =
        r#"{"big":123456789012345678901234567890,"f":1.10E5,"o":{"z":null,"a":1},"pem":"a\r\nb\r\n","port":5432}"#;

    fn set(name: &str, format: &str, value: &str) -> Draft {
        let inputs = [("name.0", name), ("action.0", "set"), ("format.0", format), ("value.0", value)];
        let mut draft = Draft::parse(inputs.into_iter()).unwrap();
        draft.allow_replacing();
        draft
    }

    fn applied(draft: &Draft) -> Result<String, String> {
        draft.apply(serde_json::from_str(OLD).unwrap()).map(|(fields, _)| serde_json::to_string(&fields).unwrap())
    }

    #[test]
    fn untouched_fields_keep_their_text() {
        assert_eq!(applied(&set("port", "same", "5433")).unwrap(), OLD.replace("5432", "5433"));
    }

    #[test]
    fn a_new_value_keeps_the_type_and_line_ends_unless_told_otherwise() {
        assert!(applied(&set("pem", "same", "c\nd")).unwrap().contains(r#""pem":"c\r\nd""#));
        assert!(applied(&set("pem", "text", "c\r\nd")).unwrap().contains(r#""pem":"c\nd""#));
        assert!(applied(&set("port", "text", "1")).unwrap().contains(r#""port":"1""#));
        let refusal = applied(&set("port", "same", "hunter2")).unwrap_err();
        assert!(refusal.contains("number") && !refusal.contains("hunter2"), "{refusal}");
    }

    #[test]
    fn a_loaded_value_is_saved_unchanged() {
        for json in [r#""a\nb""#, r#""a\r\nb""#, r#""a\r\nb\nc\r""#, r#""\u0000""#, r#""\u00e9 ""#, "1.10", "null"] {
            let old = RawValue::from_string(json.to_owned()).unwrap();
            let (typed, format) = editable(&old);
            assert_eq!(encode("k", &with_lf(&typed), format, Some(&old)).unwrap().get(), json);
        }
    }

    #[test]
    fn the_difference_names_each_field_once() {
        let inputs = [
            ("field.0", "\"f\""),
            ("action.0", "remove"),
            ("name.2", " new "),
            ("action.2", "set"),
            ("format.2", "text"),
            ("value.2", "x \n"),
            ("name.3", ""),
        ];
        let (_, changes) = Draft::parse(inputs.into_iter()).unwrap().apply(serde_json::from_str(OLD).unwrap()).unwrap();
        let changed: Vec<_> = changes.iter().filter(|change| change.effect != Effect::Unchanged).collect();
        let changed: Vec<_> = changed.iter().map(|change| (&*change.name, change.effect, &*change.after)).collect();
        assert_eq!(
            changed,
            [("f", Effect::Removed, ""), ("new", Effect::Added, "text, 3 characters, ends with a line break")]
        );
        assert_eq!(changes.len(), 6);
    }

    #[test]
    fn a_ticked_removal_overrides_the_value_of_its_row() {
        let inputs = [("field.0", "\"port\""), ("action.0", "set"), ("format.0", "same"), ("action.0", "remove")];
        assert!(!applied(&Draft::parse(inputs.into_iter()).unwrap()).unwrap().contains("port"));
    }

    #[test]
    fn an_unknown_type_is_not_guessed() {
        for typed in ["false", "True", "5432", "[1", "null"] {
            assert!(set("a", "same", typed).check_types().is_err(), "{typed}");
            assert_eq!(set("a", "text", typed).check_types(), Ok(None));
        }
        assert!(set("a", "same", "hunter2").check_types().unwrap().is_some());
    }

    #[test]
    fn variables_are_merged_and_json_replaces() {
        let mut draft = set("a", "text", "1");
        draft.import("export port=5433\r\nz=true\r\n").unwrap();
        assert!(applied(&draft).unwrap().ends_with(r#""port":5433,"z":"true"}"#));
        assert_eq!(applied(&Draft::from_json(r#"{"f": 1.10E5}"#).unwrap()).unwrap(), r#"{"f":1.10E5}"#);
        let pasted = Draft::parse([("name.0", "KEY=hunter2")].into_iter()).err();
        for refusal in [pasted, draft.import("KEY='hunter2").err(), Draft::from_json("\"hunter2\"").err()] {
            assert!(!refusal.unwrap().contains("hunter2"));
        }
    }

    #[test]
    fn wrapped_base64_gets_a_warning() {
        let notes = set("a", "text", "1").import("KEY=c2VjcmV0\nc2VjcmV0cw==\nEMPTY=\n").unwrap();
        assert!(matches!(&notes[..], [note] if note.contains("line 2 looks like")), "{notes:?}");
    }

    #[test]
    fn unclear_forms_are_refused() {
        let twice = [("field.0", "\"a\""), ("action.0", "remove"), ("name.1", "a"), ("action.1", "remove")];
        assert!(Draft::parse(twice.into_iter()).is_err());
        assert!(Draft::parse([("name.0", " "), ("value.0", "x")].into_iter()).is_err());
        assert!(applied(&set("a", "json", "{")).is_err());
        assert!(applied(&set("a", "generate", "")).is_err());
    }

    #[test]
    fn a_whole_value_can_have_a_generated_one() {
        let mut draft = set("port", "generate", "");
        assert!(!draft.takes_saved_value());
        draft.generate(|| "1234".to_owned());
        assert_eq!(applied(&draft).unwrap(), OLD.replace("5432", "\"1234\""));
    }

    #[test]
    fn an_addition_replaces_only_on_request() {
        let verbs = |draft: &Draft| serde_json::to_value(draft.verbs(&Fields::new()).unwrap()).unwrap();
        let mut draft = set("a", "generate", "");
        draft.import("b=\n").unwrap();
        assert_eq!(verbs(&draft)["b"], json!({ "value": "" }));

        assert!(draft.keep_existing(["b".to_owned()].iter()).is_some());
        assert_eq!(verbs(&draft), json!({ "a": { "generate": {}, "overwrite": true } }));

        draft.import("b=\n").unwrap();
        draft.allow_replacing();
        assert_eq!(verbs(&draft)["b"], json!({ "value": "", "overwrite": true }));
    }
}
