//! The top of each view: the cluster's problems, and hints about the services in the view.

use std::collections::BTreeSet;

use kenger_types::gateway::{GatewayStatus, IneffectiveCheck};
use kenger_types::problem::Problem;
use kenger_types::{NamespaceName, Share};
use maud::{Markup, html};

use crate::format::{version_text, with_code};
use crate::language::Language;
use crate::model::{Figures, Service, Viewer};

/// Maximum number of problems in one view.
const PROBLEMS_MAX: usize = 20;
/// Fewer nodes may fall silent at once by chance.
const SILENT_MIN: u64 = 2;
/// Maximum number of ineffective health checks in one view.
const INEFFECTIVE_CHECKS_MAX: usize = 10;

/// Returns all warnings, the most important first. `services`: the namespaces that may have silent nodes. `only`: the
/// namespace of the view, if it shows a single one.
pub(crate) fn alerts(
    viewer: &Viewer,
    figures: &Figures,
    services: &[Service],
    only: Option<&NamespaceName>,
) -> Markup {
    let language = viewer.language;
    let mut texts: Vec<_> =
        figures.problems.iter().take(PROBLEMS_MAX).map(|it| describe(language, it)).collect();
    let more = figures.problems.len() - texts.len();
    if more > 0 {
        texts.push(say!(
            language,
            "`kengerctl cluster status` lists {more} more.",
            "另有 {more} 个问题，见 `kengerctl cluster status`。"
        ));
    }

    for service in services {
        match silence(language, service) {
            Some(text) => texts.push(text),
            None => texts.extend(lost_versions(language, service)),
        }
    }

    let checks = figures.gateways.iter().flat_map(|gateway| &gateway.diagnostics.ineffective_checks);
    let checks: BTreeSet<_> = checks.filter(|check| only.is_none_or(|ns| check.ns == *ns)).collect();
    texts.extend(checks.iter().take(INEFFECTIVE_CHECKS_MAX).map(|check| ineffective_check(language, check)));

    html! {
        @if texts.is_empty() { (summary(language, figures)) } @else {
            ul.alerts { @for text in texts { li { (with_code(&text)) } } }
        }
    }
}

fn ineffective_check(language: Language, check: &IneffectiveCheck) -> String {
    let IneffectiveCheck { ns, path, status, expected_status, .. } = check;
    say!(
        language,
        "Namespace {ns} has an {check}.",
        "{ns} 的健康检查无效：{path} 返回 {status} 而不是 {expected_status}，故障节点也可能通过检查。请确保该路径存在、\
         无需认证、不会重定向，或改用其他路径。Host（Django：ALLOWED_HOSTS）和状态码可用 `kengerctl policy set {ns}` 的 \
         `--health-host` 和 `--health-statuses` 设置。"
    )
}

/// Describes a cluster without problems.
fn summary(language: Language, figures: &Figures) -> Markup {
    let Some(status) = figures.cluster.as_ref().filter(|_| figures.are_gateways_current) else {
        return html! {};
    };
    let unable = figures.gateways.iter().filter(|gateway| gateway.status == GatewayStatus::Unable).count();
    let (members, gateways) = (status.members.len(), figures.gateways.len() - unable);
    html! { p.healthy {
        (say!(language, "All members ({members}) and gateways ({gateways}) are up.", "所有成员（{members}）和网关（{gateways}）运行正常。"))
        @if unable > 0 {
            " " (say!(
                language,
                "{unable} more read the nodes, but cannot report their traffic.",
                "另有 {unable} 个程序读取节点，但无法上报流量。"
            ))
        }
    } }
}

fn describe(language: Language, problem: &Problem) -> String {
    let [text, remedy] = [&problem.reason, &problem.remedy].map(|reason| {
        let mut sentence = language.reason(reason);
        if let Some(first) = sentence.get_mut(..1).filter(|_| language == Language::English) {
            first.make_ascii_uppercase();
        }
        sentence
    });
    say!(language, "{text}. {remedy}.", "{text}。{remedy}。")
}

/// Returns a warning if at least half of the nodes have stopped their heartbeats: that is rarely their own fault.
fn silence(language: Language, service: &Service) -> Option<String> {
    let nodes = service.nodes;
    let all = nodes.all + nodes.lost;
    let silent = all - nodes.online;
    let name = service.name();
    (silent >= SILENT_MIN && silent * 2 >= all).then(|| {
        say!(
            language,
            "{silent} of {all} nodes of {name} have stopped their heartbeats. Gateways still use those that respond. \
             Check the connection between these nodes and the members, and their `KENGER_TOKEN`.",
            "{name} 的 {all} 个节点中有 {silent} 个停止了心跳。网关仍会使用有响应的节点。请检查这些节点到成员的网络连接，以及它们的 `KENGER_TOKEN`。"
        )
    })
}

/// Returns a warning for each version that has a share, and whose last node has stopped its heartbeats.
fn lost_versions(language: Language, service: &Service) -> impl Iterator<Item = String> {
    let name = service.name();
    let split = service.namespace.split.as_ref();
    let has_share = move |version: &str| split.is_none_or(|split| split.shares.of(version) > Share::NONE);
    let lost =
        service.versions.iter().filter(move |(version, nodes)| nodes.online == 0 && has_share(version));
    lost.map(move |(version, _)| {
        let version = version_text(version);
        say!(
            language,
            "Version {version} of {name} has lost its last node: no heartbeats. Check its process and its machine.",
            "{name} 的版本 {version} 失去了最后一个节点：没有心跳。请检查它的进程和机器。"
        )
    })
}
