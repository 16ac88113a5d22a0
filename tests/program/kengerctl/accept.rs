//! Tests `kengerctl rollout accept`.

use serde_json::json;

use crate::support::Cluster;

#[tokio::test]
async fn paths_are_accepted_once_and_for_one_rollout() {
    let registry = Cluster::start(1).await;
    let fails = async |arguments: &str, exit_code, text| {
        let (code, _, error) = registry.ctl(&format!("rollout accept {arguments}")).await;
        assert!(code == exit_code && error.contains(text), "{arguments}: {code}: {error}");
    };
    registry.json("node register web 127.0.0.1:1 -m version=v1 --ttl 600").await;
    fails("wep", 66, "no namespace").await;
    fails("web /old", 73, "no rollout").await;

    registry.json("rollout start web --to v2 --manual").await;
    fails("web", 73, "nothing to accept").await;
    fails("web POST /old", 65, "is not a path").await;
    let many: Vec<_> = (0..513).map(|page| format!("/{page}")).collect();
    fails(&format!("web {}", many.join(" ")), 73, "at most 512").await;

    let lines = "accepted: GET /old\naccepted: POST /orders/*\n";
    for paths in [&["/old", "post  /orders/*"][..], &["GET /old"], &[]] {
        let output = registry.command("rollout accept web").args(paths).output().await.unwrap();
        assert_eq!(output.stdout, lines.as_bytes(), "{output:?}");
    }
    assert!(registry.ctl("rollout status web").await.1.ends_with(lines));
    let history = registry.ctl("history").await.1;
    assert_eq!(history.matches("rollout/accept").count(), 1, "{history}");
    assert!(history.contains("path web POST /orders/*"), "{history}");

    let next = registry.json("rollout start web --to v3 --manual --replace").await;
    assert_eq!(next["options"]["accepted"], json!(null));
}
