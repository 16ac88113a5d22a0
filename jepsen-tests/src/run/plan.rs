//! The parameters of a run.

use std::fmt;
use std::path::PathBuf;
use std::str::FromStr;
use std::time::Duration;

use crate::harness::{Namespaces, Network, Proxies, Settings};
use crate::history::{Floor, HIGH_RTT, Timers};
use crate::{nemesis, workload};

const TIME_LIMITS: std::ops::RangeInclusive<Duration> = Duration::from_secs(5)..=Duration::from_secs(3_600);
/// The possible sizes of a cluster.
pub(super) const MEMBERS: [u64; 2] = [3, 5];
/// The default hard limit is this much longer than the time limit: for the start, the recovery and the last
/// reads.
const HARD_LIMIT_EXTRA: Duration = Duration::from_secs(240);

/// The network between the members.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Backend {
    /// A network namespace for each member. Needs root.
    Netns,
    /// A TCP proxy in front of each member.
    Proxy,
}

impl fmt::Display for Backend {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Backend::Netns => "netns",
            Backend::Proxy => "proxy",
        })
    }
}

impl FromStr for Backend {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match text {
            "netns" => Ok(Backend::Netns),
            "proxy" => Ok(Backend::Proxy),
            other => Err(format!("{other:?} is not one of netns, proxy")),
        }
    }
}

impl Backend {
    /// Returns the reason why this machine does not support the backend, if it does not.
    pub fn missing(self) -> Option<String> {
        match self {
            Backend::Netns => Namespaces::unsupported_reason(),
            Backend::Proxy => None,
        }
    }

    /// Returns this backend if it works on this machine and with these nemeses, and otherwise the proxies, which always do.
    #[must_use]
    pub fn or_proxy(self, nemeses: &[String]) -> Self {
        let needs_delay = nemeses.iter().any(|name| name == HIGH_RTT);
        if needs_delay || self.missing().is_some() { Backend::Proxy } else { self }
    }

    /// Creates the network. With `Netns` the calling thread enters a new network namespace.
    pub(super) fn create_network(self, plan: &Plan) -> Result<Box<dyn Network>, String> {
        match self {
            Backend::Netns => match Namespaces::unsupported_reason() {
                Some(reason) => Err(format!("{reason}; try --backend proxy")),
                None => Ok(Box::new(Namespaces::enter(plan.members))),
            },
            Backend::Proxy => Ok(Box::new(Proxies::new(plan.members, plan.seed)?)),
        }
    }
}

/// The storage engine of the members' logs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Store {
    Sled,
    Redb,
}

impl Store {
    /// Returns the value for `kenger serve --store`.
    pub fn name(self) -> &'static str {
        match self {
            Store::Sled => "sled",
            Store::Redb => "redb",
        }
    }
}

impl FromStr for Store {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        [Store::Sled, Store::Redb]
            .into_iter()
            .find(|store| store.name() == text)
            .ok_or_else(|| format!("{text:?} is not one of sled, redb"))
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Plan {
    /// Names of at least one workload.
    pub workloads: Vec<String>,
    /// Names of nemeses.
    pub nemeses: Vec<String>,
    pub members: u64,
    /// The time during which workloads and nemeses work.
    pub time_limit: Duration,
    /// The seed of all random numbers.
    pub seed: u64,
    pub backend: Backend,
    pub store: Store,
    /// The directory for the results.
    pub directory: PathBuf,
    /// The run fails if it has not ended after this time; `None`: four minutes after the time limit.
    pub hard_limit: Option<Duration>,
}

impl Plan {
    /// Validates names and numbers.
    ///
    /// # Errors
    /// The first invalid parameter, for people.
    pub fn validate(&self) -> Result<(), String> {
        if self.workloads.is_empty() {
            return Err("give at least one workload".to_owned());
        }
        let known = workload::all().iter().map(|entry| entry.name).collect::<Vec<_>>();
        validate_names("workload", &self.workloads, &known)?;
        let known = nemesis::all().iter().map(|entry| entry.name).collect::<Vec<_>>();
        validate_names("nemesis", &self.nemeses, &known)?;
        if !MEMBERS.contains(&self.members) {
            return Err(format!(
                "a cluster has {} or {} members, not {}",
                MEMBERS[0], MEMBERS[1], self.members
            ));
        }
        if !TIME_LIMITS.contains(&self.time_limit) {
            let (min, max) = (TIME_LIMITS.start(), TIME_LIMITS.end());
            return Err(format!("the time limit must be from {min:?} to {max:?}, not {:?}", self.time_limit));
        }
        Ok(())
    }

    /// Returns the shell command that repeats the run.
    pub fn command(&self) -> String {
        format!("cargo run -p jepsen-tests -- {}", self.arguments().join(" "))
    }

    /// Returns the arguments for this program that repeat the run.
    pub fn arguments(&self) -> Vec<String> {
        let mut arguments = vec!["run".to_owned()];
        let mut add = |flag: &str, value: String| {
            if !value.is_empty() {
                arguments.extend([format!("--{flag}"), value]);
            }
        };
        add("workload", self.workloads.join(","));
        add("nemesis", self.nemeses.join(","));
        add("nodes", self.members.to_string());
        add("time-limit", self.time_limit.as_secs().to_string());
        add("seed", self.seed.to_string());
        add("backend", self.backend.to_string());
        add("store", self.store.name().to_owned());
        arguments
    }

