//! Consul's filter expressions, without `matches`. They select by the fields of a response's JSON.

use kenger_api::adapter::Result;
use kenger_types::ApiError;
use serde_json::Value;

use crate::http::{self, unsupported};

/// Maximum number of words, strings and operators. It also bounds the depth of recursion.
const TOKENS_MAX: usize = 256;
/// Fields whose keys are the user's, and may be absent.
const MAP_SUFFIXES: [&str; 2] = ["Meta", "TaggedAddresses"];
const QUOTES: [char; 2] = ['"', '`'];

pub(super) enum Filter {
    All(Vec<Filter>),
    Any(Vec<Filter>),
    Not(Box<Filter>),
    Field(Vec<String>, Test),
}

pub(super) struct Test {
    operator: Operator,
    is_negated: bool,
}

enum Operator {
    Equals(String),
    Contains(String),
    IsEmpty,
}

impl Filter {
    /// The empty text selects everything.
    pub(super) fn parse(text: &str) -> Result<Self> {
        let tokens = tokens(text)?;
        let mut parser = Parser(&tokens);
        let filter = if tokens.is_empty() { Self::All(Vec::new()) } else { parser.disjunction()? };
        if parser.0.is_empty() { Ok(filter) } else { Err(parser.expected("`and` or `or`")) }
    }

    /// Renders the accepted items as a list.
    pub(super) fn select(&self, items: impl Iterator<Item = Value>) -> Result<String> {
        let mut rejection = Ok(());
        let checked = items.map_while(|item| {
            let is_accepted = self.accepts(&item).map_err(|error| rejection = Err(error)).ok()?;
            Some(is_accepted.then_some(item))
        });
        let list = http::json_list(checked.flatten());
        rejection.map(|()| list)
    }

    /// Evaluates every part, so that a misspelled field is always an error.
    pub(super) fn accepts(&self, item: &Value) -> Result<bool> {
        match self {
            Self::All(parts) => parts.iter().try_fold(true, |all, part| Ok(part.accepts(item)? && all)),
            Self::Any(parts) => parts.iter().try_fold(false, |any, part| Ok(part.accepts(item)? || any)),
            Self::Not(inner) => Ok(!inner.accepts(item)?),
            Self::Field(path, test) => test.run(item, path, false).ok_or_else(|| {
                ApiError::invalid(
                    "filter",
                    format!("the field {:?} is unknown, or does not allow this operator", path.join(".")),
                )
            }),
        }
    }
}

impl Test {
    fn run(&self, value: &Value, path: &[String], is_map: bool) -> Option<bool> {
        match (value, path) {
            (_, []) => Some(self.operator.holds(value)? != self.is_negated),
            (Value::Array(items), _) => {
                items.iter().try_fold(false, |any, item| Some(self.run(item, path, false)? || any))
            }
            (_, [name, rest @ ..]) => match value.get(name) {
                Some(field) => {
                    self.run(field, rest, MAP_SUFFIXES.iter().any(|suffix| name.ends_with(suffix)))
                }
                None if is_map => Some(matches!(self.operator, Operator::IsEmpty) != self.is_negated),
                // Consul omits these for an ordinary service. Clients use them to exclude proxies.
                None if name.ends_with("Kind") => self.run(&"".into(), rest, false),
                None if name == "Connect" => self.run(&serde_json::json!({}), rest, false),
                None if name == "Native" => self.run(&false.into(), rest, false),
                None => None,
            },
        }
    }
}

impl Operator {
    fn holds(&self, value: &Value) -> Option<bool> {
        Some(match (self, value) {
            (Self::Equals(wanted), Value::String(text)) => text == wanted,
            (Self::Equals(wanted), Value::Number(_) | Value::Bool(_)) => {
                *value == wanted.parse::<Value>().ok()?
            }
            (Self::Contains(wanted), Value::String(text)) => text.contains(wanted),
            (Self::Contains(wanted), Value::Array(items)) => items.iter().any(|item| item == wanted),
            (Self::Contains(wanted), Value::Object(fields)) => fields.contains_key(wanted),
            (Self::IsEmpty, Value::String(text)) => text.is_empty(),
            (Self::IsEmpty, Value::Array(items)) => items.is_empty(),
            (Self::IsEmpty, Value::Object(fields)) => fields.is_empty(),
            _ => return None,
        })
    }
}

fn is_word(char: char) -> bool {
    char.is_alphanumeric() || "._-/".contains(char)
}

/// A string keeps its quotes, so it never equals a keyword. As in Consul, a backslash does not escape a quote.
fn tokens(text: &str) -> Result<Vec<&str>> {
    let mut tokens = Vec::new();
    let mut rest = text.trim_start();
    while let Some(first) = rest.chars().next() {
        if tokens.len() == TOKENS_MAX {
            return Err(ApiError::invalid(
                "filter",
                format!("has more than {TOKENS_MAX} words and operators"),
            ));
        }
        let unclosed = || ApiError::invalid("filter", format!("a closing {first} is missing"));
        let length = match first {
            '"' | '`' => rest[1..].find(first).ok_or_else(unclosed)? + 2,
            '=' | '!' if rest[1..].starts_with('=') => 2,
            _ => rest.find(|char| !is_word(char)).unwrap_or(rest.len()).max(first.len_utf8()),
        };
        tokens.push(&rest[..length]);
        rest = rest[length..].trim_start();
    }
    Ok(tokens)
}

