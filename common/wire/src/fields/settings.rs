//! Structs whose members are parameters.

use std::borrow::Cow;
use std::collections::BTreeMap;

use super::{Field, FieldError, Params, Type};

/// Declares a struct of settings, with `Default`, its parameters as `FIELDS`, and `apply`, which reads them.
///
/// ```text
/// struct Role {
///     /// The description in the OpenAPI document.
///     #[serde(default)]
///     #[param(restricts)]                 // methods of `Field`
///     renewable: bool = true,
///     ttl: i64 as duration,               // a constructor of `Field`
///     token: Settings as manual,          // neither declared nor read
/// }
/// ```
#[macro_export]
macro_rules! settings {
    (@field $name:ident, $type:ty) => {
        $crate::fields::Field::new(stringify!($name), <$type as $crate::fields::Setting>::TYPE)
    };
    (@field $name:ident, $type:ty, manual) => { $crate::fields::Field::group(&[]) };
    (@field $name:ident, $type:ty, $kind:ident) => { $crate::fields::Field::$kind(stringify!($name)) };
    (@member $place:expr, manual) => { None };
    (@member $place:expr $(, $kind:ident)?) => { Some(&mut $place) };
    (@default) => { Default::default() };
    (@default $value:expr) => { $value };
    (
        $(#[$attribute:meta])*
        $visibility:vis struct $settings:ident {$(
            $(#[doc = $doc:literal])*
            $(#[serde $serde:tt])*
            $(#[param($($method:ident $(($argument:expr))?),+)])?
            $member_visibility:vis $name:ident: $type:ty $(as $kind:ident)? $(= $default:expr)?,
        )*}
    ) => {
        $(#[$attribute])*
        $visibility struct $settings {
            $($(#[doc = $doc])* $(#[serde $serde])* $member_visibility $name: $type,)*
        }

        impl Default for $settings {
            fn default() -> Self {
                Self { $($name: $crate::settings!(@default $($default)?),)* }
            }
        }

        impl $settings {
            /// The parameters that set the members.
            $visibility const FIELDS: &'static [$crate::fields::Field] = &[$(
                $crate::settings!(@field $name, $type $(, $kind)?)
                    .help(concat!($($doc),*))$($(.$method($($argument)?))+)?,
            )*];

            /// Replaces each member whose parameter is given. Fails for a wrong type.
            #[allow(dead_code, reason = "some structs use only `apply_only`")]
            $visibility fn apply(&mut self, params: &$crate::fields::Params<'_>) -> Result<(), $crate::fields::FieldError> {
                self.apply_only(params, &|_| true)
            }

            /// Like `apply`, for the parameters whose names are `wanted`.
            $visibility fn apply_only(
                &mut self,
                params: &$crate::fields::Params<'_>,
                wanted: &dyn Fn(&str) -> bool,
            ) -> Result<(), $crate::fields::FieldError> {
                params.assign(Self::FIELDS, &mut [$($crate::settings!(@member self.$name $(, $kind)?),)*], wanted)
            }
        }
    };
}

/// The type of a member in [`settings!`].
pub trait Setting: Sized {
    /// The type of its parameter, unless the member names another.
    const TYPE: Type;
    /// Reads the parameter; `None` if it is absent.
    const READ: ReadSetting<Self>;
}

/// See [`Setting::READ`].
pub type ReadSetting<T> = fn(&Params<'_>, &Field) -> Result<Option<T>, FieldError>;

/// A [`Setting`] of any type, so that one function fills all structs.
pub trait Member {
    /// Takes the parameter's value, if it is given. Fails for a wrong type.
    fn assign(&mut self, params: &Params<'_>, field: &Field) -> Result<(), FieldError>;
}

impl Params<'_> {
    /// The body of `apply` in [`settings!`].
    #[doc(hidden)]
    pub fn assign(
        &self,
        fields: &[Field],
        members: &mut [Option<&mut dyn Member>],
        wanted: &dyn Fn(&str) -> bool,
    ) -> Result<(), FieldError> {
        for (field, member) in fields.iter().zip(members) {
            if let Some(member) = member
                && wanted(field.name)
            {
                member.assign(self, field)?;
            }
        }
        Ok(())
    }
}

impl<T: Setting> Member for T {
    fn assign(&mut self, params: &Params<'_>, field: &Field) -> Result<(), FieldError> {
        if let Some(value) = T::READ(params, field)? {
            *self = value;
        }
        Ok(())
    }
}

impl Setting for bool {
    const TYPE: Type = Type::Bool;
    const READ: ReadSetting<Self> = |params, field| params.bool(field.name);
}

impl Setting for i64 {
    const TYPE: Type = Type::Int;
    const READ: ReadSetting<Self> = |params, field| match field.kind {
        Type::Duration => params.duration(field.name),
        Type::SignedDuration => params.signed_duration(field.name),
        _ => params.int(field.name),
    };
}

impl Setting for String {
    const TYPE: Type = Type::Text;
    const READ: ReadSetting<Self> = |params, field| Ok(params.string(field.name)?.map(Cow::into_owned));
}

impl Setting for Vec<String> {
    const TYPE: Type = Type::Texts;
    const READ: ReadSetting<Self> = |params, field| params.strings(field.name);
}

impl Setting for BTreeMap<String, String> {
    const TYPE: Type = Type::Pairs;
    const READ: ReadSetting<Self> = |params, field| params.pairs(field.name);
}

impl<T: Setting> Setting for Option<T> {
    const TYPE: Type = T::TYPE;
    const READ: ReadSetting<Self> = |params, field| Ok(T::READ(params, field)?.map(Some));
}
