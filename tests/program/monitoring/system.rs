//! A cluster with everything that has metrics: backups, a webhook, a gateway, traffic, certificates and rollouts.

use std::fs;
use std::net::SocketAddr;
use std::time::Duration;

use kenger_cluster::Env;
use kenger_harness::{Process, http_client};
use nix::sys::signal::Signal;
use tokio_util::task::AbortOnDropHandle;

use crate::support::{Cluster, PATIENCE, Pebble, TOKEN, eventually, free_address, kenger};

/// Needs escaping in a label.
pub(super) const BAD_VERSION: &str = r#"v2"\"#;
const DAY: Duration = Duration::from_secs(86_400);

pub(super) struct System {
    _traffic: AbortOnDropHandle<()>,
    processes: Vec<Process>,
    pub(super) cluster: Cluster,
    /// The gateway's admin API.
    pub(super) admin: SocketAddr,
}

impl System {
    pub(super) async fn start() -> Self {
        let [http, https, admin] = [(); 3].map(|()| free_address());
        let mut cluster = Cluster::start(3).await;
        let backups = cluster.directory().join("backups");
        for id in cluster.ids() {
            cluster.stop(id).await;
            cluster.start_member_with(id, |command| {
                command.arg("--backup-dir").arg(&backups);
                // The gateway has no route for it.
                command.arg(format!("--webhook-url=http://{http}/"));
            });
            cluster.wait_until_ready(id).await;
        }

        for namespace in ["shop", "billing", "empty", "unrouted"] {
            cluster.json(&format!("ns add {namespace}")).await;
        }
        for namespace in ["shop", "billing", "empty"] {
            cluster.json(&format!("route set {namespace}.test {namespace} --allow-http")).await;
        }

        let traffic = AbortOnDropHandle::new(tokio::spawn(send_requests(http)));
        let mut system = Self { _traffic: traffic, processes: Vec::new(), cluster, admin };
        let gateway = format!("gateway --http {http} --https {https} --admin {admin} --cache-file off");
        system.processes.push(system.spawn("gateway", &gateway));
        system.processes.push(system.service("shop", "v1", ""));
        system
    }

    fn spawn(&self, name: &str, line: &str) -> Process {
        let mut command = kenger();
        command.args(line.split_whitespace()).env("KENGER_TOKEN", TOKEN);
        command.args(["--registry", &self.cluster.endpoints().join(",")]);
        Process::start(name, &mut command, &self.cluster.directory().join(format!("{name}.log")), None)
    }

    fn service(&self, namespace: &str, version: &str, flags: &str) -> Process {
        let address = free_address();
        let line =
            format!("demo-service --namespace {namespace} --version {version} --listen {address} {flags}");
        self.spawn(namespace, &line)
    }

    async fn start_rollout(&self, namespace: &str, to: &str) {
        let line = format!("rollout start {namespace} --from v1 --to {to} --steps 50,100");
        eventually("the stable version and the gateway are there", async || {
            self.cluster.ctl(&line).await.0 == 0
        })
        .await;
    }

    /// Starts a rollout in `shop` that will be rolled back.
    pub(super) async fn release_a_bad_version(&mut self) {
        self.start_rollout("shop", BAD_VERSION).await;
        self.processes.push(self.service("shop", BAD_VERSION, "--fails"));
    }

    /// Starts a rollout in `billing`, and stops its stable version.
    pub(super) async fn block_a_rollout(&mut self) {
        let mut stable = self.service("billing", "v1", "");
        self.start_rollout("billing", "v2").await;
        self.processes.push(self.service("billing", "v2", ""));
        let has_begun = async || self.cluster.ctl("rollout status billing").await.1.contains("step 1 of 2");
        eventually("the rollout has begun", has_begun).await;
        stable.signal(Signal::SIGTERM);
        stable.wait(PATIENCE).await;
    }

    /// Uploads a certificate for `old.test` that expires in a day, and orders others that the CA cannot validate.
    pub(super) async fn add_certificates(&self, pebble: &Pebble) {
        let now = rcgen::date_time_ymd(1970, 1, 1) + Duration::from_millis(Env::system().unix_ms());
        let mut params = rcgen::CertificateParams::new(["old.test".to_owned()]).unwrap();
        params.not_before = now - 89 * DAY;
        params.not_after = now + DAY;
        let key = rcgen::KeyPair::generate().unwrap();
        let file = self.cluster.directory().join("old.pem");
        fs::write(&file, params.self_signed(&key).unwrap().pem() + &key.serialize_pem()).unwrap();

        self.cluster.json(&format!("cert add {}", file.display())).await;
        self.cluster.json(&pebble.enable_line(pebble.address)).await;
    }
}

/// Sends about 50 requests a second to each of a working route and one without nodes.
async fn send_requests(gateway: SocketAddr) {
    let client = http_client().build().unwrap();
    loop {
        for host in ["shop.test", "empty.test"] {
            let _ = client.get(format!("http://{gateway}/")).header("Host", host).send().await;
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}
