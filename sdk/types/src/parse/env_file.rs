//! Files of `NAME=VALUE` lines. Values may be secrets, so errors never quote them.

use std::collections::HashMap;

use super::template::{ExpansionError, Template};
use crate::Invalid;

/// What a backslash escaped between double quotes until release 0.13.
const EARLIER_ESCAPES: &[char] = &['n', '"', '\\'];
/// Between double quotes, most parsers read these as escapes, and disagree about the others.
const ESCAPES: &[char] = &['n', 'r', 't', '"', '\\', '$'];
const DISPUTED_ESCAPES: &[char] = &['a', 'b', 'f', 'v', '\''];

/// Bound the memory that a file takes, which its length does not.
const ASSIGNMENTS_MAX: usize = 20_000;
const SUBSTITUTED_BYTES_MAX: usize = 16 << 20;

/// A variable in a `.env` file. The errors in it start with the number of its line.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Assignment {
    /// Has only letters, digits and `_`.
    pub name: String,
    /// With each `${NAME}` replaced by the value of an earlier line. An error if parsers would disagree about it.
    pub value: Result<String, Invalid>,
    /// Before that substitution, for a caller that knows further variables.
    pub template: Result<Template, Invalid>,
    /// As release 0.13 read it.
    pub earlier_value: String,
    /// It stands between single quotes, so it refers to no other variable.
    pub is_literal: bool,
}

/// A variable as it is written.
struct Statement<'a> {
    line: usize,
    name: &'a str,
    quote: Option<char>,
    /// Without the quotes.
    text: &'a str,
}

/// Reads a `.env` file. The environment of this process has no effect.
///
/// # Errors
/// Its syntax is invalid, or it is too large. The message starts with the number of the line.
pub fn dotenv(text: &str) -> Result<Vec<Assignment>, Invalid> {
    let text = text.replace("\r\n", "\n").replace('\r', "\n");
    let mut assignments = Vec::new();
    let mut known = HashMap::new();
    let mut substituted_bytes = 0;
    for statement in statements(&text)? {
        let invalid = |why: &str| Invalid(format!("line {}: {} {why}", statement.line, statement.name));
        let template = statement.template().map_err(invalid);
        let value =
            template.clone().and_then(|template| substitute(&template, &known).map_err(|why| invalid(&why)));

        substituted_bytes +=
            value.as_ref().map_or(0, |value| value.len().saturating_sub(statement.text.len()));
        if substituted_bytes > SUBSTITUTED_BYTES_MAX {
            return Err(invalid(&format!(
                "makes the file's references exceed {SUBSTITUTED_BYTES_MAX} bytes"
            )));
        }
        match &value {
            Ok(value) => known.insert(statement.name, value.clone()),
            Err(_) => known.remove(statement.name),
        };
        assignments.push(Assignment {
            name: statement.name.to_owned(),
            value,
            template,
            earlier_value: statement.unescape(EARLIER_ESCAPES).text,
            is_literal: statement.quote == Some('\''),
        });
    }
    Ok(assignments)
}

/// Returns the names and values of a file in which a backslash escapes these characters between double quotes. Substitutes nothing.
///
/// # Errors
/// As [`dotenv`].
pub fn with_escapes(text: &str, escapes: &[char]) -> Result<Vec<(String, String)>, Invalid> {
    Ok(statements(text)?.iter().map(|it| (it.name.to_owned(), it.unescape(escapes).text)).collect())
}

/// Only some parsers replace `$NAME`, and each has its own forms and sources for other references.
fn substitute(template: &Template, known: &HashMap<&str, String>) -> Result<String, String> {
    let references = template.references(|name| known.contains_key(name));
    let expanded = match references.iter().all(|reference| reference.has_braces) {
        true => template.expand(|name| known.get(name).map(String::as_str)),
        false => Err(ExpansionError::Unknown),
    };
    expanded.map_err(|error| match error {
        ExpansionError::Unknown => {
            "has a reference other than ${NAME} of an earlier line; if you mean the text itself, put it in single quotes".to_owned()
        }
        ExpansionError::TooLong => error.to_string(),
    })
}

impl Statement<'_> {
    fn template(&self) -> Result<Template, &'static str> {
        let is_disputed = match self.quote {
            Some('"') => self
                .text
                .split(r"\\")
                .flat_map(|part| part.split('\\').skip(1))
                .any(|rest| rest.starts_with(DISPUTED_ESCAPES)),
            Some(_) => false,
            None => self.text.contains(r"\$"),
        };
        if is_disputed {
            return Err(
                "has a backslash that parsers read differently; put the value itself in single quotes",
            );
        }
        Ok(self.unescape(ESCAPES))
    }

    fn unescape(&self, escapes: &[char]) -> Template {
        let mut value = Template::default();
        let mut chars = self.text.chars();
        while let Some(char) = chars.next() {
            let is_escape = char == '\\' && self.quote == Some('"') && chars.as_str().starts_with(escapes);
            let char = match is_escape.then(|| chars.next()).flatten() {
                Some('n') => '\n',
                Some('r') => '\r',
                Some('t') => '\t',
                escaped => escaped.unwrap_or(char),
            };
            if char == '$' && (is_escape || self.quote == Some('\'')) {
                value.literal_dollars.insert(value.text.len());
            }
            value.text.push(char);
        }
        value
    }
}

