//! Numbers in the configuration return as they were sent. The tests compare text, so they do not rely on the parser under test.

use kenger_sdk::Client;

use crate::support::{Cluster, EXIT_USAGE, TOKEN};

/// Has numbers of all magnitudes, and the extremes.
fn floats() -> Vec<f64> {
    let mut random = fastrand::Rng::with_seed(1);
    let mut floats = vec![f64::MAX, f64::MIN, f64::MIN_POSITIVE, 5e-324, 0.1 + 0.2];
    for _ in 0..100 {
        floats.extend([random.f64(), f64::from_bits(random.u64(..f64::MAX.to_bits()))]);
    }
    floats
}

fn parse_list(json: &str) -> Vec<f64> {
    let numbers = json.trim().trim_matches(['[', ']']).split(',');
    numbers.map(|number| number.trim().parse().unwrap()).collect()
}

async fn assert_unchanged(cluster: &Cluster, list: &[f64], singles: &[f64]) {
    assert_eq!(parse_list(&cluster.ctl("config get list").await.1), list);

    let client = Client::builder().endpoints(cluster.endpoints()).token(TOKEN).build().unwrap();
    let value = async |key: &str| client.config_entry(&key.parse().unwrap()).await.unwrap().unwrap().value;
    assert_eq!(value("list").await, serde_json::json!(list));
    for (index, float) in singles.iter().enumerate() {
        assert_eq!(value(&format!("float{index}")).await.as_f64(), Some(*float));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn floats_keep_their_last_digit_also_in_the_feed_and_in_a_backup() {
    let mut cluster = Cluster::start(1).await;
    let list = floats();
    let singles = &list[..40];
    let texts: Vec<_> = list.iter().map(|float| format!("{float:e}")).collect();
    cluster.json(&format!("config set list [{}] --type json", texts.join(","))).await;

    let http = kenger_harness::http_client().build().unwrap();
    let url = |path: &str| format!("{}/api/config/{path}", cluster.api(1).url);
    for (index, text) in texts[..singles.len()].iter().enumerate() {
        let body = format!(r#"{{"key": "float{index}", "value": {text}, "value_type": "float"}}"#);
        let request = http.post(url("add")).bearer_auth(TOKEN).header("content-type", "application/json");
        request.body(body).send().await.unwrap().error_for_status().unwrap();
    }
    assert_unchanged(&cluster, &list, singles).await;

    let mut feed = http.get(url("watch")).bearer_auth(TOKEN).send().await.unwrap();
    let mut received = String::new();
    let in_feed = loop {
        received += str::from_utf8(&feed.chunk().await.unwrap().unwrap()).unwrap();
        if let Some((list, _)) =
            received.split_once(r#""value":["#).and_then(|(_, rest)| rest.split_once(']'))
        {
            break parse_list(list);
        }
    };
    assert_eq!(in_feed, list);

    let backup = cluster.directory().join("kenger.backup");
    cluster.json(&format!("backup {}", backup.display())).await;
    cluster.kill(1);
    let restored = cluster.member_command(1, "restore").arg(&backup).arg("--yes").output().unwrap();
    assert!(restored.status.success(), "{restored:?}");
    cluster.start_member(1);
    cluster.wait_for_leader().await;
    assert_unchanged(&cluster, &list, singles).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_integer_is_kept_or_rejected_but_never_rounded() {
    let cluster = Cluster::start(1).await;
    let widest = "[18446744073709551615,-9223372036854775808]";
    cluster.json(&format!("config set ids {widest} --type json")).await;

    let (code, _, error) = cluster.ctl("config set ids [18446744073709551617]").await;
    assert!(code == EXIT_USAGE && error.contains("write it as a string"), "{error}");

    let request = kenger_harness::http_client().build().unwrap();
    let request = request.post(format!("{}/api/config/update", cluster.api(1).url)).bearer_auth(TOKEN);
    let body = r#"{"key": "ids", "value": [18446744073709551617]}"#;
    let response = request.header("content-type", "application/json").body(body).send().await.unwrap();
    assert_eq!(response.status(), 400);
    assert!(response.text().await.unwrap().contains("18446744073709551617 has more than 64 bits"));

    let stored: String = cluster.ctl("config get ids").await.1.split_whitespace().collect();
    assert_eq!(stored, widest);
}
