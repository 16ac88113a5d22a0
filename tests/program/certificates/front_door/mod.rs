//! Django, FastAPI and Node on two domains, behind two gateways with certificates from pebble, in Chromium and under load.

use std::cell::Cell;
use std::net::SocketAddr;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use kenger_harness::{self as harness, Process, eventually_some, http_client};
use nix::sys::signal::{Signal, killpg};
use nix::unistd::Pid;
use serde_json::json;

use super::Gateway;
use crate::support::{Browser, Cluster, PATIENCE, Pebble, eventually, free_address, skip};

const HOSTS: [&str; 2] = ["shop.test", "live.test"];
const URLS: [(&str, &str); 3] = [("shop.test", "/"), ("shop.test", "/api/cart"), ("live.test", "/")];
/// Chromium fails a request without sending it if GOAWAY arrives after it has chosen the connection, and before it opens the
/// stream (`SpdySession::TryCreateStream`). No server can prevent that. The error depends on whether other streams are open.
const UNSENT: [&str; 2] = ["net::ERR_FAILED", "net::ERR_CONNECTION_CLOSED"];
/// The requests of one round of the visitor.
const UNSENT_MAX: usize = 2;

/// An application with its worker processes.
struct Application(Process);

impl Drop for Application {
    fn drop(&mut self) {
        let _ = killpg(Pid::from_raw(self.0.pid().cast_signed()), Signal::SIGKILL);
    }
}

impl Gateway {
    /// Waits until a new process has the sockets.
    async fn reload(&mut self) {
        self.process.signal(Signal::SIGHUP);
        eventually("the gateway is replaced", async || {
            self.process.log_tail().contains("another process now accepts")
        })
        .await;
    }
}

async fn start_applications(cluster: &Cluster, python: &Path) -> Vec<Application> {
    let mut applications = Vec::new();
    for (namespace, program, arguments) in [
        ("shop", python, "-B -m gunicorn --bind HOST:PORT shop"),
        ("api", python, "-B -m uvicorn --host HOST --port PORT --no-access-log api:app"),
        ("live", Path::new("node"), "live.js HOST PORT"),
    ] {
        let address = free_address();
        let arguments =
            arguments.replace("HOST", &address.ip().to_string()).replace("PORT", &address.port().to_string());
        let mut command = Command::new(program);
        command.args(arguments.split(' ')).process_group(0);
        command.current_dir(harness::repository().join("tests/program/certificates/front_door"));

        let log = cluster.directory().join(format!("{namespace}.log"));
        applications.push(Application(Process::start(namespace, &mut command, &log, None)));
        eventually(namespace, async || tokio::net::TcpStream::connect(address).await.is_ok()).await;
        cluster.json(&format!("node register {namespace} {address} --ttl 600")).await;
    }
    applications
}

/// The browser reaches each host through another gateway, and accepts only chains with pebble's intermediate.
async fn start_browser(gateways: &[Gateway], pebble: &Pebble) -> Option<Browser> {
    let hash = "printf %s \"$0\" | openssl x509 -pubkey -noout | openssl pkey -pubin -outform der | openssl sha256 -binary | base64";
    let hash = harness::run(Command::new("sh").args(["-c", hash, &pebble.intermediate])).unwrap();
    let rules =
        HOSTS.iter().zip(gateways).map(|(host, gateway)| format!("MAP {host} {}", gateway.https.ip()));
    Browser::start_with(&[
        format!("--ignore-certificate-errors-spki-list={}", hash.trim()),
        format!("--host-resolver-rules={},MAP * ~NOTFOUND", rules.collect::<Vec<_>>().join(",")),
    ])
    .await
}

/// Opens a host over plain HTTP, and expects its page over HTTP/2.
async fn open(browser: &Browser, host: &str, gateway: &Gateway) {
    browser.open(&format!("http://{host}:{}/", gateway.http.port())).await;
    let page = "[document.title + '.test', location.protocol, performance.getEntriesByType('navigation')[0].nextHopProtocol]";
    assert_eq!(browser.value(page).await, json!([host, "https:", "h2"]));
}

/// Waits until all gateways serve the same valid certificate for each host, and none of `replaced`.
async fn leaves(gateways: &[Gateway], pebble: &Pebble, replaced: &[Vec<u8>]) -> Vec<Vec<u8>> {
    let mut leaves = Vec::new();
    for host in HOSTS {
        for gateway in gateways {
            let leaf =
                async || gateway.leaf(host, &pebble.root).await.filter(|leaf| !replaced.contains(leaf));
            leaves.push(eventually_some("the gateway serves the certificate", PATIENCE, leaf).await);
        }
    }
    leaves.dedup();
    assert_eq!(leaves.len(), HOSTS.len());
    leaves
}

