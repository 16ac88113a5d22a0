//! The graphs of recent traffic.

use kenger_types::NamespaceName;
use kenger_types::rollout::RolloutState;
use maud::{Markup, html};

use crate::format::{milliseconds, percent, rate, version_text};
use crate::graph::{Frame, Graph, Marker, Series, Shape};
use crate::history::{Point, Points};
use crate::language::Language;
use crate::model::{Figures, RolloutEvent, Service, Versions};
use crate::rollout::{state_class, state_text};

/// The time axis fits the data, but has at least this many intervals.
const INTERVALS_MIN: usize = 6;
const FAILED_PERCENT_MIN: f32 = 4.0;
const P99_MS_MIN: f32 = 10.0;

/// Draws the requests, failures and latency of each version.
pub(crate) fn of_service(
    language: Language,
    figures: &Figures,
    service: &Service,
    versions: &Versions<'_>,
) -> Markup {
    let past: Vec<_> = figures.history.of(service.name()).collect();
    let Some(frame) = frame(language, figures, Some(service.name()), std::slice::from_ref(service)) else {
        return empty(language, figures.total(service.name()).is_some());
    };

    let series = |value: fn(&Point) -> Option<f32>| {
        let of_version = |(version, points): &(&str, &Points)| Series {
            name: version_text(version),
            color: versions.color(version),
            values: aligned(&frame, points).map(|point| value(&point)).collect(),
        };
        past.iter().map(of_version).collect()
    };
    let graphs = [
        Graph {
            title: language.of("Requests/s", "每秒请求数"),
            shape: Shape::Stacked,
            format: rate,
            top_min: 1.0,
            series: series(|point| Some(point.per_second)),
        },
        Graph {
            title: language.of("Failed requests", "失败率"),
            shape: Shape::Columns,
            format: percent,
            top_min: FAILED_PERCENT_MIN,
            series: series(|point| (point.per_second > 0.0).then_some(point.failed_percent)),
        },
        Graph {
            title: language.of("Latency, p99", "延迟 p99"),
            shape: Shape::Lines,
            format: |ms| milliseconds(Some(ms)),
            top_min: P99_MS_MIN,
            series: series(|point| (point.p99_ms > 0.0).then_some(point.p99_ms)),
        },
    ];
    panel(&frame, &graphs)
}

/// Draws the successful and the failed requests of all namespaces, with the rollouts of `flagged`.
pub(crate) fn of_all(language: Language, figures: &Figures, flagged: &[Service]) -> Markup {
    let Some(frame) = frame(language, figures, None, flagged) else {
        return empty(language, figures.total_of_all().is_some());
    };

    let mut succeeded = vec![0.0; frame.intervals.len()];
    let mut failed = succeeded.clone();
    for points in figures.history.all() {
        for (index, point) in aligned(&frame, points).enumerate() {
            let failures = point.per_second * point.failed_percent / 100.0;
            failed[index] += failures;
            succeeded[index] += point.per_second - failures;
        }
    }

    let series = |name: &str, color, values: Vec<f32>| Series {
        name: name.to_owned(),
        color,
        values: values.into_iter().map(Some).collect(),
    };
    let graph = Graph {
        title: language.of("Requests/s", "每秒请求数"),
        shape: Shape::Stacked,
        format: rate,
        top_min: 1.0,
        series: vec![
            series(language.of("succeeded", "成功"), "succeeded", succeeded),
            series(language.of("failed", "失败"), "failed", failed),
        ],
    };
    panel(&frame, &[graph])
}

fn panel(frame: &Frame, graphs: &[Graph]) -> Markup {
    let has_gaps = frame.intervals.iter().any(|interval| !interval.is_known);
    html! {
        div.heading {
            h2 { (frame.language.of("Recent traffic", "近期流量")) }
            p.legend {
                @for series in graphs.iter().take(1).flat_map(|graph| &graph.series) {
                    span { i.(series.color) {} (series.name) } " "
                }
                @if has_gaps { span { i.unknown {} (frame.language.of("no data", "没有数据")) } }
            }
        }
        div.graphs { @for graph in graphs { (frame.draw(graph)) } }
    }
}

fn empty(language: Language, is_measured: bool) -> Markup {
    html! {
        h2 { (language.of("Recent traffic", "近期流量")) }
        @if is_measured {
            p.empty { (language.of(
                "No requests through a gateway yet. The graphs begin about 20 seconds after the first one.",
                "还没有经过网关的请求。第一个请求之后约 20 秒开始绘图。"
            )) }
        } @else {
            p.empty { (language.of(
                "The traffic is unknown. Only requests through a reporting gateway are measured.",
                "流量未知。只有经过正常上报的网关的请求才会被统计。"
            )) }
        }
    }
}

/// Returns the frame of one namespace or of all; `None` if there are no points.
fn frame(
    language: Language,
    figures: &Figures,
    only: Option<&NamespaceName>,
    services: &[Service],
) -> Option<Frame> {
    let longest = match only {
        Some(name) => figures.history.of(name).map(|(_, points)| points.len()).max(),
        None => figures.history.all().map(Points::len).max(),
    };
    let count = longest?.max(INTERVALS_MIN);

    let events = services.iter().flat_map(|service| service.events.iter().map(move |event| (service, event)));
    let mut markers: Vec<_> =
        events.filter_map(|(service, event)| marker(language, service, event)).collect();
    markers.sort_by_key(|marker| marker.at);
    Some(Frame { language, intervals: figures.history.last_intervals(count, only), markers })
}

fn marker(language: Language, service: &Service, event: &RolloutEvent) -> Option<Marker> {
    let label = match event.state {
        RolloutState::Waiting => return None,
        RolloutState::Running => event.share.to_string(),
        state => state_text(language, state).to_owned(),
    };
    let description = format!("{} {} {label}", service.name(), version_text(event.to.as_str()));
    Some(Marker { at: event.at, label, description, class: state_class(event.state) })
}

/// Returns a point for each interval of the frame. Before the first request of a version, they are empty.
fn aligned<'a>(frame: &Frame, points: &'a Points) -> impl Iterator<Item = Point> + use<'a> {
    let missing = frame.intervals.len().saturating_sub(points.len());
    let surplus = points.len().saturating_sub(frame.intervals.len());
    std::iter::repeat_n(Point::default(), missing).chain(points.iter().skip(surplus).copied())
}
