//! A rollout: its timeline, the verdict on the new version, and the stats behind it.

use kenger_types::api::{RolloutDetails, RolloutNow};
use kenger_types::rollout::{AUTO_ROLLOUT_AUTHOR, Rollout, RolloutState, Tally};
use kenger_types::rollout_account::{RolloutAccount, StepStatus};
use kenger_types::{NamespaceName, Share, Timestamp, traffic};
use maud::{Markup, html};

use crate::format::{
    UNKNOWN, ago, duration, failure_class, percent, version_text, with_code, without_direction_marks,
};
use crate::language::Language;
use crate::link::{action_link, namespace_link};
use crate::list::{self, Column, Listing};
use crate::model::{Figures, List, ListedRollout, Service, Versions, Viewer};
use crate::search::{Search, Searchable};

/// An ended rollout is shown for this time.
const SHOWN_MS: u64 = 3_600_000;

/// Returns true if the overview shows this rollout: it is active, or has just ended.
pub fn is_current(rollout: &Rollout, now: Timestamp) -> bool {
    rollout.state.is_active() || now.unix_ms().saturating_sub(rollout.changed_at.unix_ms()) < SHOWN_MS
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
    html! { @for service in services { @if let Some(panel) = panel(viewer, figures, service) { (panel) } } }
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
        Column::new(language.of("Reason", "原因")),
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
    html! { tr id=(format!("listed-{}-{ns}", rollout.id)) {
        td.name { (namespace_link(ns)) } td.name { (versions_text(rollout)) }
        td { (state_badge(language, rollout.state)) }
        td.name { @if let Some(reason) = reason { (with_code(&language.reason(reason))) } }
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

/// Returns `None` unless the service has a current rollout.
fn panel(viewer: &Viewer, figures: &Figures, service: &Service) -> Option<Markup> {
    let language = viewer.language;
    let name = service.name();
    let rollout = service.namespace.rollout.as_deref()?;
    let rollout_details = service.rollout_details.as_ref()?;
    let account = service.account()?;
    let now = figures.rollouts.get(name).filter(|now| rollout.state.is_active() && now.step == rollout.step);
    let summary = without_direction_marks(&language.reason(&account.summary));
    let by = author(language, rollout);

    Some(html! {
        article.rollout.(state_class(rollout.state)) id=(format!("rollout-{}", service.namespace.id)) {
            div.heading {
                h2 { (namespace_link(name)) " " (versions_text(rollout)) " " em { (summary) } }
                @if viewer.may_edit && service.may_steer && rollout.state.is_active() {
                    p.actions { (actions(language, name, rollout, account)) }
                }
            }
            @if let Some(reason) = rollout_details.reason(rollout) { p.reason { (with_code(&language.reason(&reason))) } }
            div.columns {
                div {
                    (timeline(language, rollout, account))
                    @if let Some(now) = now.filter(|now| now.step > 0 && rollout.state == RolloutState::Running) {
                        p.quiet { (progress(language, rollout, now)) }
                    }
                }
                div {
                    (figures_table(language, service, figures, rollout, account))
                    p.quiet { (figures_caption(language, now.is_some())) }
                    @if let Some(calls) = now.map(|now| now.direct_calls).filter(|calls| *calls > 0) {
                        p.quiet { (say!(language, "Direct callers reported {calls} of them.", "其中 {calls} 次由直连调用方上报。")) }
                    }
                }
            }
            @if rollout.state.is_active() { (details(language, rollout, rollout_details, account)) }
            p.quiet {
                (say!(language, "Started by {by} ", "由 {by} 发起，")) (ago(viewer, rollout.started_at))
                @if !rollout.state.is_active() { (language.of(", ended ", "，结束于 ")) (ago(viewer, rollout.changed_at)) }
                @if !rollout.with.is_empty() {
                    " · " (language.of("together with ", "同时发布："))
                    @for other in &rollout.with { (namespace_link(other)) " " }
                }
            }
        }
    })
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

fn actions(language: Language, name: &NamespaceName, rollout: &Rollout, account: &RolloutAccount) -> Markup {
    let id = rollout.id.to_string();
    let step = rollout.step.to_string();
    let link = |text: &str, action, ns| action_link(text, action, ns, &[("rollout", &id)]);
    let link_in_step = |text, action| action_link(text, action, name, &[("rollout", &id), ("step", &step)]);
    let promotion = match rollout.is_last_step() {
        true => language.of("Complete", "完成发布"),
        false => language.of("Next step", "进入下一阶段"),
    };

    html! {
        @for ns in account.paths_to_accept.keys() {
            @if rollout.with.is_empty() {
                (link(language.of("Accept changes", "接受变化"), "accept", ns))
            } @else {
                (link(&say!(language, "Accept changes of {ns}", "接受 {ns} 的变化"), "accept", ns))
            }
        }
        @if rollout.state == RolloutState::Paused {
            (link_in_step(language.of("Resume", "继续"), "resume"))
        } @else {
            (link(language.of("Pause", "暂停"), "pause", name))
        }
        @if rollout.step > 0 { (link_in_step(promotion, "promote")) }
        (link(language.of("Abort", "中止"), "abort", name))
    }
}

/// Shows each step with its outcome and its duration.
fn timeline(language: Language, rollout: &Rollout, account: &RolloutAccount) -> Markup {
    let status_text = |status| match status {
        StepStatus::Passed => language.of("passed", "通过"),
        StepStatus::Promoted => language.of("promoted", "手动推进"),
        StepStatus::Skipped => language.of("skipped", "已跳过"),
        StepStatus::Blocked => state_text(language, RolloutState::Blocked),
        StepStatus::Current | StepStatus::Stopped => state_text(language, rollout.state),
        StepStatus::Pending => "",
        _ => language.of("ended", "已结束"),
    };

    html! {
        ol.timeline aria-label=(language.of("Steps", "阶段")) {
            @for (number, step) in (1..).zip(&account.steps) {
                @let is_current = number == rollout.step && rollout.state.is_active();
                li.(step.status) aria-current=[is_current.then_some("step")] {
                    b { (step.share.to_string()) }
                    span { (status_text(step.status)) }
                    @if let Some(seconds) = step.seconds { small { (duration(language, seconds)) } }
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
    account: &RolloutAccount,
) -> Markup {
    let versions = Versions::of(service, figures);
    let RolloutAccount { share, evidence, .. } = account;
    let columns = [
        Column::new(language.of("Version", "版本")),
        Column::new(language.of("Requests", "请求数")).class("n"),
        Column::new(language.of("Failed", "失败")).class("n"),
        Column::new("4xx").class("n"),
    ];

    let rows = [
        (&rollout.from, share.map(Share::rest), evidence.map(|it| it.stable)),
        (&rollout.to, *share, evidence.map(|it| it.canary)),
    ];
    let rows = rows.map(|(version, share, tally)| {
        html! { tr {
            td {
                i.(versions.color(version.as_str())) {} (version_text(version.as_str()))
                @if let Some(share) = share { " " small { (say!(language, "has {share}", "占 {share}")) } }
            }
            td.n { @if let Some(tally) = tally { (tally.requests) } @else { (UNKNOWN) } }
            @if let Some(Tally { requests, failed, refused }) = tally.filter(|tally| tally.requests > 0) {
                @let failed = traffic::percent(failed, requests);
                td.n.(failure_class(failed)) { (percent(failed)) }
                td.n { (percent(traffic::percent(refused, requests))) }
            } @else { td.n { (UNKNOWN) } td.n { (UNKNOWN) } }
        } }
    });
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
fn details(
    language: Language,
    rollout: &Rollout,
    details: &RolloutDetails,
    account: &RolloutAccount,
) -> Markup {
    let flags = details.options.quoted_flags();
    html! {
        @if let Some(verdict) = details.verdict_reason().filter(|verdict| !rollout.reason.contains(verdict.text())) {
            p.verdict { b { (language.of("Verdict: ", "结论：")) } (with_code(&language.reason(&verdict))) }
        }
        @for (ns, paths) in &account.paths_to_accept {
            p { (say!(language, "Changed paths of {ns}: ", "{ns} 有变化的路径：")) code { (paths.join(", ")) } }
        }
        @if !flags.is_empty() { p.quiet { (language.of("Options: ", "选项：")) code { (flags) } } }
    }
}

#[cfg(test)]
mod tests {
    use kenger_types::Extended;
    use kenger_types::rollout::Evidence;
    use kenger_types::rollout_account::ServiceState;
    use kenger_types::rollout_options::RolloutOptions;

    use super::*;
    use crate::model::{example_rollout, example_service};

    fn service(state: RolloutState, mut details: RolloutDetails) -> Service {
        let rollout = example_rollout(state);
        let service = example_service(Some(rollout.clone()));
        let own =
            ServiceState { ns: service.name(), rollout: &rollout, details: &details, now: None, nodes: None };
        details.account = Some(RolloutAccount::new(&own, &[own], &[]));
        Service { rollout_details: Some(details), ..service }
    }

    fn render(language: Language, state: RolloutState, details: RolloutDetails) -> String {
        let viewer = Viewer { may_edit: true, ..Viewer::reader(language) };
        panel(&viewer, &Figures::default(), &service(state, details)).unwrap().0
    }

    #[test]
    fn changed_paths_can_be_accepted_and_stay_text() {
        assert!(
            !render(Language::English, RolloutState::Blocked, RolloutDetails::default())
                .contains("do=accept")
        );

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
        let viewer = Viewer { may_edit: true, ..Viewer::reader(Language::English) };
        let service = service(RolloutState::Blocked, extension.clone());
        let mut figures = Figures::default();
        figures.rollouts.insert(service.name().clone(), Extended { inner, extension });
        let html = panel(&viewer, &figures, &service).unwrap().0;
        assert!(html.contains("do=accept") && html.contains("GET /&lt;old&gt;"), "{html}");
        assert!(html.contains("Direct callers reported 7 of them."), "{html}");

        let fields = [("do".to_owned(), "accept".to_owned())].into();
        let details = crate::NamespaceDetails::default();
        let preview = crate::namespace_action(&viewer, &figures, &service, &details, &fields);
        let html = preview.unwrap().preview(&viewer, &fields, Ok(None)).part.html.replace("&quot;", "'");
        assert!(html.contains("{'ns':'web','paths':['GET /&lt;old&gt;'],'rollout':5}"), "{html}");
    }

    #[test]
    fn only_an_active_rollout_claims_shares() {
        for state in
            [RolloutState::Running, RolloutState::RolledBack, RolloutState::Aborted, RolloutState::Done]
        {
            let html = render(Language::English, state, RolloutDetails::default());
            assert_eq!(html.contains("has 100%"), state.is_active(), "{html}");
        }
    }

    #[test]
    fn a_path_in_the_verdict_stays_text() {
        let verdict = "GET /<script>: 12 of 12 returned 500".to_owned();
        let details = RolloutDetails::new(RolloutOptions::default(), Some(verdict));
        let html = render(Language::English, RolloutState::Running, details);
        assert!(html.contains("GET /&lt;script&gt;: 12 of 12 returned 500"), "{html}");
    }

    #[test]
    fn a_verdict_is_translated_by_its_code_or_else_shown_verbatim() {
        let old = RolloutDetails::new(RolloutOptions::default(), Some("no node of v2 is online".to_owned()));
        let mut new = RolloutDetails::default();
        new.set_verdict(kenger_types::reason::no_node_online("a; b"));

        for (verdict, expected) in [(old, "no node of v2 is online"), (new, "a; b 没有在线节点")] {
            let html = render(Language::Chinese, RolloutState::Waiting, verdict);
            assert!(html.contains(expected), "{html}");
        }
    }
}
