//! A rollout: its timeline, the verdict on the new version, and the stats behind it.

use kenger_types::api::{RolloutDetails, RolloutNow};
use kenger_types::rollout::{AUTO_ROLLOUT_AUTHOR, Evidence, Rollout, RolloutState, Tally};
use kenger_types::traffic;
use kenger_types::{NamespaceName, Timestamp};
use maud::{Markup, html};

use crate::format::{UNKNOWN, ago, duration, failure_class, percent, version_text, with_code};
use crate::language::Language;
use crate::link::{action_link, namespace_link};
use crate::list::{self, Column, Listing};
use crate::model::{Figures, List, ListedRollout, RolloutEvent, Service, Versions, Viewer};
use crate::search::{Search, Searchable};

/// An ended rollout is shown for this time.
const SHOWN_MS: u64 = 3_600_000;

/// Returns true if the overview shows this rollout: it is active, or has just ended.
pub fn is_current(rollout: &Rollout, now: Timestamp) -> bool {
    rollout.state.is_active() || now.unix_ms().saturating_sub(rollout.changed_at.unix_ms()) < SHOWN_MS
}

/// Describes the state in a few words.
pub(crate) fn summary(language: Language, rollout: &Rollout) -> String {
    let Rollout { state, step, steps, share, from, to, .. } = rollout;
    let (from, to, count) = (version_text(from.as_str()), version_text(to.as_str()), steps.count());
    match state {
        RolloutState::Waiting => {
            say!(language, "waiting for {to} to be ready for step 1", "等待 {to} 就绪后进入第 1 阶段")
        }
        RolloutState::Running => {
            say!(
                language,
                "step {step} of {count}, {to} has {share}",
                "第 {step}/{count} 阶段，{to} 占 {share}"
            )
        }
        RolloutState::Blocked if *step == 0 => {
            language.of("blocked before the first step", "在第一阶段开始前受阻").to_owned()
        }
        RolloutState::Paused if *step == 0 => {
            language.of("paused before the first step", "在第一阶段开始前暂停").to_owned()
        }
        RolloutState::Blocked => {
            say!(
                language,
                "blocked in step {step}, {to} has {share}",
                "在第 {step} 阶段受阻，{to} 占 {share}"
            )
        }
        RolloutState::Paused => {
            say!(language, "paused in step {step}, {to} has {share}", "在第 {step} 阶段暂停，{to} 占 {share}")
        }
        RolloutState::Done => say!(language, "done, {to} has replaced {from}", "完成，{to} 已替换 {from}"),
        RolloutState::RolledBack => say!(language, "failed, rolled back to {from}", "失败，已回滚到 {from}"),
        RolloutState::Aborted => say!(language, "aborted, back to {from}", "已中止，恢复到 {from}"),
    }
}

pub(crate) fn state_text(language: Language, state: RolloutState) -> &'static str {
    match state {
        RolloutState::Waiting => language.of("waiting", "等待中"),
        RolloutState::Running => language.of("rolling out", "发布中"),
        RolloutState::Blocked => language.of("blocked", "受阻"),
        RolloutState::Paused => language.of("paused", "已暂停"),
        RolloutState::Done => language.of("done", "完成"),
        RolloutState::RolledBack => language.of("rolled back", "已回滚"),
        RolloutState::Aborted => language.of("aborted", "已中止"),
    }
}

pub(crate) fn state_class(state: RolloutState) -> &'static str {
    match state {
        RolloutState::Waiting | RolloutState::Running => "active",
        RolloutState::Blocked | RolloutState::Paused | RolloutState::Aborted => "held",
        RolloutState::Done => "good",
        RolloutState::RolledBack => "bad",
    }
}

pub(crate) fn state_badge(language: Language, state: RolloutState) -> Markup {
    html! { span.badge.(state_class(state)) { (state_text(language, state)) } }
}

/// Shows the rollouts that are active or have just ended.
pub(crate) fn current(viewer: &Viewer, figures: &Figures, services: &[Service]) -> Markup {
    html! { @for service in services {
        @if let Some(rollout) = service.namespace.rollout.as_ref().filter(|it| is_current(it, viewer.now)) {
            (panel(viewer, figures, service, rollout))
        }
    } }
}

