//! The way of a namespace's requests: from its routes to its versions, and on to their nodes.

use std::sync::Arc;

use kenger_types::resource::Resource;
use kenger_types::{Share, Split};
use maud::{Markup, html};

use crate::format::{RateTexts, percent, stored_name, version_text};
use crate::language::Language;
use crate::link::action_link;
use crate::model::{Figures, ListedNode, Service, Versions, Viewer};
use crate::navigation::Tab;
use crate::{nodes, services};

const ROUTES_MAX: usize = 8;
/// For each version.
const NODES_MAX: usize = 8;

pub(crate) struct Flow<'a> {
    pub(crate) viewer: &'a Viewer,
    pub(crate) figures: &'a Figures,
    pub(crate) service: &'a Service,
    pub(crate) versions: &'a Versions<'a>,
    pub(crate) routes: &'a [Resource],
    /// The nodes on the current page of the table.
    pub(crate) nodes: &'a [ListedNode],
}

impl Flow<'_> {
    pub(crate) fn render(&self) -> Markup {
        let language = self.viewer.language;
        let more = self.service.more_versions;

        html! {
            div.heading { h2 { (language.of("Routes, versions and nodes", "路由、版本与节点")) } (self.actions()) }
            div.flow {
                (self.routes())
                ul.versions { @for version in self.versions.iter() { (self.version(version)) } }
            }
            @if more > 0 { p.quiet { (say!(language, "and {more} more versions", "另有 {more} 个版本")) } }
        }
    }

    fn actions(&self) -> Markup {
        let language = self.viewer.language;
        let namespace = &self.service.namespace;
        let has_rollout = namespace.rollout.as_ref().is_some_and(|rollout| rollout.state.is_active());
        let link = |text, action| action_link(text, action, &namespace.name, &[]);

        html! { @if self.viewer.may_edit && !has_rollout { p.actions {
            (link(language.of("Roll out a new version", "发布新版本"), "start"))
            (link(language.of("Split the traffic", "划分流量"), "split"))
            @if namespace.split.is_some() { (link(language.of("Remove the split", "取消流量划分"), "clear")) }
        } } }
    }

    fn routes(&self) -> Markup {
        let language = self.viewer.language;
        let more = self.routes.len().saturating_sub(ROUTES_MAX);

        html! { div.box.source {
            a href=(Tab::Routes.path()) { (language.of("Routes", "路由")) }
            @for route in self.routes.iter().take(ROUTES_MAX) { span { (stored_name(route.name.as_str())) } }
            @if more > 0 { small { (say!(language, "and {more} more", "另有 {more} 个")) } }
            @if self.routes.is_empty() {
                small { (language.of("None. Only a gateway's --listen port leads here.", "无。只能通过网关的 --listen 端口访问。")) }
            }
        } }
    }

    /// Returns true if an active rollout gives a version a share that may not be in effect.
    fn is_only_planned(&self, version: &str) -> bool {
        self.service.namespace.rollout.as_ref().zip(self.service.account()).is_some_and(
            |(rollout, account)| {
                let is_compared = [rollout.from.as_str(), rollout.to.as_str()].contains(&version);
                is_compared
                    && rollout.state.is_active()
                    && rollout.step > 0
                    && account.share != Some(rollout.share)
            },
        )
    }

    fn version(&self, version: &str) -> Markup {
        let language = self.viewer.language;
        let name = self.service.name();
        let rate = self.figures.rate(name, version);
        let texts = RateTexts::new(rate.as_ref());
        let per_second = rate.map_or(0.0, |rate| rate.per_second);
        let total = self.figures.total(name).map_or(0.0, |total| total.per_second);

        let counts = self.service.versions.get(version).copied().unwrap_or_default();
        let own = self.nodes.iter().filter(|it| it.node.metadata.version().unwrap_or_default() == version);
        let shown: Vec<_> = own.take(NODES_MAX).collect();
        let more = counts.expected().saturating_sub(shown.len() as u64);

        html! { li.idle[per_second == 0.0] id=(format!("version-{version}")) {
            span.edge title=(language.of("Measured part of the traffic", "实测的流量占比")) {
                @if total > 0.0 { (percent(per_second * 100.0 / total)) }
            }
            div.box {
                div.heading {
                    b { i.(self.versions.color(version)) {} (version_text(version)) }
                    span.badge {
                        (share_text(language, self.service.namespace.split.as_ref(), version))
                        @if self.is_only_planned(version) { (language.of(" planned", "（计划）")) }
                    }
                }
                dl.stats {
                    div { dt { (language.of("req/s", "请求/秒")) } dd { (texts.per_second) } }
                    div { dt { (language.of("failed", "失败")) } dd.(texts.failed_class) { (texts.failed) } }
                    div { dt { "4xx" } dd { (texts.refused) } }
                    div { dt { "p99" } dd { (texts.p99) } }
                    div { dt { (language.of("nodes", "节点")) } dd { (services::online(language, name, counts)) } }
                }
            }
            ul.chips {
                @for listed in shown {
                    @let (class, status) = nodes::status(language, listed);
                    li.(class) title=(status) {
                        code { (listed.node.host.authority(listed.node.port)) }
                        span.unseen { (status) }
                    }
                }
                @if more > 0 { li.quiet { "+" (more) } }
            }
        } }
    }
}

/// Describes the share of a version. Versions that a split does not list have one in common.
fn share_text(language: Language, split: Option<&Arc<Split>>, version: &str) -> String {
    let by_weight = language.of("by weight", "按权重");
    let Some(Split { shares, .. }) = split.map(|split| &**split) else { return by_weight.to_owned() };
    let is_listed = shares.iter().any(|(name, _)| name.as_str() == version);
    match shares.of(version) {
        Share::NONE => language.of("standby", "待命").to_owned(),
        share if is_listed => share.to_string(),
        Share::ALL => by_weight.to_owned(),
        share => format!("{share} {by_weight}"),
    }
}
