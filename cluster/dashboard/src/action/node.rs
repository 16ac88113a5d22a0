//! The weight and the draining of a node.

use kenger_types::api::{NodeDrain, NodeWeight, path};
use kenger_types::{Node, Revision, Weight};
use maud::html;

use super::conflict::ConflictCheck;
use super::obstacle::Obstacle;
use super::scope::{Dialog, Plan, Scope, words};

impl Scope<'_> {
    pub(super) fn weight(&self) -> Option<Dialog> {
        let language = self.language;
        let node = self.node()?;
        let address = node.host.authority(node.port);
        let before = own_weight(node).get().to_string();
        let typed = self.fields.get("weight").unwrap_or(&before);
        let check = ConflictCheck::of_part(self.fields, node.mod_revision, before.clone());

        let plan = typed.trim().parse().map_err(Obstacle::from).map(|weight: Weight| {
            let mut body = NodeWeight::new(self.ns().clone(), node.host.clone(), node.port, Some(weight));
            body.if_revision = Some(check.base());
            let command = words(["node", "weight", self.ns().as_str(), &address, &weight.get().to_string()]);
            Plan {
                effects: vec![self.weight_effect(node, weight)],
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

    fn weight_effect(&self, node: &Node, weight: Weight) -> String {
        let language = self.language;
        let address = node.host.authority(node.port);
        let before = own_weight(node);

        match weight {
            Weight::ZERO => say!(
                language,
                "{address} gets no new requests, and finishes those in flight.",
                "{address} 不再接收新请求，进行中的请求会处理完。"
            ),
            _ => say!(
                language,
                "{address} has the weight {weight}; now it is {before}. Nodes that serve get requests in proportion to their weights.",
                "{address} 的权重将为 {weight}（目前为 {before}）。可用节点按权重比例接收请求。"
            ),
        }
    }

    pub(super) fn drain(&self) -> Option<Dialog> {
        let language = self.language;
        let node = self.node()?;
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
            None => Ok(Plan { effects: vec![effect], ..self.drain_plan(node, true, None) }),
        };
        Some(Dialog { title: say!(language, "Drain {address}", "排空 {address}"), fields: html! {}, plan })
    }

    pub(super) fn end_drain(&self) -> Option<Dialog> {
        let language = self.language;
        let node = self.node()?;
        let address = node.host.authority(node.port);
        let weight = own_weight(node);
        let seen = self.field("seen-weight").and_then(|seen| seen.parse().ok()).unwrap_or(weight);

        let effect =
            say!(language, "{address} has the weight {weight} again.", "{address} 的权重将恢复为 {weight}。");
        let change = (seen != weight).then(|| {
            say!(
                language,
                "Since you opened this, someone has changed the weight from {seen} to {weight}.",
                "你打开之后，其他人把权重从 {seen} 改成了 {weight}。"
            )
        });
        let plan = match node.draining_weight {
            Some(_) => Ok(Plan {
                effects: vec![effect],
                warnings: Vec::from_iter(change),
                ..self.drain_plan(node, false, Some(node.mod_revision))
            }),
            None => {
                Err(Obstacle::Notice(say!(language, "{address} is not draining.", "{address} 不在排空中。")))
            }
        };

        let title = say!(language, "End the draining of {address}", "取消排空 {address}");
        Some(Dialog { title, fields: html! { input type="hidden" name="seen-weight" value=(seen); }, plan })
    }

    fn drain_plan(&self, node: &Node, draining: bool, if_revision: Option<Revision>) -> Plan {
        let ns = self.ns();
        let mut command = words(["node", "drain", ns.as_str(), &node.host.authority(node.port)]);
        command.extend((!draining).then(|| "--undo".to_owned()));

        let body = NodeDrain {
            draining,
            if_revision,
            ..NodeDrain::new(ns.clone(), node.host.clone(), node.port, None)
        };
        Plan::new(path::NODE_DRAIN, &body, command)
    }

    fn node(&self) -> Option<&Node> {
        let address = self.field("node")?;
        self.details.nodes.iter().find(|node| node.host.authority(node.port) == address)
    }
}

/// Returns the weight that the node has when it is not draining.
fn own_weight(node: &Node) -> Weight {
    node.draining_weight.unwrap_or(node.weight)
}
