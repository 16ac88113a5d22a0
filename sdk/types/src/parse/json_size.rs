//! Bounds the memory that parsing JSON takes. Its length does not: an object of 7 bytes needs 640 as a tree.

use super::integers::after_string;
use crate::Invalid;
use crate::limits::{JSON_MAX_OBJECTS, JSON_MAX_VALUES};

/// Checks that a JSON text has at most [`JSON_MAX_OBJECTS`] objects and [`JSON_MAX_VALUES`] values, without parsing it.
///
/// # Errors
/// It has more. Invalid JSON is left to the parser.
pub fn check_json_size(json: &str) -> Result<(), Invalid> {
    check_json_item_sizes(json, 0)
}

/// As [`check_json_size`], for each value that lies within `item_depth` lists or objects.
///
/// # Errors
/// An item is too large.
pub fn check_json_item_sizes(json: &str, item_depth: usize) -> Result<(), Invalid> {
    let mut depth = 0_usize;
    let mut objects = 0;
    let mut values = 0;
    let mut rest = json;

    while let Some(start) = rest.bytes().position(|byte| b"\"{[,]}".contains(&byte)) {
        let mark = rest.as_bytes()[start];
        rest = &rest[start + 1..];
        match mark {
            b'"' => rest = after_string(rest),
            b']' | b'}' => depth = depth.saturating_sub(1),
            b',' if depth <= item_depth => (objects, values) = (0, 0),
            b',' => values += 1,
            _ => {
                depth += 1;
                values += 1;
                objects += usize::from(mark == b'{');
            }
        }

        if objects > JSON_MAX_OBJECTS || values > JSON_MAX_VALUES {
            return Err(Invalid(format!(
                "the JSON has more than {JSON_MAX_OBJECTS} objects or {JSON_MAX_VALUES} values; send less"
            )));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::limits::CONFIG_VALUE_MAX_BYTES;

    fn list(item: &str, count: usize) -> String {
        format!("[{}]", vec![item; count].join(","))
    }

    #[test]
    fn objects_and_values_are_counted_outside_of_strings() {
        assert!(check_json_size(&list("{}", JSON_MAX_OBJECTS)).is_ok());
        assert!(check_json_size(&list("{}", JSON_MAX_OBJECTS + 1)).is_err());
        assert!(check_json_size(&list("0", JSON_MAX_VALUES)).is_ok());
        assert!(check_json_size(&list("0", JSON_MAX_VALUES + 1)).is_err());
        assert!(check_json_size(&list(r#""{\"{,键""#, 2 * JSON_MAX_OBJECTS)).is_ok());
    }

    #[test]
    fn the_largest_configuration_values_pass() {
        for item in ["0", "[0]", r#"{"a":0}"#] {
            assert_eq!(check_json_size(&list(item, CONFIG_VALUE_MAX_BYTES / (item.len() + 1))), Ok(()));
        }
    }

    #[test]
    fn each_item_has_its_own_limit() {
        let batch = |objects| format!(r#"{{"put":{}}}"#, list(&list("{}", objects), 3));
        assert!(check_json_item_sizes(&batch(JSON_MAX_OBJECTS - 1), 2).is_ok());
        assert!(check_json_item_sizes(&batch(JSON_MAX_OBJECTS + 1), 2).is_err());
        assert!(check_json_size(&batch(JSON_MAX_OBJECTS - 1)).is_err());
    }
}
