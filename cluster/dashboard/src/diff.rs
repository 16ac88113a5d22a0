//! Shows the differences between two texts, line by line.

use std::borrow::Cow;
use std::time::{Duration, Instant};

use maud::{Markup, html};
use similar::algorithms::{Capture, Compact, Replace, myers};
use similar::{ChangeTag, DiffOp, group_diff_ops};

use crate::format::excerpt;
use crate::language::Language;

/// Unchanged lines around each change.
const CONTEXT_LINES: usize = 2;
const LINES_MAX: usize = 200;
/// After this time the search settles for a correct diff that is not the shortest.
const SEARCH_MAX: Duration = Duration::from_millis(20);

/// The room that is left for one or several diffs.
pub(crate) struct Budget {
    lines: usize,
    line_chars_max: usize,
    /// Something was left out.
    pub(crate) is_exceeded: bool,
}

impl Budget {
    pub(crate) fn new(lines: usize, line_chars_max: usize) -> Self {
        Self { lines, line_chars_max, is_exceeded: false }
    }

    /// Returns as much of a line as may be shown.
    pub(crate) fn fit(&mut self, line: &str) -> String {
        let shown = excerpt(line, self.line_chars_max);
        self.is_exceeded |= shown != line;
        shown
    }
}

/// Shows a diff with whole lines.
pub(crate) fn diff(language: Language, before: &str, after: &str) -> Markup {
    diff_within(language, before, after, &mut Budget::new(LINES_MAX, usize::MAX))
}

pub(crate) fn diff_within(language: Language, before: &str, after: &str, budget: &mut Budget) -> Markup {
    // A last line that only gains or loses its line ending is unchanged.
    let ending = if after.contains("\r\n") { "\r\n" } else { "\n" };
    let old_text = terminated(before, ending);
    let new_text = terminated(after, ending);
    let old = split_lines(&old_text);
    let new = split_lines(&new_text);
    let note = final_newline_note(language, before, after);

    // `None` separates two groups of changes.
    let mut lines = Vec::new();
    for group in group_diff_ops(compare(&old, &new), CONTEXT_LINES) {
        lines.extend((!lines.is_empty()).then_some(None));
        lines.extend(group.iter().flat_map(|operation| operation.iter_changes(&old, &new)).map(Some));
    }
    // Without it, a change of the line endings would be invisible.
    let carriage_return = if before.contains('\r') && !after.contains('\r') { "␍" } else { "" };

    let shown = lines.len().min(budget.lines);
    let more = lines.len() - shown;
    budget.lines -= shown;
    budget.is_exceeded |= more > 0;

    html! { @if !lines.is_empty() || note.is_some() { pre.diff tabindex="0" {
        @for line in lines.iter().take(shown) {
            @if let Some(line) = line {
                @let text = budget.fit(&line.value().trim_end_matches('\n').replace('\r', carriage_return));
                @match line.tag() {
                    ChangeTag::Delete => del { "- " (text) },
                    ChangeTag::Insert => ins { "+ " (text) },
                    ChangeTag::Equal => span { "  " (text) },
                }
            } @else { span.quiet { "⋯" } }
        }
        @if more > 0 { span.quiet { (say!(language, "and {more} more lines", "另有 {more} 行")) } }
        @if let Some(note) = note { span.quiet { (note) } }
    } } }
}

/// Splits after each LF, CRLF or lone CR.
fn split_lines(mut text: &str) -> Vec<&str> {
    let mut lines = Vec::new();
    while !text.is_empty() {
        let end = match text.find(['\r', '\n']) {
            Some(index) if text[index..].starts_with("\r\n") => index + 2,
            Some(index) => index + 1,
            None => text.len(),
        };
        lines.push(&text[..end]);
        text = &text[end..];
    }
    lines
}

/// `similar::TextDiff` does the same, but compiles each of its algorithms for each of its options: about 1 MB of code.
#[expect(clippy::disallowed_methods, reason = "the deadline limits real CPU time")]
fn compare(old: &[&str], new: &[&str]) -> Vec<DiffOp> {
    let deadline = Instant::now() + SEARCH_MAX;
    let mut edits = Compact::new(Replace::new(Capture::new()), old, new);
    let Ok(()) = myers::diff_deadline(&mut edits, old, 0..old.len(), new, 0..new.len(), Some(deadline));
    edits.into_inner().into_inner().into_ops()
}

fn terminated<'a>(text: &'a str, ending: &str) -> Cow<'a, str> {
    if text.is_empty() || text.ends_with('\n') { text.into() } else { format!("{text}{ending}").into() }
}

fn final_newline_note(language: Language, before: &str, after: &str) -> Option<&'static str> {
    match (before.chars().last()? == '\n', after.chars().last()? == '\n') {
        (false, true) => Some(language.of("A newline is added at the end.", "末尾增加了换行符。")),
        (true, false) => Some(language.of("The newline at the end is removed.", "末尾的换行符被删除。")),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_changed_lines_and_their_context_are_shown_as_text() {
        let before = "a\nb\nc\nd\ne\n";
        let shown = diff(Language::English, before, "a\nb\nc\nd\n<e>\n").into_string();
        let lines = "<span>  c</span><span>  d</span><del>- e</del><ins>+ &lt;e&gt;</ins>";
        assert_eq!(shown, format!(r#"<pre class="diff" tabindex="0">{lines}</pre>"#));
        assert_eq!(diff(Language::English, before, before).into_string(), "");
    }

    #[test]
    fn lines_keep_their_endings() {
        assert_eq!(split_lines("a\n\nb\r\n行\r\r\nd"), ["a\n", "\n", "b\r\n", "行\r", "\r\n", "d"]);
        assert!(split_lines("").is_empty());
    }

    #[test]
    fn a_long_diff_says_how_much_is_missing() {
        let shown = diff(Language::English, "", &"x\n".repeat(LINES_MAX + 7)).into_string();
        assert_eq!(shown.matches("<ins>").count(), LINES_MAX);
        assert!(shown.contains("and 7 more lines"), "{shown}");
    }

    #[test]
    fn appending_a_line_leaves_the_last_one_unchanged() {
        for (before, after) in [("a\nb", "a\nb\nc"), ("a\r\nb", "a\r\nb\r\nc")] {
            let shown = diff(Language::English, before, after).into_string();
            assert!(shown.ends_with("<span>  b</span><ins>+ c</ins></pre>"), "{shown}");
        }
    }

    #[test]
    fn a_change_of_only_the_final_newline_is_visible() {
        assert!(diff(Language::English, "a", "a\n").into_string().contains("newline is added"));
        assert!(diff(Language::English, "a\n", "a").into_string().contains("is removed"));
    }
}
