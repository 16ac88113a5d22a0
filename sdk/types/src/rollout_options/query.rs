//! A Prometheus query with a threshold. Only Prometheus parses the expression; this module knows its strings and parentheses.

use crate::name::{check_length, check_printable, text};
use crate::schema::{PRINTABLE, string};
use crate::{Invalid, parse};

const BYTES_MAX: usize = 1024;
const PLACEHOLDERS: [(&str, usize); 3] = [("namespace", 0), ("canary", 1), ("stable", 2)];

text!(
    /// A Prometheus expression, one of `<`, `<=`, `>` and `>=`, and a number: the condition that a good canary meets. Quoted
    /// strings may contain `{{namespace}}`, `{{canary}}` and `{{stable}}`. At most 1024 bytes.
    MetricQuery,
    read,
    string(1, BYTES_MAX, PRINTABLE)
);

impl MetricQuery {
    /// Returns the expression without the threshold, and with these values in its placeholders.
    pub fn expression(&self, namespace: &str, canary: &str, stable: &str) -> String {
        // `read` has checked the value.
        let (expression, ..) = split(self.as_str()).unwrap_or_default();
        expand(expression, [namespace, canary, stable]).unwrap_or_default()
    }

    /// Returns whether a value of the expression meets the threshold. NaN never does.
    pub fn is_met_by(&self, value: f64) -> bool {
        split(self.as_str()).is_some_and(|(_, operator, threshold)| match operator {
            "<" => value < threshold,
            "<=" => value <= threshold,
            ">" => value > threshold,
            _ => value >= threshold,
        })
    }
}

/// Joins the lines of a query.
fn read(query: &str) -> Result<String, Invalid> {
    let query = parse::trim(query).lines().map(str::trim).collect::<Vec<_>>().join(" ").replace('\t', " ");
    check_length(&query, "query", BYTES_MAX)?;
    check_printable(&query, "query")?;

    let (expression, ..) = split(&query)
        .ok_or_else(|| invalid("end with <, <=, > or >= and a number, as in `error_ratio < 0.01`"))?;
    expand(expression, [""; 3])?;
    Ok(query)
}

fn invalid(rule: &str) -> Invalid {
    Invalid(format!("a query must {rule}"))
}

/// Returns the expression, the operator and the threshold.
fn split(query: &str) -> Option<(&str, &str, f64)> {
    let (expression, rest) = query.split_at(query.rfind(['<', '>']).filter(|start| *start > 0)?);
    let (operator, number) = rest.split_at(if rest[1..].starts_with('=') { 2 } else { 1 });
    let threshold = number.trim().parse().ok().filter(|number: &f64| number.is_finite())?;
    Some((expression.trim_end(), operator, threshold))
}

/// Fills the placeholders. They can only be in strings, where a version cannot change the meaning of the expression.
fn expand(mut rest: &str, values: [&str; 3]) -> Result<String, Invalid> {
    let mut expanded = String::new();
    let mut quote = None;
    let mut is_regex = false;
    let mut is_escaped = false;
    let mut depth = 0_i32;

    while let Some(char) = rest.chars().next() {
        if let Some((name, after)) = rest.strip_prefix("{{").and_then(|inner| inner.split_once("}}")) {
            let index = parse::keyword(name, &PLACEHOLDERS)
                .map_err(|error| Invalid(format!("the placeholder {error}")))?;
            let quote = quote
                .filter(|quote| *quote != '`' && !is_escaped)
                .ok_or_else(|| invalid("have its placeholders in quotes, as in version=\"{{canary}}\""))?;
            expanded += &escape(values[index], quote, is_regex);
            rest = after;
            continue;
        }

        match (quote, char) {
            _ if is_escaped => is_escaped = false,
            (Some('"' | '\''), '\\') => is_escaped = true,
            (Some(open), _) if open == char => quote = None,
            (None, '"' | '\'' | '`') => {
                quote = Some(char);
                is_regex = expanded.trim_end().ends_with('~');
            }
            (None, '(' | '{') => depth += 1,
            (None, ')' | '}') => depth -= 1,
            (None, '#') => return Err(invalid("not contain a comment")),
            (None, '<' | '>' | '=') if depth == 0 => {
                return Err(invalid(
                    "have one comparison outside parentheses; use a query for each threshold",
                ));
            }
            _ => {}
        }
        expanded.push(char);
        rest = &rest[char.len_utf8()..];
    }

    if quote.is_some() || depth != 0 { Err(invalid("close all quotes and brackets")) } else { Ok(expanded) }
}

/// Strings have the escapes of Go, and regular expressions the syntax of RE2.
fn escape(value: &str, quote: char, is_regex: bool) -> String {
    let mut escaped = String::new();
    for char in value.chars() {
        if is_regex && r"\.+*?()|[]{}^$".contains(char) {
            escaped += r"\\";
        }
        if char == quote || char == '\\' {
            escaped.push('\\');
        }
        escaped.push(char);
    }
    escaped
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_version_stays_text() {
        for (query, expected) in [
            (r#"a{v="{{canary}}"}<1"#, r#"a{v="2.\"'\\{{stable}}"}"#),
            ("a{v='{{ canary }}'} < 1", r#"a{v='2."\'\\{{stable}}'}"#),
            (r#"a{p=~ "{{stable}}-.*",v="{{stable}}"} < 1"#, r#"a{p=~ "1\\.0-.*",v="1.0"}"#),
            ("(a{p=\"\\\"<#({{namespace}}\"}\r\n\t> 0) >= 1\n", r#"(a{p="\"<#(web"} > 0)"#),
        ] {
            let query: MetricQuery = query.parse().unwrap();
            assert_eq!(query.expression("web", r#"2."'\{{stable}}"#, "1.0"), expected);
            assert_eq!(query.as_str().parse(), Ok(query));
        }
    }

    #[test]
    fn each_operator_has_its_meaning() {
        for (query, expected) in [
            ("a < 1e-2", [true, false, false, false]),
            ("a<=.01", [true, true, false, false]),
            ("a > 0.01", [false, false, true, false]),
            ("a >= 0.01", [false, true, true, false]),
        ] {
            let query: MetricQuery = query.parse().unwrap();
            assert_eq!([0.0, 0.01, f64::INFINITY, f64::NAN].map(|value| query.is_met_by(value)), expected);
        }
    }

    #[test]
    fn mistakes_are_rejected_with_the_rule() {
        for (query, rule) in [
            ("a", "end with"),
            ("< 1", "end with"),
            ("a < b", "end with"),
            ("a < NaN", "end with"),
            ("a < 0,5", "end with"),
            ("a => 1", "one comparison"),
            ("a < 1 and b < 2", "one comparison"),
            ("a # note\n/ b < 1", "comment"),
            ("sum(a < 1", "close all"),
            ("a{v={{canary}}} < 1", "in quotes"),
            ("a{v=`{{canary}}`} < 1", "in quotes"),
            (r"a{v='\{{canary}}'} < 1", "in quotes"),
            ("a{v='{{version}}'} < 1", "namespace, canary, stable"),
        ] {
            let Invalid(error) = query.parse::<MetricQuery>().unwrap_err();
            assert!(error.contains(rule), "{query}: {error}");
        }
    }
}