    pub fn hard_limit(&self) -> Duration {
        self.hard_limit.unwrap_or(self.time_limit + HARD_LIMIT_EXTRA)
    }

    /// Returns the members' settings, before workloads and nemeses change them. Snapshots, expiries and full
    /// feed rings, which are rare in production, happen often.
    pub(super) fn settings(&self) -> Settings {
        Settings {
            members: self.members,
            store: self.store.name(),
            node_ttl: Duration::from_secs(4),
            node_delete_after: Duration::from_secs(9),
            snapshot_after_entries: 150,
            snapshot_keep_entries: 20,
            feed_ring: 160,
            log_dir: Some(self.directory.clone()),
            ..Settings::default()
        }
    }

    /// Creates the nemeses of a valid plan.
    pub(super) fn create_nemeses(&self) -> Vec<(String, Box<dyn nemesis::Nemesis>)> {
        let all = nemesis::all();
        let create = |name: &String| {
            let entry = all.iter().find(|entry| entry.name == *name);
            (name.clone(), (entry.expect("`validate` checked the names").create)())
        };
        self.nemeses.iter().map(create).collect()
    }

    /// Creates the workloads of a valid plan.
    pub(super) fn create_workloads(&self) -> Vec<Box<dyn workload::Workload>> {
        let all = workload::all();
        let create = |name: &String| {
            let entry = all.iter().find(|entry| entry.name == *name);
            (entry.expect("`validate` checked the names").create)()
        };
        self.workloads.iter().map(create).collect()
    }
}

fn validate_names(kind: &str, names: &[String], known: &[&str]) -> Result<(), String> {
    for (index, name) in names.iter().enumerate() {
        if !known.contains(&name.as_str()) {
            return Err(format!("there is no {kind} {name:?}; there are {}", known.join(", ")));
        }
        if names[..index].contains(name) {
            return Err(format!("{kind} {name} is given twice"));
        }
    }
    Ok(())
}

/// Returns the members' timers in the unit of the history.
pub(super) fn timers(settings: &Settings) -> Timers {
    let micros = |time: Duration| u64::try_from(time.as_micros()).expect("at most some hours");
    Timers {
        node_ttl: micros(settings.node_ttl),
        node_delete_after: micros(settings.node_delete_after),
        lease_tick: micros(settings.lease_tick),
        election_timeout_max: micros(settings.election_timeout_max),
    }
}

/// Combines what a run must achieve for each workload and nemesis, see [`workload::Workload::floor`].
pub(super) fn combine_floors(workloads: &[Floor], nemeses: &[Floor]) -> Floor {
    let highest = |value: fn(&Floor) -> u64| workloads.iter().chain(nemeses).map(value).max().unwrap_or(0);
    let per_key = workloads.iter().map(|floor| floor.acknowledged_per_key);
    Floor {
        acknowledged: highest(|floor| floor.acknowledged),
        acknowledged_per_key: per_key.min().unwrap_or(0),
        leader_changes: highest(|floor| floor.leader_changes),
        faults: highest(|floor| floor.faults),
        changes_per_watcher: highest(|floor| floor.changes_per_watcher),
        proxied: highest(|floor| floor.proxied),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn plan() -> Plan {
        Plan {
            workloads: vec!["register".to_owned()],
            nemeses: Vec::new(),
            members: 3,
            time_limit: Duration::from_secs(20),
            seed: 7,
            backend: Backend::Netns,
            store: Store::Sled,
            directory: PathBuf::from("x"),
            hard_limit: None,
        }
    }

    #[test]
    fn an_invalid_plan_is_refused_with_the_reason() {
        assert_eq!(plan().validate(), Ok(()));
        let invalid = [
            (Plan { workloads: vec![], ..plan() }, "at least one"),
            (Plan { workloads: vec!["regster".to_owned()], ..plan() }, "there is no workload \"regster\""),
            (Plan { workloads: vec!["feed".to_owned(), "feed".to_owned()], ..plan() }, "given twice"),
            (Plan { nemeses: vec!["meteor".to_owned()], ..plan() }, "there is no nemesis \"meteor\""),
            (Plan { members: 4, ..plan() }, "3 or 5 members, not 4"),
            (Plan { time_limit: Duration::from_secs(1), ..plan() }, "the time limit must be from 5s"),
        ];
        for (plan, expected) in invalid {
            let error = plan.validate().expect_err(expected);
            assert!(error.contains(expected), "{error:?} does not contain {expected:?}");
        }
    }

    #[test]
    fn the_command_has_every_parameter_of_the_run() {
        let command = plan().command();
        let expected = "cargo run -p jepsen-tests -- run --workload register --nodes 3 --time-limit 20 --seed 7 \
                        --backend netns --store sled";
        assert_eq!(command, expected);
    }

    #[test]
    fn a_run_must_reach_the_highest_floor_except_for_single_keys() {
        let a = Floor { acknowledged: 10, acknowledged_per_key: 5, ..Floor::default() };
        let b = Floor { acknowledged: 3, acknowledged_per_key: 1, leader_changes: 2, ..Floor::default() };
        let c = Floor { proxied: 9, ..Floor::default() };
        let combined = combine_floors(&[a, b], &[c]);
        let expected = Floor {
            acknowledged: 10,
            acknowledged_per_key: 1,
            leader_changes: 2,
            proxied: 9,
            ..Floor::default()
        };
        assert_eq!(combined, expected);
        assert_eq!(combine_floors(&[a, Floor::default()], &[]).acknowledged_per_key, 0);
    }
}
