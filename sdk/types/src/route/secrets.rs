//! Withholds the secrets of a route from a reader: its password hashes, and the values of the request headers that it sets.
//!
//! Placeholders keep the spec readable. A gateway that could not parse it would not know that the route also guards other
//! spellings of its path.

use serde_json::Value;

use crate::resource::Spec;
use crate::secret;

/// Stands for the value of a header.
pub(super) const WITHHELD_VALUE: &str = "(withheld)";
/// Its key is all zeros, so no password matches it.
pub(super) const WITHHELD_HASH: &str =
    "pbkdf2_sha256$1000$withheld$AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA=";

/// Returns the spec of a route with placeholders for its secrets; `None` if it has no secrets.
pub fn without_secrets(spec: &Spec) -> Option<Spec> {
    replace_secrets(spec).map(into_spec)
}

/// As [`without_secrets`], for a reader that may serve requests by it. A route that forwards is in maintenance for all clients.
pub fn closed_without_secrets(spec: &Spec) -> Option<Spec> {
    let mut route = replace_secrets(spec)?;
    let fields = route.as_object_mut()?;
    if fields.contains_key("namespace") {
        fields.insert("maintenance".to_owned(), true.into());
        fields.remove("maintenance_allow_from");
    }
    Some(into_spec(route))
}

fn replace_secrets(spec: &Spec) -> Option<Value> {
    // Most routes need no parsing, because the text is canonical.
    if !spec.json().contains(r#""passwords":{"#) && !spec.json().contains(r#""request_headers":{"#) {
        return None;
    }

    let mut route = spec.value();
    let secrets = secret::of_route(&mut route);
    let has_secrets = !secrets.is_empty();
    secrets.into_values().for_each(|value| *value = WITHHELD_VALUE.into());

    let hashes = route.get_mut("passwords").and_then(Value::as_object_mut).into_iter().flatten();
    hashes.for_each(|(_, hash)| *hash = WITHHELD_HASH.into());
    has_secrets.then_some(route)
}

/// Placeholders may be longer than the secrets. Without its two largest fields, a route is always within the limit of a spec.
fn into_spec(mut route: Value) -> Spec {
    Spec::try_from(route.clone()).unwrap_or_else(|_| {
        if let Some(fields) = route.as_object_mut() {
            fields.remove("error_page");
            fields.remove("response_headers");
        }
        route.try_into().unwrap_or_default()
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::limits::RESOURCE_SPEC_MAX_BYTES;
    use crate::route::Route;

    const HASH: &str = "$apr1$1RoL/es2$4KSfpgGSIJ2SmtDN1hl710";

    fn spec(value: Value) -> Spec {
        value.try_into().unwrap()
    }

    #[test]
    fn only_hashes_and_values_of_request_headers_are_secret() {
        let public = json!({
            "namespace": "web",
            "allow_from": ["192.0.2.0/24"],
            "request_headers": {"set": {"host": "api.test"}, "remove": ["x-user"]},
            "response_headers": {"set": {"x-frame-options": "DENY"}},
            "error_page": r#"<p>"passwords":{"#,
        });
        assert_eq!(without_secrets(&spec(public)), None);

        for (secret, withheld) in [
            (json!({"passwords": {"host": HASH}}), json!({"passwords": {"host": WITHHELD_HASH}})),
            (
                json!({"request_headers": {"set": {"host": "api.test", "x-key": "k"}}}),
                json!({"request_headers": {"set": {"host": "api.test", "x-key": WITHHELD_VALUE}}}),
            ),
        ] {
            let shown = without_secrets(&spec(secret.clone())).unwrap();
            assert_eq!(shown.value(), withheld);
            assert!(shown.decode::<Route>().unwrap().is_withheld());
            assert!(!spec(secret).decode::<Route>().unwrap().is_withheld());
        }
    }

    #[test]
    fn a_route_at_the_size_limit_stays_a_closed_guard() {
        let mut route = json!({"namespace": "web", "passwords": {"ann": HASH}, "error_page": ""});
        route["error_page"] = "<".repeat(RESOURCE_SPEC_MAX_BYTES - route.to_string().len()).into();

        let closed: Route = closed_without_secrets(&spec(route)).unwrap().decode().unwrap();
        assert!(closed.namespace.is_some() && closed.maintenance && closed.is_withheld());
    }
}
