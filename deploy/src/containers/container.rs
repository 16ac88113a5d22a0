//! The parts of the Docker Engine API's `ContainerInspect` and `ImageInspect` that Kenger reads. `docker inspect` prints the same.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::Path;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use serde::de::IgnoredAny;
use serde::{Deserialize, Deserializer};

use crate::process::env;

pub(super) type LabelMap = BTreeMap<String, String>;

const SHORT_ID_CHARS: usize = 12;
/// The engine's default for `stop_grace_period`.
pub(super) const STOP_TIMEOUT: Duration = Duration::from_secs(10);

/// Go writes an empty list or map as `null`.
pub(super) fn or_default<'de, D: Deserializer<'de>, T: Deserialize<'de> + Default>(
    from: D,
) -> Result<T, D::Error> {
    Ok(Option::deserialize(from)?.unwrap_or_default())
}

/// Returns the id as `docker ps` shows it.
pub(super) fn short_id(id: &str) -> &str {
    id.get(..SHORT_ID_CHARS).unwrap_or(id)
}

#[derive(Clone, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(super) struct Container {
    id: String,
    name: String,
    /// The image's id.
    pub(super) image: String,
    pub(super) restart_count: u64,
    pub(super) created: String,
    pub(super) state: State,
    pub(super) config: Config,
    #[serde(deserialize_with = "or_default")]
    pub(super) mounts: Vec<Mount>,
    pub(super) network_settings: NetworkSettings,
    pub(super) host_config: HostConfig,
}

impl Container {
    pub(super) fn id(&self) -> &str {
        short_id(&self.id)
    }

    pub(super) fn name(&self) -> &str {
        self.name.trim_start_matches('/')
    }

    /// False while it is paused, or waits for a restart.
    pub(super) fn is_running(&self) -> bool {
        self.state.status == "running"
    }

    /// Returns true if it runs, or waits for a restart.
    pub(super) fn is_active(&self) -> bool {
        self.is_running() || self.state.status == "restarting"
    }

    pub(super) fn has_started(&self) -> bool {
        self.state.status != "created"
    }

    pub(super) fn created_at(&self) -> Option<SystemTime> {
        humantime::parse_rfc3339(&self.created).ok()
    }

    pub(super) fn started_at(&self) -> Option<SystemTime> {
        humantime::parse_rfc3339(&self.state.started_at).ok()
    }

    /// While it runs, this is the end of its previous run.
    pub(super) fn finished_at(&self) -> Option<SystemTime> {
        humantime::parse_rfc3339(&self.state.finished_at).ok()
    }

    pub(super) fn stop_timeout(&self) -> Duration {
        let seconds = self.config.stop_timeout.and_then(|seconds| u64::try_from(seconds).ok());
        seconds.map_or(STOP_TIMEOUT, Duration::from_secs)
    }

    pub(super) fn time_since_start(&self) -> Option<Duration> {
        let now = UNIX_EPOCH + Duration::from_millis(env::unix_ms());
        Some(now.duration_since(self.started_at()?).unwrap_or_default())
    }

    /// Returns true if it is down, and its last run has ended with an error.
    pub(super) fn has_failed(&self) -> bool {
        !self.is_running() && self.state.exit_code != 0
    }

    /// Returns true if it is not started, stopped or paused.
    pub(super) fn is_halted(&self) -> bool {
        matches!(self.state.status.as_str(), "created" | "exited" | "paused")
    }

    /// Returns true if the engine would start it after a reboot, although it was stopped before.
    pub(super) fn returns_after_reboot(&self) -> bool {
        let policy = &self.host_config.restart_policy.name;
        policy == "always" || (policy == "on-failure" && self.is_active())
    }

    /// Returns one of the labels that Compose sets, such as `service`.
    pub(super) fn compose_label(&self, name: &str) -> Option<&str> {
        self.config.labels.get(&format!("com.docker.compose.{name}")).map(String::as_str)
    }

    pub(super) fn service(&self) -> &str {
        self.compose_label("service").unwrap_or_default()
    }

    /// False for a container of `docker compose run`, or of a hook.
    pub(super) fn is_replica(&self) -> bool {
        self.compose_label("oneoff") == Some("False")
    }

    /// Returns its number among the replicas of its service.
    pub(super) fn number(&self) -> usize {
        self.compose_label("container-number").and_then(|number| number.parse().ok()).unwrap_or_default()
    }

    /// Returns true if it was created in the place of another container, instead of beside it.
    pub(super) fn is_replacement(&self) -> bool {
        self.compose_label("replace").is_some()
    }

