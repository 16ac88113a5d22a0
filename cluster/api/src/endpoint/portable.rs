//! Respells JSON Schemas for client generators, which understand only a part of that standard.
//!
//! `tests/openapi` runs the clients of openapi-python-client and openapi-generator.

use schemars::Schema;
use schemars::transform::{RecursiveTransform, Transform};
use serde_json::{Map, Value, json};

type Keywords = Map<String, Value>;

/// Changes a schema and its subschemas. Every value that matched it still does.
pub(super) fn respell(schema: &mut Schema) {
    let respell_one = |schema: &mut Schema| {
        let Some(keywords) = schema.as_object_mut() else { return };
        open_enum(keywords);
        plain_map(keywords);
        open_object(keywords);
        untyped_null_fields(keywords);
        standard_format(keywords);

        // Generators paste a default into their code as it is written.
        if keywords.get("default").is_some_and(Value::is_object) {
            keywords.remove("default");
        }
    };
    RecursiveTransform(respell_one).transform(schema);
}

/// Turns a choice of constants into a string. With `enum`, a client would fail at a value that a later release adds.
fn open_enum(keywords: &mut Keywords) {
    let Some(Value::Array(variants)) = keywords.get("oneOf") else { return };
    let values = variants.iter().map(|variant| variant["const"].as_str());
    let Some(values) = values.collect::<Option<Vec<_>>>() else { return };

    let mut description = keywords.get("description").and_then(Value::as_str).unwrap_or_default().to_owned();
    description.push('\n');
    for (value, variant) in values.iter().zip(variants) {
        let meaning = variant["description"].as_str().unwrap_or_default().replace('\n', " ");
        description += &format!("\n- `{value}`: {meaning}");
    }

    keywords.insert("x-extensible-enum".to_owned(), json!(values));
    keywords.insert("description".to_owned(), description.into());
    keywords.insert("type".to_owned(), "string".into());
    keywords.remove("oneOf");
}

/// Generators ignore `patternProperties`, so their clients would drop all entries of such a map.
fn plain_map(keywords: &mut Keywords) {
    // schemars writes one pattern, for the type of the keys.
    if let Some(Value::Object(patterns)) = keywords.remove("patternProperties")
        && let Some((pattern, values)) = patterns.into_iter().next()
    {
        keywords.insert("propertyNames".to_owned(), json!({"type": "string", "pattern": pattern}));
        keywords.insert("additionalProperties".to_owned(), values);
    }
}

/// Spells out the default. Otherwise a Go client rejects the fields that a later release adds.
fn open_object(keywords: &mut Keywords) {
    if keywords.contains_key("properties") {
        keywords.entry("additionalProperties").or_insert(true.into());
    }
}

/// openapi-generator has no type for a field that is always null.
fn untyped_null_fields(keywords: &mut Keywords) {
    let Some(Value::Object(fields)) = keywords.get_mut("properties") else { return };
    for field in fields.values_mut().filter(|field| field["type"] == "null") {
        *field = json!({"description": "Always null."});
    }
}

/// OpenAPI has no unsigned formats, and a Go client takes 32 bits for an unknown one, which no revision fits.
fn standard_format(keywords: &mut Keywords) {
    let format = match keywords.get("format").and_then(Value::as_str) {
        Some("uint8" | "uint16") => "int32",
        Some("uint" | "uint32" | "uint64") => "int64",
        None if keywords.get("type").is_some_and(|kind| kind == "number") => "double",
        _ => return,
    };
    keywords.insert("format".to_owned(), format.into());
}
