//! References to other variables in a value: `${NAME}`, and `$NAME` unless the value looks like a hash or a password.

use std::ops::Range;

use super::environment::Variable;

/// Linux starts no program with a longer variable.
const VALUE_MAX_BYTES: usize = 128 << 10;

/// Returns the position and the name of each reference.
pub(super) fn references<'a>(value: &'a str, known: &[Variable]) -> Vec<(Range<usize>, &'a str)> {
    let mut found = Vec::new();
    let mut has_other_dollars = false;
    for (start, _) in value.match_indices('$') {
        let rest = value[start + 1..].split('$').next().unwrap_or_default();
        let name =
            rest.split(|char: char| !char.is_ascii_alphanumeric() && char != '_').next().unwrap_or_default();
        let is_upper_case = name.starts_with(char::is_uppercase) && !name.contains(char::is_lowercase);

        if let Some((name, _)) = rest.strip_prefix('{').and_then(|rest| rest.split_once('}')) {
            found.push((start..start + name.len() + "${}".len(), name));
        } else if is_upper_case || known.iter().any(|variable| variable.name == name) {
            found.push((start..start + name.len() + "$".len(), name));
        } else {
            has_other_dollars = true;
        }
    }
    found.retain(|(range, _)| !has_other_dollars || value[range.clone()].ends_with('}'));
    found
}

/// Replaces each reference by the last of the `known` variables with its name. Errors quote no part of the value.
pub(super) fn expand(variable: &Variable, known: &[Variable]) -> Result<String, String> {
    let Variable { name, value, .. } = variable;
    let mut expanded = value.clone();
    for (range, wanted) in references(value, known).into_iter().rev() {
        let other = known.iter().rfind(|other| other.name == wanted).ok_or_else(|| {
            format!("{name} refers to a variable that is not set before it; set that, or use single quotes in an --env-file")
        })?;
        expanded.replace_range(range, &other.value);
        if expanded.len() > VALUE_MAX_BYTES {
            return Err(format!("{name} expands to more than {VALUE_MAX_BYTES} bytes"));
        }
    }
    Ok(expanded)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn expanded(value: &str) -> Result<String, String> {
        let known = ["A=old", "A=é$B", "host=db"].map(|flag| Variable::from_flag(flag).unwrap());
        expand(&Variable::new("X", value.to_owned())?, &known)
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
        for value in ["$HIDDEN", "${HIDDEN}", "${A:-HIDDEN}", &"$A".repeat(VALUE_MAX_BYTES / 2)] {
            assert!(!expanded(value).unwrap_err().contains("HIDDEN"));
        }
    }
}