/// Lists the rollouts that the registry remembers.
pub(crate) fn table(viewer: &Viewer, rollouts: &List<ListedRollout>) -> Markup {
    let language = viewer.language;
    let listing = Listing {
        language,
        title: language.of("All rollouts", "全部发布"),
        search_hint: language.of("Namespace, version or state", "命名空间、版本或状态"),
        filter: None,
        add: None,
        list: rollouts,
    };

    let columns = [
        Column::new(language.of("Namespace", "命名空间")),
        Column::new(language.of("Versions", "版本")),
        Column::new(language.of("State", "状态")),
        Column::new(language.of("Reason", "原因")).class("minor"),
        Column::new(language.of("Started", "开始时间")),
    ];
    listing.render(columns, |listed| row(viewer, listed))
}

impl Searchable for ListedRollout {
    fn is_found_by(&self, search: &Search) -> bool {
        let Self { ns, rollout, .. } = self;
        [ns.as_str(), rollout.from.label(), rollout.to.label()].iter().any(|text| search.finds(text))
            || search.finds_words(|language| state_text(language, rollout.state))
    }
}

fn row(viewer: &Viewer, ListedRollout { ns, rollout, reason }: &ListedRollout) -> Markup {
    let language = viewer.language;
    html! { tr {
        td.name { (namespace_link(ns)) } td.name { (versions_text(rollout)) }
        td { (state_badge(language, rollout.state)) }
        td.minor.name { @if let Some(reason) = reason { (with_code(&language.reason(reason))) } }
        td { (ago(viewer, rollout.started_at)) " " small.minor { (author(language, rollout)) } }
    } }
}

fn author(language: Language, rollout: &Rollout) -> &str {
    match rollout.by.as_str() {
        AUTO_ROLLOUT_AUTHOR => language.of(AUTO_ROLLOUT_AUTHOR, "自动发布策略"),
        token => token,
    }
}

fn versions_text(rollout: &Rollout) -> String {
    format!("{} → {}", version_text(rollout.from.as_str()), version_text(rollout.to.as_str()))
}

fn panel(viewer: &Viewer, figures: &Figures, service: &Service, rollout: &Rollout) -> Markup {
    let language = viewer.language;
    let name = service.name();
    let now = figures.rollouts.get(name).filter(|now| rollout.state.is_active() && now.step == rollout.step);
    let evidence = now.map_or(&rollout.evidence, |now| &now.evidence);
    let by = author(language, rollout);
    let events: Vec<_> = service.events.iter().filter(|event| event.rollout == rollout.id).collect();

    html! {
        article.rollout.(state_class(rollout.state)) id=(format!("rollout-{}", service.namespace.id)) {
            div.heading {
                h2 { (namespace_link(name)) " " (versions_text(rollout)) " " em { (summary(language, rollout)) } }
                @if viewer.may_edit && service.may_steer && rollout.state.is_active() { p.actions {
                    (actions(language, name, rollout, now.is_some_and(|now| !now.extension.changed_paths.is_empty())))
                } }
            }
            @if let Some(reason) = &service.rollout_reason { p.reason { (with_code(&language.reason(reason))) } }
            div.columns {
                div {
                    (timeline(language, rollout, &events))
                    @if let Some(now) = now.filter(|now| now.step > 0 && rollout.state == RolloutState::Running) {
                        p.quiet { (progress(language, rollout, now)) }
                    }
                }
                div {
                    (figures_table(language, service, figures, rollout, evidence))
                    p.quiet { (figures_caption(language, now.is_some())) }
                    @if let Some(calls) = now.map(|now| now.direct_calls).filter(|calls| *calls > 0) {
                        p.quiet { (say!(language, "Direct callers reported {calls} of them.", "其中 {calls} 次由直连调用方上报。")) }
                    }
                }
            }
            @if let Some(now) = now { (details(language, &rollout.reason, &now.extension)) }
            p.quiet {
                (say!(language, "Started by {by} ", "由 {by} 发起，")) (ago(viewer, rollout.started_at))
                @if !rollout.state.is_active() { (language.of(", ended ", "，结束于 ")) (ago(viewer, rollout.changed_at)) }
                @if !rollout.with.is_empty() {
                    " · " (language.of("together with ", "同时发布："))
                    @for other in &rollout.with { (namespace_link(other)) " " }
                }
            }
        }
    }
}