/// Requests each URL over HTTP/1.1, on kept and on new connections. Returns the number of requests.
async fn load(https: SocketAddr, root: &str, is_done: &Cell<bool>) -> usize {
    let client = |idle_max| {
        let builder = HOSTS.iter().fold(http_client(), |builder, host| builder.resolve(host, https));
        let root = reqwest::Certificate::from_pem(root.as_bytes()).unwrap();
        builder.tls_certs_only([root]).pool_max_idle_per_host(idle_max).timeout(PATIENCE).build().unwrap()
    };
    let clients = [client(0), client(1)];

    let mut requests = 0;
    while !is_done.get() {
        for (client, (host, path)) in clients.iter().flat_map(|client| URLS.map(|url| (client, url))) {
            let response = client.get(format!("https://{host}:{}{path}", https.port())).send().await.unwrap();
            let status = response.status();
            let text = response.text().await.unwrap();
            assert_eq!(status, 200, "{host}{path}: {text}");
            requests += 1;
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    requests
}

/// Waits until the script of `visitor.js` has made progress, and checks that nothing has failed.
async fn expect_visitor(browser: &Browser, after: &str) {
    let progress = async || browser.value("Math.min(visitor.rounds, visitor.echoes)").await.as_u64().unwrap();
    let rounds = browser.value("visitor.rounds").await.as_u64().unwrap();
    eventually("the visitor continues", async || {
        assert_eq!(browser.value("visitor.failures").await, json!([]), "after {after}");
        progress().await > rounds + 5
    })
    .await;

    let mut errors = browser.network_errors().await;
    // Chromium aborts its requests when the machine gets a network interface, such as that of a container.
    errors.retain(|error| !error.ends_with("net::ERR_NETWORK_CHANGED"));
    assert!(errors.len() <= UNSENT_MAX, "after {after}: {errors:?}");
    errors.retain(|error| !UNSENT.iter().any(|code| error.ends_with(code)));
    assert!(errors.is_empty(), "after {after}: {errors:?}");
}

#[tokio::test]
async fn renewals_route_changes_a_reload_and_a_leader_kill_fail_no_request() {
    let python = match harness::python() {
        Ok(python) => python,
        Err(reason) => return skip("front door", &reason),
    };
    for program in ["node", "chromedriver"] {
        if Command::new(program).arg("--version").output().is_err() {
            return skip("front door", &format!("{program} is not installed"));
        }
    }
    let Some(pebble) = Pebble::start(json!({})).await else { return };
    let mut cluster = Cluster::start(3).await;
    let _applications = start_applications(&cluster, &python).await;
    let mut gateways =
        [Gateway::start(&cluster, "left", "--keys").await, Gateway::start(&cluster, "right", "--keys").await];
    pebble.point_at(gateways.iter().map(|gateway| gateway.http));

    for route in ["shop.test shop", "shop.test/api api --strip-prefix", "live.test live --compress"] {
        cluster.json(&format!("route set {route} --wait")).await;
    }
    cluster.json(&pebble.enable_line(pebble.address)).await;
    let first = leaves(&gateways, &pebble, &[]).await;

    let Some(browser) = start_browser(&gateways, &pebble).await else {
        return skip("front door", "chromedriver is not installed");
    };
    open(&browser, "live.test", &gateways[1]).await;
    let event = "new Promise(done => new EventSource('/events').onmessage = event => done(event.data))";
    assert_eq!(browser.value(event).await, "tick");
    open(&browser, "shop.test", &gateways[0]).await;
    browser.value(&format!("eval({})", json!(include_str!("visitor.js")))).await;

    let is_done = Cell::new(false);
    let [left, right] =
        gateways.each_ref().map(|gateway| Box::pin(load(gateway.https, &pebble.root, &is_done)));
    let changes = Box::pin(async {
        expect_visitor(&browser, "the start").await;
        for route in
            ["shop.test shop --compress --hsts", "shop.test/api api --body-max 1M", "shop.test/order shop"]
        {
            cluster.json(&format!("route set {route} --wait")).await;
        }
        cluster.json("route delete shop.test/order --wait").await;
        expect_visitor(&browser, "route changes").await;

        for gateway in &mut gateways {
            gateway.reload().await;
        }
        expect_visitor(&browser, "a reload").await;

        let leader = cluster.wait_for_leader().await;
        cluster.kill(leader);
        cluster.wait_for_leader().await;
        expect_visitor(&browser, "a leader kill").await;

        for host in HOSTS {
            cluster.json(&format!("cert renew {host} --wait")).await;
        }
        leaves(&gateways, &pebble, &first).await;
        expect_visitor(&browser, "renewals").await;
        is_done.set(true);
    });
    let (left, right, ()) = tokio::join!(left, right, changes);
    println!(
        "{} requests over HTTP/1.1, {} rounds in the browser",
        left + right,
        browser.value("visitor.rounds").await
    );

    drop(browser);
    for gateway in &mut gateways {
        gateway.stop().await;
    }
}
