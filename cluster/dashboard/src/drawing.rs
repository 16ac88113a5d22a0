//! Draws the traffic of versions as a bar. Colors are CSS classes, because the Content-Security-Policy forbids inline styles.

use maud::{Markup, html};

use crate::format::{percent, version_text};

/// Draws a part of a whole for each version, with its color.
pub(crate) fn bar(parts: &[(&str, &'static str, f64)]) -> Markup {
    let sum: f64 = parts.iter().map(|(_, _, size)| size).sum();
    let (mut slices, mut x) = (Vec::new(), 0.0);
    for (version, color, size) in parts.iter().filter(|(_, _, size)| *size > 0.0) {
        let width = size * 100.0 / sum;
        slices.push((x, width, *color, format!("{} {}", version_text(version), percent(width))));
        x += width;
    }
    let label = slices.iter().map(|(_, _, _, text)| text.as_str()).collect::<Vec<_>>().join(", ");
    html! {
        svg.bar viewBox="0 0 100 1" preserveAspectRatio="none" role="img" aria-label=(label) {
            @for (x, width, color, text) in &slices {
                rect.(color) x=(format!("{x:.2}")) y="0" width=(format!("{width:.2}")) height="1" { title { (text) } }
            }
        }
        span.legend aria-hidden="true" {
            @for (_, _, color, text) in &slices { span { i.(color) {} (text) } " " }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_version_without_a_name_and_one_with_markup_are_readable() {
        let bar = bar(&[("", "c0", 1.0), ("<script>", "c1", 3.0), ("v3", "c2", 0.0)]).into_string();
        assert!(bar.contains("(none) 25%, &lt;script&gt; 75%") && !bar.contains("v3"), "{bar}");
    }
}
