//! `--reason`, `history` and `undo`.

use crate::support::Cluster;

#[tokio::test]
async fn a_change_is_listed_with_its_reason_and_undone() {
    let cluster = Cluster::start(1).await;
    cluster.json("node register web 127.0.0.1:1 --ttl 600").await;
    let node = cluster.json("--reason 磁盘告警+50% node weight web 127.0.0.1:1 10").await;
    let revision = &node["mod_revision"];

    let (code, out, err) = cluster.ctl("history web --since 1h --limit 1").await;
    assert!(code == 0 && out.starts_with(&revision.to_string()), "{out}{err}");
    for part in ["node/weight", "from 127.", "reason: 磁盘告警+50%", "weight 100 -> 10"] {
        assert!(out.contains(part), "{part}: {out}");
    }
    let (_, options) = err.split_once("continue with ").unwrap();
    assert_eq!(cluster.json(&format!("history {}", options.trim())).await[0]["action"], "node/register");

    let (code, out, err) = cluster.ctl(&format!("undo {revision} --reason mistake")).await;
    assert!(code == 0 && out.contains("weight 10 -> 100"), "{out}{err}");
    let (code, _, err) = cluster.ctl(&format!("undo {revision}")).await;
    assert!(code != 0 && err.contains("already undid it"), "{err}");

    let history = cluster.json("history").await;
    assert_eq!((&history[0]["undoes"], history[0]["reason"].as_str()), (revision, Some("mistake")));
}
