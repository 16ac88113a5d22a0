//! Settings of `kenger run`. The names of most variables come from `kengerkit`, the Python client.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::path::PathBuf;
use std::time::Duration;

use kenger_deploy::machine::address::read_host;
use kenger_deploy::machine::network::AUTO_PORTS;
use kenger_deploy::run::config::{KEEP_ASSETS_KEY, PortChoice, RunConfig};
use kenger_sdk::{Credentials, Endpoint};
use kenger_types::inventory::worker_name;
use kenger_types::metadata::VERSION_KEY;
use kenger_types::{Metadata, Port, Weight};

use super::credentials;
use super::program::Program;
use super::reader::source::Source;
use super::reader::{Reader, duration, parse};

const REGISTRY_DEFAULT: &str = "http://127.0.0.1:5000";
const HEARTBEAT_INTERVAL_DEFAULT: Duration = Duration::from_secs(2);
const HEARTBEAT_INTERVALS: RangeInclusive<Duration> =
    Duration::from_millis(1)..=Duration::from_secs(7 * 86_400);
const DRAIN_DEFAULT: Duration = Duration::from_secs(5);
const TIMEOUTS: RangeInclusive<Duration> = Duration::ZERO..=Duration::from_secs(3_600);

/// `kenger run`.
#[derive(Debug, Clone)]
pub(crate) struct Run;

impl Program for Run {
    const PREFIX: &'static str = "KENGER_REGISTRY_";
    /// `None` if a value that has no default is wrong or missing.
    type Config = Option<RunConfig>;

    fn read(r: &mut Reader) -> Self::Config {
        r.group("Node");
        let namespace = r.setting("namespace").help("Namespace to register in").optional("NAME", parse);
        let port = r
            .setting("port")
            .help(
                "Port that the program listens on, or auto. With auto (29000-29999) or a range, a free port is \
                 chosen and set as the variable PORT",
            )
            .optional("PORT", port_choice);
        let host = r
            .setting("host")
            .help("Address or host name at which gateways reach the program")
            .default_text("the address from which this machine reaches the registry")
            .optional("HOST", parse);
        let host_file = r
            .setting("host_file")
            .help("File that contains the host. When it changes, the node moves to the new host")
            .optional("FILE", |path| read_host(path).map(|_| PathBuf::from(path)));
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
        let mut meta = r
            .setting("meta")
            .variable("KENGER_REGISTRY_METADATA")
            .help(
                "Additional metadata as comma-separated KEY=VALUE pairs. The flag can be repeated. The file \
                 also accepts a table of strings",
            )
            .pairs();
        let help = "Let the version that this one replaces serve its assets for an hour before exit_when_lost stops it";
        if r.setting("keep_assets").help(help).switch(false) {
            meta.push((KEEP_ASSETS_KEY.to_owned(), true.to_string()));
        }
        let zone = r.setting("zone").help("Availability zone or data center").optional("ZONE", parse);

        let (registry, credentials) = registry(r);
        let members_file = credentials::members_file(r);
        let heartbeat_interval = r
            .setting("heartbeat_interval")
            .help("Interval between heartbeats, at most half of the time to live. A server that has restarted gets requests after the next one")
            .default_text("2s")
            .optional("TIME", |text| duration(text, &HEARTBEAT_INTERVALS)).unwrap_or(HEARTBEAT_INTERVAL_DEFAULT);
        let drain = r
            .setting("drain")
            .variable("KENGER_REGISTRY_DRAIN_TIMEOUT")
            .help("Timeout for draining in-flight gateway requests before the program is stopped")
            .default_text("5s")
            .optional("TIME", |text| duration(text, &TIMEOUTS))
            .unwrap_or(DRAIN_DEFAULT);
        let drain_max = r
            .setting("drain_max")
            .help("Longer timeout for draining, which applies while the program has open connections")
            .optional("TIME", |text| duration(text, &TIMEOUTS))
            .unwrap_or_default();
        let (exit_when_lost, notifies) = supervision(r);
        let hang_timeout = r
            .setting("hang_timeout")
            .help("Kill a program that has served, once its health check gets no response for this long")
            .optional("TIME", |text| duration(text, &TIMEOUTS))
            .unwrap_or_default();
        let is_sidecar = sidecar(r, port.as_ref(), exit_when_lost.is_some());
        let worker = worker(r);
        let port = if worker.is_some() { Some(PortChoice::None) } else { port };

        if host.is_some() && host_file.is_some() {
            r.wrong("host_file", "host is given, too: remove one of them");
        }
        for (key, example) in [("namespace", "web"), ("port", "8080")] {
            if r.source(key) == Source::Default && (key != "port" || r.source("worker") == Source::Default) {
                r.wrong(key, &format!("is needed, such as {example}"));
            }
        }
        let metadata = metadata(r, meta, version);
        Some(RunConfig {
            registry,
            is_registry_inherited: r.source("registry") == Source::Environment,
            credentials,
            members_file,
            namespace: namespace?,
            host,
            host_file,
            port: port?,
            weight,
            health_path,
            metadata: metadata?,
            zone,
            heartbeat_interval,
            drain,
            drain_max,
            hang_timeout,
            exit_when_lost,
            notifies,
            is_sidecar,
            worker,
        })
    }
}

