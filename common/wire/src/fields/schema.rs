//! The parameters that a path declares. All are type-checked before its handler runs, including those that the method
//! does not use.

use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::{FieldError, Params};

/// A parameter that a path declares.
#[derive(Clone, Copy, Debug)]
pub struct Field {
    name: &'static str,
    kind: Kind,
}

/// The type of a field.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Kind {
    /// Captured from the path, which overrides any value in the request.
    Captured,
    Text,
    Int,
    Int64,
    /// A list limit: an integer, or `max`.
    Limit,
    Bool,
    Duration,
    SignedDuration,
    Ints,
    Texts,
    Map,
    Pairs,
    Time,
}

impl Field {
    /// A part of the path.
    pub const fn captured(name: &'static str) -> Self {
        Self { name, kind: Kind::Captured }
    }

    /// A string.
    pub const fn text(name: &'static str) -> Self {
        Self { name, kind: Kind::Text }
    }

    /// An integer.
    pub const fn int(name: &'static str) -> Self {
        Self { name, kind: Kind::Int }
    }

    /// An integer whose error messages name the type `int64`.
    pub const fn int64(name: &'static str) -> Self {
        Self { name, kind: Kind::Int64 }
    }

    /// An integer, or `max`.
    pub const fn limit(name: &'static str) -> Self {
        Self { name, kind: Kind::Limit }
    }

    /// A boolean.
    pub const fn bool(name: &'static str) -> Self {
        Self { name, kind: Kind::Bool }
    }

    /// A duration that is not negative.
    pub const fn duration(name: &'static str) -> Self {
        Self { name, kind: Kind::Duration }
    }

    /// A duration.
    pub const fn signed_duration(name: &'static str) -> Self {
        Self { name, kind: Kind::SignedDuration }
    }

    /// A list of integers.
    pub const fn ints(name: &'static str) -> Self {
        Self { name, kind: Kind::Ints }
    }

    /// A list of strings.
    pub const fn texts(name: &'static str) -> Self {
        Self { name, kind: Kind::Texts }
    }

    /// An object.
    pub const fn map(name: &'static str) -> Self {
        Self { name, kind: Kind::Map }
    }

    /// Key-value pairs.
    pub const fn pairs(name: &'static str) -> Self {
        Self { name, kind: Kind::Pairs }
    }

    /// A timestamp.
    pub const fn time(name: &'static str) -> Self {
        Self { name, kind: Kind::Time }
    }

    /// The parameter's name.
    pub const fn name(&self) -> &'static str {
        self.name
    }

    fn check(self, params: &Params<'_>) -> Result<(), FieldError> {
        let name = self.name;
        match self.kind {
            Kind::Captured => Ok(()),
            Kind::Text => params.string(name).map(drop),
            Kind::Int => params.int(name).map(drop),
            Kind::Int64 => params.int64(name).map(drop),
            Kind::Limit if matches!(params.string(name), Ok(Some(text)) if text == "max") => Ok(()),
            Kind::Limit => params.int(name).map(drop),
            Kind::Bool => params.bool(name).map(drop),
            Kind::Duration => params.duration(name).map(drop),
            Kind::SignedDuration => params.signed_duration(name).map(drop),
            Kind::Ints => params.ints(name).map(drop),
            Kind::Texts => params.strings(name).map(drop),
            Kind::Map => params.map(name).map(drop),
            Kind::Pairs => params.pairs(name).map(drop),
            Kind::Time => params.time(name).map(drop),
        }
    }
}

impl Params<'_> {
    /// Type-checks every declared field that is present.
    ///
    /// # Errors
    /// [`FieldError`] for the first invalid one, in the order of `fields`.
    pub fn check(&self, fields: &[Field]) -> Result<(), FieldError> {
        if self.is_empty() { Ok(()) } else { fields.iter().try_for_each(|field| field.check(self)) }
    }

    /// Replaces each member of `settings` that is named after a given parameter among `fields`. Not for secrets, since
    /// the copies are not wiped, nor for maps and times.
    ///
    /// # Errors
    /// [`FieldError`] for the first parameter that its member cannot hold.
    pub fn update<T: Serialize + DeserializeOwned>(
        &self,
        fields: &[Field],
        settings: &mut T,
    ) -> Result<(), FieldError> {
        let mut members = json!(settings);
        for field in fields {
            if let Some(member) = members.get_mut(field.name)
                && let Some(value) = self.value(*field)?
            {
                *member = value;
                *settings = serde_json::from_value(members.clone()).map_err(|error| FieldError {
                    check: self.check.get(),
                    field: field.name.to_owned(),
                    why: error.to_string().into(),
                })?;
            }
        }
        Ok(())
    }

    /// Returns the first of `fields` that is given, and is not zero, false or empty.
    pub fn first_set(&self, fields: &[Field]) -> Option<&'static str> {
        let unset = [json!(""), json!(0), json!(false), json!([]), json!([""]), json!({})];
        let is_set = |field: &&Field| {
            self.value(**field).map_or(true, |value| value.is_some_and(|value| !unset.contains(&value)))
        };
        fields.iter().find(is_set).map(Field::name)
    }

    fn value(&self, Field { name, kind }: Field) -> Result<Option<Value>, FieldError> {
        Ok(match kind {
            Kind::Text => self.string(name)?.map(Value::from),
            Kind::Int | Kind::Int64 | Kind::Limit => self.int(name)?.map(Value::from),
            Kind::Bool => self.bool(name)?.map(Value::from),
            Kind::Duration => self.duration(name)?.map(Value::from),
            Kind::SignedDuration => self.signed_duration(name)?.map(Value::from),
            Kind::Ints => self.ints(name)?.map(Value::from),
            Kind::Texts => self.strings(name)?.map(Value::from),
            Kind::Pairs => self.pairs(name)?.map(|pairs| json!(pairs)),
            Kind::Captured | Kind::Map | Kind::Time => None,
        })
    }

    /// Returns warnings for parameters that are not in `fields`, and for those overridden by the path.
    pub fn warnings(&self, fields: &[Field]) -> Vec<String> {
        let mut warnings = Vec::new();
        let declared = |name: &str| fields.iter().find(|field| field.name == name);
        let is_used = |name: &str| declared(name).is_some_and(|field| field.kind != Kind::Captured);
        if self.is_empty() || self.body().is_some_and(|body| body.members().all(|(name, _)| is_used(&name))) {
            return warnings;
        }
        let names = self.names();
        let chosen = |wanted: fn(Option<&Field>) -> bool| {
            let chosen: Vec<_> = names.iter().map(AsRef::as_ref).filter(|name| wanted(declared(name))).collect();
            (!chosen.is_empty()).then(|| chosen.join(" "))
        };
        if let Some(unknown) = chosen(|field| field.is_none()) {
            warnings.push(format!("Endpoint ignored these unrecognized parameters: [{unknown}]"));
        }
        if let Some(overridden) = chosen(|field| field.is_some_and(|field| field.kind == Kind::Captured)) {
            warnings.push(format!(
                "Endpoint replaced the value of these parameters with the values captured from the endpoint's path: [{overridden}]"
            ));
        }
        warnings
    }
}