    pub(super) fn is_in(&self, containers: &[Self]) -> bool {
        containers.iter().any(|other| other.id == self.id)
    }

    /// Returns true if it uses the network of the host or of another container.
    pub(super) fn borrows_network(&self) -> bool {
        let mode = &self.host_config.network_mode;
        mode == "host" || mode.starts_with("container:")
    }

    /// Returns its variables, without those that Podman adds at the start. Docker lists only the configured ones.
    pub(super) fn configured_variables(&self) -> impl Iterator<Item = &String> {
        let is_podman = self.host_config.runtime == "oci";
        self.config.env.iter().filter(move |variable| match variable.split_once('=') {
            Some(("HOSTNAME", name)) => name != self.id() && !(is_podman && name == self.config.hostname),
            Some(("HOME", _)) => !is_podman,
            _ => true,
        })
    }

    pub(super) fn mount_at(&self, destination: &str) -> Option<&Mount> {
        self.mounts.iter().find(|mount| mount.destination == destination && mount.is_persistent())
    }
}

#[derive(Clone, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(super) struct HostConfig {
    pub(super) network_mode: String,
    pid_mode: String,
    ipc_mode: String,
    #[serde(rename = "UTSMode")]
    pub(super) uts_mode: String,
    runtime: String,
    #[serde(deserialize_with = "or_default")]
    pub(super) restart_policy: RestartPolicy,
}

#[derive(Clone, Default, PartialEq, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(super) struct RestartPolicy {
    name: String,
    maximum_retry_count: u64,
}

impl RestartPolicy {
    /// Returns the flag of `docker update` that sets it.
    pub(super) fn flag(&self) -> String {
        match self.maximum_retry_count {
            0 => format!("--restart={}", self.name),
            count => format!("--restart={}:{count}", self.name),
        }
    }

    /// Returns true if the engine restarts the container after any exit.
    pub(super) fn is_permanent(&self) -> bool {
        matches!(self.name.as_str(), "always" | "unless-stopped")
    }
}

impl HostConfig {
    /// Returns the ids of the containers in whose kernel namespaces it lives, each with the name of its field.
    pub(super) fn joined_containers(&self) -> impl Iterator<Item = (&'static str, &str)> {
        let modes =
            [("NetworkMode", &self.network_mode), ("PidMode", &self.pid_mode), ("IpcMode", &self.ipc_mode)];
        modes.into_iter().filter_map(|(field, mode)| Some((field, mode.strip_prefix("container:")?)))
    }
}

#[derive(Clone, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(super) struct State {
    pub(super) status: String,
    pub(super) started_at: String,
    pub(super) finished_at: String,
    pub(super) exit_code: i64,
    #[serde(rename = "OOMKilled")]
    pub(super) oom_killed: bool,
    /// Why the engine could not start it.
    pub(super) error: String,
    #[serde(deserialize_with = "or_default")]
    pub(super) health: Health,
}

#[derive(Clone, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(super) struct Health {
    pub(super) status: HealthStatus,
}

/// The result of a container's `HEALTHCHECK`.
#[derive(Clone, Copy, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum HealthStatus {
    Starting,
    Healthy,
    Unhealthy,
    #[default]
    #[serde(other)]
    None,
}

#[derive(Clone, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(super) struct Config {
    /// The image's name, as the user wrote it.
    pub(super) image: String,
    /// A container's labels include those of its image.
    #[serde(deserialize_with = "or_default")]
    pub(super) labels: LabelMap,
    #[serde(deserialize_with = "or_default")]
    pub(super) env: Vec<String>,
    #[serde(deserialize_with = "or_default")]
    pub(super) entrypoint: Vec<String>,
    #[serde(deserialize_with = "or_default")]
    pub(super) cmd: Vec<String>,
    hostname: String,
    pub(super) user: String,
    pub(super) working_dir: String,
    pub(super) stop_signal: String,
    /// In seconds. Negative: no timeout.
    pub(super) stop_timeout: Option<i64>,
    #[serde(deserialize_with = "or_default")]
    pub(super) healthcheck: Healthcheck,
    /// By their paths, the `VOLUME`s.
    #[serde(deserialize_with = "or_default")]
    pub(super) volumes: BTreeMap<String, IgnoredAny>,
}

/// Times are in nanoseconds. Zero stands for the engine's default.
#[derive(Clone, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(super) struct Healthcheck {
    #[serde(deserialize_with = "or_default")]
    test: Vec<String>,
    start_period: u64,
    start_interval: u64,
    interval: u64,
    timeout: u64,
    retries: u64,
}