fn statements(text: &str) -> Result<Vec<Statement<'_>>, Invalid> {
    let mut statements = Vec::new();
    let mut line = 1;
    let mut counted = 0;
    let mut rest = text.trim_start();
    while !rest.is_empty() {
        let start = text.len() - rest.len();
        line += text[counted..start].matches('\n').count();
        counted = start;

        let (statement, after) =
            statement(rest, line).map_err(|error| Invalid(format!("line {line}: {error}")))?;
        statements.extend(statement);
        if statements.len() > ASSIGNMENTS_MAX {
            return Err(Invalid(format!("line {line}: a file has at most {ASSIGNMENTS_MAX} variables")));
        }
        rest = after.trim_start();
    }
    Ok(statements)
}

/// Checks a variable.
///
/// # Errors
/// A shell could not name it, or systemd could not pass its value.
pub fn check(name: &str, value: &str) -> Result<(), String> {
    let is_name = name.starts_with(|char: char| !char.is_ascii_digit())
        && name.chars().all(|char| char.is_ascii_alphanumeric() || char == '_');
    if !is_name {
        return Err(
            "the name of a variable has only letters, digits and _, and begins with no digit".to_owned()
        );
    }
    if value.contains(['\0', '\u{feff}', '\u{fffe}', '\u{ffff}']) {
        return Err(format!("{name} contains a NUL or a byte order mark"));
    }
    Ok(())
}

/// Reads a comment or an assignment, and also returns the text after it.
fn statement(text: &str, number: usize) -> Result<(Option<Statement<'_>>, &str), String> {
    let (line, after_line) = split_line(text);
    if line.starts_with('#') {
        return Ok((None, after_line));
    }

    let (name, unquoted) = line.split_once('=').ok_or("expected NAME=VALUE")?;
    let from_value = &text[line.len() - unquoted.trim_start().len()..];
    let name =
        name.strip_prefix("export").filter(|name| name.starts_with([' ', '\t'])).unwrap_or(name).trim();

    let (quote, (value, rest)) = match unquoted.trim_start().chars().next() {
        Some(quote @ ('"' | '\'')) => (Some(quote), quoted(&from_value[1..], quote)?),
        Some('“' | '‘') => return Err("the value has typographic quotes; use \" or '".to_owned()),
        _ => {
            let end = [" #", "\t#"].iter().filter_map(|start| unquoted.find(start)).min();
            (None, (unquoted[..end.unwrap_or(unquoted.len())].trim(), after_line))
        }
    };
    check(name, value)?;
    Ok((Some(Statement { line: number, name, quote, text: value }), rest))
}

/// Returns a value up to its closing quote, which may be on a later line, and the text after that line.
fn quoted(text: &str, quote: char) -> Result<(&str, &str), String> {
    let mut chars = text.chars();
    loop {
        match chars.next().ok_or("the closing quote is missing")? {
            '\\' if quote == '"' => drop(chars.next()),
            char if char == quote => break,
            _ => {}
        }
    }

    let value = &text[..text.len() - chars.as_str().len() - 1];
    let (trailing, rest) = split_line(chars.as_str());
    match trailing.trim_start().chars().next() {
        None | Some('#') => Ok((value, rest)),
        Some(_) => Err("there is text after the closing quote".to_owned()),
    }
}

fn split_line(text: &str) -> (&str, &str) {
    text.split_once('\n').unwrap_or((text, ""))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the value of the last line, after some others.
    fn value(line: &str) -> Result<String, String> {
        let text = format!("APP=shop\nhost=db\n\n{line}");
        dotenv(&text).unwrap().pop().unwrap().value.map_err(|error| error.0)
    }

    #[test]
    fn values_are_read_as_by_most_parsers() {
        for (line, expected) in [
            (r#"X="${APP}""#, "shop"),
            ("X=${APP}@${host}:5", "shop@db:5"),
            ("APP=${APP}2\nX=${APP}", "shop2"),
            ("X='${APP} \\n \\$'", "${APP} \\n \\$"),
            (r#"X="blue\$fern7 \${APP} \$APP""#, "blue$fern7 ${APP} $APP"),
            (r#"X="a\tb\r\n\"\\a\d""#, "a\tb\r\n\"\\a\\d"),
            (r#"X="\\${APP}""#, "\\shop"),
            (r"X=C:\temp\a", r"C:\temp\a"),
            ("X=$2b$12$ABC/x.Y", "$2b$12$ABC/x.Y"),
            ("X=pa$word", "pa$word"),
        ] {
            assert_eq!(value(line).as_deref(), Ok(expected), "{line}");
        }
    }

    #[test]
    fn what_parsers_disagree_about_is_rejected_without_being_quoted() {
        for line in [
            "X=${HIDDEN}",
            "X=${PATH}",
            "X=${X}",
            "X=$APP/hidden",
            "X=$host",
            "X=${APP:-hidden}",
            r"X=hidden\$",
            r#"X="hidden\b""#,
            r#"X="hidden\\\'""#,
        ] {
            let error = value(line).unwrap_err();
            assert!(error.starts_with("line 4: X ") && error.contains("single quotes"), "{error}");
            assert!(!error.to_lowercase().contains("hidden"), "{error}");
        }
    }

    #[test]
    fn a_small_file_cannot_take_much_memory() {
        let large = format!("A={}\n", "x".repeat(100_000));
        assert!(dotenv(&(large + &"B=${A}\n".repeat(200))).unwrap_err().0.contains("references exceed"));
        assert!(dotenv(&"A=\n".repeat(1_000_000)).unwrap_err().0.contains("at most 20000 variables"));
    }
}
