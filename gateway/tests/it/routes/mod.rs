//! Routing by host and path.

mod access;
mod changes;
mod edits;
mod limits;
mod matching;

use kenger_testkit::with;
use kenger_types::Node;
use serde_json::json;

use crate::support::{Service, TestGateway, node, run};

/// A routed gateway without routes, and the namespaces `demo` and `other`. Each has one node, which responds with that name.
struct Two {
    rig: TestGateway,
    demo: Service,
    other: Service,
}

impl Two {
    async fn start(change: impl FnOnce(&mut kenger_gateway::Config)) -> Self {
        let demo = Service::named("demo").await;
        let other = Service::named("other").await;
        let rig = TestGateway::routed(vec![node(demo.address, 1)], change).await;
        rig.registry.add_namespace("other");
        rig.registry.put(in_other(&other));
        Self { rig, demo, other }
    }
}

fn in_other(service: &Service) -> Node {
    with!(node(service.address, 1), ns = "other".parse().unwrap())
}
