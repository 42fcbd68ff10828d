//! The schema of an operation: a union of messages, each of which gains the member `op`.

use utoipa::openapi::schema::Discriminator;
use utoipa::openapi::{ArrayBuilder, KnownFormat, ObjectBuilder, OneOfBuilder, Ref, RefOr, Schema, SchemaFormat, Type};
use utoipa::{PartialSchema, ToSchema};

use super::{BulkOperation, TAG};

/// Schemas with their names.
pub(super) type Named = Vec<(String, RefOr<Schema>)>;

/// One kind of operation.
pub(super) struct Variant {
    op: &'static str,
    name: String,
    schema: RefOr<Schema>,
}

impl Variant {
    pub(super) fn of<T: ToSchema>(op: &'static str, fields: &mut Named) -> Self {
        T::schemas(fields);
        let RefOr::T(Schema::Object(mut object)) = T::schema() else { panic!("`{op}` is no object") };
        let tag = ObjectBuilder::new().schema_type(Type::String).enum_values(Some([op]));
        object.properties.insert(TAG.to_owned(), tag.description(Some(format!("Always `{op}`."))).into());
        object.required.insert(0, TAG.to_owned());
        Self { op, name: T::name().into_owned(), schema: object.into() }
    }
}

impl PartialSchema for BulkOperation {
    fn schema() -> RefOr<Schema> {
        let variants = Self::variants(&mut Named::new());
        let mapping = variants.iter().map(|variant| (variant.op, Ref::from_schema_name(&variant.name).ref_location));
        let discriminator = Discriminator::with_mapping(TAG, mapping);
        let union = OneOfBuilder::new().description(Some("One operation.")).discriminator(Some(discriminator));
        variants.iter().fold(union, |union, variant| union.item(Ref::from_schema_name(&variant.name))).into()
    }
}

impl ToSchema for BulkOperation {
    fn schemas(schemas: &mut Named) {
        let variants = Self::variants(schemas);
        schemas.extend(variants.into_iter().map(|variant| (variant.name, variant.schema)));
    }
}

/// A list of version numbers. The derive cannot bound its items.
pub(super) fn versions() -> ArrayBuilder {
    let number = ObjectBuilder::new().schema_type(Type::Integer).minimum(Some(1)).maximum(Some(u32::MAX));
    let number = number.format(Some(SchemaFormat::KnownFormat(KnownFormat::Int64)));
    ArrayBuilder::new().items(number).min_items(Some(1)).max_items(Some(100))
}

pub(super) fn versions_or_current() -> ArrayBuilder {
    versions().description(Some("By default the current one."))
}