fn port_choice(text: &str) -> Result<PortChoice, String> {
    if kenger_types::parse::is_keyword(text, "auto") {
        return Ok(PortChoice::Free(AUTO_PORTS));
    }
    let Some((first, last)) = text.split_once('-').filter(|(first, _)| !first.is_empty()) else {
        return parse(text).map(PortChoice::Fixed);
    };

    let range = parse::<Port>(first.trim())?.get()..=parse::<Port>(last.trim())?.get();
    if range.is_empty() {
        return Err(format!("{text:?} must begin with the lower port"));
    }
    Ok(PortChoice::Free(range))
}

/// Returns the exit code of a version that has lost, if it exits, and whether to notify systemd.
fn supervision(r: &mut Reader) -> (Option<u8>, bool) {
    r.group("Supervisor");
    let exits = r
        .setting("exit_when_lost")
        .help("Drain, stop the program and exit once its version is rolled back or replaced")
        .switch(false);
    let code = r.setting("lost_exit_code").help("Exit code of exit_when_lost").number(0..=u8::MAX, 0);
    let notifies = r
        .setting("notify")
        .help("Tell systemd when the program is healthy, for Type=notify. The program gets no NOTIFY_SOCKET")
        .switch(false);
    (exits.then_some(code), notifies)
}

/// Returns the name of a worker, and rejects the flags of a node. It may share its variables with a server.
fn worker(r: &mut Reader) -> Option<String> {
    let help = "Run a program without a port under this name. It gets the drain timeout to finish its job, and runs only \
                while its version has not lost";
    let name = r.setting("worker").help(help).optional("NAME", worker_name)?;
    let keys = "port host host_file weight health_path meta zone heartbeat_interval drain_max exit_when_lost \
                lost_exit_code notify hang_timeout sidecar keep_assets";
    for key in keys.split(' ') {
        if r.source(key) == Source::Flag {
            r.wrong(key, "does not apply to a worker; remove it");
        }
    }
    Some(name)
}

/// Returns whether this is a sidecar, and rejects the settings that need a program.
fn sidecar(r: &mut Reader, port: Option<&PortChoice>, exits_when_lost: bool) -> bool {
    let help = "Start no program, and register the server at host and port while it is healthy";
    if !r.setting("sidecar").help(help).switch(false) {
        return false;
    }

    let is_set = |key| r.source(key) != Source::Default;
    let cannot_stop = "a sidecar cannot stop its server; remove this setting";
    let rules = [
        ("host", !is_set("host") && !is_set("host_file"), "a sidecar needs the server's host"),
        ("port", matches!(port, Some(PortChoice::Free(_))), "a sidecar needs the server's port number"),
        ("drain_max", is_set("drain_max"), "a sidecar cannot see its server's connections; use drain"),
        ("exit_when_lost", exits_when_lost, cannot_stop),
        ("lost_exit_code", is_set("lost_exit_code"), cannot_stop),
        ("hang_timeout", is_set("hang_timeout"), cannot_stop),
    ];
    for (key, _, problem) in rules.into_iter().filter(|(_, is_broken, _)| *is_broken) {
        r.wrong(key, problem);
    }
    true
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
