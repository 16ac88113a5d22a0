//! The weight and the draining of a node.

use kenger_types::api::{NodeDrain, NodeWeight, path};
use kenger_types::standing::Standing;
use kenger_types::{Node, NodeStatus, ServiceVersion, Weight};
use maud::html;

use super::conflict::ConflictCheck;
use super::forecast::version;
use super::obstacle::Obstacle;
use super::scope::{Dialog, Plan, Scope, words};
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
                warnings: self.weight_warning(listed, weight, false).into_iter().collect(),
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
        if node.held {
            return say!(
                language,
                "{address} gets no share of the requests, because the split has none for its version.",
                "{address} 没有流量比例，因为流量划分没有给它的版本分配比例。"
            );
        }
        if listed.is_down() || listed.is_not_serving || node.draining_weight.is_some() {
            return say!(
                language,
                "{address} is not in normal service now. It gets its usual share once it is.",
                "{address} 目前未正常提供服务，恢复后才会得到正常的流量比例。"
            );
        }
        let [from, to] = [node.weight, weight]
            .map(|weight| self.forecast(Some((node.id, weight))).of_node(language, node, weight));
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
                warnings: self.weight_warning(listed, Weight::ZERO, true).into_iter().collect(),
                ..self.drain_plan(node, true)
            }),
        };
        Some(Dialog { title: say!(language, "Drain {address}", "排空 {address}"), fields: html! {}, plan })
    }

    pub(super) fn end_drain(&self) -> Option<Dialog> {
        let language = self.language;
        let node = &self.node()?.node;
        let address = node.host.authority(node.port);

        let effect = say!(language, "{address} gets its weight back.", "{address} 将恢复原来的权重。");
        let plan = match node.draining_weight {
            Some(weight) => Ok(Plan {
                effects: vec![effect],
                warnings: self.forecast(Some((node.id, weight))).risk_warning(language).into_iter().collect(),
                ..self.drain_plan(node, false)
            }),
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

    /// Returns a warning if the nodes that serve cannot take the requests after this change.
    fn weight_warning(&self, listed: &ListedNode, weight: Weight, is_drain: bool) -> Option<String> {
        let language = self.language;
        let node = &listed.node;
        let version = version(node);
        let standing = |version: &ServiceVersion| self.details.standings.of(version.as_str());
        if standing(&version) == Standing::Withheld || node.status == NodeStatus::Offline {
            return None;
        }

        let after = self.forecast(Some((node.id, weight)));
        let is_leaving = weight == Weight::ZERO && node.weight != weight;
        let is_any_left = after
            .serving
            .weights
            .iter()
            .any(|(version, weight)| *weight > 0 && standing(version).may_serve());

        if is_leaving && !is_any_left {
            return Some(say!(
                language,
                "No other node can serve: requests will fail, unless a draining node still responds.",
                "没有其他可用节点：除非排空中的节点仍能响应，否则请求将会失败。"
            ));
        }
        // A node on standby matters only as the last one.
        if node.held {
            return None;
        }
        // A version on standby takes over from a node with weight 0, but not from one that is draining.
        if is_drain && is_leaving && !after.is_served() {
            return Some(say!(
                language,
                "No other node with a share can serve: this one keeps getting the requests until it stops.",
                "有流量的版本没有其他可用节点：在它停止之前，请求仍会发给它。"
            ));
        }

        let empties_version =
            is_leaving && after.serving.weights.get(&version) == Some(&0) && !listed.is_down();
        let version = version.label();
        after.risk_warning(language).or_else(|| {
            empties_version.then(|| {
                say!(
                    language,
                    "No other node of {version} can take over: the other versions get its requests.",
                    "{version} 没有其他可用节点：它的请求将由其他版本处理。"
                )
            })
        })
    }
}

/// Returns the weight that the node has when it is not draining.
fn own_weight(node: &Node) -> Weight {
    node.draining_weight.unwrap_or(node.weight)
}