/// The remaining tokens.
struct Parser<'a>(&'a [&'a str]);

impl<'a> Parser<'a> {
    fn disjunction(&mut self) -> Result<Filter> {
        self.list("or", |parser| parser.list("and", Self::term).map(Filter::All)).map(Filter::Any)
    }

    fn list(&mut self, separator: &str, part: fn(&mut Self) -> Result<Filter>) -> Result<Vec<Filter>> {
        let mut parts = vec![part(self)?];
        while self.skip(separator) {
            parts.push(part(self)?);
        }
        Ok(parts)
    }

    fn term(&mut self) -> Result<Filter> {
        if self.skip("not") {
            return Ok(Filter::Not(self.term()?.into()));
        }
        if self.skip("(") {
            let inner = self.disjunction()?;
            return self.require(")").map(|()| inner);
        }
        if matches!(self.0, [_, "in", ..] | [_, "not", "in", ..]) {
            let test = Test { operator: Operator::Contains(self.value()?), is_negated: self.skip("not") };
            self.require("in")?;
            return Ok(Filter::Field(self.path()?, test));
        }
        Ok(Filter::Field(self.path()?, self.test()?))
    }

    fn test(&mut self) -> Result<Test> {
        let is_negated = matches!(self.0, ["!=" | "not", ..] | ["is", "not", ..]);
        let operator = match self.0 {
            ["==" | "!=", rest @ ..] => {
                self.0 = rest;
                Operator::Equals(self.value()?)
            }
            ["contains", rest @ ..] | ["not", "contains", rest @ ..] => {
                self.0 = rest;
                Operator::Contains(self.value()?)
            }
            ["is", "empty", rest @ ..] | ["is", "not", "empty", rest @ ..] => {
                self.0 = rest;
                Operator::IsEmpty
            }
            ["matches", ..] | ["not", "matches", ..] => return Err(unsupported("`matches` in a filter")),
            _ => return Err(self.expected("==, !=, `in`, `contains` or `is empty`")),
        };
        Ok(Test { operator, is_negated })
    }

    fn path(&mut self) -> Result<Vec<String>> {
        let dotted = self
            .take(|token| token.starts_with(char::is_alphabetic))
            .ok_or_else(|| self.expected("a field"))?;
        let mut path: Vec<_> = dotted.split('.').map(String::from).collect();
        while self.skip("[") {
            path.push(self.value()?);
            self.require("]")?;
        }
        Ok(path)
    }

    fn value(&mut self) -> Result<String> {
        match self.take(|token| token.starts_with(is_word) || token.starts_with(QUOTES)) {
            Some(token) if token.starts_with('"') => {
                serde_json::from_str(token).map_err(|error| ApiError::invalid("filter", error))
            }
            Some(token) => Ok(token.trim_matches('`').to_owned()),
            None => Err(self.expected("a value")),
        }
    }

    fn take(&mut self, is_wanted: impl Fn(&str) -> bool) -> Option<&'a str> {
        let (first, rest) = self.0.split_first().filter(|(first, _)| is_wanted(first))?;
        self.0 = rest;
        Some(first)
    }

    fn skip(&mut self, wanted: &str) -> bool {
        self.take(|token| token == wanted).is_some()
    }

    fn require(&mut self, wanted: &str) -> Result<()> {
        if self.skip(wanted) { Ok(()) } else { Err(self.expected(wanted)) }
    }

    fn expected(&self, what: &str) -> ApiError {
        let found = self.0.first().map_or_else(|| "the end".to_owned(), |token| format!("{token:?}"));
        ApiError::invalid("filter", format!("expected {what}, but found {found}"))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn accepts(text: &str) -> Result<bool> {
        Filter::parse(text)?.accepts(&json!({
            "Service": "web", "Port": 80, "Tags": ["a b", "and"], "Meta": {"env": "生产", "a.b": "c"},
            "Checks": [{"Status": "passing"}, {"Status": "warning"}],
        }))
    }

    #[test]
    fn each_expression_holds_and_its_negation_does_not() {
        for text in [
            r#"Service=="web""#,
            "Service != `Web` and Port == 80",
            r#""a b" in Tags and "and" in Tags and a not in Tags"#,
            "we in Service and Meta contains env and Meta not contains zone",
            r#"Meta.env == "生产" and Meta["a.b"] == c"#,
            "Meta.zone != a and Meta.zone is empty and Tags is not empty",
            "Checks.Status == warning and Checks.Status != warning",
            "Kind == `` and ServiceKind != connect-proxy and Connect.Native == false",
            "Port == 1 and Port == 2 or Port == 80",
            "not Port == 1 and (Port == 2 or Port == 80)",
        ] {
            assert!(accepts(text).unwrap() && !accepts(&format!("not ({text})")).unwrap(), "{text}");
        }
    }

    #[test]
    fn an_error_names_its_cause() {
        for (text, cause) in [
            ("Port == 80 or Servce == web", "Servce"),
            ("Tags == a", "operator"),
            ("Service = web", "=="),
            ("Service == “web”", "a value"),
            ("Service == \"web", "closing"),
            ("(Port == 80", ")"),
            ("Port == 80 && Port == 1", "`and`"),
            ("Service matches w", "does not support"),
            (&"(".repeat(TOKENS_MAX), "the end"),
            (&"(".repeat(TOKENS_MAX + 1), "more than"),
        ] {
            let error = accepts(text).unwrap_err();
            assert!(error.message.contains(cause), "{text}: {error}");
        }
    }
}
