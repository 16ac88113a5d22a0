//! A Prometheus server with the configuration of `docs/monitoring.md`.

use std::fs;
use std::net::SocketAddr;
use std::process::Command;

use kenger_harness::{Process, eventually_some, http_client};
use serde_json::{Value, json};

use super::path;
use crate::support::{Cluster, PATIENCE, eventually, free_address};

pub(super) struct Prometheus {
    address: SocketAddr,
    client: reqwest::Client,
    _process: Process,
}

impl Prometheus {
    /// Changes only the directories, the targets and the intervals of the documented configuration.
    pub(super) async fn start(cluster: &Cluster, gateway: SocketAddr) -> Self {
        let directory = cluster.directory();
        let client = http_client().build().unwrap();
        let ca = client.get(format!("http://{}/api/tls/ca", cluster.api_address(1))).send().await.unwrap();
        let token = cluster.ctl("token create prometheus --role read").await.1;
        fs::write(directory.join("kenger-ca.pem"), ca.text().await.unwrap()).unwrap();
        fs::write(directory.join("kenger.token"), token).unwrap();

        let page = fs::read_to_string(path("docs/monitoring.md")).unwrap();
        let mut config = page.split("```").find_map(|block| block.strip_prefix("yaml")).unwrap().to_owned();
        for (documented, actual) in [
            ("/etc/prometheus", directory.display().to_string()),
            ("/usr/share/kenger", path("docs/monitoring").display().to_string()),
            (r#"["127.0.0.1:5000"]"#, json!(cluster.endpoints()).to_string()),
            (r#"["127.0.0.1:8081"]"#, json!([gateway]).to_string()),
            (": 15s", ": 1s".to_owned()),
        ] {
            assert!(config.contains(documented), "no {documented} in {config}");
            config = config.replace(documented, &actual);
        }
        fs::write(directory.join("prometheus.yml"), config).unwrap();

        let address = free_address();
        let mut command = Command::new("prometheus");
        command.current_dir(directory).args(["--config.file=prometheus.yml", "--storage.tsdb.path=tsdb"]);
        command.arg(format!("--web.listen-address={address}"));
        let process = Process::start("prometheus", &mut command, &directory.join("prometheus.log"), None);

        let ready = format!("http://{address}/-/ready");
        let is_ready = async || client.get(&ready).send().await.is_ok_and(|ready| ready.status() == 200);
        eventually("Prometheus is ready", is_ready).await;
        Self { address, client, _process: process }
    }

    /// Returns the `data` of an endpoint of the HTTP API.
    pub(super) async fn get(&self, endpoint: &str, parameters: &[(&str, &str)]) -> Value {
        let request = self.client.get(format!("http://{}/api/v1/{endpoint}", self.address));
        let mut body: Value = request.query(parameters).send().await.unwrap().json().await.unwrap();
        assert_eq!(body["status"], "success", "{parameters:?}: {body}");
        body["data"].take()
    }

    /// Waits until the query has a result other than NaN. Returns the labels of that series.
    pub(super) async fn wait_for(&self, query: &str) -> Value {
        eventually_some(&format!("data for {query}"), PATIENCE, async || {
            let data = self.get("query", &[("query", query)]).await;
            let series = data["result"].as_array().unwrap().iter().find(|series| series["value"][1] != "NaN");
            Some(series?["metric"].clone())
        })
        .await
    }

    /// Waits until the alert is pending or firing with this summary.
    pub(super) async fn wait_for_alert(&self, name: &str, summary: &str) {
        eventually(&format!("{name}: {summary}"), async || {
            let data = self.get("alerts", &[]).await;
            let mut alerts = data["alerts"].as_array().unwrap().iter();
            alerts.any(|alert| {
                alert["labels"]["alertname"] == name && alert["annotations"]["summary"] == summary
            })
        })
        .await;
    }
}
