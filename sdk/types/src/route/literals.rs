//! Finds the patterns and variables of other proxies, which a route takes literally.

use super::headers::HeaderEdits;
use super::key::RouteKey;
use super::spec::Route;
use crate::reason::{self, Reason};

/// OData has paths such as `/$metadata`.
const ODATA_SEGMENTS: [&str; 5] = ["$metadata", "$batch", "$count", "$value", "$ref"];

/// Returns a remark for each part of a route that looks like a pattern or a variable.
pub fn remarks(key: &RouteKey, route: &Route) -> Vec<Reason> {
    let mut remarks = Vec::from_iter(path_pattern(key));

    if let Some(url) = &route.redirect
        && (has_variable(url.as_str())
            || url.as_str().contains("/*")
            || url.as_str().split('/').any(is_parameter))
    {
        remarks.push(reason::literal_redirect(url));
    }

    remarks.extend(header_remarks(&route.request_headers, |name| reason::literal_request_header(name)));
    remarks.extend(header_remarks(&route.response_headers, |name| reason::literal_response_header(name)));
    remarks.into_iter().map(|remark| reason::in_route(key, remark)).collect()
}

/// Describes the part of a route's path that looks like a pattern.
pub fn path_pattern(key: &RouteKey) -> Option<Reason> {
    let path = key.path.as_str();
    let segments: Vec<_> = path.split('/').collect();
    match segments.iter().position(|segment| is_pattern(segment)) {
        Some(position) => {
            Some(reason::literal_segment(segments[position], format!("/{}", segments[1..position].join("/"))))
        }
        None => path.strip_suffix('$').map(reason::literal_dollar),
    }
}

/// Returns whether a path's only pattern is a `$name` or a segment `$`. These may be meant as they are, as in FHIR's `/$export`.
pub fn may_be_literal(key: &RouteKey) -> bool {
    let path = key.path.as_str();
    let has_anchor = path.ends_with('$') && !path.ends_with("/$");
    path_pattern(key).is_some() && !path.split('/').any(is_certain_pattern) && !has_anchor
}

fn is_pattern(segment: &str) -> bool {
    is_certain_pattern(segment) || (has_variable(segment) && !ODATA_SEGMENTS.contains(&segment))
}

/// The segment is percent-encoded. Those with `*`, `{` or `^` are not valid.
fn is_certain_pattern(segment: &str) -> bool {
    let has_brackets = [("%3C", "%3E"), ("%5B", "%5D")]
        .iter()
        .any(|(open, close)| segment.contains(open) && segment.contains(close));
    let is_expression = segment.contains("%7C") || segment.contains(".+");
    is_parameter(segment) || has_brackets || is_expression
}

/// As in Express and Rails: `:id`, or after a separator, `user-:id`. A colon after a word, as in `/v1/model:predict`, is
/// ordinary. So is one after a lone `-`, which Google's APIs use for "any".
fn is_parameter(segment: &str) -> bool {
    segment.match_indices(':').any(|(colon, _)| {
        let name = &segment[colon + 1..];
        match &segment[..colon] {
            "" => starts_with_name(name),
            "-" => false,
            lead => {
                lead.ends_with(['-', '.', '_', '@'])
                    && name.starts_with(|first: char| first.is_ascii_lowercase())
            }
        }
    })
}

/// Omits the values, which may be credentials.
fn header_remarks(edits: &HeaderEdits, of_variable: fn(&str) -> Reason) -> Vec<Reason> {
    let variables = edits.added().filter(|(_, value)| has_variable(value));
    let wildcards = edits.remove.iter().filter(|name| name.as_str().contains('*'));
    variables.map(|(name, _)| of_variable(name)).chain(wildcards.map(reason::literal_header_name)).collect()
}

fn has_variable(text: &str) -> bool {
    let after = |start: char| text.split(start).skip(1);
    // nginx and shells: `$host`, `${host}`, `$1`.
    let is_dollar = |rest: &str| {
        starts_with_name(rest) || rest.starts_with('{') || matches!(rest.as_bytes(), [b'1'..=b'9'])
    };
    // Caddy, Apache and templates: `{remote_host}`, `%{HTTP_HOST}`, `{{ .Host }}`. JSON has a quote there.
    let is_braced =
        |rest: &str| starts_with_name(rest.trim_start_matches([' ', '.', '>'])) && rest.contains('}');
    // HAProxy and Envoy: `%[src]`, `%REQ(:path)%`. A percent-encoded byte has two hexadecimal digits there.
    let is_percent = |rest: &str| {
        let name = rest.split('(').next().unwrap_or_default();
        let is_command = name.len() > 2 && name.bytes().all(|byte| byte.is_ascii_uppercase() || byte == b'_');
        rest.starts_with('[')
            || (is_command
                && (name.contains('_') || !name.bytes().take(2).all(|byte| byte.is_ascii_hexdigit())))
    };
    after('$').any(is_dollar) || after('{').any(is_braced) || after('%').any(is_percent)
}

