//! Draws values over time as SVG, with axes, markers and the values that `page.js` shows under the pointer.
//!
//! Positions are percentages, so that a graph fills any width without stretching its text. Colors are CSS classes,
//! because the Content-Security-Policy forbids inline styles.

use std::fmt::Write;

use kenger_types::Timestamp;
use maud::{Markup, html};

use crate::format::{UNKNOWN, join};
use crate::history::{INTERVAL_SECONDS, Interval};
use crate::language::Language;

/// The distances between the labels of the time axis.
const TICK_SECONDS: [u32; 5] = [20, 30, 60, 120, 300];
const TICKS_MAX: u32 = 4;
/// The part of its interval that a column fills.
const COLUMN_WIDTH: f32 = 0.86;
/// A marker has a label if the next one is at least this many percent away.
const LABEL_DISTANCE_PERCENT: f32 = 14.0;

/// What the graphs of one view share.
pub(crate) struct Frame {
    pub(crate) language: Language,
    /// Oldest first; not empty.
    pub(crate) intervals: Vec<Interval>,
    /// Oldest first.
    pub(crate) markers: Vec<Marker>,
}

/// An event, drawn as a vertical line.
pub(crate) struct Marker {
    pub(crate) at: Timestamp,
    pub(crate) label: String,
    pub(crate) description: String,
    pub(crate) class: &'static str,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Shape {
    /// Columns on top of each other.
    Stacked,
    /// Columns in front of each other.
    Columns,
    Lines,
}

pub(crate) struct Series {
    pub(crate) name: String,
    pub(crate) color: &'static str,
    /// One for each interval of the frame.
    pub(crate) values: Vec<Option<f32>>,
}

pub(crate) struct Graph {
    pub(crate) title: &'static str,
    pub(crate) shape: Shape,
    pub(crate) format: fn(f64) -> String,
    /// The value axis reaches at least this far, so that small variations do not fill the graph.
    pub(crate) top_min: f32,
    pub(crate) series: Vec<Series>,
}

impl Frame {
    pub(crate) fn draw(&self, graph: &Graph) -> Markup {
        let count = self.intervals.len();
        let top = round_up(graph.highest(count).max(graph.top_min));

        html! { figure {
            figcaption { (graph.title) }
            svg.graph role="img" tabindex="0" aria-label=(graph.title) {
                @for (y, value) in [("0", top), ("50%", top / 2.0), ("100%", 0.0)] {
                    line.grid x1="0" x2="100%" y1=(y) y2=(y) {}
                    text x="-6" y=(y) dy="4" text-anchor="end" { (graph.axis_label(value)) }
                }
                (self.time_axis())
                svg viewBox=(format!("0 0 {count} 100")) preserveAspectRatio="none" {
                    g.line[graph.shape == Shape::Lines].columns[graph.shape == Shape::Columns] {
                        @for (series, path) in graph.series.iter().zip(graph.paths(count, top)) {
                            path.(series.color) d=(path) {}
                        }
                    }
                    @for (index, interval) in self.intervals.iter().enumerate() {
                        rect.interval.unknown[!interval.is_known] x=(index) width="1" height="100"
                            data-at=(interval.end.unix_ms()) data-values=(self.values(graph, index)) {}
                    }
                }
                (self.marker_lines())
            }
        } }
    }

    fn time_axis(&self) -> Markup {
        let span = self.span_seconds();
        let step = TICK_SECONDS.into_iter().find(|step| span / step < TICKS_MAX).unwrap_or(span);

        html! { @for seconds in (0..=span / step).map(|tick| tick * step) {
            @let x = 100.0 - seconds as f32 * 100.0 / span as f32;
            text x=(format!("{x:.1}%")) y="100%" dy="16" text-anchor=(if seconds == 0 { "end" } else { "middle" }) {
                (self.tick_label(seconds, step))
            }
        } }
    }

