//! Files of `NAME=VALUE` lines. Values may be secrets, so errors never quote them.

use super::line_at;
use crate::Invalid;

/// What a backslash escapes between double quotes in a `.env` file.
const DOTENV_ESCAPES: &[char] = &['n', '"', '\\'];

/// A variable in a file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Assignment {
    /// Has only letters, digits and `_`.
    pub name: String,
    /// Without its quotes and escapes.
    pub value: String,
    /// It stands between single quotes, so it refers to no other variable.
    pub is_literal: bool,
}

/// Reads a `.env` file. Unlike a shell, it substitutes nothing, so a password may contain `$`.
///
/// # Errors
/// The message starts with the number of the line.
pub fn dotenv(text: &str) -> Result<Vec<Assignment>, Invalid> {
    with_escapes(&text.replace("\r\n", "\n").replace('\r', "\n"), DOTENV_ESCAPES)
}

/// Reads a file in which a backslash escapes these characters between double quotes.
///
/// # Errors
/// As [`dotenv`].
pub fn with_escapes(text: &str, escapes: &[char]) -> Result<Vec<Assignment>, Invalid> {
    let mut assignments = Vec::new();
    let mut rest = text.trim_start();
    while !rest.is_empty() {
        let (assignment, after) = statement(rest, escapes)
            .map_err(|error| Invalid(format!("line {}: {error}", line_at(text, text.len() - rest.len()))))?;
        assignments.extend(assignment);
        rest = after.trim_start();
    }
    Ok(assignments)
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
fn statement<'a>(text: &'a str, escapes: &[char]) -> Result<(Option<Assignment>, &'a str), String> {
    let (line, after_line) = split_line(text);
    if line.starts_with('#') {
        return Ok((None, after_line));
    }

    let (name, unquoted) = line.split_once('=').ok_or("expected NAME=VALUE")?;
    let from_value = &text[line.len() - unquoted.trim_start().len()..];
    let name =
        name.strip_prefix("export").filter(|name| name.starts_with([' ', '\t'])).unwrap_or(name).trim();

    let (value, rest) = match unquoted.trim_start().chars().next() {
        Some(quote @ ('"' | '\'')) => quoted(&from_value[1..], quote, escapes)?,
        Some('“' | '‘') => return Err("the value has typographic quotes; use \" or '".to_owned()),
        _ => {
            let end = [" #", "\t#"].iter().filter_map(|start| unquoted.find(start)).min();
            (unquoted[..end.unwrap_or(unquoted.len())].trim().to_owned(), after_line)
        }
    };
    check(name, &value)?;
    let is_literal = unquoted.trim_start().starts_with('\'');
    Ok((Some(Assignment { name: name.to_owned(), value, is_literal }), rest))
}

/// Reads a value up to its closing quote, which may be on a later line.
fn quoted<'a>(text: &'a str, quote: char, escapes: &[char]) -> Result<(String, &'a str), String> {
    let mut value = String::new();
    let mut chars = text.chars();
    loop {
        match chars.next().ok_or("the closing quote is missing")? {
            '\\' if quote == '"' && chars.as_str().starts_with(escapes) => {
                value.extend(chars.next().map(|escaped| if escaped == 'n' { '\n' } else { escaped }));
            }
            char if char == quote => break,
            char => value.push(char),
        }
    }

    let (trailing, rest) = split_line(chars.as_str());
    match trailing.trim_start().chars().next() {
        None | Some('#') => Ok((value, rest)),
        Some(_) => Err("there is text after the closing quote".to_owned()),
    }
}

fn split_line(text: &str) -> (&str, &str) {
    text.split_once('\n').unwrap_or((text, ""))
}
