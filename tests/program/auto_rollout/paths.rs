//! Paths that checks cannot test: while they hold a rollout, and after it.

use axum::Router;
use axum::http::StatusCode;
use axum::routing::post;
use tokio::net::TcpListener;

use super::{HOST, ROLLOUT_PATIENCE, Site, eventually, eventually_some, free_address};

impl Site {
    /// Starts a site on which v1 has taken some uploads.
    async fn with_uploads(pace: &str) -> Self {
        let site = Self::start().await;
        site.cluster.json(&format!("policy set shop {pace}")).await;
        site.serve("v1", StatusCode::OK).await;
        site.until_served_by("v1").await;
        for _ in 0..5 {
            assert_eq!(site.upload().await, 200);
        }
        site
    }

    async fn serve(&self, version: &'static str, upload_status: StatusCode) {
        let app = Router::new().route("/upload", post(upload_status)).fallback(version);
        let address = free_address();
        tokio::spawn(axum::serve(TcpListener::bind(address).await.unwrap(), app).into_future());
        self.cluster.json(&format!("node register shop {address} -m version={version} --ttl 600")).await;
    }

    async fn upload(&self) -> StatusCode {
        let request = self.client.post(format!("http://{}/upload", self.address));
        request.header("host", HOST).send().await.unwrap().status()
    }
}

#[tokio::test]
async fn during_a_hold_clients_get_the_stable_version_until_a_newer_one_replaces_the_canary() {
    let site = Site::with_uploads("--steps 75,100").await;
    site.serve("v2", StatusCode::FORBIDDEN).await;
    let held = eventually_some("the rollout holds", ROLLOUT_PATIENCE, async || {
        site.get().await;
        site.upload().await;
        Some(site.namespace().await["rollout"].take()).filter(|rollout| rollout["state"] == "blocked")
    })
    .await;
    for part in [
        "POST /upload: v2 returned 403, whereas v1 returned 200",
        "rollout accept shop",
        "rollout abort shop",
    ] {
        assert!(held["reason"].as_str().unwrap().contains(part), "{held}");
    }

    // Also waits until the gateway has the hold.
    site.cluster.json("policy set shop --no-retry --wait").await;
    for _ in 0..15 {
        assert_eq!(site.upload().await, 200);
        assert_eq!(site.get().await, Some((200, "v1".to_owned())));
    }

    site.serve("v3", StatusCode::OK).await;
    site.until_served_by("v3").await;
    let status = site.cluster.json("rollout status shop").await;
    assert!(status["options"]["diverted"].is_null(), "{status}");
    assert!(site.cluster.ctl("rollout list shop").await.1.contains("aborted"));
}

#[tokio::test]
async fn an_untested_write_is_named_and_is_a_problem_if_it_then_fails() {
    let site = Site::with_uploads("--steps 100 --bake-time 3s").await;
    site.serve("v2", StatusCode::FORBIDDEN).await;
    eventually("the rollout starts", async || site.namespace().await["rollout"].is_object()).await;
    let (code, out, err) = site.cluster.ctl("rollout wait shop").await;
    assert!(code == 0 && out.contains("public pages: POST /upload") && err.contains(" left)"), "{out}{err}");
    let (code, _, err) = site.cluster.ctl("rollout rollback shop").await;
    assert!(code == 73 && err.contains("split set shop v1"), "{code}: {err}");

    let status = async || site.cluster.ctl("cluster status").await.1;
    assert!(!status().await.contains("POST /upload"));
    eventually("it is a problem", async || {
        site.upload().await == 403 && status().await.contains("POST /upload")
    })
    .await;
    assert!(status().await.contains("`kengerctl split set shop v1`"));

    site.cluster.json("split set shop v1 --wait").await;
    assert_eq!(site.upload().await, 200);
    eventually("it has ended", async || !status().await.contains("POST /upload")).await;
}
