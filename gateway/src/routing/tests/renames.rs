//! Routes keep their service while namespaces are renamed.

use kenger_types::resource::{Resource, ResourceKey};
use kenger_types::{NamespaceId, Timestamp};
use serde_json::json;

use super::*;

/// Sends a snapshot in which the namespace with id N has this name, a node at port N, and the route `N.test`.
fn name_namespaces(sim: &mut Sim, names: [&str; 2]) {
    sim.revision += 1;
    let nodes = names.iter().zip(1..).map(|(name, port)| node(name, port, 100)).collect();
    let mut event = snapshot(sim.revision, &names, nodes);

    for (namespace, id) in event.namespaces.iter_mut().zip(1..) {
        namespace.id = NamespaceId(id);
        let key =
            ResourceKey { kind: "route".parse().unwrap(), name: format!("{id}.test/").parse().unwrap() };
        let spec = json!({"namespace": namespace.name}).try_into().unwrap();
        let route = Resource::new(key, None, spec, Timestamp::from_unix_ms(0), Revision(sim.revision));
        event.resources.push(route);
    }
    sim.router.apply([FeedUpdate::Snapshot(event)]).unwrap();
}

fn ports(routes: &Routes) -> Vec<u16> {
    let tables = routes.resolver.table().iter().map(|(_, (_, route))| routes.nodes(&route.spec).load_full());
    tables.flat_map(|table| Vec::from_iter(table.endpoints().map(|endpoint| endpoint.port.get()))).collect()
}

#[tokio::test(start_paused = true)]
async fn no_route_reaches_the_service_that_takes_over_its_name() {
    let router = Router::new([], 1, HealthConfig::default()).with_routes(Default::default());
    let current = Arc::clone(router.routes().unwrap());
    let mut sim = Sim { router, results: BTreeMap::new(), dead: Vec::new(), revision: 10 };
    name_namespaces(&mut sim, ["web", "next"]);

    for names in [["old", "web"], ["web", "old"], ["a", "b"]] {
        let of_worker = current.routes.load_full().unwrap();
        let _request = InFlight::new(
            Arc::clone(
                sim.router.tables(|_| true).values().next().unwrap().load().endpoints().next().unwrap(),
            ),
            0,
        );
        name_namespaces(&mut sim, names);
        assert_eq!(ports(&of_worker), [1, 2], "{names:?}");

        drop(of_worker);
        sim.pass(2 * SECOND).await;
        sim.pass(SECOND).await;
        assert_eq!(ports(&current.routes.load_full().unwrap()), [1, 2], "{names:?}");
        assert_eq!(sim.router.tables(|_| true).len(), 2, "the previous names are retired");
    }
}
