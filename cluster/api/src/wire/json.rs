//! JSON bodies. An error names the wrong field, or the place in the text.

use std::borrow::Cow;

use kenger_types::parse::{
    check_json_item_sizes, check_json_size, check_lossless, check_unique_keys, decode, lenient,
};
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::error::HttpError;

type PathError = serde_path_to_error::Error<serde_json::Error>;

/// The writes of a batch are the items of lists in an object.
const WRITE_DEPTH: usize = 2;

/// Parses a JSON object.
pub(crate) fn parse<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, HttpError> {
    parse_items(bytes, 0)
}

/// As [`parse`], but limits the size of each write instead of the whole. `T` must keep no write as a tree.
pub(crate) fn parse_batch<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, HttpError> {
    parse_items(bytes, WRITE_DEPTH)
}

fn parse_items<T: DeserializeOwned>(bytes: &[u8], item_depth: usize) -> Result<T, HttpError> {
    let text = object_text(bytes)?;
    check_json_item_sizes(&text, item_depth).map_err(|error| HttpError::invalid("", error))?;

    let parsed = parse_strictly(&text).or_else(|error| parse_leniently(&text, error))?;
    check_lossless(&text).map_err(|error| HttpError::invalid("", error))?;
    Ok(parsed)
}

/// As [`parse`], but saves an allocation for each key of a valid body. That compiles one more parser of `T`, which must not
/// have a field for any JSON value, or a list of objects without required fields: neither losses nor the size are checked.
pub(crate) fn parse_fast<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, HttpError> {
    serde_json::from_str(&object_text(bytes)?).or_else(|_| parse(bytes))
}

fn object_text(bytes: &[u8]) -> Result<Cow<'_, str>, HttpError> {
    let text = decode(bytes).map_err(|e| HttpError::invalid("", format!("the body is {e}")))?;
    // serde_json would accept an array with the values of the fields, too.
    match text.trim_start().as_bytes().first() {
        Some(b'{') => Ok(text),
        Some(_) => Err(HttpError::invalid("", "the body is not a JSON object")),
        None => Err(HttpError::invalid("", "the body is empty; send a JSON object")),
    }
}

fn parse_strictly<T: DeserializeOwned>(text: &str) -> Result<T, HttpError> {
    let mut json = serde_json::Deserializer::from_str(text);
    let parsed = serde_path_to_error::deserialize(&mut json).map_err(|error| explain(&error))?;
    json.end().map_err(|error| HttpError::invalid("", error))?;
    Ok(parsed)
}

/// Tries again without `null` in optional fields, and without whitespace around names.
#[cold]
fn parse_leniently<T: DeserializeOwned>(text: &str, first: HttpError) -> Result<T, HttpError> {
    let Some(mut value) = value_with_unique_keys(text) else { return Err(first) };
    if let Some(parsed) = lenient(&mut value) {
        return Ok(parsed);
    }
    serde_path_to_error::deserialize(&value).map_err(|error| explain_remaining(&error, first))
}

fn value_with_unique_keys(text: &str) -> Option<Value> {
    // A batch may be too large for one tree.
    check_json_size(text).ok()?;
    check_unique_keys(text).ok()?;
    serde_json::from_str(text).ok()
}

fn explain(error: &PathError) -> HttpError {
    let message = error.inner().to_string();
    if !error.inner().is_data() {
        return HttpError::invalid("", format!("the body is not JSON: {message}"));
    }
    HttpError::invalid(field(&error.path().to_string(), &message), message)
}

/// Explains the error that is left after the lenient corrections.
fn explain_remaining(error: &PathError, first: HttpError) -> HttpError {
    let message = error.inner().to_string();
    let field = field(&error.path().to_string(), &message);
    // The first error describes the value that was sent.
    if first.error().field.as_ref() == Some(&field) { first } else { HttpError::invalid(field, message) }
}

