//! Formats numbers and texts for cells.

use kenger_manifest::idn;
use kenger_types::Timestamp;
use kenger_types::name::version_label;
use kenger_types::text::age;
use kenger_types::traffic::VersionRate;
use maud::{Markup, html};

use crate::language::Language;
use crate::model::Viewer;

/// Stands for a value that is unknown or does not exist.
pub(crate) const UNKNOWN: &str = "–";

/// From this percentage of failed requests on, a figure is shown as bad.
const BAD_PERCENT: f64 = 1.0;

/// Longer names of versions are cut in tables.
const VERSION_CHARS_MAX: usize = 40;

/// Returns a short text for a version.
pub(crate) fn version_text(version: &str) -> String {
    excerpt(&without_direction_marks(version_label(version)), VERSION_CHARS_MAX)
}

/// Leaves out characters that change the direction of the text around them.
pub(crate) fn without_direction_marks(text: &str) -> String {
    let is_visible = |char: &char| !matches!(char, '\u{200e}' | '\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}');
    text.chars().filter(is_visible).collect()
}

/// Returns the beginning of a long text.
pub(crate) fn excerpt(text: &str, max_chars: usize) -> String {
    text.char_indices()
        .nth(max_chars)
        .map_or_else(|| text.to_owned(), |(end, _)| format!("{}…", &text[..end]))
}

/// The stats of some requests as text. Without requests there is no failure rate, rather than one of 0%.
pub(crate) struct RateTexts {
    pub(crate) per_second: String,
    pub(crate) failed: String,
    pub(crate) failed_class: &'static str,
    pub(crate) refused: String,
    pub(crate) p50: String,
    pub(crate) p99: String,
}

impl RateTexts {
    pub(crate) fn new(known: Option<&VersionRate>) -> Self {
        let used = known.filter(|it| it.per_second > 0.0);
        let or_unknown = |text: Option<String>| text.unwrap_or_else(|| UNKNOWN.to_owned());
        Self {
            per_second: or_unknown(known.map(|it| rate(it.per_second))),
            failed: or_unknown(used.map(|it| percent(it.failed_percent()))),
            failed_class: used.map_or("", |it| failure_class(it.failed_percent())),
            refused: or_unknown(used.map(|it| percent(it.refused_percent()))),
            p50: milliseconds(used.and_then(|it| it.quantile_ms(0.5))),
            p99: milliseconds(used.and_then(|it| it.quantile_ms(0.99))),
        }
    }
}

/// Formats requests a second.
pub(crate) fn rate(per_second: f64) -> String {
    if per_second >= 100.0 { format!("{per_second:.0}") } else { format!("{per_second:.1}") }
}

pub(crate) fn percent(percent: f64) -> String {
    if percent >= 10.0 { format!("{percent:.0}%") } else { format!("{percent:.1}%") }
}

/// Returns the CSS class of a percentage of failed requests.
pub(crate) fn failure_class(failed_percent: f64) -> &'static str {
    if failed_percent >= BAD_PERCENT { "bad" } else { "" }
}

pub(crate) fn milliseconds(ms: Option<f64>) -> String {
    match ms {
        None => UNKNOWN.to_owned(),
        Some(ms) if ms >= 1_000.0 => format!("{:.1} s", ms / 1_000.0),
        Some(ms) if ms >= 10.0 => format!("{ms:.0} ms"),
        Some(ms) => format!("{ms:.1} ms"),
    }
}

/// Formats a time, such as `12s`.
pub(crate) fn duration(language: Language, seconds: u64) -> String {
    let english = age(seconds);
    let unit = match english.chars().last() {
        Some('s') => " 秒",
        Some('m') => " 分钟",
        Some('h') => " 小时",
        _ => " 天",
    };
    match language {
        Language::English => english,
        Language::Chinese => english.trim_end_matches(|char: char| !char.is_ascii_digit()).to_owned() + unit,
    }
}

/// Shows how long ago something happened.
pub(crate) fn ago(viewer: &Viewer, at: Timestamp) -> Markup {
    let seconds = viewer.now.unix_ms().saturating_sub(at.unix_ms()) / 1_000;
    let age = duration(viewer.language, seconds);
    html! { time datetime=(at.to_string()) { (say!(viewer.language, "{age} ago", "{age}前")) } }
}

/// Shows a date and time in UTC, which `page.js` converts to the viewer's time zone.
pub(crate) fn clock_time(at: Timestamp) -> Markup {
    let exact = at.to_string();
    let seconds = exact.split('.').next().unwrap_or_default().replace('T', " ");
    html! { time.clock datetime=(exact) title=(exact) { (seconds) " UTC" } }
}

/// Shows a time in the future or the past.
pub(crate) fn relative_time(viewer: &Viewer, time: Timestamp) -> Markup {
    let Some(left_ms) = time.unix_ms().checked_sub(viewer.now.unix_ms()) else { return ago(viewer, time) };
    let left = duration(viewer.language, left_ms / 1_000);
    html! { time datetime=(time.to_string()) { (say!(viewer.language, "in {left}", "{left}后")) } }
}

/// Shows an address or the name of a route, and its Unicode spelling if that differs.
pub(crate) fn stored_name(name: &str) -> Markup {
    let unicode = idn::to_unicode(name);
    html! { code { (name) } @if unicode != name { " " small { bdi { (unicode) } } } }
}

/// Shows the text between backticks as code.
pub(crate) fn with_code(text: &str) -> Markup {
    html! { @for (index, piece) in text.split('`').enumerate() {
        @if index % 2 == 1 { code { (piece) } } @else { (piece) }
    } }
}

/// Joins items of a list.
pub(crate) fn join<T: AsRef<str>>(language: Language, items: impl IntoIterator<Item = T>) -> String {
    let items: Vec<T> = items.into_iter().collect();
    items.iter().map(AsRef::as_ref).collect::<Vec<_>>().join(language.of(", ", "、"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_of_versions_cannot_disturb_the_page() {
        assert_eq!([version_text(""), version_text("v1\u{202e}")], ["(none)", "v1"]);
        assert_eq!(version_text(&"x".repeat(500)).chars().count(), VERSION_CHARS_MAX + 1);
    }

    #[test]
    fn numbers_have_about_two_digits() {
        assert_eq!([rate(0.0), rate(12.34), rate(1234.5)], ["0.0", "12.3", "1234"]);
        assert_eq!([percent(0.04), percent(9.96), percent(50.4)], ["0.0%", "10.0%", "50%"]);
        let ms = [None, Some(0.21), Some(57.3), Some(2_345.0)].map(milliseconds);
        let texts = [5, 150, 7_200, 200_000].map(|seconds| duration(Language::Chinese, seconds));
        assert_eq!(texts, ["5 秒", "2 分钟", "2 小时", "2 天"]);
        assert_eq!(ms, ["–", "0.2 ms", "57 ms", "2.3 s"]);
    }
}
