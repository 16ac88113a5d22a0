//! Tests certificates from `kengerctl` to the handshake of a gateway.

mod acme;
mod ca_proxy;
mod dashboard;
mod front_door;
mod recovery;
mod sharing;
mod upload;

use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::Command;

use kenger_harness::{Process, eventually_some, free_ip, http_client};
use kenger_types::certificate::{CertificateList, CertificateStatus};
use nix::sys::signal::Signal;
use reqwest::redirect::Policy;
use reqwest::tls::TlsInfo;

use crate::support::{Cluster, PATIENCE, TOKEN, eventually, kenger};

const HOST: &str = "shop.test";

struct Gateway {
    http: SocketAddr,
    https: SocketAddr,
    process: Process,
    command: Command,
    log: PathBuf,
}

impl Gateway {
    /// Starts a gateway with a new token that has these `grants`, and waits for its first report.
    async fn start(cluster: &Cluster, name: &str, grants: &str) -> Self {
        let token = cluster.json(&format!("token create {name} --role gateway {grants}")).await;
        let ip = free_ip();
        let [http, https] = [8080, 8443].map(|port| SocketAddr::from((ip, port)));
        let registry = cluster.endpoints().join(",");
        let line = format!(
            "gateway --name {name} --registry {registry} --http {http} --https {https} --admin {ip}:8081"
        );

        let mut command = kenger();
        command.args(line.split_whitespace()).env("KENGER_TOKEN", token["token"].as_str().unwrap());
        command.arg("--cache-file").arg(cluster.directory().join(format!("{name}.cache")));
        let log = cluster.directory().join(format!("{name}.log"));
        let process = Process::start(name, &mut command, &log, None);

        eventually("the gateway reports", async || {
            let all = cluster.json("gateway list").await;
            all.as_array()
                .unwrap()
                .iter()
                .any(|gateway| gateway["name"] == name && gateway["ingress"].is_object())
        })
        .await;
        Self { http, https, process, command, log }
    }

    async fn stop(&mut self) {
        self.process.signal(Signal::SIGTERM);
        eventually("the gateway exits", async || self.process.exit_status().is_some()).await;
    }

    fn start_again(&mut self) {
        self.process = Process::start("restarted gateway", &mut self.command, &self.log, None);
    }

    /// Requests `/` over HTTPS. Returns `None` unless the certificate is valid under `root`.
    async fn get(&self, host: &str, root: &str) -> Option<reqwest::Response> {
        let root = reqwest::Certificate::from_pem(root.as_bytes()).unwrap();
        let client = http_client()
            .resolve(host, self.https)
            .redirect(Policy::none())
            .tls_certs_only([root])
            .tls_info(true);
        client.build().unwrap().get(format!("https://{host}:{}/", self.https.port())).send().await.ok()
    }

    /// Returns the leaf that the gateway serves for a host, if it is valid under `root`.
    async fn leaf(&self, host: &str, root: &str) -> Option<Vec<u8>> {
        Some(self.get(host, root).await?.extensions().get::<TlsInfo>()?.peer_certificate()?.to_vec())
    }
}

/// Waits until the entry of `cert list` meets a condition.
async fn status_when(
    cluster: &Cluster,
    name: &str,
    condition: impl Fn(&CertificateStatus) -> bool,
) -> CertificateStatus {
    let client = kenger_sdk::Client::builder().endpoints(cluster.endpoints()).token(TOKEN).build().unwrap();
    let mut last = CertificateList::default();
    eventually_some("the certificate's status", PATIENCE, async || {
        let list = client.certificates().await.ok()?;
        if list != last {
            println!("{list:?}");
            last = list;
        }
        last.find(name).filter(|status| condition(status)).cloned()
    })
    .await
}

/// Runs a command that must fail with this exit code and text.
async fn fails(cluster: &Cluster, line: &str, exit: i32, cause: &str) -> String {
    let (code, _, err) = cluster.ctl(line).await;
    assert!(code == exit && err.contains(cause), "{line}: {code}: {err}");
    err
}

async fn assert_metric(cluster: &Cluster, sample: &str) {
    let request = http_client().build().unwrap().get(format!("http://{}/metrics", cluster.api_address(1)));
    let metrics = request.bearer_auth(TOKEN).send().await.unwrap().text().await.unwrap();
    assert!(metrics.lines().any(|line| line == sample), "{sample}: {metrics}");
}
