//! A capture of a cluster's own traffic shows no token and no node address.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use jepsen_tests::harness::{
    Api, Capture, CapturedStream, Cluster, MemberId, Process, Settings, eventually, kenger_command,
    within_namespaces,
};
use kenger_types::Metadata;

use crate::node_address;
use crate::python::{python, repository, run};

const LIMIT: Duration = Duration::from_secs(60);
/// Members have other loopback addresses.
const NODE_HOST: &str = "127.0.0.1";
const NAMESPACE: &str = "confidential";

/// The captured streams from and to the ports of members.
struct Traffic {
    api: Vec<CapturedStream>,
    peer: Vec<CapturedStream>,
}

impl Traffic {
    fn of(cluster: &Cluster, capture: Capture) -> Self {
        let mut streams = capture.finish();
        let mut take = |address: fn(&Cluster, MemberId) -> String| {
            let ports: Vec<_> =
                cluster.ids().into_iter().map(|id| address(cluster, id).parse().unwrap()).collect();
            streams.extract_if(.., |it| ports.contains(&it.from) || ports.contains(&it.to)).collect()
        };
        Self { api: take(Cluster::api_address), peer: take(Cluster::peer_address) }
    }

    fn assert_encrypted(&self, settings: &Settings) {
        assert!(!self.api.is_empty() && !self.peer.is_empty(), "nothing was captured");

        let secrets = [&settings.token, &settings.peer_secret, NODE_HOST, NAMESPACE];
        for stream in self.api.iter().chain(&self.peer) {
            let CapturedStream { from, to, bytes } = stream;
            assert!(
                stream.is_tls(),
                "plaintext from {from} to {to}: {:.300}",
                bytes.escape_ascii().to_string()
            );
            for secret in secrets {
                assert!(!stream.contains(secret), "{secret} is readable from {from} to {to}");
            }
        }
    }
}

fn reveals(streams: &[CapturedStream], text: &str) -> bool {
    streams.iter().any(|stream| stream.contains(text))
}

/// Starts v1 under `kenger run`, v2 with the Python SDK, and a gateway. They have only a pinned token.
fn start_clients(cluster: &Cluster, python: &Path) -> [Process; 3] {
    let token = cluster.pinned_token();

    let mut v1 = kenger_command();
    v1.args(["run", "--ns", NAMESPACE, "--host", NODE_HOST, "--port", "8000", "--health-path", "/", "--"]);
    v1.arg(python).args(["-m", "http.server", "--bind", NODE_HOST, "8000"]);
    v1.env("KENGER_ENDPOINTS", cluster.api(1).url).env("KENGER_TOKEN", &token);
    v1.env("KENGER_REGISTRY_VERSION", "v1");

    let mut v2 = Command::new(python);
    v2.arg("-B").arg(repository().join("jepsen-tests/python/service.py"));
    v2.args(["--url", &cluster.api(2).url, "--token", &token, "--namespace", NAMESPACE, "--host", NODE_HOST]);
    v2.env("PYTHONPATH", repository().join("sdk/python/src")).env("KENGER_REGISTRY_VERSION", "v2");

    // The member that joined is a follower, so the gateway also follows a leader hint.
    let mut gateway = kenger_command();
    gateway.args(["gateway", "--registry", &cluster.api(4).url, "--workers", "1", "--cache-file", "cache"]);
    gateway.args(["--listen", &format!("127.0.0.1:8080={NAMESPACE}"), "--admin", "127.0.0.1:8081"]);
    gateway.env("KENGER_GATEWAY_TOKEN", &token);

    [("v1", v1), ("v2", v2), ("gateway", gateway)].map(|(name, mut command)| {
        let log = cluster.directory().join(format!("{name}.log"));
        Process::start(name, command.current_dir(cluster.directory()), &log, None)
    })
}

#[test]
fn founding_join_registration_and_rollout_are_encrypted() {
    let name = "founding_join_registration_and_rollout_are_encrypted";
    let Some(python) = python(name) else { return };
    within_namespaces(name, 0, async move |namespaces| {
        let capture = Capture::start(&namespaces);
        let mut cluster = Cluster::start(Settings::default()).await;
        cluster.join().await;

        let _clients = start_clients(&cluster, &python);
        let api = cluster.api(1);
        eventually("both versions are registered", LIMIT, async || {
            api.nodes().await.is_some_and(|nodes| nodes.len() == 2)
        })
        .await;
        eventually("the gateway reports", LIMIT, async || {
            run(&mut cluster.ctl_command("gateway list -o json")).is_ok_and(|list| list.contains(NAMESPACE))
        })
        .await;

        let flags = "--from v1 --to v2 --steps 50,100 --step-time 1s --bake-time 1s --quiet-ok --wait";
        let output = run(&mut cluster.ctl_command(&format!("rollout start {NAMESPACE} {flags}"))).unwrap();
        assert!(output.contains("v2 has replaced v1"), "{output}");

        // The benchmarks open their own connections.
        for bench in ["load --nodes 3 --ns load", "watch --watchers 1 --changes 1"] {
            run(&mut cluster.ctl_command(&format!("bench {bench}"))).unwrap();
        }
        Traffic::of(&cluster, capture).assert_encrypted(cluster.settings());

        // The control: a capture does show what a plaintext client sends.
        let capture = Capture::start(&namespaces);
        let token = &cluster.settings().token;
        let plaintext = Api::new(1, &cluster.api_address(1), Some(token));
        plaintext.register(&node_address(NODE_HOST), Metadata::default()).await.acknowledged();

        let traffic = Traffic::of(&cluster, capture);
        assert!(reveals(&traffic.api, token) && reveals(&traffic.api, NODE_HOST));
        assert!(!reveals(&traffic.peer, NODE_HOST));
    });
}
