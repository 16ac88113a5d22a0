//! The settings of `kenger run`, once they are read and validated.

use std::ops::RangeInclusive;
use std::path::PathBuf;
use std::time::Duration;

use kenger_sdk::{Credentials, Endpoint};
use kenger_types::api::NodeRegister;
use kenger_types::{HealthPath, Host, Metadata, NamespaceName, Port, Weight, Zone};

/// The metadata by which a node asks the version that it has replaced to keep running.
pub const KEEP_ASSETS_KEY: &str = "keep-assets";

#[derive(Debug)]
pub struct RunConfig {
    /// At least one.
    pub registry: Vec<Endpoint>,
    /// `registry` comes from `KENGER_ENDPOINTS`, which the program sees too.
    pub is_registry_inherited: bool,
    pub credentials: Credentials,
    pub members_file: Option<PathBuf>,
    pub namespace: NamespaceName,
    /// Without a host, the address of this machine is determined.
    pub host: Option<Host>,
    /// Takes precedence over the address of this machine, and may change.
    pub host_file: Option<PathBuf>,
    pub port: PortChoice,
    pub weight: Weight,
    pub health_path: Option<HealthPath>,
    pub metadata: Metadata,
    pub zone: Option<Zone>,
    pub heartbeat_interval: Duration,
    pub drain: Duration,
    /// Extends `drain` while the program has open connections.
    pub drain_max: Duration,
    /// Zero never kills the program.
    pub hang_timeout: Duration,
    /// The exit code once the version has lost a rollout. `None` keeps the program running.
    pub exit_when_lost: Option<u8>,
    pub notifies: bool,
    /// There is no program. The server at the host and the port may be on another machine.
    pub is_sidecar: bool,
    /// The name of a program that has no port, and is no node.
    pub worker: Option<String>,
}

#[derive(Debug)]
pub enum PortChoice {
    /// For a worker.
    None,
    Fixed(Port),
    /// Never empty.
    Free(RangeInclusive<u16>),
}

impl RunConfig {
    pub(crate) fn node(&self, host: Host, port: Port) -> NodeRegister {
        NodeRegister {
            weight: self.weight,
            health_path: self.health_path.clone(),
            metadata: self.metadata.clone(),
            zone: self.zone.clone(),
            ..NodeRegister::new(self.namespace.clone(), host, port)
        }
    }
}
