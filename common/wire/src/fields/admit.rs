//! Compares the parameters of a request with those that its endpoint declares.

use super::schema::{Field, Support, Type};
use super::{FieldError, Input, Params, Source, coerce};
use crate::gotext::quote;
use crate::json::{Kind, Raw};
use crate::response::{ApiResponse, ResponseBody};

impl Params<'_> {
    /// Decides whether a handler may run with these parameters.
    ///
    /// # Errors
    /// The message for a wrong type, a refused parameter that is set, or a misspelt restriction.
    pub fn admit(&self, fields: &[Field]) -> Result<(), String> {
        if Field::are_open(fields) {
            return Ok(());
        }

        let fault = self.find_by_name(&|name, input| match Field::named(fields, name) {
            Some(field) => self
                .type_error(field)
                .map(|error| error.to_string())
                .or_else(|| self.refusal(field))
                .or_else(|| misspelt_member(field, input)),
            None => misspelling(name, input, fields).or_else(|| no_others(fields)),
        });
        let Some(fault) = fault else { return Ok(()) };

        // As in Vault, a wrong type comes before any other error.
        self.check(fields).map_err(|error| error.to_string())?;
        Err(fault)
    }

    /// Checks only the types, for parameters that did not come with a request.
    ///
    /// # Errors
    /// [`FieldError`] for the first invalid one, in the order of `fields`.
    pub fn check(&self, fields: &[Field]) -> Result<(), FieldError> {
        Field::flatten(fields).into_iter().find_map(|field| self.type_error(field)).map_or(Ok(()), Err)
    }

    /// Adds the warnings for all parameters that had no effect.
    pub fn warn(&self, fields: &[Field], response: &mut ApiResponse) {
        let is_used = |field: &&Field| !field.is_captured() && !matches!(field.support, Support::Harmless(_));
        let unused = |name: &str, input: Input<'_>| match Field::named(fields, name).filter(is_used) {
            Some(field) => ignored_member(self, field, input),
            None => Some(String::new()),
        };
        if Field::are_open(fields) || self.find_by_name(&unused).is_none() {
            return;
        }

        let mut warnings = self.warnings(fields);
        let has_envelope = matches!(&response.form, ResponseBody::Envelope(envelope) if !envelope.raw);

        // An unescaped `&` turns the end of a password into a name, and proxies may log headers.
        if !warnings.is_empty() && !has_envelope && matches!(self.source, Source::Query(_)) {
            warnings = vec!["Endpoint ignored parameters of the form or query; check names and escapes".to_owned()];
        }

        // Vault caps a lease after it has looked at the parameters, so those warnings come last.
        if let ResponseBody::Envelope(envelope) = &mut response.form
            && envelope.lease.is_some()
        {
            warnings.append(&mut envelope.warnings);
        }
        warnings.into_iter().for_each(|warning| response.warn(warning));

        // Vault lacks these warnings, so they stay out of the body.
        let of_field =
            |field: &Field| self.lack_of_effect(field).or_else(|| ignored_member(self, field, self.get(field.name)?));
        for warning in Field::flatten(fields).into_iter().filter_map(of_field) {
            response.warn_in_header(&warning);
        }
    }

    /// Returns warnings for parameters that are not in `fields`, and for those overridden by the path.
    pub fn warnings(&self, fields: &[Field]) -> Vec<String> {
        let is_unused = |name: &str| Field::named(fields, name).is_none_or(Field::is_captured);
        let unused = self.names().into_iter().filter(|name| is_unused(name));
        let (unknown, overridden): (Vec<_>, Vec<_>) = unused.partition(|name| Field::named(fields, name).is_none());
        let mut warnings = Vec::new();
        if !unknown.is_empty() {
            warnings.push(format!("Endpoint ignored these unrecognized parameters: [{}]", unknown.join(" ")));
        }

        if !overridden.is_empty() {
            warnings.push(format!(
                "Endpoint replaced the value of these parameters with the values captured from the endpoint's path: [{}]",
                overridden.join(" ")
            ));
        }

        warnings
    }

    /// Whether a parameter is given, and is not zero, false or empty.
    pub fn is_set(&self, name: &str) -> bool {
        self.get(name).is_some_and(is_set)
    }

    /// The message for a parameter that is refused and has another value than its default.
    pub fn refusal(&self, field: &Field) -> Option<String> {
        let Support::Refused(hint) = field.support else { return None };
        (field.is_checked && !self.is_default(field))
            .then(|| format!("Keyward does not support {}; {hint}", field.name))
    }

    /// The warning for a parameter that is harmless and has another value than its default.
    pub fn lack_of_effect(&self, field: &Field) -> Option<String> {
        let Support::Harmless(reason) = field.support else { return None };
        (!self.is_default(field)).then(|| format!("`{}` has no effect: {reason}", field.name))
    }

    fn is_default(&self, field: &Field) -> bool {
        let name = field.name;
        match (field.default, field.kind) {
            _ if self.get(name).is_none_or(is_blank) => true,
            // A name such as `f` or `000` is a value, although it also reads as false or zero.
            ("", Type::Text | Type::Texts | Type::Ids) => false,
            ("", _) => !self.is_set(name),
            (default, Type::Bool) => self.bool(name) == Ok(default.parse().ok()),
            (default, Type::Duration) => !self.is_set(name) || self.duration(name) == Ok(default.parse().ok()),
            (default, _) => !self.is_set(name) || self.string(name) == Ok(Some(default.into())),
        }
    }

    /// The message for the first misspelt restriction.
    pub fn first_misspelling(&self, fields: &[Field]) -> Option<String> {
        self.find_by_name(&|name, input| match Field::named(fields, name) {
            Some(_) => None,
            None => misspelling(name, input, fields),
        })
    }

    fn type_error(&self, field: &Field) -> Option<FieldError> {
        let name = field.name;
        match field.kind {
            _ if !field.is_checked => None,
            Type::Captured | Type::Any | Type::NoOthers | Type::Objects | Type::Group(_) => None,
            Type::Text => self.string(name).err(),
            Type::Limit if matches!(self.string(name), Ok(Some(text)) if text == "max") => None,
            Type::Int | Type::Limit => self.int(name).err(),
            Type::Int64 => self.int64(name).err(),
            Type::Bool => self.bool(name).err(),
            Type::Duration => self.duration(name).err(),
            Type::SignedDuration => self.signed_duration(name).err(),
            Type::Ints => self.ints(name).err(),
            Type::Texts => self.strings(name).err(),
            Type::Ids => self.ids(name).err(),
            Type::Map => self.map(name).err(),
            Type::Pairs => self.pairs(name).err(),
            Type::Time => self.time(name).err(),
        }
    }

    /// Unlike [`Params::names`], this does not allocate. It passes each value too, since a lookup by name reads all
    /// names again.
    fn find_by_name(&self, find: &dyn Fn(&str, Input<'_>) -> Option<String>) -> Option<String> {
        match &self.source {
            Source::Nothing => None,
            Source::Body(object) => object.members().find_map(|(name, value)| find(&name, Input::Json(value))),
            Source::Query(pairs) => pairs.iter().find_map(|(name, values)| find(name, Input::Query(values))),
        }
    }
}

