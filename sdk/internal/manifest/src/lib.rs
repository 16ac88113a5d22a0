//! Reads routes and policies as people write them: fields in TOML, and host names in any script. `kengerctl apply` and the
//! dashboard's editors share it, so that a file means the same in both.

mod headers;
pub mod idn;

use kenger_types::Invalid;
use kenger_types::resource::{Kind, ResourceName};
use kenger_types::route::Route;
use toml::{Table, Value};

pub use headers::distinguish_headers;

/// Converts the TOML table of a resource to the JSON of its spec.
///
/// # Errors
/// A value has no JSON form, or an option of a route stands among its headers.
pub fn spec_fields(table: &Table) -> Result<serde_json::Value, Invalid> {
    table.iter().try_for_each(|(field, value)| check_value(field, value))?;
    let fields = serde_json::to_value(table).map_err(|error| Invalid(error.to_string()))?;
    headers::check(&fields)?;
    Ok(fields)
}

/// Writes a spec with dotted keys and no table header, so that an appended line belongs to no subtable.
pub fn spec_lines(fields: &serde_json::Value) -> String {
    // Only `null` has no TOML form, and stored specs omit unset fields.
    let table = Table::try_from(distinguish_headers(fields.clone())).unwrap_or_default();
    table.iter().map(|(key, value)| lines(&toml_key(key), value)).collect()
}

fn lines(path: &str, value: &Value) -> String {
    match value.as_table().filter(|table| !table.is_empty()) {
        Some(table) => {
            table.iter().map(|(key, value)| lines(&format!("{path}.{}", toml_key(key)), value)).collect()
        }
        None => format!("{path} = {value}\n"),
    }
}

/// Quotes a key unless TOML allows it bare.
pub fn toml_key(key: &str) -> String {
    let is_bare =
        !key.is_empty() && key.chars().all(|char| char.is_ascii_alphanumeric() || "-_".contains(char));
    if is_bare { key.to_owned() } else { serde_json::Value::from(key).to_string() }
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

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn read(text: &str) -> Result<serde_json::Value, Invalid> {
        spec_fields(&toml::from_str(text).unwrap())
    }

    #[test]
    fn the_lines_of_a_spec_are_read_back_and_can_be_appended_to() {
        let mut spec = json!({
            "error_page": "<p>\n[a]\n\"\"\"",
            "passwords": {"ann.o'neil \"名\"": "x"},
            "request_headers": {"remove": ["a"], "set": {}},
            "response_headers": {"set": {"x.y": "1"}},
        });
        let text = spec_lines(&spec) + "rate = '1/m'";
        spec["rate"] = "1/m".into();
        assert_eq!(read(&text), Ok(spec));
    }

    #[test]
    fn an_option_among_headers_is_an_error_and_a_header_of_that_name_is_capitalized() {
        for side in ["request", "response"] {
            for name in ["rate", "allow_from", "allow-from", "maintenance", "timeout", "passwords"] {
                let Invalid(error) = read(&format!("[{side}_headers.set]\n{name} = 'a'")).unwrap_err();
                assert!(error.contains(&format!("{name} is an option")), "{error}");
            }
        }

        let text = spec_lines(&json!({"request_headers": {"set": {"timeout": "Infinite", "x-rate": "1"}}}));
        assert_eq!(
            read(&text),
            Ok(json!({"request_headers": {"set": {"Timeout": "Infinite", "x-rate": "1"}}}))
        );
    }
}
