//! Reads exports, which are TOML or a JSON list.

use kenger_types::{Invalid, parse};
use serde::de::DeserializeOwned;
use toml_parser::Source;
use toml_parser::lexer::TokenKind;

/// The parser needs up to 1 KB for each table or array, and 100 bytes for each other token.
const TOKENS_PER_CONTAINER: usize = 8;
/// The largest export of ordinary routes and policies has half as many tables and arrays.
pub(crate) const RESOURCE_CONTAINERS_MAX: usize = 1_000_000;
/// That of the configuration has a fifth as many, and about a third of the tokens.
pub(crate) const CONFIG_CONTAINERS_MAX: usize = 100_000;

/// No TOML table begins like a list of objects, or like an empty one.
pub(crate) fn is_json_list(text: &str) -> bool {
    text.trim_start().strip_prefix('[').is_some_and(|rest| rest.trim_start().starts_with(['{', ']']))
}

pub(crate) fn parse_toml<T: DeserializeOwned>(text: &str, containers_max: usize) -> Result<T, Invalid> {
    check_toml_size(text, containers_max)?;
    toml::from_str(text)
        .map_err(|error| parse::syntax_error(text, error.span().unwrap_or_default().start, error.message()))
}

/// Bounds the memory of the parser, which the length of the text does not.
fn check_toml_size(text: &str, containers_max: usize) -> Result<(), Invalid> {
    let mut containers = 0;
    for (tokens, token) in Source::new(text).lex().enumerate() {
        // A dotted key creates a table, too.
        let opens = matches!(
            token.kind(),
            TokenKind::LeftSquareBracket | TokenKind::LeftCurlyBracket | TokenKind::Dot
        );
        containers += usize::from(opens);
        if containers > containers_max || tokens > containers_max * TOKENS_PER_CONTAINER {
            return Err(Invalid("the file has too many tables or values; split it".to_owned()));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn many_small_tables_are_rejected_before_they_are_parsed() {
        for item in ["{},", "[],", "{a.b=1},"] {
            // The parser would complain about the missing bracket.
            let text = format!("[policy.web]\nlist = [{}", item.repeat(CONFIG_CONTAINERS_MAX));
            assert!(
                parse_toml::<toml::Table>(&text, CONFIG_CONTAINERS_MAX)
                    .unwrap_err()
                    .0
                    .contains("too many tables"),
                "{item}"
            );
        }

        let in_string = format!("text = '{}'", "[{.".repeat(CONFIG_CONTAINERS_MAX));
        assert_eq!(check_toml_size(&in_string, CONFIG_CONTAINERS_MAX), Ok(()));
    }
}
