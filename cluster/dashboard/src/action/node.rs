//! The weight and the draining of a node.

use kenger_types::api::{NodeDrain, NodeWeight, path};
use kenger_types::{Node, NodeId, NodeStatus, Weight};
use maud::html;

use super::conflict::ConflictCheck;
use super::obstacle::Obstacle;
use super::scope::{Dialog, Plan, Scope, Weights, version, words};
use crate::format::percent;
use crate::model::ListedNode;

impl Scope<'_> {
    pub(super) fn weight(&self) -> Option<Dialog> {
        let language = self.language;
        let listed = self.node()?;
        let node = &listed.node;
        let address = node.host.authority(node.port);
        let before = own_weight(node).get().to_string();
        let typed = self.fields.get("weight").unwrap_or(&before);
        let check = ConflictCheck::of_part(self.fields, node.mod_revision, before.clone());

        let plan = typed.trim().parse().map_err(Obstacle::from).map(|weight: Weight| {
            let mut body = NodeWeight::new(self.ns().clone(), node.host.clone(), node.port, Some(weight));
            body.if_revision = Some(check.base());
            let command = words(["node", "weight", self.ns().as_str(), &address, &weight.get().to_string()]);
            Plan {
                effects: vec![self.weight_effect(listed, weight), self.after_restart(weight)],
                warnings: self.weight_warning(listed, weight).into_iter().collect(),
                has_conflict: check.has_conflict(),
                ..Plan::new(path::NODE_WEIGHT, &body, command)
            }
        });

        let fields = html! {
            label { (language.of("Weight (0 to 10000)", "权重（0 到 10000）")) " "
                input.number name="weight" inputmode="numeric" value=(typed); }
            (check.input(language))
        };
        let title = say!(language, "Set the weight of {address}", "设置 {address} 的权重");
        Some(Dialog { title, fields, plan })
    }

    fn weight_effect(&self, listed: &ListedNode, weight: Weight) -> String {
        let language = self.language;
        let ns = self.ns();
        let node = &listed.node;
        let address = node.host.authority(node.port);

        if weight == Weight::ZERO {
            return say!(
                language,
                "{address} gets no new requests, and finishes those in flight.",
                "{address} 不再接收新请求，进行中的请求会处理完。"
            );
        }
        if listed.is_down() || listed.is_not_serving || node.draining_weight.is_some() {
            return say!(
                language,
                "{address} is taken out now. The weight counts when it is online, healthy and not draining.",
                "{address} 现在已被摘除；在线、健康且不再排空后，权重才生效。"
            );
        }
        if node.held {
            return say!(
                language,
                "{address} gets no requests, because the split has no share for its version.",
                "{address} 不接收请求，因为流量划分中没有它的版本。"
            );
        }
        let [from, to] = [node.weight, weight].map(|weight| self.part_of(node, weight));
        say!(
            language,
            "{address} gets {to} of the requests to {ns}; now it is {from}.",
            "{address} 将接收 {ns} {to} 的流量（目前为 {from}）。"
        )
    }

    fn after_restart(&self, weight: Weight) -> String {
        let text = if weight == Weight::ZERO {
            self.language.of(
                "The weight 0 ends when the service deregisters: its next registration gets requests.",
                "服务注销后，权重 0 失效：下次注册后会接收请求。",
            )
        } else {
            self.language.of("The weight stays when the service restarts.", "服务重启后权重保持不变。")
        };
        text.to_owned()
    }

    pub(super) fn drain(&self) -> Option<Dialog> {
        let language = self.language;
        let listed = self.node()?;
        let node = &listed.node;
        let address = node.host.authority(node.port);

        let effect = say!(
            language,
            "{address} gets no new requests while another node can serve, and finishes those in flight. This ends when its service registers again.",
            "只要还有其他可用节点，{address} 就不再收到新请求；进行中的请求会处理完。服务重新注册后恢复。"
        );
        let plan = match node.draining_weight {
            Some(_) => Err(Obstacle::Notice(say!(
                language,
                "{address} is already draining.",
                "{address} 已在排空中。"
            ))),
            None => Ok(Plan {
                effects: vec![effect],
                warnings: self.weight_warning(listed, Weight::ZERO).into_iter().collect(),
                ..self.drain_plan(node, true)
            }),
        };
        Some(Dialog { title: say!(language, "Drain {address}", "排空 {address}"), fields: html! {}, plan })
    }

    pub(super) fn end_drain(&self) -> Option<Dialog> {
        let language = self.language;
        let listed = self.node()?;
        let node = &listed.node;
        let address = node.host.authority(node.port);

        let effect = match listed.is_down() {
            true => say!(
                language,
                "{address} gets requests by its weight again, once it is online and healthy.",
                "{address} 在线且健康后，重新按权重接收请求。"
            ),
            false => say!(
                language,
                "{address} gets requests by its weight again.",
                "{address} 重新按权重接收请求。"
            ),
        };
        let plan = match node.draining_weight {
            Some(_) => Ok(Plan { effects: vec![effect], ..self.drain_plan(node, false) }),
            None => {
                Err(Obstacle::Notice(say!(language, "{address} is not draining.", "{address} 不在排空中。")))
            }
        };
        let title = say!(language, "End the draining of {address}", "取消排空 {address}");
        Some(Dialog { title, fields: html! {}, plan })
    }

    fn drain_plan(&self, node: &Node, draining: bool) -> Plan {
        let ns = self.ns();
        let mut command = words(["node", "drain", ns.as_str(), &node.host.authority(node.port)]);
        command.extend((!draining).then(|| "--undo".to_owned()));

        let body = NodeDrain { draining, ..NodeDrain::new(ns.clone(), node.host.clone(), node.port, None) };
        Plan::new(path::NODE_DRAIN, &body, command)
    }

    fn node(&self) -> Option<&ListedNode> {
        let address = self.field("node")?;
        self.details.nodes.iter().find(|listed| listed.node.host.authority(listed.node.port) == address)
    }

    /// Returns the percentage of the namespace's requests that a serving node gets with this weight. That is a range if
    /// gateways may be in panic mode, which depends on their settings and on how the nodes fail.
    fn part_of(&self, node: &Node, weight: Weight) -> String {
        let changed = Some((node.id, weight));
        let version = version(node);
        let among = |weights: Weights| {
            let of_version = weights.get(&version).copied().unwrap_or_default().max(1);
            let part = self.parts(&weights).get(&version).copied().unwrap_or_default();
            percent(part * f64::from(weight.get()) / of_version as f64)
        };

        let usual = among(self.serving_weights(changed));
        let in_panic = among(self.online_weights(changed));
        match self.may_panic(changed) && in_panic != usual {
            true => say!(self.language, "{in_panic} to {usual}", "{in_panic} 到 {usual}"),
            false => usual,
        }
    }

    /// Half is the default of the gateways' `health_panic_percent`.
    fn may_panic(&self, changed: Option<(NodeId, Weight)>) -> bool {
        2 * self.total(&self.serving_weights(changed)) < self.total(&self.online_weights(changed))
    }

    /// Leaves out the versions that may not serve.
    fn total(&self, weights: &Weights) -> u64 {
        let may_serve = |version: &str| self.details.standings.of(version).may_serve();
        weights.iter().filter(|(version, _)| may_serve(version.as_str())).map(|(_, weight)| weight).sum()
    }

    /// Returns a warning if the nodes that serve cannot take the requests after this change.
    fn weight_warning(&self, listed: &ListedNode, weight: Weight) -> Option<String> {
        let language = self.language;
        let node = &listed.node;
        if node.held || node.status == NodeStatus::Offline {
            return None;
        }

        let version = version(node);
        let changed = Some((node.id, weight));
        let serving = self.serving_weights(changed);
        let is_leaving = weight == Weight::ZERO && node.weight != weight;

        if is_leaving && self.total(&serving) == 0 {
            return Some(say!(
                language,
                "No other node can serve: requests will fail, unless a draining node still responds.",
                "没有其他可用节点：除非排空中的节点仍能响应，否则请求将会失败。"
            ));
        }
        if is_leaving && serving.get(&version) == Some(&0) && !listed.is_down() {
            let version = version.label();
            return Some(say!(
                language,
                "No other node of {version} can take over: the other versions get its requests.",
                "{version} 没有其他可用节点：它的请求将由其他版本处理。"
            ));
        }
        self.may_panic(changed).then(|| {
            say!(
                language,
                "Failing nodes will have most of the weight, so gateways may send them requests (panic mode).",
                "故障节点将占大部分权重，网关可能会把请求发给它们（恐慌模式）。"
            )
        })
    }
}

/// Returns the weight that the node has when it is not draining.
fn own_weight(node: &Node) -> Weight {
    node.draining_weight.unwrap_or(node.weight)
}
