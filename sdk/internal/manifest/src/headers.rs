//! Tells the options of a route from its headers.
//!
//! In TOML, a line after `[response_headers.set]` belongs to that table, where any name is a valid header. An appended
//! `allow_from` would then restrict nothing. Header names ignore case, so a capital letter marks a header that is meant as one.

use kenger_types::Invalid;
use kenger_types::route::Route;
use serde_json::{Value, json};

const SIDES: [&str; 2] = ["request_headers", "response_headers"];
/// Names that people take for options. As a header, a password would be sent to every visitor.
const FLAGS: [&str; 4] = ["password", "password_file", "keep_proxy_header", "response_timeout"];

/// Fails if a header is spelled like an option.
pub(crate) fn check(fields: &Value) -> Result<(), Invalid> {
    for side in SIDES {
        let mut names = fields[side]["set"].as_object().into_iter().flat_map(|headers| headers.keys());
        if let Some(name) = names.find(|name| is_option(name)) {
            return Err(Invalid(format!(
                "{name} is an option of the route, but here it would be a header in {side}.set; move it above that table, or \
                 write {} if you mean the header",
                capitalized(name)
            )));
        }
    }
    Ok(())
}

/// Capitalizes the headers that are spelled like an option, so that the TOML of these fields can be read back.
pub fn distinguish_headers(mut fields: Value) -> Value {
    for side in SIDES {
        if let Some(Value::Object(headers)) = fields.pointer_mut(&format!("/{side}/set")) {
            let rename = |name: String| if is_option(&name) { capitalized(&name) } else { name };
            *headers =
                std::mem::take(headers).into_iter().map(|(name, value)| (rename(name), value)).collect();
        }
    }
    fields
}

/// Also recognizes the spelling of a flag, such as `allow-from`. Each option is optional, a switch or a table.
fn is_option(name: &str) -> bool {
    let field = name.replace('-', "_");
    let is_accepted = |value| serde_json::from_value::<Route>(json!({ &field: value })).is_ok();
    FLAGS.contains(&field.as_str()) || [Value::Null, json!(true), json!({})].into_iter().any(is_accepted)
}

fn capitalized(name: &str) -> String {
    let mut name = name.to_owned();
    if let Some(first) = name.get_mut(..1) {
        first.make_ascii_uppercase();
    }
    name
}
