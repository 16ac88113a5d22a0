//! Pebble, Let's Encrypt's test CA, on loopback. Tests enable ACME only with [`Pebble::enable_line`], so that neither an
//! order nor a probe leaves the machine.

use std::fs;
use std::net::SocketAddr;
use std::process::Command;
use std::sync::Arc;

use kenger_harness::{Process, free_ip, http_client};
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::rustls::ServerConfig;

use super::{eventually, skip};

pub(crate) struct Pebble {
    /// The ACME server.
    pub(crate) address: SocketAddr,
    /// Trusts the ACME server.
    pub(crate) client: reqwest::Client,
    /// The ACME server's certificate, which is valid for every port of its IP address.
    pub(crate) acceptor: TlsAcceptor,
    /// The root of all issued certificates, as PEM.
    pub(crate) root: String,
    /// The certificate that signs them, as PEM.
    pub(crate) intermediate: String,
    /// A load balancer that stands for port 80 of every host.
    public: SocketAddr,
    gateways: watch::Sender<Vec<SocketAddr>>,
    _processes: [Process; 2],
    files: TempDir,
}

impl Pebble {
    /// `config` has additional settings, such as `certificateValidityPeriod` in seconds. Returns `None` to skip the test.
    pub(crate) async fn start(mut config: Value) -> Option<Self> {
        if Command::new("pebble").arg("-h").output().is_err() {
            skip("ACME", "pebble is not installed");
            return None;
        }
        let ip = free_ip();
        let [address, management, dns, dns_management, public] =
            [14000, 15000, 8053, 8055, 5002].map(|port| SocketAddr::from((ip, port)));

        let files = tempfile::tempdir().unwrap();
        let server = rcgen::generate_simple_self_signed([ip.to_string()]).unwrap();
        config["listenAddress"] = json!(address);
        config["managementListenAddress"] = json!(management);
        config["httpPort"] = json!(public.port());
        config["certificate"] = json!("server.pem");
        config["privateKey"] = json!("server.key");
        fs::write(files.path().join("server.pem"), server.cert.pem()).unwrap();
        fs::write(files.path().join("server.key"), server.signing_key.serialize_pem()).unwrap();
        fs::write(files.path().join("config.json"), json!({"pebble": config}).to_string()).unwrap();

        let only_dns = "-defaultIPv6= -http01= -https01= -tlsalpn01=";
        let processes = [
            spawn(
                &files,
                "pebble-challtestsrv",
                &format!("-dns01={dns} -management={dns_management} -defaultIPv4={ip} {only_dns}"),
            ),
            spawn(&files, "pebble", &format!("-config=config.json -dnsserver={dns}")),
        ];
        for port in [address, management, dns] {
            eventually("pebble listens", async || TcpStream::connect(port).await.is_ok()).await;
        }

        let trusted = reqwest::Certificate::from_der(server.cert.der()).unwrap();
        let client = http_client().tls_certs_only([trusted]).build().unwrap();
        let download =
            async |path| client.get(format!("https://{management}/{path}/0")).send().await?.text().await;
        let root = download("roots").await.unwrap();
        let intermediate = download("intermediates").await.unwrap();
        let tls = ServerConfig::builder_with_provider(kenger_cluster::tls::provider())
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_no_client_auth()
            .with_single_cert(vec![server.cert.into()], server.signing_key.into());

        let gateways = watch::Sender::default();
        tokio::spawn(balance(TcpListener::bind(public).await.unwrap(), gateways.subscribe()));
        Some(Self {
            address,
            client,
            acceptor: Arc::new(tls.unwrap()).into(),
            root,
            intermediate,
            public,
            gateways,
            _processes: processes,
            files,
        })
    }

    /// Sends probes and validations to these `--http` listeners in turn. Until then, all hosts are unreachable.
    pub(crate) fn point_at(&self, gateways: impl IntoIterator<Item = SocketAddr>) {
        self.gateways.send_replace(gateways.into_iter().collect());
    }

    /// Returns the arguments of `kengerctl` that enable ACME with `server`: [`Pebble::address`], or a proxy for it.
    pub(crate) fn enable_line(&self, server: SocketAddr) -> String {
        let roots = self.files.path().join("server.pem");
        format!(
            "acme enable --agree-terms --directory https://{server}/dir --probe-address {} --directory-ca {}",
            self.public,
            roots.display()
        )
    }
}

fn spawn(files: &TempDir, program: &str, arguments: &str) -> Process {
    let mut command = Command::new(program);
    command.args(arguments.split_whitespace()).current_dir(files);
    // Without pebble's random delays and faults.
    command.envs([("PEBBLE_VA_NOSLEEP", "1"), ("PEBBLE_WFE_NONCEREJECT", "0"), ("PEBBLE_AUTHZREUSE", "0")]);
    Process::start(program, &mut command, &files.path().join(program), None)
}

async fn balance(listener: TcpListener, gateways: watch::Receiver<Vec<SocketAddr>>) {
    for turn in 0..usize::MAX {
        let (mut client, _) = listener.accept().await.unwrap();
        let Some(gateway) = gateways.borrow().iter().copied().cycle().nth(turn) else { continue };
        tokio::spawn(async move {
            tokio::io::copy_bidirectional(&mut client, &mut TcpStream::connect(gateway).await?).await
        });
    }
}
