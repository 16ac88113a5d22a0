//! Shows the differences between two texts, line by line.

use std::borrow::Cow;
use std::time::Duration;

use maud::{Markup, html};
use similar::{ChangeTag, TextDiff};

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
    let old_lines = terminated(before, ending);
    let new_lines = terminated(after, ending);
    let diff = TextDiff::configure().timeout(SEARCH_MAX).diff_lines(&*old_lines, &*new_lines);
    let note = final_newline_note(language, before, after);

    // `None` separates two groups of changes.
    let mut lines = Vec::new();
    for group in diff.grouped_ops(CONTEXT_LINES) {
        lines.extend((!lines.is_empty()).then_some(None));
        lines.extend(group.iter().flat_map(|operation| diff.iter_changes(operation)).map(Some));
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
