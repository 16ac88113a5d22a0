//! Warnings at the top of each view, with what to do.

use std::collections::{BTreeMap, BTreeSet};

use kenger_types::cluster::{ClusterStatus, MemberStatus, Outage};
use kenger_types::gateway::{GatewayStatus, IneffectiveCheck};
use kenger_types::{NamespaceName, Share};
use maud::{Markup, html};

use crate::certificates::needs_attention;
use crate::format::{join, version_text, with_code};
use crate::language::Language;
use crate::model::{Figures, Service, Viewer};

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
    let mut texts = Vec::new();
    if let Some(status) = &figures.cluster {
        texts.extend(status.outage().map(|outage| describe(language, status, &outage)));
        texts.extend(status.members.iter().filter_map(|member| warning(language, status, member)));
    }
    texts.extend(foreign_clusters(language, figures));
    for service in services {
        match silence(language, service) {
            Some(text) => texts.push(text),
            None => texts.extend(lost_versions(language, service)),
        }
    }
    let silent = figures.gateways.iter().filter(|gateway| {
        gateway.status == GatewayStatus::Silent && gateway.diagnostics.foreign_cluster.is_none()
    });
    let silent: Vec<&str> = silent.map(|gateway| gateway.name.as_str()).collect();
    if !silent.is_empty() {
        let names = join(language, silent);
        texts.push(say!(
            language,
            "No reports from the gateway {names}. It may still route by its last revision. Check its process, and its connection to the members. \
             If it is dead, remove it with `kengerctl gateway forget`.",
            "网关 {names} 停止上报，它可能仍按最后的修订号转发请求。请检查它的进程，以及它到成员的连接。如果它已停止运行，请用 `kengerctl gateway forget` 移除。"
        ));
    }

    let checks = figures.gateways.iter().flat_map(|gateway| &gateway.diagnostics.ineffective_checks);
    let checks: BTreeSet<_> = checks.filter(|check| only.is_none_or(|ns| check.ns == *ns)).collect();
    texts.extend(checks.iter().take(INEFFECTIVE_CHECKS_MAX).map(|check| ineffective_check(language, check)));

    let certificates =
        figures.certificates.certificates.iter().filter(|status| needs_attention(status)).count();
    if certificates > 0 {
        texts.push(say!(
            language,
            "Certificates that are failing or expiring: {certificates}. See Routes and certificates.",
            "有 {certificates} 个证书签发失败或即将过期，见“路由与证书”。"
        ));
    }

    html! {
        @if texts.is_empty() { (summary(language, figures)) } @else {
            ul.alerts { @for text in texts { li { (with_code(&text)) } } }
        }
    }
}

/// Returns a warning for each other cluster that gateways follow.
fn foreign_clusters(language: Language, figures: &Figures) -> impl Iterator<Item = String> {
    let mut followers: BTreeMap<_, Vec<&str>> = BTreeMap::new();
    for gateway in figures.gateways.iter() {
        if let Some(cluster) = gateway.diagnostics.foreign_cluster {
            followers.entry(cluster).or_default().push(gateway.name.as_str());
        }
    }

    followers.into_iter().map(move |(cluster, names)| {
        let names = join(language, names);
        say!(
            language,
            "The gateway {names} follows cluster {cluster} and rejects all changes of this one. If this cluster replaces it, run \
             `kengerctl cluster replaces {cluster}` after the services have registered. Otherwise correct the gateway's `--registry`.",
            "网关 {names} 跟随的是集群 {cluster}，不接受本集群的任何变更。如果本集群用于取代它，请在服务注册完成后运行 \
             `kengerctl cluster replaces {cluster}`；否则请更正网关的 `--registry`。"
        )
    })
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

fn describe(language: Language, status: &ClusterStatus, outage: &Outage<'_>) -> String {
    let asked = status.member_id;
    match outage {
        Outage::SilentLeader(leader) => say!(
            language,
            "The leader, member {leader}, does not respond. If it is down, the others elect another one within seconds.",
            "leader（成员 {leader}）没有响应。如果它已停止，其他成员会在几秒内选出新的 leader。"
        ),
        Outage::WaitsForOperator => say!(
            language,
            "Member {asked} cannot join the cluster without manual intervention:",
            "成员 {asked} 无法加入集群，需要人工处理："
        ),
        Outage::NotStarted { all } => say!(
            language,
            "The cluster has not started yet: the first start needs all {all} members. Start the missing ones.",
            "集群尚未启动：首次启动需要全部 {all} 个成员，请启动缺少的成员。"
        ),
        Outage::NoQuorum { reachable, all, silent } => {
            let silent = silent.iter().map(|member| format!("{} ({})", member.id, member.api));
            let (silent, majority) = (join(language, silent), all / 2 + 1);
            say!(
                language,
                "No quorum: {reachable} of {all} members respond, {majority} are needed. Gateways keep serving, but nothing can be changed. \
                 Start these members with their data directories, or repair the network: {silent}. If they are lost for good, run `kenger recover` on a member that is left.",
                "没有多数派：{all} 个成员中有 {reachable} 个响应，需要 {majority} 个。网关继续转发请求，但无法做任何更改。\
                 请用原有的数据目录启动以下成员，或修复网络：{silent}。如果它们无法恢复，请在剩下的一个成员上运行 `kenger recover`。"
            )
        }
        Outage::Election => {
            say!(
                language,
                "A leader election is in progress. It takes about a second.",
                "正在选举 leader，大约需要一秒。"
            )
        }
    }
}

/// Returns the problem of one member. A majority may work without it.
fn warning(language: Language, status: &ClusterStatus, member: &MemberStatus) -> Option<String> {
    let (id, api) = (member.id, &member.api);
    if !member.is_reachable() && status.leader_id.is_some_and(|leader| leader != id) {
        let voters = || status.members.iter().filter(|member| member.voter);
        let is_last = voters().filter(|member| member.is_reachable()).count() == voters().count() / 2 + 1;
        let text = "If one more fails, nothing can be changed any more.";
        let risk = if is_last {
            language.of(text, "再有一个成员出现故障，就无法做任何更改。")
        } else {
            ""
        };
        return Some(say!(
            language,
            "Member {id} ({api}) does not respond. Start it again; if its disk is lost, run `kengerctl member replace {id}`. {risk}",
            "成员 {id}（{api}）没有响应。请重新启动它；如果磁盘已损坏，请运行 `kengerctl member replace {id}`。{risk}"
        ));
    }
    let problem = member.problem.as_ref().filter(|_| member.is_reachable()).or(member.warning.as_ref())?;
    Some(say!(language, "Member {id}: {problem}", "成员 {id}：{problem}"))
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
