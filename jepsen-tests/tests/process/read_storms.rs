//! Many readers, together with clients of the adapters, whose requests a history cannot express.

use std::time::Duration;

use futures_util::future::join_all;
use jepsen_tests::actors::Storm;
use jepsen_tests::harness::{Cluster, Settings, http_client, skip};
use reqwest::RequestBuilder;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

const STORM: Duration = Duration::from_secs(12);
const HEARTBEAT_INTERVAL: Duration = Duration::from_millis(200);
/// Leaves room for a busy machine.
const HEARTBEAT_TIMEOUT: Duration = Duration::from_secs(2);

async fn single_member() -> Cluster {
    Cluster::start(Settings { members: 1, adapters: Some("consul,nacos"), ..Settings::default() }).await
}

async fn text(request: RequestBuilder) -> String {
    request.send().await.unwrap().error_for_status().unwrap().text().await.unwrap()
}

#[tokio::test]
async fn heartbeats_of_every_protocol_overtake_a_storm() {
    if let Err(reason) = Storm::raise_file_limit() {
        return skip("a storm of reads", &reason);
    }
    let cluster = single_member().await;
    let url = cluster.api(1).url;
    let client = http_client().timeout(HEARTBEAT_TIMEOUT).build().unwrap();
    let send = async |(method, path, body): (&str, &str, &str)| {
        let request = client.request(method.parse().unwrap(), format!("{url}{path}")).body(body.to_owned());
        text(request.bearer_auth(&cluster.settings().token).header("content-type", "application/json")).await
    };

    let storm = Storm::prepare(&cluster, 1).await.unwrap();
    let native = r#"{"ns": "a", "host": "127.0.0.1", "port": 1}"#;
    let consul = r#"{"Name": "b", "Address": "127.0.0.1", "Port": 2, "Check": {"TTL": "5s"}}"#;
    send(("POST", "/api/upstream/node/register", native)).await;
    send(("PUT", "/v1/agent/service/register", consul)).await;
    send(("POST", "/nacos/v1/ns/instance?serviceName=c&ip=127.0.0.1&port=3", "")).await;
    // The heartbeats use a connection that has been in the read pool.
    send(("GET", "/v1/kv/?recurse", "")).await;

    let _running = storm.start();
    let began = Instant::now();
    while began.elapsed() < STORM {
        send(("POST", "/api/upstream/heartbeat", native)).await;
        send(("PUT", "/v1/agent/check/pass/service:b", "")).await;
        send(("PUT", "/nacos/v1/ns/instance/beat?serviceName=c&ip=127.0.0.1&port=3", "")).await;
        sleep(HEARTBEAT_INTERVAL).await;
    }
    assert!(storm.responses() > 0);
}

#[tokio::test]
async fn equal_queries_show_each_token_only_its_current_keys() {
    let cluster = single_member().await;
    let api = cluster.api(1);
    let admin = &cluster.settings().token;
    let client = http_client().build().unwrap();

    let mut readers = vec![(admin.clone(), "")];
    for prefix in ["a", "b"] {
        let rights = json!({"role": "read", "read_config": [format!("consul/{prefix}/")]});
        let created: Value =
            api.post("/api/token/create", &json!({"name": prefix, "rights": rights})).await.acknowledged();
        readers.push((created["token"].as_str().unwrap().to_owned(), prefix));
    }

    let keys = ["a/1", "a/2", "b/1", "b/2"];
    for (last, key) in keys.iter().enumerate() {
        text(client.put(format!("{}/v1/kv/{key}", api.url)).bearer_auth(admin)).await;
        let check = async |(token, prefix): &(String, &str)| {
            let listed = text(client.get(format!("{}/v1/kv/?keys", api.url)).bearer_auth(token)).await;
            let expected: Value =
                keys[..=last].iter().copied().filter(|key| key.starts_with(prefix)).collect();
            assert_eq!(listed, expected.to_string(), "{prefix:?}");
        };
        join_all(readers.iter().cycle().take(12).map(check)).await;
    }
}