impl Healthcheck {
    const DEFAULT_NANOS: u64 = 30_000_000_000;
    const DEFAULT_RETRIES: u64 = 3;

    /// Returns the interval at which a starting container is checked, unless it has a separate one for its start.
    pub(super) fn interval_at_start(&self) -> Option<Duration> {
        let nanos = if self.interval == 0 { Self::DEFAULT_NANOS } else { self.interval };
        (self.start_period == 0 || self.start_interval == 0).then(|| Duration::from_nanos(nanos))
    }

    /// Returns the longest time from a start until the engine calls the container healthy or unhealthy. Zero without a check.
    pub(super) fn time_to_verdict(&self) -> Duration {
        if self.test.first().is_none_or(|kind| kind == "NONE") {
            return Duration::ZERO;
        }

        let or = |value: u64, default| if value == 0 { default } else { value };
        let attempt =
            or(self.interval, Self::DEFAULT_NANOS).saturating_add(or(self.timeout, Self::DEFAULT_NANOS));
        let attempts = attempt.saturating_mul(or(self.retries, Self::DEFAULT_RETRIES));
        Duration::from_nanos(self.start_period.saturating_add(attempts))
    }
}

#[derive(Clone, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(super) struct Mount {
    /// Only a volume has one.
    pub(super) name: String,
    pub(super) source: String,
    pub(super) destination: String,
    #[serde(rename = "Type")]
    kind: String,
    #[serde(rename = "RW")]
    pub(super) is_writable: bool,
}

impl Mount {
    /// Takes the name of a volume, or a path on the host.
    pub(super) fn has_source(&self, source: &str) -> bool {
        self.name == source || Path::new(&self.source) == Path::new(source)
    }

    pub(super) fn is_persistent(&self) -> bool {
        self.kind != "tmpfs"
    }

    pub(super) fn is_writable_data(&self) -> bool {
        self.is_writable && self.is_persistent()
    }

    /// The engine names an anonymous volume with 32 random bytes. A Compose file can then adopt it under that name.
    pub(super) fn has_generated_name(&self) -> bool {
        self.name.len() == 64 && self.name.bytes().all(|byte| byte.is_ascii_hexdigit())
    }
}

#[derive(Clone, Default, Hash, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(super) struct NetworkSettings {
    #[serde(deserialize_with = "or_default")]
    pub(super) networks: BTreeMap<String, NetworkEndpoint>,
    /// By keys such as `80/tcp`.
    #[serde(deserialize_with = "or_default")]
    pub(super) ports: BTreeMap<String, Option<Vec<PortBinding>>>,
}

impl NetworkSettings {
    /// `networks` has names or ids: an older Compose passes external networks by their ids, which remain until the first start.
    pub(super) fn has_any(&self, networks: &[&String]) -> bool {
        self.networks
            .iter()
            .any(|(name, own)| networks.contains(&name) || networks.contains(&&own.network_id))
    }
}

#[derive(Clone, Default, Hash, Deserialize)]
#[serde(default)]
pub(super) struct NetworkEndpoint {
    /// Empty until the first start.
    #[serde(rename = "NetworkID")]
    network_id: String,
    /// Changes with each start.
    #[serde(rename = "EndpointID")]
    id: String,
    #[serde(rename = "IPAddress")]
    pub(super) ipv4: String,
    #[serde(rename = "GlobalIPv6Address")]
    pub(super) ipv6: String,
    /// Only an inspection has them.
    #[serde(rename = "Aliases", deserialize_with = "or_default")]
    pub(super) aliases: Vec<String>,
    #[serde(rename = "GwPriority")]
    pub(super) priority: i64,
}

impl NetworkEndpoint {
    /// Only a running container has one.
    pub(super) fn address(&self) -> Option<IpAddr> {
        self.ipv4.parse().or_else(|_| self.ipv6.parse()).ok()
    }
}

#[derive(Clone, Default, Hash, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(super) struct PortBinding {
    pub(super) host_ip: String,
    pub(super) host_port: String,
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct Image {
    #[serde(rename = "Id")]
    pub(super) id: String,
    #[serde(rename = "Config", deserialize_with = "or_default")]
    pub(super) config: Config,
    #[serde(rename = "RootFS")]
    pub(super) root_fs: RootFs,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(super) struct RootFs {
    #[serde(deserialize_with = "or_default")]
    pub(super) layers: Vec<String>,
}
