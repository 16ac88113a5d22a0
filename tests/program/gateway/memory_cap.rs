//! The limits on handshakes, headers, streams, resets and buffers keep a gateway below a memory cap.

use std::net::SocketAddr;
use std::process::Stdio;

use axum::Router;
use axum::body::{Body, Bytes};
use axum::routing::any;
use futures_util::StreamExt;
use kenger_harness::{self as harness, Process, free_ip};
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::net::TcpListener;
use tokio::process::Command;

use super::{get, serves};
use crate::support::{Cluster, TOKEN, eventually, skip};

/// Allocations beyond this fail, which aborts the gateway. It includes the stacks of all threads.
const DATA_KIB_MAX: u64 = 192 << 10;
const LIMITS: &str = "--workers 1 --connections-max 400 --buffer-memory-max 8M --buffer-disk-max 32M \
                      --http2-worker-streams-max 500 --http2-worker-memory-max 8M";

/// Starts a node that discards request bodies, and responds to `/large` with 20 MiB.
async fn start_node() -> SocketAddr {
    let large = async || {
        Body::from_stream(
            futures_util::stream::repeat(Bytes::from_static(&[0; 1 << 16])).take(320).map(Ok::<_, String>),
        )
    };
    let discard = async |body: Body| {
        body.into_data_stream().take_while(|data| std::future::ready(data.is_ok())).count().await;
        "ok"
    };

    let listener = TcpListener::bind((free_ip(), 0)).await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(
        axum::serve(listener, Router::new().route("/large", any(large)).fallback(discard)).into_future(),
    );
    address
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_gateway_under_a_memory_cap_keeps_serving_through_all_floods() {
    let python = match harness::python() {
        Ok(python) => python,
        Err(reason) => return skip("memory cap", &reason),
    };
    let cluster = Cluster::start(1).await;
    cluster.json(&format!("node register web {} --ttl 600", start_node().await)).await;
    cluster.json("route set * web --allow-http").await;

    let ip = free_ip();
    let [http, https, admin] = [8080, 8443, 8081].map(|port| SocketAddr::from((ip, port)));
    let line = format!(
        "ulimit -d {DATA_KIB_MAX}; exec \"$0\" gateway --registry {} --http {http} --https {https} --admin {admin} --cache-file off {LIMITS}",
        cluster.api_address(1)
    );
    let mut command = std::process::Command::new("sh");
    // The stacks must not depend on the number of cores.
    command
        .args(["-c", &line, env!("CARGO_BIN_EXE_kenger")])
        .env_clear()
        .envs([("KENGER_TOKEN", TOKEN), ("TOKIO_WORKER_THREADS", "2")]);
    let mut gateway = Process::start("gateway", &mut command, &cluster.directory().join("gateway.log"), None);
    eventually("the gateway serves", async || serves(http, "ok").await).await;

    let mut floods = Command::new(python);
    floods.args(["-c", include_str!("floods.py"), &ip.to_string(), "8080", "8443"]);
    let mut floods = floods.stdin(Stdio::piped()).stdout(Stdio::piped()).kill_on_drop(true).spawn().unwrap();
    let ready = BufReader::new(floods.stdout.take().unwrap()).lines().next_line().await.unwrap();
    assert_eq!(ready.as_deref(), Some("ready"));

    for bound in [
        "evicted_connections_total",
        "http2_floods_total",
        "http2_refused_streams_total",
        "buffer_failures_total",
    ] {
        let is_counted =
            |line: &str| line.starts_with(&format!("kenger_gateway_{bound}")) && !line.ends_with(" 0");
        eventually(bound, async || get(admin, "/metrics").await.unwrap().lines().any(is_counted)).await;
    }
    assert!(serves(http, "ok").await);
    assert_eq!(gateway.exit_status(), None);

    let status = std::fs::read_to_string(format!("/proc/{}/status", gateway.pid())).unwrap();
    println!(
        "{:?}",
        status
            .lines()
            .filter(|line| line.starts_with("VmData") || line.starts_with("RssAnon"))
            .collect::<Vec<_>>()
    );
}
