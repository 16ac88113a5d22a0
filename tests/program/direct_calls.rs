//! The calls of the Rust SDK decide a rollout of real members that have no gateway.

use std::time::Duration;

use kenger_sdk::{Client, Discovery};
use serde_json::{Value, json};

use crate::support::{Cluster, TOKEN, eventually};

/// Calls the service until its rollout has ended. `status_of` stands for a node of a version; without a status, the call has failed.
async fn release(cluster: &Cluster, view: &Discovery, status_of: fn(&str) -> Option<u16>) -> Value {
    let start = "rollout start web --to v2 --again --steps 25,100 --step-time 1s --bake-time 1s";
    eventually("the view is known", async || cluster.ctl(start).await.0 == 0).await;

    let calling = async {
        loop {
            let call = view.call("POST").unwrap();
            if let Some(status) = status_of(call.node().metadata.version().unwrap()) {
                call.finish(status);
            } else {
                drop(call);
            }
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    let last = async || cluster.json("rollout status web").await["rollouts"][0].take();
    let has_ended = async || matches!(last().await["state"].as_str(), Some("done" | "rolled_back"));
    tokio::select! {
        () = calling => {}
        () = eventually("the rollout has ended", has_ended) => {}
    }
    last().await
}

async fn start_dialog(cluster: &Cluster) -> String {
    let url = format!("http://{}/ui/preview", cluster.api_address(1));
    let http = reqwest::Client::builder().no_proxy().build().unwrap();
    let fields = json!({"do": "start", "ns": "web", "to": "v2"}).to_string();
    http.post(url).bearer_auth(TOKEN).body(fields).send().await.unwrap().text().await.unwrap()
}

#[tokio::test]
async fn a_failing_version_is_rolled_back_and_a_good_one_is_released() {
    let cluster = Cluster::start(3).await;
    cluster.json("node register web 127.0.0.1:1 -m version=v1 --ttl 1h").await;
    cluster.json("split set web v1").await;
    cluster.json("node register web 127.0.0.1:2 -m version=v2 --ttl 1h").await;
    let client = Client::builder().endpoints(cluster.endpoints()).token(TOKEN).build().unwrap();

    let mut watch = client
        .watch(kenger_sdk::WatchOptions { namespaces: vec!["web".parse().unwrap()], ..Default::default() })
        .unwrap();
    watch.next().await;
    let (code, _, error) = cluster.ctl("rollout start web --to v2").await;
    assert!(code == 73 && error.contains("no gateway reports"), "a watch is no view: {error}");
    assert!(start_dialog(&cluster).await.contains("no gateway reports"));

    let view = client.discover("web".parse().unwrap()).unwrap();
    view.ready().await.unwrap();
    eventually("the dashboard offers it", async || !start_dialog(&cluster).await.contains("no gateway"))
        .await;
    let failed = release(&cluster, &view, |version| (version == "v1").then_some(200)).await;
    let reason = failed["reason"].as_str().unwrap();
    assert!(failed["state"] == "rolled_back" && reason.contains("POST (direct calls)"), "{failed}");

    let released = release(&cluster, &view, |_| Some(200)).await;
    assert_eq!(released["state"], "done", "{released}");

    cluster.json("rollout start web --to v1 --again --manual").await;
    let is_in_step = async || {
        view.view()
            .unwrap()
            .namespace()
            .and_then(|it| it.rollout.as_ref())
            .is_some_and(|it| it.state.is_active() && it.step == 1)
    };
    eventually("the view shows the rollout", is_in_step).await;
    drop(view.call("POST"));
    view.flush().await;
    drop(view);
    let calls = async || cluster.json("rollout status web").await["now"]["direct_calls"].take();
    eventually("the last call is reported", async || calls().await == 1).await;
}
