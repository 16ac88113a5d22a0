//! The format of a scenario, which `tests/corpus/README.md` describes.

use serde::Deserialize;
use toml::Table;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum Verdict {
    Done,
    Held,
    RolledBack,
    HeldOrRolledBack,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Scenario {
    pub(super) verdict: Verdict,
    #[serde(default)]
    pub(super) says: String,
    pub(super) share_max: Option<u16>,
    pub(super) seconds_max: Option<u32>,
    pub(super) site: Site,
    v1: Table,
    #[serde(default)]
    v2: Table,
    #[serde(default)]
    pub(super) nodes: Nodes,
    #[serde(default)]
    pub(super) bots: Vec<Bot>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct Site {
    pub(super) requests_per_second: f64,
    pub(super) users: usize,
    pub(super) patience: Option<f64>,
    pub(super) auto_rollout: bool,
    pub(super) rush: Option<Rush>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Rush {
    pub(super) every: u32,
    pub(super) requests: u32,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct Nodes {
    pub(super) v1: Option<u64>,
    pub(super) v2: Option<u64>,
    pub(super) unhealthy: u64,
    pub(super) v1_unhealthy: u64,
    pub(super) crashing: u64,
    pub(super) crash_every: u32,
    pub(super) v1_too: bool,
    pub(super) capacity_percent: Option<f64>,
    pub(super) requests_max: Option<u32>,
    pub(super) stalls: Vec<[u32; 2]>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Bot {
    pub(super) request: String,
    pub(super) status: u16,
    pub(super) every: u32,
    pub(super) burst: u32,
    pub(super) seconds: u32,
    #[serde(default)]
    pub(super) cookies: bool,
}

/// What a version does with one kind of request.
#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct Endpoint {
    pub(super) weight: f64,
    pub(super) checked: bool,
    pub(super) status: Option<u16>,
    pub(super) ms: Option<f64>,
    pub(super) fault: Option<String>,
    pub(super) sent_back_percent: Option<u8>,
    pub(super) diverted: bool,
    pub(super) stream: Option<Stream>,
    pub(super) cache: Option<Cache>,
    pub(super) cold: Option<Cold>,
    pub(super) but: Option<Exception>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Stream {
    pub(super) seconds: f64,
    pub(super) pause: f64,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Cache {
    pub(super) keys: u32,
    pub(super) seconds: f64,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Cold {
    pub(super) factor: f64,
    pub(super) requests: f64,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Exception {
    pub(super) percent: Option<f64>,
    pub(super) users_percent: Option<u16>,
    pub(super) during: Option<[f64; 2]>,
    pub(super) status: Option<u16>,
    pub(super) ms: Option<f64>,
    pub(super) fault: Option<String>,
}

impl Scenario {
    /// Returns each request with its endpoints, in the order of [`Arm`](kenger_judge::Arm).
    pub(super) fn endpoints(&self) -> Vec<(String, [Endpoint; 2])> {
        let added = self.v2.keys().filter(|name| !self.v1.contains_key(*name));
        let names = self.v1.keys().chain(added).filter(|name| *name != "all");
        let both = |name: &String| {
            let stable = match self.v1.contains_key(name) {
                true => merge(&[&self.v1], name),
                false => Endpoint { status: Some(404), ms: Some(3.0), ..Endpoint::default() },
            };
            (name.clone(), [merge(&[&self.v1, &self.v2], name), stable])
        };
        names.map(both).collect()
    }
}

fn merge(versions: &[&Table], name: &str) -> Endpoint {
    let layers = versions.iter().flat_map(|version| [version.get("all"), version.get(name)]).flatten();
    let fields: Table = layers.flat_map(|layer| layer.as_table().unwrap().clone()).collect();
    fields.try_into().unwrap_or_else(|error| panic!("{name}: {error}"))
}
