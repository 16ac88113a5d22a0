//! Settings of `kenger run`. The names of most variables come from `kengerkit`, the Python client.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::time::Duration;

use kenger_sdk::{Credentials, Endpoint};
use kenger_types::api::NodeRegister;
use kenger_types::metadata::VERSION_KEY;
use kenger_types::{HealthPath, Host, Metadata, NamespaceName, Port, Weight, Zone};

use super::credentials;
use super::program::Program;
use super::reader::source::Source;
use super::reader::{Reader, duration, parse};

const REGISTRY_DEFAULT: &str = "http://127.0.0.1:5000";
const HEARTBEAT_INTERVALS: RangeInclusive<Duration> =
    Duration::from_millis(1)..=Duration::from_secs(7 * 86_400);
const DRAIN_DEFAULT: Duration = Duration::from_secs(5);
const DRAIN_TIMES: RangeInclusive<Duration> = Duration::ZERO..=Duration::from_secs(3_600);

/// `kenger run`.
#[derive(Debug, Clone)]
pub(crate) struct Run;

#[derive(Debug)]
pub(crate) struct RunConfig {
    /// At least one.
    pub(crate) registry: Vec<Endpoint>,
    pub(crate) credentials: Credentials,
    pub(crate) namespace: NamespaceName,
    /// Without a host, the address of this machine is determined.
    pub(crate) host: Option<Host>,
    pub(crate) port: Port,
    pub(crate) weight: Weight,
    pub(crate) health_path: Option<HealthPath>,
    pub(crate) metadata: Metadata,
    pub(crate) zone: Option<Zone>,
    pub(crate) heartbeat_interval: Option<Duration>,
    pub(crate) drain: Duration,
}

impl RunConfig {
    pub(crate) fn node(&self, host: Host) -> NodeRegister {
        NodeRegister {
            weight: self.weight,
            health_path: self.health_path.clone(),
            metadata: self.metadata.clone(),
            zone: self.zone.clone(),
            ..NodeRegister::new(self.namespace.clone(), host, self.port)
        }
    }
}

impl Program for Run {
    const PREFIX: &'static str = "KENGER_REGISTRY_";
    /// `None` if a value that has no default is wrong or missing.
    type Config = Option<RunConfig>;

    fn read(r: &mut Reader) -> Self::Config {
        r.group("Node");
        let namespace = r.setting("namespace").help("Namespace to register in").optional("NAME", parse);
        let port = r.setting("port").help("Port that the program listens on").optional("PORT", parse);
        let host = r
            .setting("host")
            .help("Address or host name at which gateways reach the program")
            .default_text("the address from which this machine reaches the registry")
            .optional("HOST", parse);
        let weight = r.setting("weight").help("Share of traffic, 0 to 10000").or(
            Weight::default(),
            "WEIGHT",
            parse::<Weight>,
        );
        let health_path = r
            .setting("health_path")
            .help(
                "Health check path. The program is registered once it responds there with a status below \
                 500",
            )
            .default_text("that of the namespace, `/api/status` unless changed")
            .optional("PATH", parse);
        let version = r
            .setting("version")
            .help("Version of the program, for canary release")
            .optional("VERSION", parse::<String>);
        let meta = r
            .setting("meta")
            .variable("KENGER_REGISTRY_METADATA")
            .help(
                "Additional metadata as comma-separated KEY=VALUE pairs. The flag can be repeated. The file \
                 also accepts a table of strings",
            )
            .pairs();
        let zone = r.setting("zone").help("Availability zone or data center").optional("ZONE", parse);

        let (registry, credentials) = registry(r);
        let heartbeat_interval = r
            .setting("heartbeat_interval")
            .help("Interval between heartbeats")
            .default_text("a third of the node's time to live")
            .optional("TIME", |text| duration(text, &HEARTBEAT_INTERVALS));
        let drain = r
            .setting("drain")
            .variable("KENGER_REGISTRY_DRAIN_TIMEOUT")
            .help("Timeout for draining in-flight gateway requests before the program is stopped")
            .default_text("5s")
            .optional("TIME", |text| duration(text, &DRAIN_TIMES))
            .unwrap_or(DRAIN_DEFAULT);

        for (key, example) in [("namespace", "web"), ("port", "8080")] {
            if r.source(key) == Source::Default {
                r.wrong(key, &format!("is needed, such as {example}"));
            }
        }
        let metadata = metadata(r, meta, version);
        Some(RunConfig {
            registry,
            credentials,
            namespace: namespace?,
            host,
            port: port?,
            weight,
            health_path,
            metadata: metadata?,
            zone,
            heartbeat_interval,
            drain,
        })
    }
}

/// Returns the members' addresses and the credentials for them.
fn registry(r: &mut Reader) -> (Vec<Endpoint>, Credentials) {
    r.group("Registry");
    let mut registry = r
        .setting("registry")
        .variable("KENGER_ENDPOINTS")
        .help("Comma-separated API addresses of the members, such as http://192.0.2.1:5000")
        .default_text(REGISTRY_DEFAULT)
        .list("LIST", parse::<Endpoint>);
    let credentials = credentials::read(
        r,
        "KENGER_",
        "Registry token with the register role. Flags are visible to other processes, and the program inherits \
         the variable: prefer a file",
    );
    if registry.is_empty() {
        registry.extend(parse::<Endpoint>(REGISTRY_DEFAULT));
    }
    (registry, credentials)
}

/// Combines the settings `meta` and `version`; the latter takes precedence.
fn metadata(r: &mut Reader, meta: Vec<(String, String)>, version: Option<String>) -> Option<Metadata> {
    let mut pairs = BTreeMap::new();
    for (key, value) in meta {
        if pairs.insert(key.clone(), value).is_some() {
            r.warnings.push(format!("meta has the key {key:?} twice; the last value is used"));
        }
    }
    pairs.extend(version.map(|version| (VERSION_KEY.to_owned(), version)));
    Metadata::try_from(pairs).map_err(|error| r.wrong("meta", &error.to_string())).ok()
}
