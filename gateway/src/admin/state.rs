//! The parts of the gateway that the admin API reads.

use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use tokio_util::sync::CancellationToken;

use super::registry_api::RegistryApi;
use crate::certificates::CertificateStore;
use crate::config::{Config, ListenerConfig};
use crate::discovery::FeedStatus;
use crate::health::HealthCounters;
use crate::proxy::{Storage, WorkerCounters};
use crate::routing::Router;

#[derive(Debug)]
pub(crate) struct Admin {
    pub(crate) config: Config,
    pub(crate) sources: Sources,
    pub(crate) registry: RegistryApi,
    /// Files for other things than traffic. The admin API uses at most thirteen sixteenths of them. Otherwise its
    /// clients, who need no token, could take the files that traffic needs.
    pub(crate) reserved_files: usize,
    /// Cancelled when the gateway begins to stop.
    pub(crate) stop: CancellationToken,
}

#[derive(Debug, Clone)]
pub(crate) struct Sources {
    /// With the addresses that they are bound to.
    pub(crate) listeners: Arc<[ListenerConfig]>,
    pub(crate) workers: Arc<[Arc<WorkerCounters>]>,
    pub(crate) router: Arc<Router>,
    pub(crate) feed: Arc<FeedStatus>,
    pub(crate) health: Arc<HealthCounters>,
    pub(crate) storage: Arc<Storage>,
    /// Present if there are HTTPS listeners.
    pub(crate) certificates: Option<Arc<CertificateStore>>,
    /// Present if there is an access log.
    pub(crate) dropped_log_lines: Option<Arc<AtomicU64>>,
}
