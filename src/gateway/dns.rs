//! The name server of a gateway, which responds from the gateway's copy of the registry.

use std::time::Duration;

use kenger_adapters::dns::{Config, Pool, Server, Source};
use kenger_gateway::{RegistryCopy, RunError};
use kenger_types::standing::Standings;
use kenger_types::{NamespaceName, Revision};
use tokio_util::sync::CancellationToken;

/// A replaced process keeps responding for this long, until its successor has bound the address.
const OVERLAP: Duration = Duration::from_secs(1);

/// Binds the address so that a successor can bind it too.
pub(super) fn bind(config: &Config) -> Result<Server, RunError> {
    Server::bind(config, true).map_err(|source| RunError::Bind {
        address: config.address,
        purpose: "DNS".to_owned(),
        source,
    })
}

/// Serves while `gateway` runs, or until shortly after it is `replaced`.
pub(super) async fn serve_during<T>(
    server: Server,
    registry: RegistryCopy,
    replaced: &CancellationToken,
    gateway: impl Future<Output = T>,
) -> T {
    let ended = CancellationToken::new();
    let serving = async {
        let until = async {
            tokio::select! {
                biased;
                () = replaced.cancelled() => tokio::time::sleep(OVERLAP).await,
                () = ended.cancelled() => {}
            }
        };
        tokio::select! {
            () = server.run(GatewaySource(registry)) => {}
            () = until => {}
        }
    };
    let running = async {
        let _ending = ended.drop_guard_ref();
        gateway.await
    };
    tokio::join!(running, serving).0
}

struct GatewaySource(RegistryCopy);

impl Source for GatewaySource {
    fn revision(&self) -> Option<Revision> {
        self.0.revision()
    }

    fn names(&self) -> Vec<NamespaceName> {
        self.0.names()
    }

    fn pool(&self, name: &NamespaceName) -> Option<Pool> {
        self.0.online_nodes(name).map(|(split, nodes)| Pool { split, nodes })
    }

    fn note_lookup(&self, name: &NamespaceName) {
        self.0.note_lookup(name);
    }

    fn standings(&self, name: &NamespaceName) -> Standings {
        self.0.standings(name)
    }
}
