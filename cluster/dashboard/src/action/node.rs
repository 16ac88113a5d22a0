//! The weight and the draining of a node.

use std::collections::BTreeMap;

use kenger_types::api::{NodeDrain, NodeWeight, path};
use kenger_types::{Node, NodeStatus, Weight};
use maud::html;

use super::scope::{Dialog, Plan, Scope, version, words};
use crate::format::percent;

impl Scope<'_> {
    pub(super) fn weight(&self) -> Option<Dialog> {
        let (language, node, ns) = (self.language, self.node()?, self.ns());
        let address = node.host.authority(node.port);
        let before = own_weight(node);
        let given = self.fields.get("weight").map_or(Ok(before), |text| text.trim().parse::<Weight>());
        let plan = given.map_err(|error| error.to_string()).map(|weight| {
            let effects = vec![self.weight_effect(node, before, weight), self.after_restart(weight)];
            let warning = (weight == Weight::ZERO).then(|| self.last_of_version(node)).flatten();
            let body = NodeWeight::new(ns.clone(), node.host.clone(), node.port, Some(weight));
            let command = words(["node", "weight", ns.as_str(), &address, &weight.get().to_string()]);
            Plan {
                effects,
                warnings: warning.into_iter().collect(),
                ..Plan::new(path::NODE_WEIGHT, &body, command)
            }
        });
        let value = self.field("weight").map_or_else(|| before.get().to_string(), str::to_owned);
        let fields = html! {
            label { (language.of("Weight (0 to 10000)", "权重（0 到 10000）")) " "
                input type="number" name="weight" min="0" max="10000" value=(value); }
        };
        let title = say!(language, "Set the weight of {address}", "设置 {address} 的权重");
        Some(Dialog { title, fields, plan })
    }

    fn weight_effect(&self, node: &Node, before: Weight, weight: Weight) -> String {
        let (language, ns, address) = (self.language, self.ns(), node.host.authority(node.port));
        if weight == Weight::ZERO {
            return say!(
                language,
                "{address} gets no new requests, and finishes those in flight.",
                "{address} 不再接收新请求，进行中的请求会处理完。"
            );
        }
        if node.status == NodeStatus::Offline || node.draining_weight.is_some() {
            return say!(
                language,
                "{address} gets no requests now. The weight counts when it is online and not draining.",
                "{address} 现在不接收请求；恢复在线且不再排空后，权重才生效。"
            );
        }
        if node.held {
            return say!(
                language,
                "{address} gets no requests, because the split has no share for its version.",
                "{address} 不接收请求，因为流量划分中没有它的版本。"
            );
        }
        let (from, to) = (percent(self.part_of(node, before)), percent(self.part_of(node, weight)));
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
        let (language, node, ns) = (self.language, self.node()?, self.ns());
        let address = node.host.authority(node.port);
        let draining = node.draining_weight.is_none();
        let mut command = words(["node", "drain", ns.as_str(), &address]);
        let (title, effect) = if draining {
            let effect = say!(
                language,
                "{address} gets no new requests while another node can serve, and finishes those in flight. This ends when its service registers again.",
                "只要还有其他可用节点，{address} 就不再收到新请求；进行中的请求会处理完。服务重新注册后恢复。"
            );
            (say!(language, "Drain {address}", "排空 {address}"), effect)
        } else {
            command.push("--undo".to_owned());
            let effect = say!(
                language,
                "{address} gets requests by its weight again.",
                "{address} 重新按权重接收请求。"
            );
            (say!(language, "End the draining of {address}", "取消排空 {address}"), effect)
        };
        let warning = draining.then(|| self.last_of_version(node)).flatten();
        let body = NodeDrain { draining, ..NodeDrain::new(ns.clone(), node.host.clone(), node.port, None) };
        let plan = Plan {
            effects: vec![effect],
            warnings: warning.into_iter().collect(),
            ..Plan::new(path::NODE_DRAIN, &body, command)
        };
        Some(Dialog { title, fields: html! {}, plan: Ok(plan) })
    }

    fn node(&self) -> Option<&Node> {
        let address = self.field("node")?;
        self.nodes.iter().find(|node| node.host.authority(node.port) == address)
    }

    /// Returns the percentage of the namespace's requests that a node gets with this weight.
    fn part_of(&self, node: &Node, weight: Weight) -> f64 {
        let (weights, version) = (self.weights(Some((node.id, weight))), version(node));
        let of_version = weights.get(&version).copied().unwrap_or_default().max(1);
        let part = self.parts(&weights).get(&version).copied().unwrap_or_default();
        part * f64::from(weight.get()) / of_version as f64
    }

    /// Returns a warning if no other node of the same version could take over the requests of a node.
    fn last_of_version(&self, node: &Node) -> Option<String> {
        let (language, now, after) =
            (self.language, self.weights(None), self.weights(Some((node.id, Weight::ZERO))));
        let version = version(node);
        let has = |weights: &BTreeMap<_, u64>| weights.get(&version).is_some_and(|weight| *weight > 0);
        if node.held || !has(&now) || has(&after) {
            return None;
        }
        if after.values().all(|weight| *weight == 0) {
            let text = "No other online node has a weight: requests fail with status 503, unless a draining or silent node can serve.";
            return Some(
                language
                    .of(
                        text,
                        "其他在线节点都没有权重：除非排空中或没有心跳的节点仍可用，否则请求将返回 503。",
                    )
                    .to_owned(),
            );
        }
        let version = version.label();
        Some(say!(
            language,
            "No other node of {version} can take over: the other versions get its requests.",
            "{version} 没有其他可用节点：它的请求将由其他版本处理。"
        ))
    }
}

/// Returns the weight that the node has when it is not draining.
fn own_weight(node: &Node) -> Weight {
    node.draining_weight.unwrap_or(node.weight)
}
