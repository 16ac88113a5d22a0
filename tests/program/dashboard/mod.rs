//! Uses the dashboard in Chromium as an operator does in an incident, while a colleague uses `kengerctl`.

mod accounts;
mod actions;
mod drafts;
mod editors;
mod finding;
mod history;
mod layout;
mod reviews;
mod rollouts;
mod secrets;
mod sessions;

use kenger_harness::{Process, Service, Settings, free_ip};
use kenger_types::api::path;
use serde_json::{Value, json};

use crate::support::{Browser, Cluster, ENTER, TOKEN, eventually, kenger, skip};

const SUBMIT: &str = "dialog form[data-body] [type=submit]";

/// One member, and a browser that is logged in with the admin token.
pub(crate) struct Dashboard {
    pub(crate) browser: Browser,
    pub(crate) cluster: Cluster,
    /// The URL of the overview.
    root: String,
}

impl Dashboard {
    /// Returns `None` to skip the test.
    async fn start() -> Option<Self> {
        Self::start_with(Settings::default()).await
    }

    pub(crate) async fn start_with(settings: Settings) -> Option<Self> {
        let Some(browser) = Browser::start().await else {
            skip("dashboard", "chromium-driver is not installed");
            return None;
        };
        let cluster = Cluster::start_with(Settings { members: 1, ..settings }).await;
        let root = format!("http://{}/ui/", cluster.api_address(1));

        let dashboard = Self { browser, cluster, root };
        dashboard.open(&format!("#token={TOKEN}")).await;
        dashboard.browser.until("h1", "Overview").await;
        Some(dashboard)
    }

    /// Opens a path below `/ui/`.
    pub(crate) async fn open(&self, path: &str) {
        self.browser.open(&format!("{}{path}", self.root)).await;
    }

    /// Opens a page, and clicks on the first link to this action.
    async fn open_dialog(&self, path: &str, link: &str) {
        self.open(path).await;
        self.browser.click("main a", link).await;
        self.browser.until_true("dialog.open").await;
    }

    /// Searches with the page's form, and waits for the results.
    async fn search(&self, text: &str) {
        self.browser.fill("main input[name=q]", text).await;
        self.browser.value("window.isOld = true, document.querySelector('main input[name=q]').focus()").await;
        self.browser.press(ENTER).await;
        self.browser.until_true("!window.isOld && document.readyState === 'complete'").await;
    }

    /// Logs out, and logs in with a new token that has these flags.
    async fn log_in_as(&self, name: &str, flags: &str) {
        let token = self.create_token(name, flags).await;
        self.browser.click(".account button", "Log out").await;
        self.browser.until("main.narrow", "Enter a token").await;
        self.browser.fill("input[name=token]", &token).await;
        self.browser.click("main.narrow button", "Log in").await;
        self.browser.until(".account", "Log out").await;
    }

    async fn create_token(&self, name: &str, flags: &str) -> String {
        self.cluster.json(&format!("token create {name} {flags}")).await["token"].as_str().unwrap().to_owned()
    }

    async fn use_chinese(&self) {
        self.browser.click(".account a", "中文").await;
        self.browser.until(".account", "退出登录").await;
    }

    /// Waits until the page has this many elements for the selector.
    async fn until_count(&self, selector: &str, count: usize) {
        self.browser
            .until_true(&format!("document.querySelectorAll({}).length === {count}", json!(selector)))
            .await;
    }

    async fn post(&self, path: &str, body: Value) {
        self.cluster.api(1).post::<Value>(path, &body).await.acknowledged();
    }

    /// Registers a node on the loopback address.
    async fn register(&self, ns: &str, port: u16, version: &str) {
        let node = json!({"ns": ns, "host": "127.0.0.1", "port": port, "metadata": {"version": version}});
        self.post(path::NODE_REGISTER, node).await;
    }

    /// Returns the node of `web` with this port, as the API has it.
    async fn node(&self, port: u16) -> Value {
        let nodes = self.cluster.json("node list web").await;
        nodes.as_array().unwrap().iter().find(|node| node["port"] == port).unwrap().clone()
    }

    /// Starts a gateway for all routes.
    fn start_gateway(&self) -> Gateway {
        let ip = free_ip();
        let registry = self.cluster.api_address(1);
        let line = format!("gateway --name edge --registry {registry} --http {ip}:8080 --admin {ip}:8081");
        let mut command = kenger();
        command.args(line.split_whitespace()).env("KENGER_TOKEN", TOKEN);
        command.arg("--cache-file").arg(self.cluster.directory().join("gateway.cache"));
        let process =
            Process::start("gateway", &mut command, &self.cluster.directory().join("gateway.log"), None);
        Gateway { process, http: format!("{ip}:8080"), admin: format!("{ip}:8081") }
    }

    /// Starts a gateway for the route `web.test`, with one node of `web` that works and one that fails its checks.
    async fn start_half_failing_service(&self) -> HalfFailing {
        let working = Service::start().await.unwrap();
        let failing = Service::start().await.unwrap();
        failing.fail_health_checks();
        self.register("web", working.port(), "v1").await;
        self.register("web", failing.port(), "v1").await;
        self.cluster.json("route set web.test web").await;

        let Gateway { process: gateway, admin, .. } = self.start_gateway();

        // An open dashboard makes the gateway report every two seconds.
        eventually("the gateway reports the failure", async || {
            let gateways = self.cluster.json("gateway list").await;
            let nodes = &gateways[0]["nodes"];
            nodes[0]["problem"].as_str().is_some_and(|problem| problem.contains("503")) && nodes[1].is_null()
        })
        .await;
        HalfFailing { working, failing, gateway, admin }
    }
}

struct Gateway {
    process: Process,
    http: String,
    admin: String,
}

struct HalfFailing {
    working: Service,
    failing: Service,
    gateway: Process,
    /// The address of the gateway's admin API.
    admin: String,
}
