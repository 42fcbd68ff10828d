//! The schemas of the unions in a call.

use std::borrow::Cow;

use utoipa::openapi::{Ref, RefOr, Schema};
use utoipa::{PartialSchema, ToSchema};

use super::{AwsV4, Execute, Hmac, HttpCall, LdapCall, Sign, SqlCall, SshCall, Unparsed};
use crate::schemas::union::{self, Named, Variant};

fn calls(fields: &mut Named) -> Vec<Variant> {
    vec![
        call::<HttpCall>("http", fields),
        call::<LdapCall>("ldap", fields),
        call::<SqlCall>("sql", fields),
        call::<SshCall>("ssh", fields),
    ]
}

/// A call whose `request` is a `T`.
fn call<T: ToSchema>(connector: &'static str, fields: &mut Named) -> Variant {
    fields.push((T::name().into_owned(), T::schema()));
    T::schemas(fields);

    let mut variant = Variant::of::<Unparsed>(connector, fields);
    variant.name = T::name().replace("Call", "Execution");
    variant.object.description = Some("A call with its secrets.".into());
    variant.object.properties.insert("request".into(), Ref::from_schema_name(T::name()).into());
    variant
}

impl PartialSchema for Execute {
    fn schema() -> RefOr<Schema> {
        union::schema("connector", "A call.", &calls(&mut Named::new()))
    }
}

impl ToSchema for Execute {
    fn name() -> Cow<'static, str> {
        "ExecuteRequest".into()
    }

    fn schemas(schemas: &mut Named) {
        let variants = calls(schemas);
        schemas.extend(union::tagged("connector", variants));
    }
}

fn signatures(fields: &mut Named) -> Vec<Variant> {
    vec![Variant::of::<AwsV4>("aws-v4", fields), Variant::of::<Hmac>("hmac", fields)]
}

impl PartialSchema for Sign {
    fn schema() -> RefOr<Schema> {
        union::schema("type", "The secret signs the request and is not sent.", &signatures(&mut Named::new()))
    }
}

impl ToSchema for Sign {
    fn name() -> Cow<'static, str> {
        "Signature".into()
    }

    fn schemas(schemas: &mut Named) {
        let variants = signatures(schemas);
        schemas.extend(union::tagged("type", variants));
    }
}
