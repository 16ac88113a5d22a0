//! The last changes of the registry, in words.

use std::sync::Arc;

use kenger_types::feed::{Change, NodeCause};
use kenger_types::rollout_account::headline;
use kenger_types::split::OTHER_VERSIONS;
use kenger_types::{Namespace, Node, NodeStatus, Share};
use maud::{Markup, html};

use crate::format::{ago, join, version_text, without_direction_marks};
use crate::language::Language;
use crate::model::{PastChange, Viewer};

/// The number of changes that a view shows.
const SHOWN_MAX: usize = 8;

pub(crate) fn changes<'a>(viewer: &Viewer, changes: impl Iterator<Item = &'a Arc<PastChange>>) -> Markup {
    let language = viewer.language;
    let changes: Vec<_> = changes.take(SHOWN_MAX).collect();
    html! {
        h2 { (language.of("Recent changes", "最近变更")) }
        @if changes.is_empty() { p.quiet { (language.of("None lately.", "最近没有变更。")) } }
        ol.changes { @for change in changes {
            li {
                (ago(viewer, change.at)) " "
                b { (change.change.namespace().as_str()) } " " (describe(language, &change.change))
            }
        } }
    }
}

fn describe(language: Language, change: &Change) -> String {
    match change {
        Change::NamespacePut { namespace } => describe_namespace(language, namespace),
        Change::NamespaceDeleted { .. } => language.of("was deleted", "已删除").to_owned(),
        Change::NodePut { cause, node } => describe_node(language, *cause, node),
        Change::NodeDeleted { cause, host, port, .. } => {
            let node = host.authority(*port);
            match cause {
                NodeCause::Deregistered => say!(language, "{node} has deregistered", "{node} 已注销"),
                NodeCause::Expired => {
                    say!(language, "{node} was removed: no heartbeats", "{node} 因没有心跳而被移除")
                }
                _ => say!(language, "{node} was deleted", "{node} 已删除"),
            }
        }
    }
}

fn describe_namespace(language: Language, namespace: &Namespace) -> String {
    if let Some(rollout) = namespace.rollout.as_ref().filter(|it| it.changed_at == namespace.updated_at) {
        let [from, to] = [&rollout.from, &rollout.to].map(|version| version_text(version.as_str()));
        let state = without_direction_marks(&language.reason(&headline(rollout)));
        return say!(language, "{from} → {to}: {state}", "{from} → {to}：{state}");
    }
    match &namespace.split {
        Some(split) => {
            let shares = split.shares.iter().filter(|(_, share)| *share > Share::NONE);
            let shares = join(
                language,
                shares.map(|(version, share)| {
                    format!(
                        "{} {share}",
                        if version.as_str() == OTHER_VERSIONS {
                            language.of("all others", "其他所有版本").to_owned()
                        } else {
                            version_text(version.as_str())
                        }
                    )
                }),
            );
            say!(language, "was changed; shares: {shares}", "已修改；流量比例：{shares}")
        }
        None if namespace.created_at == namespace.updated_at => {
            language.of("was created", "已创建").to_owned()
        }
        None => language.of("was changed", "已修改").to_owned(),
    }
}

fn describe_node(language: Language, cause: NodeCause, node: &Node) -> String {
    let (address, weight) = (node.host.authority(node.port), node.weight.get());
    match cause {
        NodeCause::Registered => {
            let version = version_text(node.metadata.version().unwrap_or_default());
            say!(language, "{address} has registered, version {version}", "{address} 已注册，版本 {version}")
        }
        NodeCause::Weight => {
            say!(language, "{address} has the weight {weight}", "{address} 的权重为 {weight}")
        }
        NodeCause::Expired => {
            say!(language, "{address} is offline: no heartbeats", "{address} 离线：没有心跳")
        }
        NodeCause::Returned => say!(language, "{address} is online again", "{address} 恢复在线"),
        _ if node.draining_weight.is_some() => say!(language, "{address} is draining", "{address} 正在排空"),
        _ if node.status == NodeStatus::Offline => say!(language, "{address} is offline", "{address} 离线"),
        _ => say!(language, "{address} was changed", "{address} 已修改"),
    }
}
