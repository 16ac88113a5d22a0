//! JSON Schemas of validated types, whose bounds a derived schema would not have.
//!
//! A schema describes the canonical spelling. Parsers accept more, such as `"2m"` for 120 seconds. `maxLength`
//! counts characters and the limits count bytes, so a string outside ASCII can match its schema and be too long.

use schemars::{Schema, json_schema};

/// Matches a string without control characters (Unicode category Cc).
pub(crate) const PRINTABLE: &str = r"^[^\x00-\x1f\x7f-\x9f]*$";

/// Implements `JsonSchema` with a description, and either JSON keywords or a closure that takes the generator.
macro_rules! describe {
    ($name:ident, $description:expr, { $($keywords:tt)* }) => {
        $crate::schema::describe!($name, $description, |_| schemars::json_schema!({ $($keywords)* }));
    };
    ($name:ident, $description:expr, |$generator:pat_param| $schema:expr) => {
        impl schemars::JsonSchema for $name {
            fn schema_name() -> std::borrow::Cow<'static, str> {
                stringify!($name).into()
            }

            fn json_schema($generator: &mut schemars::SchemaGenerator) -> schemars::Schema {
                $crate::schema::with_description($schema, $description)
            }
        }
    };
}
pub(crate) use describe;

/// Adds a description, which may be the lines of a doc comment.
pub(crate) fn with_description(mut schema: Schema, description: &str) -> Schema {
    let lines: Vec<_> = description.lines().map(str::trim).collect();
    schema.insert("description".to_owned(), lines.join("\n").into());
    schema
}

/// Returns the schema of a string with `min` to `max` characters.
pub(crate) fn string(min: usize, max: usize, pattern: &str) -> Schema {
    json_schema!({ "type": "string", "minLength": min, "maxLength": max, "pattern": pattern })
}