fn is_blank(input: Input<'_>) -> bool {
    match input {
        Input::Query(values) => values.iter().all(String::is_empty),
        Input::Json(raw) => match raw.kind() {
            Kind::Array => raw.elements().all(|item| item.text() == "\"\""),
            Kind::Object => raw.members().next().is_none(),
            _ => matches!(raw.text(), "null" | "\"\""),
        },
    }
}

fn is_set(input: Input<'_>) -> bool {
    let is_zero = coerce::duration(input) == Ok(Some(0)) || matches!(input, Input::Json(raw) if raw.text() == "0.0");
    !is_blank(input) && !is_zero && coerce::bool(input) != Ok(false)
}

/// The message for a name that is close to that of a restriction. To ignore it would allow more than was intended.
fn misspelling(unknown: &str, input: Input<'_>, fields: &[Field]) -> Option<String> {
    if is_blank(input) {
        return None;
    }
    let is_meant = |field: &Field| {
        is_near(field.name, unknown)
            && field.is_restriction()
            && !matches!(field.support, Support::Harmless(_))
            && (field.restricts || is_set(input))
    };
    let meant = Field::find(fields, &is_meant)?;
    Some(format!("unknown parameter {}: did you mean \"{}\"?", quote(unknown), meant.name))
}

fn misspelt_member(field: &Field, input: Input<'_>) -> Option<String> {
    let Input::Json(raw) = input else { return None };
    let in_object = |object: Raw<'_>| {
        let mut unknown = object.members().filter(|(name, _)| Field::named(field.members, name).is_none());
        unknown.find_map(|(name, value)| misspelling(&name, Input::Json(value), field.members))
    };
    match raw.kind() {
        _ if field.members.is_empty() => None,
        Kind::Object => in_object(raw),
        Kind::Array => raw.elements().filter(|item| item.kind() == Kind::Object).find_map(in_object),
        _ => None,
    }
}

/// The warning for the first unknown member of a map, or for a restriction beside its list.
fn ignored_member(params: &Params<'_>, field: &Field, input: Input<'_>) -> Option<String> {
    let Input::Json(raw) = input else { return None };
    if raw.kind() == Kind::Array {
        let beside = field.members.iter().find(|member| params.is_set(member.name))?;
        return Some(format!("`{}` has no effect beside `{}`: give it in each item", beside.name, field.name));
    }
    if field.members.is_empty() || raw.kind() != Kind::Object {
        return None;
    }
    let (name, _) = raw.members().find(|(name, _)| Field::named(field.members, name).is_none())?;
    Some(format!("the unknown name {} in `{}` has no effect", quote(&name), field.name))
}

/// The message does not repeat the unknown name, which may be a secret in the wrong place.
fn no_others(fields: &[Field]) -> Option<String> {
    fields.last().filter(|last| matches!(last.kind, Type::NoOthers))?;
    let known: Vec<_> = Field::flatten(fields).into_iter().map(Field::name).collect();
    Some(unknown_parameter(&known))
}

/// The message for a parameter that is not among the `known` ones.
pub fn unknown_parameter(known: &[&str]) -> String {
    format!("unknown parameter: this endpoint takes [{}]", known.join(", "))
}

fn is_near(declared: &str, given: &str) -> bool {
    let letters = declared.bytes().filter(|byte| *byte != b'_');
    if letters.eq(given.bytes().map(|byte| byte.to_ascii_lowercase())) {
        return true; // camel case
    }
    // Two edits turn a short name into another word, such as `max_ttl` into `min_ttl`.
    let edits_max = if declared.len() < 8 { 1 } else { 2 };
    declared.len().abs_diff(given.len()) <= edits_max
        && strsim::osa_distance(declared, &given.to_ascii_lowercase().replace('-', "_")) <= edits_max
}