/// Explains when the next step can begin.
fn progress(language: Language, rollout: &Rollout, now: &RolloutNow) -> String {
    let settings = &rollout.settings;
    let planned = if rollout.is_last_step() { settings.bake_seconds } else { settings.step_seconds };
    let [seconds, planned] = [now.step_seconds, planned].map(|seconds| duration(language, seconds.into()));
    if settings.manual && rollout.is_last_step() {
        return say!(
            language,
            "{seconds} in this step. You complete the rollout.",
            "本阶段已 {seconds}，由你完成发布。"
        );
    }
    if settings.manual {
        return say!(
            language,
            "{seconds} in this step. You begin the next one.",
            "本阶段已 {seconds}，由你开始下一阶段。"
        );
    }
    say!(language, "{seconds} in this step (at least {planned}).", "本阶段已 {seconds}（至少 {planned}）。")
}

fn actions(language: Language, name: &NamespaceName, rollout: &Rollout, has_changed_paths: bool) -> Markup {
    let id = rollout.id.to_string();
    let step = rollout.step.to_string();
    let link = |text, action| action_link(text, action, name, &[("rollout", &id), ("step", &step)]);
    let promotion = match rollout.is_last_step() {
        true => language.of("Complete", "完成发布"),
        false => language.of("Next step", "进入下一阶段"),
    };

    html! {
        @if has_changed_paths { (link(language.of("Accept changes", "接受变化"), "accept")) }
        @if rollout.state == RolloutState::Paused {
            (link(language.of("Resume", "继续"), "resume"))
        } @else {
            (link(language.of("Pause", "暂停"), "pause"))
        }
        @if rollout.step > 0 { (link(promotion, "promote")) }
        (link(language.of("Abort", "中止"), "abort"))
    }
}

/// Shows each step with its outcome and its duration.
fn timeline(language: Language, rollout: &Rollout, events: &[&RolloutEvent]) -> Markup {
    let start = |step: u8| events.iter().find(|event| event.step == step).map(|event| event.at);
    let took = |step: u8| {
        let next = events.iter().find(|event| event.step > step || !event.state.is_active())?;
        Some(duration(language, next.at.unix_ms().saturating_sub(start(step)?.unix_ms()) / 1_000))
    };

    html! {
        ol.timeline aria-label=(language.of("Steps", "阶段")) {
            @for (step, share) in (1..).zip(rollout.steps.iter()) {
                @let is_passed = step < rollout.step || rollout.state == RolloutState::Done;
                @let is_current = step == rollout.step && !is_passed;
                li.passed[is_passed].current[is_current] aria-current=[is_current.then_some("step")] {
                    b { (share.to_string()) }
                    @if is_passed { span { (language.of("passed", "通过")) } }
                    @if is_current { span { (state_text(language, rollout.state)) } }
                    @if let Some(took) = took(step) { small { (took) } }
                }
            }
        }
    }
}

fn figures_table(
    language: Language,
    service: &Service,
    figures: &Figures,
    rollout: &Rollout,
    evidence: &Evidence,
) -> Markup {
    let versions = Versions::of(service, figures);
    let Rollout { from, to, share, .. } = rollout;
    let columns = [
        Column::new(language.of("Version", "版本")),
        Column::new(language.of("Requests", "请求数")).class("n"),
        Column::new(language.of("Failed", "失败")).class("n"),
        Column::new("4xx").class("n"),
    ];

    let rows = [(from, share.rest(), evidence.stable), (to, *share, evidence.canary)].map(
        |(version, share, tally)| {
            let Tally { requests, failed, refused } = tally;
            let failed = traffic::percent(failed, requests);
            html! { tr {
                td {
                    i.(versions.color(version.as_str())) {} (version_text(version.as_str()))
                    // After the end, weights and later splits decide.
                    @if rollout.state.is_active() { " " small { (say!(language, "has {share}", "占 {share}")) } }
                }
                td.n { (requests) }
                @if requests == 0 { td.n { (UNKNOWN) } td.n { (UNKNOWN) } } @else {
                    td.n.(failure_class(failed)) { (percent(failed)) }
                    td.n { (percent(traffic::percent(refused, requests))) }
                }
            } }
        },
    );
    list::table(columns, rows.into_iter())
}

fn figures_caption(language: Language, is_current: bool) -> String {
    let step = if is_current {
        language.of("this step", "本阶段")
    } else {
        language.of("the last judged step", "最后评判的阶段")
    };
    say!(
        language,
        "Client requests begun in {step}. A verdict counts finished ones, and may include earlier ones.",
        "在{step}开始的客户端请求。结论只统计已完成的请求，且可能包含更早的请求。"
    )
}