    /// All labels of an axis have the unit of its step.
    fn tick_label(&self, seconds: u32, step: u32) -> String {
        let minutes = seconds / 60;
        match (seconds, step % 60) {
            (0, _) => self.language.of("now", "现在").to_owned(),
            (_, 0) => say!(self.language, "−{minutes}m", "−{minutes} 分钟"),
            _ => say!(self.language, "−{seconds}s", "−{seconds} 秒"),
        }
    }

    fn marker_lines(&self) -> Markup {
        let placed = self.markers.iter().filter_map(|marker| Some((self.position(marker.at)?, marker)));
        let placed: Vec<_> = placed.collect();

        html! { @for (index, (x, marker)) in placed.iter().enumerate() {
            @let at = format!("{x:.1}%");
            g.marker.(marker.class) {
                line x1=(at) x2=(at) y1="-4" y2="100%" {}
                @if placed.get(index + 1).is_none_or(|(next, _)| next - x >= LABEL_DISTANCE_PERCENT) {
                    text x=(at) y="-8" text-anchor=(if *x > 85.0 { "end" } else { "middle" }) { (marker.label) }
                }
            }
        } }
    }

    /// Returns the lines that describe an interval.
    fn values(&self, graph: &Graph, index: usize) -> String {
        let interval = self.intervals[index];
        let mut lines = Vec::new();
        if interval.is_known {
            lines.extend(graph.series.iter().map(|series| {
                let value = series.values[index].map(|value| (graph.format)(value.into()));
                format!("{}: {}", series.name, value.as_deref().unwrap_or(UNKNOWN))
            }));
        } else {
            lines.push(self.language.of("no data", "没有数据").to_owned());
        }

        let is_within = |marker: &&Marker| {
            let before_end = interval.end.unix_ms().checked_sub(marker.at.unix_ms());
            before_end.is_some_and(|ms| ms < u64::from(INTERVAL_SECONDS) * 1_000)
        };
        let events: Vec<_> = self.markers.iter().filter(is_within).map(|it| &it.description).collect();
        lines.extend((!events.is_empty()).then(|| join(self.language, events)));
        lines.join("\n")
    }

    fn span_seconds(&self) -> u32 {
        u32::try_from(self.intervals.len()).unwrap_or(u32::MAX).saturating_mul(INTERVAL_SECONDS)
    }

    /// Returns the distance of a time from the left edge in percent; `None` outside the graph.
    fn position(&self, at: Timestamp) -> Option<f32> {
        let age_ms = self.intervals.last()?.end.unix_ms().checked_sub(at.unix_ms())?;
        let x = 100.0 - age_ms as f32 / 10.0 / self.span_seconds() as f32;
        (x >= 0.0).then_some(x)
    }
}

impl Graph {
    fn highest(&self, count: usize) -> f32 {
        let at = |index: usize| {
            let values = self.series.iter().filter_map(|series| series.values[index]);
            if self.shape == Shape::Stacked { values.sum() } else { values.fold(0.0, f32::max) }
        };
        (0..count).map(at).fold(0.0, f32::max)
    }

    fn axis_label(&self, value: f32) -> String {
        (self.format)(value.into()).replace(".0", "")
    }

    /// Returns the SVG path of each series, in a box that is `count` wide and 100 high.
    fn paths(&self, count: usize, top: f32) -> Vec<String> {
        let mut bases = vec![100.0; count];
        let path = |series: &Series| {
            let mut path = String::new();
            let mut is_joined = false;
            for (index, (value, base)) in series.values.iter().zip(&mut bases).enumerate() {
                let y = *base - value.unwrap_or_default() * 100.0 / top;
                let middle = index as f32 + 0.5;
                let left = middle - COLUMN_WIDTH / 2.0;

                // Writing to a String does not fail. `h0` makes a single value a dot.
                let _ = match (self.shape, value) {
                    (_, None) => Ok(()),
                    (Shape::Lines, _) if is_joined => write!(path, "L{middle} {y:.1}"),
                    (Shape::Lines, _) => write!(path, "M{middle} {y:.1}h0"),
                    _ if y < *base => write!(path, "M{left:.2} {base:.1}V{y:.1}h{COLUMN_WIDTH}V{base:.1}z"),
                    _ => Ok(()),
                };
                is_joined = value.is_some();
                if self.shape == Shape::Stacked {
                    *base = y;
                }
            }
            path
        };
        self.series.iter().map(path).collect()
    }
}

