//! The members and the gateways.

use kenger_types::cluster::{ClusterStatus, MemberRole, MemberStatus};
use kenger_types::gateway::{Gateway, GatewayStatus, WithDiagnostics};
use kenger_types::text::bytes;
use maud::{Markup, html};

use crate::format::{duration, milliseconds, rate, with_code};
use crate::language::Language;
use crate::link::member_link;
use crate::list::{Column, table};
use crate::model::{Figures, Viewer};

pub(crate) fn members(viewer: &Viewer, figures: &Figures) -> Markup {
    let language = viewer.language;
    let Some(status) = &figures.cluster else { return html! {} };
    let columns = [
        Column::new(language.of("Member", "成员")),
        Column::new(language.of("Role", "角色")),
        Column::new(language.of("Lag", "落后")).class("n"),
        Column::new(language.of("Disk free", "磁盘剩余")).class("n"),
        Column::new(language.of("Sync", "落盘耗时")).class("n"),
        Column::new(language.of("Uptime", "运行时间")).class("n minor"),
    ];

    html! {
        h2 { (language.of("Members", "成员")) }
        (table(columns, status.members.iter().map(|member| member_row(viewer, status, member))))
        @if let Some(count) = status.failure_tolerance.filter(|_| status.commits == Some(true)) {
            p { small { (say!(language, "Further members that may fail: {count}.", "还可容忍 {count} 个成员故障。")) } }
        }
    }
}

fn member_row(viewer: &Viewer, status: &ClusterStatus, member: &MemberStatus) -> Markup {
    let language = viewer.language;
    let (role, class) = match member.role {
        MemberRole::Leader => ("leader", "good"),
        MemberRole::Follower => ("follower", "good"),
        MemberRole::Candidate => ("candidate", "held"),
        MemberRole::Learner => ("learner", "held"),
        MemberRole::Unreachable => (language.of("unreachable", "没有响应"), "bad"),
    };
    let disk = member.disk.unwrap_or_default();
    let number = |value: Option<u64>| value.map_or_else(|| "–".to_owned(), |value| value.to_string());
    html! {
        tr id=(format!("member-{}", member.id)) {
            td {
                (member.id) " " (member_link(viewer, &member.api).unwrap_or_else(|| html! { (member.api) }))
                @if member.id == status.member_id { " " small { (language.of("this page", "本页面")) } }
            }
            td { span.badge.(class) { (role) } }
            td.n { (number(member.lag)) }
            td.n.(if disk.is_nearly_full() { "bad" } else { "" }) {
                @if disk.total_bytes > 0 { (bytes(disk.free_bytes)) } @else { "–" }
            }
            td.n.(if disk.is_slow() { "bad" } else { "" }) {
                (milliseconds(disk.sync_micros.map(|micros| micros as f64 / 1_000.0)))
            }
            td.n.minor { (member.uptime_seconds.map_or_else(|| "–".to_owned(), |seconds| duration(language, seconds))) }
        }
    }
}

pub(crate) fn gateways(viewer: &Viewer, figures: &Figures) -> Markup {
    let language = viewer.language;
    let columns = [
        Column::new(language.of("Gateway", "网关")),
        Column::new(language.of("Routing table", "路由表")),
        Column::new(language.of("Requests/s", "每秒请求")).class("n"),
        Column::new(language.of("Last report", "上次上报")).class("n minor"),
    ];

    html! {
        h2 { (language.of("Gateways", "网关")) }
        @if !figures.are_gateways_current {
            p.empty { (language.of("Unknown, because no leader responds. Gateways keep serving.", "未知：没有 leader 响应。网关会继续转发请求。")) }
        } @else if figures.gateways.is_empty() {
            p.empty { (with_code(language.of("None has connected yet. Start one with `kenger gateway`.", "尚无网关连接。用 `kenger gateway` 启动一个。"))) }
        } @else {
            (table(columns, figures.gateways.iter().map(|gateway| gateway_row(language, gateway))))
        }
    }
}

fn gateway_row(language: Language, gateway: &WithDiagnostics<Gateway>) -> Markup {
    let (revision, lag) = (gateway.revision, gateway.lag);
    let (class, state) = match (gateway.status, lag) {
        _ if gateway.diagnostics.foreign_cluster.is_some() => {
            ("bad", say!(language, "rejects this cluster", "拒绝本集群"))
        }
        (GatewayStatus::Silent, _) => {
            ("bad", say!(language, "silent, last revision {revision}", "停止上报，最后的修订号 {revision}"))
        }
        (_, 0) => ("good", say!(language, "revision {revision}, current", "修订号 {revision}，最新")),
        _ if revision.0 == 0 => ("held", say!(language, "not synchronized yet", "尚未同步")),
        (_, _) => {
            ("held", say!(language, "revision {revision}, {lag} behind", "修订号 {revision}，落后 {lag}"))
        }
    };
    html! {
        tr {
            td { (gateway.name.as_str()) @if let Some(version) = &gateway.version { " " small { (version) } } }
            td.(class) { (state) }
            td.n { (gateway.requests_per_second.map_or_else(|| "–".to_owned(), rate)) }
            td.n.minor { (duration(language, gateway.heard_ms_ago / 1_000)) }
        }
    }
}
