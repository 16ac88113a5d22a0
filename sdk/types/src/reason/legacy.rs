//! Reads the texts of releases before 0.5, which have no codes: reasons in their states, backups and gateway
//! caches. No other module may match Kenger's own texts.
//!
//! Released texts never change, so the English templates of the catalog serve as patterns. `released.txt` has the texts
//! of the releases.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::LazyLock;

use super::catalog::{Entry, Kind, changes, code, entries, verbatim};
use super::value::{Argument, Reason};

/// Part of the reason of a rollout that is blocked for capacity.
pub(crate) const CAPACITY_TEXT: &str = "needs more nodes for";
/// Longer texts are not matched. Gateways can report any text, and a template with several reasons backtracks.
const TEXT_MAX_BYTES: usize = 1_024;
/// An inner reason may contain the text that follows it, so this many of its possible ends are tried. Bounds the backtracking.
const ENDS_MAX: usize = 4;

/// The templates, those with the most literal text first.
static PATTERNS: LazyLock<Vec<&Entry>> = LazyLock::new(|| {
    let literal_bytes = |entry: &Entry| -> usize {
        entry.english.split('{').map(|piece| piece.split_once('}').map_or(piece, |(_, it)| it).len()).sum()
    };

    // What members say about a change was never stored.
    let is_about_change = |entry: &Entry| changes::ENTRIES.iter().any(|it| it.code == entry.code);
    let mut patterns: Vec<_> =
        entries().filter(|entry| entry.code != code::verbatim && !is_about_change(entry)).collect();
    patterns.sort_by_key(|entry| Reverse(literal_bytes(entry)));
    patterns
});

/// Returns the reason that a text field stands for: `coded` if the sender has added it, and otherwise what the text says.
/// An unknown text gets the code `verbatim`.
pub fn resolve(text: &str, coded: Option<&Reason>) -> Reason {
    coded.filter(|coded| coded.text() == text).cloned().unwrap_or_else(|| parse(text, Reason::DEPTH_MAX))
}

/// Returns whether the reason of a rollout says that it needs more nodes.
pub(crate) fn is_capacity_shortage(reason: &str) -> bool {
    reason.contains(CAPACITY_TEXT)
}

fn parse(text: &str, depth: usize) -> Reason {
    if depth <= 1 || text.len() > TEXT_MAX_BYTES {
        return verbatim(text);
    }

    // The progress of a step has the shape of a comparison.
    let is_progress = text.contains(" succeeded; ");
    let mut patterns = PATTERNS.iter().filter(|entry| !is_progress || entry.code != code::comparison);
    let found = patterns.find_map(|entry| Some((entry, captures(entry, entry.english, text)?)));
    let Some((entry, captures)) = found else { return verbatim(text) };

    let args = captures.into_iter().map(|(name, (kind, value))| {
        let argument = match kind {
            Kind::Reason => Argument::Reason(parse(value, depth - 1)),
            Kind::Text | Kind::Number => Argument::Text(value.to_owned()),
        };
        (name.to_owned(), argument)
    });
    Reason::new(entry.code, entry.english, args.collect())
}

type Captures<'a> = BTreeMap<&'static str, (Kind, &'a str)>;

/// Matches a text against the rest of an entry's template. Each placeholder takes as little as possible.
fn captures<'a>(entry: &Entry, template: &'static str, text: &'a str) -> Option<Captures<'a>> {
    let Some((literal, template)) = template.split_once('{') else {
        return (text == template).then(Captures::new);
    };
    let text = text.strip_prefix(literal)?;
    let (name, template) = template.split_once('}')?;
    let (_, kind) = *entry.parameters.iter().find(|(known, _)| *known == name)?;

    let next_literal = template.split('{').next()?;
    let ends: Vec<usize> = match template.contains('{') {
        true => text.match_indices(next_literal).map(|(end, _)| end).collect(),
        false => vec![text.strip_suffix(next_literal)?.len()],
    };
    let attempts = if kind == Kind::Reason { ENDS_MAX } else { 1 };

    ends.into_iter().take(attempts).find_map(|end| {
        let (value, rest) = text.split_at(end);
        if !accepts(kind, value) {
            return None;
        }

        // A name that occurs twice has one value.
        let mut captures = captures(entry, template, rest)?;
        let later = captures.insert(name, (kind, value));
        later.is_none_or(|(_, later)| later == value).then_some(captures)
    })
}

fn accepts(kind: Kind, value: &str) -> bool {
    match kind {
        // Otherwise a version would swallow the clauses around it.
        Kind::Text => !value.contains(": ") && !value.contains("; "),
        Kind::Number => value.parse::<u64>().is_ok(),
        Kind::Reason => !value.is_empty(),
    }
}