/// Returns the next number whose half is a round number, too.
fn round_up(value: f32) -> f32 {
    let magnitude = 10_f32.powf(value.log10().floor());
    let rounded = [1.0, 2.0, 3.0, 4.0, 6.0, 8.0].into_iter().map(|factor| factor * magnitude);
    { rounded }.find(|top| *top >= value).unwrap_or(10.0 * magnitude)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::format::rate;

    fn graph(shape: Shape, series: &[[Option<f32>; 3]]) -> Graph {
        let series =
            series.iter().map(|it| Series { name: "<v>".to_owned(), color: "c0", values: it.to_vec() });
        Graph { title: "", shape, format: rate, top_min: 1.0, series: series.collect() }
    }

    #[test]
    fn the_value_axis_ends_at_the_next_round_number() {
        assert_eq!([1.0, 4.2, 21.0, 81.0, 100.0, 101.0].map(round_up), [1.0, 6.0, 30.0, 100.0, 100.0, 200.0]);
    }

    #[test]
    fn columns_are_stacked_and_lines_have_gaps() {
        let stacked = graph(Shape::Stacked, &[[None, Some(0.0), Some(10.0)], [None, None, Some(30.0)]]);
        assert_eq!(stacked.highest(3), 40.0);
        assert_eq!(stacked.paths(3, 40.0), ["M2.07 100.0V75.0h0.86V100.0z", "M2.07 75.0V0.0h0.86V75.0z"]);

        let lines = graph(Shape::Lines, &[[Some(1.0), None, Some(2.0)]]);
        assert_eq!(lines.paths(3, 2.0), ["M0.5 50.0h0M2.5 0.0h0"]);
    }

    #[test]
    fn markers_stand_at_their_time_and_unknown_intervals_have_no_value() {
        let at = |seconds: u64| Timestamp::from_unix_ms(seconds * 1_000);
        let intervals = [(110, false), (120, true), (130, true)];
        let marker = |seconds| Marker {
            at: at(seconds),
            label: "10%".to_owned(),
            description: format!("at {seconds}"),
            class: "",
        };
        let frame = Frame {
            language: Language::English,
            intervals: intervals.map(|(end, is_known)| Interval { end: at(end), is_known }).to_vec(),
            markers: [50, 115, 140].map(marker).into(),
        };
        let graph = graph(Shape::Stacked, &[[None, Some(2.0), Some(4.0)]]);

        assert_eq!(
            [0, 1, 2].map(|index| frame.values(&graph, index)),
            ["no data", "<v>: 2.0\nat 115", "<v>: 4.0"]
        );
        let html = frame.draw(&graph).into_string();
        assert_eq!(html.matches("class=\"marker").count(), 1);
        assert!(html.contains(r#"x1="50.0%""#) && !html.contains("<v>"), "{html}");
    }

    #[test]
    fn the_labels_of_a_time_axis_have_one_unit() {
        for (language, count, expected) in [
            (Language::English, 6, "now −20s −40s −60s"),
            (Language::English, 9, "now −30s −60s −90s"),
            (Language::English, 18, "now −1m −2m −3m"),
            (Language::English, 90, "now −5m −10m −15m"),
            (Language::Chinese, 12, "现在 −1 分钟 −2 分钟"),
        ] {
            let interval = Interval { end: Timestamp::from_unix_ms(0), is_known: true };
            let frame = Frame { language, intervals: vec![interval; count], markers: Vec::new() };

            let html = frame.time_axis().into_string();
            let labels: Vec<_> =
                html.split("</text>").filter_map(|text| Some(text.split_once('>')?.1)).collect();
            assert_eq!(labels.join(" "), expected);
        }
    }
}
