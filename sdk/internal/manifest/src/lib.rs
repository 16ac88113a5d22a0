//! Reads routes and policies as people write them: fields in TOML, and host names in any script. `kengerctl apply` and the
//! dashboard's editors share it, so that a file means the same in both.

pub mod idn;

use kenger_types::Invalid;
use kenger_types::resource::{Kind, ResourceName};
use kenger_types::route::Route;
use toml::{Table, Value};

/// Converts the TOML table of a resource to the JSON of its spec.
///
/// # Errors
/// A value has no JSON form.
pub fn spec_fields(table: &Table) -> Result<serde_json::Value, Invalid> {
    table.iter().try_for_each(|(field, value)| check_value(field, value))?;
    serde_json::to_value(table).map_err(|error| Invalid(error.to_string()))
}

/// Returns the name that a route is stored under.
///
/// # Errors
/// The text is not a valid host and path.
pub fn route_name(text: &str) -> Result<ResourceName, Invalid> {
    Route::canonical_name(&idn::to_ascii(text)?.parse()?)
}

/// Converts the hosts in the fields of a route to ASCII.
///
/// # Errors
/// A host is not a valid domain name.
pub fn normalize_route(fields: &mut serde_json::Value) -> Result<(), Invalid> {
    if let Some(serde_json::Value::String(url)) = fields.get_mut("redirect") {
        *url = idn::to_ascii(url)?;
    }
    Ok(())
}

/// Rejects values that JSON lacks. `inf` would become `null` and silently unset its field.
fn check_value(path: &str, value: &Value) -> Result<(), Invalid> {
    match value {
        Value::Float(number) if !number.is_finite() => {
            Err(Invalid(format!("{path}: {value} is not a finite number")))
        }
        Value::Datetime(time) => Err(Invalid(format!("{path}: {time} is a TOML date or time; use a string"))),
        Value::Array(items) => items.iter().try_for_each(|item| check_value(path, item)),
        Value::Table(table) => {
            table.iter().try_for_each(|(field, value)| check_value(&format!("{path}.{field}"), value))
        }
        _ => Ok(()),
    }
}