fn starts_with_name(text: &str) -> bool {
    text.starts_with(|first: char| first.is_ascii_alphabetic() || first == '_')
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn text(path: &str, route: Value) -> String {
        let remarks = remarks(&path.parse().unwrap(), &serde_json::from_value(route).unwrap());
        Vec::from_iter(remarks.iter().map(Reason::text)).join("\n")
    }

    #[test]
    fn a_pattern_in_a_path_gets_its_remedy() {
        for (path, remedy) in [
            ("/users/:id", "prefix /users,"),
            ("/u/user-:id", "prefix /u,"),
            ("/u/user_:id/edit", "prefix /u,"),
            ("/reports/sales.:format", "prefix /reports,"),
            ("/@:user", "prefix /,"),
            ("/:tenant/users", "prefix /,"),
            ("/a/b/<int:id>/edit", "prefix /a/b,"),
            ("/users/[id]", "prefix /users,"),
            ("/users/[0-9]+$", "prefix /users,"),
            ("/users/$id", "prefix /users,"),
            ("/files/.+", "prefix /files,"),
            ("/(en|de)", "prefix /,"),
            ("/api$", "HOST=/api"),
        ] {
            assert!(text(path, json!({})).contains(remedy), "{path}");
        }
        for path in [
            "/",
            "/api/*",
            "/v1/model:predict",
            "/v1/things:batch",
            "/v1/things/-:search",
            "/wiki/Special:Search",
            "/wiki/User_talk:bob",
            "/wiki/Monsters,_Inc.:_Scream_Team",
            "/docs/std::vector",
            "/at/12:30",
            "/odata/$metadata",
            "/@team",
            "/~user",
            "/c++",
            "/Go_(game)",
            "/文档",
        ] {
            assert_eq!(text(path, json!({})), "", "{path}");
        }
    }

    #[test]
    fn only_a_dollar_that_starts_a_segment_may_be_literal() {
        for (path, expected) in
            [("/fhir/$export", true), ("/$/", true), ("/api$", false), ("/:id/$", false), ("/api", false)]
        {
            assert_eq!(may_be_literal(&path.parse().unwrap()), expected, "{path}");
        }
    }

    #[test]
    fn a_variable_in_a_header_is_reported_without_its_value() {
        let set = |side: &str, value: &str| text("/", json!({side: {"set": {"x-a": value}}}));
        for value in [
            "{remote_host}",
            "{http.request.header.Origin}",
            "{>Origin}",
            "{{ .Host }}",
            "$remote_addr",
            "for=${client}",
            "https://$host/",
            "/$1",
            "%[src]",
            "%{REMOTE_ADDR}s",
            "%DOWNSTREAM_REMOTE_ADDRESS%",
            "%REQ(:path)%",
        ] {
            let warning = set("request_headers", value);
            assert!(warning.contains("X-Real-IP") && !warning.contains(value), "{value}: {warning}");
            assert!(set("response_headers", value).contains("fixed value"), "{value}");
        }
        for value in [
            r#"{"group":"a","endpoints":[{"url":"/r"}]}"#,
            "{}",
            "*",
            "100%",
            "5 US$",
            "$5.00",
            "%C3%A9TE",
            "a%2FAPI",
        ] {
            assert_eq!(set("response_headers", value), "", "{value}");
        }
    }

    #[test]
    fn placeholders_in_redirects_and_header_names_are_reported() {
        for url in ["https://a.test/:splat", "/new/*", "https://a.test/%[path]"] {
            assert!(text("/", json!({"redirect": url})).contains("are appended"), "{url}");
        }
        assert_eq!(text("/", json!({"redirect": "https://a.test:8443/a:b/%C3%A9"})), "");
        assert!(
            text("/", json!({"request_headers": {"remove": ["x-internal-*"]}})).contains("name each header")
        );
    }
}
