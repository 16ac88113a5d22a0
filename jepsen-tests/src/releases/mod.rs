//! Releases new versions of a service behind a real gateway, under load, and measures the effect on its requests: [`rollbacks`] of
//! versions that fail, and the [`steps`] of a good one.

use std::net::Ipv4Addr;
use std::path::Path;
use std::time::Duration;

use kenger_types::api::{NamespaceRollouts, NodeRegister, path};
use kenger_types::metadata::VERSION_KEY;
use kenger_types::rollout::Rollout;
use kenger_types::{Metadata, NamespaceName};

use crate::harness::{Api, Cluster, Process, Service, command_of, free_ip, http_client, within};

pub mod rollbacks;
pub mod steps;

const FIRST_PORT: u16 = 18_080;
const ADMIN_PORT: u16 = 8_081;
const START_LIMIT: Duration = Duration::from_secs(30);

/// A running gateway with one port for each namespace.
struct Gateway {
    _process: Process,
    ip: Ipv4Addr,
}

impl Gateway {
    fn start(program: &Path, cluster: &Cluster, namespaces: &[NamespaceName]) -> Self {
        let ip = free_ip();
        let members: Vec<_> = cluster.apis().iter().map(|api| api.url.clone()).collect();
        let mut command = command_of(program);
        command.args(["gateway", "--registry", &members.join(","), "--admin", &format!("{ip}:{ADMIN_PORT}")]);
        for (port, namespace) in (FIRST_PORT..).zip(namespaces) {
            command.args(["--listen", &format!("{ip}:{port}={namespace}")]);
        }
        command.arg("--cache-file").arg(cluster.directory().join(format!("gateway-{ip}.cache")));
        command.args(["--name", &ip.to_string()]);
        command.env("KENGER_GATEWAY_TOKEN", cluster.pinned_token());
        let log = cluster.directory().join(format!("gateway-{ip}.log"));
        Self { _process: Process::start("gateway", &mut command, &log, None), ip }
    }

    /// Returns the URLs of the namespaces, in their order.
    fn urls(&self) -> impl Iterator<Item = String> {
        (FIRST_PORT..).map(|port| format!("http://{}:{port}/", self.ip))
    }
}

fn client() -> Result<reqwest::Client, String> {
    http_client().build().map_err(|error| error.to_string())
}

async fn until_served(http: &reqwest::Client, url: &str) -> Result<(), String> {
    let served =
        within(START_LIMIT, async || http.get(url).send().await.ok().filter(|it| it.status() == 200));
    served.await.map(drop).ok_or_else(|| format!("{url} does not answer"))
}

async fn register(api: &Api, ns: &NamespaceName, service: &Service, version: &str) {
    let pairs = std::collections::BTreeMap::from([(VERSION_KEY.to_owned(), version.to_owned())]);
    let port = i64::from(service.port()).try_into().unwrap();
    let node = NodeRegister {
        metadata: Metadata::try_from(pairs).unwrap(),
        ..NodeRegister::new(ns.clone(), "127.0.0.1".parse().unwrap(), port)
    };
    api.post::<serde_json::Value>(path::NODE_REGISTER, &node).await.acknowledged();
}

async fn rollout(api: &Api, ns: &NamespaceName) -> Option<Rollout> {
    let reply = api.get::<Vec<NamespaceRollouts>>(&format!("{}?ns={ns}", path::ROLLOUT_LIST)).await;
    let all = reply.is_acknowledged().then(|| reply.acknowledged())?;
    all.into_iter().next()?.rollouts.into_iter().next()
}