/// Shows the verdict and the options. The verdict quotes paths from clients, so it must stay text.
fn details(language: Language, reason: &str, details: &RolloutDetails) -> Markup {
    let flags = details.options.quoted_flags();
    html! {
        @if let Some(verdict) = details.verdict_reason().filter(|verdict| !reason.contains(verdict.text())) {
            p.verdict { b { (language.of("Verdict: ", "结论：")) } (with_code(&language.reason(&verdict))) }
        }
        @if !details.changed_paths.is_empty() {
            p { (language.of("Changed paths: ", "有变化的路径：")) code { (details.changed_paths.join(", ")) } }
        }
        @if !flags.is_empty() { p.quiet { (language.of("Options: ", "选项：")) code { (flags) } } }
    }
}

#[cfg(test)]
mod tests {
    use kenger_types::Extended;
    use kenger_types::rollout_options::RolloutOptions;

    use super::*;
    use crate::model::{example_rollout, example_service};

    #[test]
    fn changed_paths_can_be_accepted_and_stay_text() {
        let viewer = Viewer { may_edit: true, ..Viewer::reader(Language::English) };
        let rollout = example_rollout(RolloutState::Blocked);
        let service = example_service(Some(rollout.clone()));
        let mut figures = Figures::default();
        assert!(!panel(&viewer, &figures, &service, &rollout).0.contains("do=accept"));

        let inner = RolloutNow {
            step: 0,
            evidence: Evidence::default(),
            step_seconds: 0,
            reporting: 1,
            silent: 0,
            direct_calls: 7,
        };
        let mut extension = RolloutDetails::default();
        extension.changed_paths = vec!["GET /<old>".to_owned()];
        figures.rollouts.insert(service.name().clone(), Extended { inner, extension });
        let html = panel(&viewer, &figures, &service, &rollout).0;
        assert!(html.contains("do=accept") && html.contains("GET /&lt;old&gt;"), "{html}");
        assert!(html.contains("Direct callers reported 7 of them."), "{html}");

        let fields = [("do".to_owned(), "accept".to_owned())].into();
        let details = crate::NamespaceDetails::example(Vec::new());
        let preview = crate::namespace_action(&viewer, &figures, &service, &details, &fields);
        let html = preview.unwrap().part.html.replace("&quot;", "'");
        assert!(html.contains("{'ns':'web','paths':['GET /&lt;old&gt;'],'rollout':5}"), "{html}");
    }

    #[test]
    fn only_an_active_rollout_claims_shares() {
        for state in
            [RolloutState::Running, RolloutState::RolledBack, RolloutState::Aborted, RolloutState::Done]
        {
            let rollout = example_rollout(state);
            let service = example_service(Some(rollout.clone()));
            let html =
                figures_table(Language::English, &service, &Figures::default(), &rollout, &rollout.evidence)
                    .0;
            assert_eq!(html.contains(&rollout.share.rest().to_string()), state.is_active(), "{html}");
        }
    }

    #[test]
    fn a_path_in_the_verdict_stays_text() {
        let verdict = "GET /<script>: 12 of 12 returned 500".to_owned();
        let shown =
            details(Language::English, "", &RolloutDetails::new(RolloutOptions::default(), Some(verdict)));
        assert!(shown.into_string().contains("GET /&lt;script&gt;: 12 of 12 returned 500"));
    }

    #[test]
    fn a_verdict_is_translated_by_its_code_or_else_by_its_released_text() {
        let old = RolloutDetails::new(RolloutOptions::default(), Some("no node of v2 is online".to_owned()));
        let mut new = RolloutDetails::default();
        new.set_verdict(kenger_types::reason::no_node_online("a; b"));

        for (verdict, expected) in [(old, "v2 没有在线节点"), (new, "a; b 没有在线节点")] {
            let shown = details(Language::Chinese, "", &verdict).into_string();
            assert!(shown.contains(expected), "{shown}");
        }
    }

    #[test]
    fn the_summary_has_no_step_0() {
        for (state, word) in [(RolloutState::Blocked, "blocked"), (RolloutState::Paused, "paused")] {
            let mut rollout = example_rollout(state);
            assert_eq!(summary(Language::English, &rollout), format!("{word} before the first step"));

            rollout.step = 1;
            assert!(summary(Language::English, &rollout).starts_with(&format!("{word} in step 1")));
        }
    }
}