/// Returns the path of the wrong field. serde's path ends at the object if a field is missing, unknown or given
/// twice; its message has the name then.
pub(super) fn field(path: &str, message: &str) -> String {
    let named = ["missing field `", "unknown field `", "duplicate field `"]
        .into_iter()
        .find_map(|start| message.strip_prefix(start)?.split('`').next());
    let path = path.trim_end_matches(['.', '?']);
    match named {
        None => path.to_owned(),
        Some(name) if path.is_empty() => name.to_owned(),
        Some(name) if path == name || path.ends_with(&format!(".{name}")) => path.to_owned(),
        Some(name) => format!("{path}.{name}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use kenger_types::ErrorCode;
    use kenger_types::api::{ConfigAdd, HeartbeatBatch, NodeRegister, NodeUpdate, NodeWeight, SplitSet};
    use serde_json::json;

    fn wrong<T: DeserializeOwned>(body: impl AsRef<[u8]>) -> (String, String) {
        let Err(error) = parse::<T>(body.as_ref()) else { panic!("{:?} was accepted", body.as_ref()) };
        assert_eq!(error.code(), ErrorCode::InvalidArgument);
        let error = error.error();
        (error.field.clone().unwrap(), error.message.clone())
    }

    #[test]
    fn an_error_names_the_wrong_field() {
        for (body, field) in [
            (r#"{"ns":"a/b","host":"h","port":1}"#, "ns"),
            (r#"{"ns":"","host":"h","port":1}"#, "ns"),
            (r#"{"ns":5,"host":"h","port":1}"#, "ns"),
            (r#"{"ns":"a","host":"h h","port":1}"#, "host"),
            (r#"{"ns":"a","host":"h\u0000","port":1}"#, "host"),
            (r#"{"ns":"a","host":"h","port":0}"#, "port"),
            (r#"{"ns":"a","host":"h","port":70000}"#, "port"),
            (r#"{"ns":"a","host":"h","port":"80"}"#, "port"),
            (r#"{"ns":"a","host":"h","port":1.5}"#, "port"),
            (r#"{"ns":"a","host":"h","port":null}"#, "port"),
            (r#"{"ns":"a","host":"h","port":1,"weight":-1}"#, "weight"),
            (r#"{"ns":"a","host":"h","port":1,"weight":1e9}"#, "weight"),
            (r#"{"ns":"a","host":"h","port":1,"weight":1000000000}"#, "weight"),
            (r#"{"ns":"a","host":"h","port":1,"health_path":"status"}"#, "health_path"),
            (r#"{"ns":"a","host":"h","port":1,"metadata":[]}"#, "metadata"),
            (r#"{"ns":"a","host":"h","port":1,"metadata":{"k":5}}"#, "metadata.k"),
            (r#"{"ns":"a","host":"h","port":1,"ttl_seconds":0}"#, "ttl_seconds"),
            (r#"{"ns":"a","host":"h","port":1,"wieght":10}"#, "wieght"),
            (r#"{"ns":"a","host":"h","port":1,"port":2}"#, "port"),
            (r#"{"ns":"a","namespace":"b","host":"h","port":1}"#, "ns"),
            (r#"{"ns":"a","host":"h"}"#, "port"),
            (r#"{}"#, "ns"),
            (r#"{"ns":"a","host":"h","port":1,"wieght":null}"#, "wieght"),
            (r#"{"weight":null,"ns":"a","host":"h","port":0}"#, "port"),
            (r#"{"weight":null,"ns":"a","host":"h","port":1,"port":2}"#, "weight"),
            (r#"{"ns":" \n","host":"h","port":1}"#, "ns"),
            (r#"{"ns":"a\nb\n","host":"h","port":1}"#, "ns"),
            (r#"{"ns":"a","host":"h","port":1,"metadata":{"k":"1","k\n":"2"}}"#, "metadata"),
        ] {
            let (named, message) = wrong::<NodeRegister>(body);
            assert_eq!(named, field, "{body}: {message}");
            assert!(message.starts_with(field), "{body}: {message}");
        }
        assert_eq!(wrong::<NodeWeight>(r#"{"ns":"a","host":"h","port":1}"#).0, "weight");
        let (field, _) =
            wrong::<HeartbeatBatch>(r#"{"nodes":[{"ns":"a","host":"h","port":1},{"ns":"a","host":"h"}]}"#);
        assert_eq!(field, "nodes[1].port");
    }

    #[test]
    fn an_error_names_the_place_of_invalid_json() {
        for (body, says) in [
            (&b""[..], "empty"),
            (b"  \n", "empty"),
            (b"[]", "not a JSON object"),
            (b"null", "not a JSON object"),
            (b"\"x\"", "not a JSON object"),
            (br#"["a","h",1]"#, "not a JSON object"),
            (b"ns=a&host=h", "not a JSON object"),
            (br#"{"ns":"a","#, "line 1 column"),
            (b"{\n\"ns\": a}", "line 2 column"),
            (br#"{"ns":"a","host":"h","port":1}{}"#, "trailing characters"),
            (br#"{"ns":"a","host":"h","port":1,}"#, "not JSON"),
            (b"{\"ns\":\"a\x01\"}", "not JSON"),
            (b"{\"ns\":\"\xff\"}", "not UTF-8 from byte 7"),
        ] {
            let (_, message) = wrong::<NodeRegister>(body);
            assert!(message.contains(says), "{:?}: {message}", String::from_utf8_lossy(body));
        }
    }

    fn read<T: DeserializeOwned>(body: &Value) -> T {
        parse(body.to_string().as_bytes()).unwrap_or_else(|error| panic!("{body}: {error}"))
    }

    #[test]
    fn whitespace_around_a_name_is_ignored_but_text_keeps_it() {
        let padded = json!({"ns": "a\n", "host": " h\r\n", "port": 1, "zone": "\u{feff}z", "health_path": "/up ",
            "metadata": {"version": "v2\n"}, "weight": null});
        let plain = json!({"ns": "a", "host": "h", "port": 1, "zone": "z", "health_path": "/up", "metadata": {"version": "v2"}});
        assert_eq!(read::<NodeRegister>(&padded), read(&plain));

        let nodes = vec![json!({"ns": "a\n", "host": "h", "port": 1}); 100];
        assert_eq!(read::<HeartbeatBatch>(&json!({"nodes": nodes})).nodes[99].ns.as_str(), "a");

        let split = |end: &str| {
            let shares = json!({format!("v2{end}"): 100});
            read::<SplitSet>(&json!({"ns": "a", "shares": shares, "sticky": {"cookie": format!("id{end}")}}))
        };
        assert_eq!(split("\n"), split(""));

        let value = json!({"a": null, "b": " x\n"});
        let entry: ConfigAdd = read(&json!({"key": "k\n", "value": value, "value_type": "json"}));
        assert_eq!((entry.key.as_str(), entry.value), ("k", value));
    }

    #[test]
    fn the_unused_variants_of_a_request_key_may_be_null() {
        let split = |key: Value| {
            let rules = json!([{"key": key, "value": "1", "version": "v2"}]);
            json!({"ns": "a", "shares": {"v2": 100}, "sticky": key, "rules": rules})
        };
        let written = split(json!({"header": null, "cookie": "id", "address": null}));
        assert_eq!(read::<SplitSet>(&written), read(&split(json!({"cookie": "id"}))));

        for key in [json!({"header": "x-id", "cookie": "id"}), json!({"heder": null, "cookie": "id"})] {
            assert!(parse::<SplitSet>(split(key).to_string().as_bytes()).is_err());
        }
    }

    #[test]
    fn null_in_metadata_is_absent_but_is_no_share() {
        let node = |metadata: Value| {
            read::<NodeRegister>(&json!({"ns": "a", "host": "h", "port": 1, "metadata": metadata}))
        };
        assert_eq!(node(json!({"version": null})), node(json!({})));
        assert_eq!(
            node(json!({"a": null, "b": "", "c": "1\n", "d": null})),
            node(json!({"b": "", "c": "1"}))
        );

        let mixed = r#"{"ns":"a","host":"h","port":1,"metadata":{"a":null,"b":5}}"#;
        assert_eq!(wrong::<NodeRegister>(mixed).0, "metadata.b");
        assert!(wrong::<SplitSet>(r#"{"ns":"a","shares":{"v1":100,"v2":null}}"#).0.starts_with("shares"));
    }

    #[test]
    fn null_keeps_the_meaning_that_a_field_gives_it() {
        let update: NodeUpdate = read(&json!({"id": 1, "weight": null, "health_path": "/up\n"}));
        assert_eq!((update.weight, update.ttl_seconds), (Some(None), None));
    }

    #[test]
    fn a_byte_order_mark_is_ignored() {
        let body = concat!('\u{feff}', r#"{"ns":"a","host":"h","port":1}"#);
        assert_eq!(parse::<NodeRegister>(body.as_bytes()).unwrap().port.get(), 1);
    }

    #[test]
    fn a_value_must_not_repeat_a_key() {
        let body = r#"{"key":"k","value_type":"json","value":[{"a":1,"a":2}]}"#;
        assert!(wrong::<ConfigAdd>(body).1.contains(r#"the key "a" twice"#));
    }

    #[test]
    fn deep_nesting_is_refused() {
        let body = format!(r#"{{"metadata":{}1{}}}"#, r#"{"a":"#.repeat(100_000), "}".repeat(100_000));
        wrong::<NodeRegister>(&body);
    }
}
