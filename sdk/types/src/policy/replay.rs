//! The URLs of visitors that an operator lets checks replay. Since release 0.7.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use crate::schema::describe;
use crate::{HealthPath, Invalid, parse};

const ALL: &str = "all";
const ANY_QUERY: &str = "?*";
const ANY_REST: &str = "/**";
/// With these, a server may read a path as one that the pattern does not match.
const AMBIGUOUS: [&str; 8] = ["/.", "//", "\\", ";", "%2e", "%2f", "%5c", "%25"];

/// `all`, or a path as a node receives it. `*` stands for text within one segment, a final `/**` for any further segments, and a
/// final `?*` for any query.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "String")]
pub struct ReplayPattern(String);

describe!(ReplayPattern, "`all`, or a pattern such as `/posts/*`, `/docs/**` or `/search?*`.", {
    "type": "string", "minLength": 1
});

impl ReplayPattern {
    /// Maximum number of patterns of a namespace.
    pub const COUNT_MAX: usize = 32;
    /// The key of a node's metadata with a [list](Self::parse_list). It applies if the policy has none.
    pub const METADATA_KEY: &str = "kenger.replay";

    /// Parses `none`, or patterns that are separated by commas or whitespace.
    ///
    /// # Errors
    /// A pattern is invalid, or there are too many.
    pub fn parse_list(text: &str) -> Result<Vec<Self>, Invalid> {
        if parse::is_keyword(text, "none") {
            return Ok(Vec::new());
        }

        let items = parse::items(text).flat_map(str::split_whitespace);
        let patterns: Vec<_> = items.map(str::parse).collect::<Result<_, _>>()?;
        Self::check_count(&patterns)?;
        if patterns.is_empty() {
            Err(Invalid("must be a pattern, all or none".to_owned()))
        } else {
            Ok(patterns)
        }
    }

    pub(super) fn check_count(patterns: &[Self]) -> Result<(), Invalid> {
        match patterns.len() {
            ..=Self::COUNT_MAX => Ok(()),
            count => {
                Err(Invalid(format!("replay must have at most {} patterns, not {count}", Self::COUNT_MAX)))
            }
        }
    }

    /// If a path with its query matches, returns the part of it that `all`, `/**` and `?*` stand for. A final slash is optional.
    pub fn match_rest<'a>(&self, target: &'a str) -> Option<&'a str> {
        if self.0 == ALL {
            return Some(target);
        }

        let (pattern, has_query) = strip(&self.0, ANY_QUERY);
        let (pattern, has_rest) = strip(pattern, ANY_REST);
        let (path, query) = target.split_at(target.find('?').unwrap_or(target.len()));
        let mut rest = path;
        for expected in pattern.trim_end_matches('/').split('/').skip(1) {
            let segment = rest.strip_prefix('/')?.split('/').next()?;
            let (own, next) = rest.split_at(1 + segment.len());
            if segment != expected && (is_ambiguous(own) || !matches_wildcard(expected, segment)) {
                return None;
            }
            rest = next;
        }

        let covers_rest = matches!(rest, "" | "/") || (has_rest && !is_ambiguous(rest));
        (covers_rest && (has_query || query.is_empty())).then(|| &target[path.len() - rest.len()..])
    }
}

/// Also returns whether the suffix was there.
fn strip<'a>(text: &'a str, suffix: &str) -> (&'a str, bool) {
    text.strip_suffix(suffix).map_or((text, false), |start| (start, true))
}

fn is_ambiguous(path: &str) -> bool {
    let path = path.to_ascii_lowercase();
    AMBIGUOUS.iter().any(|part| path.contains(part))
}

fn matches_wildcard(expected: &str, segment: &str) -> bool {
    let inner =
        expected.split_once('*').and_then(|(start, end)| segment.strip_prefix(start)?.strip_suffix(end));
    inner.is_some_and(|inner| !inner.is_empty())
}

impl FromStr for ReplayPattern {
    type Err = Invalid;

    fn from_str(text: &str) -> Result<Self, Invalid> {
        let text = parse::trim(text);
        if parse::is_keyword(text, ALL) || text == "*" {
            return Ok(Self(ALL.to_owned()));
        }

        let (path, _) = strip(strip(text, ANY_QUERY).0, ANY_REST);
        let rule = if !text.starts_with('/') {
            "write a path such as /posts/*, or all"
        } else if path.contains(['?', '#']) {
            "end it with ?* to allow any query"
        } else if path.split('/').any(|segment| segment.matches('*').count() > 1) {
            "a segment can have one *, and only the last one can be **"
        } else if path.contains(['{', '<', '[', '\\']) || path.contains("/:") || path.contains("/.*") {
            "write * for a variable segment"
        } else if !text.is_ascii() {
            "percent-encode it, as browsers do"
        } else {
            return Ok(Self(text.parse::<HealthPath>()?.to_string()));
        };
        Err(Invalid(format!("{text:?} is not a replay pattern: {rule}")))
    }
}

impl TryFrom<String> for ReplayPattern {
    type Error = Invalid;

    fn try_from(text: String) -> Result<Self, Invalid> {
        text.parse()
    }
}

impl fmt::Display for ReplayPattern {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pattern_matches_only_what_it_names() {
        for (pattern, matching, others) in [
            (
                "/posts/*",
                "/posts/3 /posts/tea/",
                "/posts /posts/ /posts/3/delete /posts/3?do=delete /Posts/3",
            ),
            ("/posts/*", "/posts/a.b", "/posts/.. /posts/%2E%2E /posts/3%2Fdelete /posts/3;x /posts/a\\b"),
            ("/docs/**", "/docs /docs/ /docs/a/b", "/docsx /docs/../vote /docs/a?b"),
            ("/search/?*", "/search /search/?q=/..", "/search/a?q=1"),
            ("/*/a-*.html", "/x/a-1.html", "/x/a-.html /x/b-1.html /a-1.html"),
            ("/.well-known/*", "/.well-known/a", "/a/a"),
            ("/", "/", "/a /?a"),
            ("/**?*", "/ /a/b?c", "//a"),
            ("ALL", "/ /a/b?c", ""),
        ] {
            let pattern: ReplayPattern = pattern.parse().unwrap();
            for (targets, expected) in [(matching, true), (others, false)] {
                for target in targets.split_whitespace() {
                    assert_eq!(pattern.match_rest(target).is_some(), expected, "{pattern} and {target}");
                }
            }
        }
    }

    #[test]
    fn a_list_is_read_as_typed_or_rejected_with_the_rule() {
        let plain = ReplayPattern::parse_list("/a/*,/b").unwrap();
        for typed in ["\u{feff}/a/*， /b,", "/a/*\r\n/b\r\n", "/a/* /b"] {
            assert_eq!(ReplayPattern::parse_list(typed).as_ref(), Ok(&plain), "{typed}");
        }
        assert_eq!(ReplayPattern::parse_list("None"), Ok(Vec::new()));

        for (wrong, rule) in [
            ("true", "or all"),
            ("https://a.test/*", "write a path"),
            ("/a?b=*", "end it with ?*"),
            ("/**/a", "only the last"),
            ("/posts/:id", "write *"),
            ("/posts/{id}", "write *"),
            ("/posts/.*", "write *"),
            ("/文档/*", "percent-encode"),
            (" ", "all or none"),
            (&"/a,".repeat(33), "at most 32"),
        ] {
            let Invalid(error) = ReplayPattern::parse_list(wrong).unwrap_err();
            assert!(error.contains(rule), "{error}");
        }
    }
}
