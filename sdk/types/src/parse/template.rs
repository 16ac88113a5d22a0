//! References to other variables in a value: `${NAME}`, and `$NAME` unless the value looks like a hash or a password.

use std::collections::BTreeSet;
use std::ops::Range;

/// Linux starts no program with a longer variable.
const VALUE_MAX_BYTES: usize = 128 << 10;

/// A value that may refer to other variables.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Template {
    pub(super) text: String,
    /// The positions of the dollar signs that were escaped or quoted.
    pub(super) literal_dollars: BTreeSet<usize>,
}

/// One place in a [`Template`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Reference<'a> {
    range: Range<usize>,
    name: &'a str,
    /// It has the form `${NAME}`.
    pub has_braces: bool,
}

/// Why a [`Template`] has no value. Values may be secrets, so this has no part of one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, derive_more::Display)]
pub enum ExpansionError {
    /// A reference has no value.
    #[display("refers to a variable that is not set before it")]
    Unknown,
    /// The result could not be passed to a program.
    #[display("expands to more than {VALUE_MAX_BYTES} bytes")]
    TooLong,
}

impl Template {
    /// Returns a value in which each dollar sign may begin a reference.
    pub fn new(text: String) -> Self {
        Self { text, literal_dollars: BTreeSet::new() }
    }

    /// Returns its references. `$name` in lower case is one only if the variable `is_known`.
    pub fn references(&self, is_known: impl Fn(&str) -> bool) -> Vec<Reference<'_>> {
        let mut found = Vec::new();
        let mut has_other_dollars = false;
        for (start, _) in
            self.text.match_indices('$').filter(|(start, _)| !self.literal_dollars.contains(start))
        {
            let rest = self.text[start + 1..].split('$').next().unwrap_or_default();
            let name = rest
                .split(|char: char| !char.is_ascii_alphanumeric() && char != '_')
                .next()
                .unwrap_or_default();
            let is_upper_case = name.starts_with(char::is_uppercase) && !name.contains(char::is_lowercase);

            if let Some((name, _)) = rest.strip_prefix('{').and_then(|rest| rest.split_once('}')) {
                found.push(Reference {
                    range: start..start + name.len() + "${}".len(),
                    name,
                    has_braces: true,
                });
            } else if is_upper_case || is_known(name) {
                found.push(Reference {
                    range: start..start + name.len() + "$".len(),
                    name,
                    has_braces: false,
                });
            } else {
                has_other_dollars = true;
            }
        }
        found.retain(|reference| reference.has_braces || !has_other_dollars);
        found
    }

    /// Replaces each reference once.
    ///
    /// # Errors
    /// See [`ExpansionError`].
    pub fn expand<'a>(&self, value_of: impl Fn(&str) -> Option<&'a str>) -> Result<String, ExpansionError> {
        let mut expanded = String::new();
        let mut end = 0;
        for Reference { range, name, .. } in self.references(|name| value_of(name).is_some()) {
            expanded += &self.text[end..range.start];
            expanded += value_of(name).ok_or(ExpansionError::Unknown)?;
            end = range.end;
            if expanded.len() + self.text.len() - end > VALUE_MAX_BYTES {
                return Err(ExpansionError::TooLong);
            }
        }
        Ok(expanded + &self.text[end..])
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn expanded(value: &str) -> Result<String, ExpansionError> {
        let known = [("A", "é$B"), ("host", "db")];
        Template::new(value.to_owned()).expand(|name| Some(known.iter().find(|known| known.0 == name)?.1))
    }

    #[test]
    fn references_are_replaced_once() {
        assert_eq!(expanded("$A/${A}x$host:5").unwrap(), "é$B/é$Bxdb:5");
        assert_eq!(expanded("pa$$A@${host}").unwrap(), "pa$$A@db");
    }

    #[test]
    fn hashes_and_passwords_stay_as_they_are() {
        for value in
            ["$2b$12$A/x.Y", "$argon2id$v=19$A$B", "me:$apr1$A.$B", "pbkdf2$600$A$B=", "pa$word", "5$", "${"]
        {
            assert_eq!(expanded(value).unwrap(), value);
        }
    }

    #[test]
    fn an_unknown_reference_or_a_huge_result_is_rejected() {
        for value in ["$OTHER", "${OTHER}", "${A:-default}"] {
            assert_eq!(expanded(value), Err(ExpansionError::Unknown));
        }
        assert_eq!(expanded(&"$A".repeat(VALUE_MAX_BYTES / 2)), Err(ExpansionError::TooLong));
    }
}
