//! The schema of an operation: a union of messages, each of which gains the member `op`.

use utoipa::openapi::{ArrayBuilder, KnownFormat, ObjectBuilder, RefOr, Schema, SchemaFormat, Type};
use utoipa::{PartialSchema, ToSchema};

use super::{BulkOperation, TAG};
use crate::schemas::union;
pub(super) use crate::schemas::union::{Named, Variant};

impl PartialSchema for BulkOperation {
    fn schema() -> RefOr<Schema> {
        union::schema(TAG, "One operation.", &Self::variants(&mut Named::new()))
    }
}

impl ToSchema for BulkOperation {
    fn schemas(schemas: &mut Named) {
        let variants = Self::variants(schemas);
        schemas.extend(union::tagged(TAG, variants));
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
