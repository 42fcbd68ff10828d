//! The schema of a union of messages, each of which gains a member that names it.

use utoipa::ToSchema;
use utoipa::openapi::schema::{Discriminator, Object};
use utoipa::openapi::{ObjectBuilder, OneOfBuilder, Ref, RefOr, Schema, Type};

/// Schemas with their names.
pub(crate) type Named = Vec<(String, RefOr<Schema>)>;

/// One message of a union.
pub(crate) struct Variant {
    /// The value of the union's tag.
    word: &'static str,
    pub(crate) name: String,
    pub(crate) object: Object,
}

impl Variant {
    /// The variant `T`. `fields` gets the schemas of its fields.
    pub(crate) fn of<T: ToSchema>(word: &'static str, fields: &mut Named) -> Self {
        T::schemas(fields);
        let RefOr::T(Schema::Object(object)) = T::schema() else { panic!("`{word}` is no object") };
        Self { word, name: T::name().into_owned(), object }
    }
}

/// The union itself.
pub(crate) fn schema(tag: &str, description: &str, variants: &[Variant]) -> RefOr<Schema> {
    let mapping = variants.iter().map(|variant| (variant.word, Ref::from_schema_name(&variant.name).ref_location));
    let discriminator = Discriminator::with_mapping(tag, mapping);
    let union = OneOfBuilder::new().description(Some(description)).discriminator(Some(discriminator));
    variants.iter().fold(union, |union, variant| union.item(Ref::from_schema_name(&variant.name))).into()
}

/// The schemas of the variants, each with the tag.
pub(crate) fn tagged(tag: &str, variants: Vec<Variant>) -> Named {
    let with_tag = |Variant { word, name, mut object }| {
        let member = ObjectBuilder::new().schema_type(Type::String).enum_values(Some([word]));
        object.properties.insert(tag.to_owned(), member.description(Some(format!("Always `{word}`."))).into());
        object.required.retain(|name| name != tag);
        object.required.insert(0, tag.to_owned());
        (name, object.into())
    };
    variants.into_iter().map(with_tag).collect()
}
