//! A split, from `kengerctl` through a cluster and a gateway to services of two versions.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use kenger_harness::http_client;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};

use super::registry::gateway;
use crate::support::{Cluster, eventually};

/// Starts a service that responds to each request with this status and its version.
pub(super) async fn service(version: &'static str, status: u16) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            tokio::spawn(respond(stream, version, status));
        }
    });
    address
}

async fn respond(stream: TcpStream, version: &str, status: u16) -> std::io::Result<()> {
    let mut stream = BufReader::new(stream);
    let (mut line, mut is_check) = (String::new(), false);
    while stream.read_line(&mut line).await? > 0 {
        is_check = line.contains("/api/status") || (is_check && !line.starts_with("GET"));
        if line == "\r\n" {
            // Any status is good for health checks below 500.
            let status = if is_check { 200 } else { status };
            let length = version.len();
            let response = format!("HTTP/1.1 {status} \r\nContent-Length: {length}\r\n\r\n{version}");
            stream.write_all(response.as_bytes()).await?;
        }
        line.clear();
    }
    Ok(())
}

/// Makes 200 requests, and counts them by version.
async fn versions(url: &str, header: Option<(&str, &str)>) -> BTreeMap<String, u32> {
    let client = http_client().build().unwrap();
    let mut versions = BTreeMap::new();
    for _ in 0..200 {
        let request =
            header.into_iter().fold(client.get(url), |request, (name, value)| request.header(name, value));
        let response = request.send().await.unwrap();
        assert_eq!(response.status(), 200);
        *versions.entry(response.text().await.unwrap()).or_default() += 1;
    }
    versions
}

fn only(version: &str) -> BTreeMap<String, u32> {
    BTreeMap::from([(version.to_owned(), 200)])
}

#[tokio::test]
async fn a_split_divides_the_requests_of_a_gateway_among_versions() {
    let cluster = Cluster::start(1).await;
    let (v1, v2) = (service("v1", 200).await, service("v2", 200).await);
    cluster.json(&format!("node register web {v1} -m version=v1 --ttl 600")).await;
    let (_gateway, url) = gateway(&cluster, "web", "cache").await;

    // The operator splits before the new version is deployed.
    let (code, out, err) = cluster.ctl("split set web v1 v2=0% --wait").await;
    assert_eq!((code, out.contains("v1"), out.contains("standby")), (0, true, true), "{out}{err}");
    let (_, out, _) = cluster.ctl(&format!("node register web {v2} -m version=v2 --ttl 600")).await;
    assert!(out.contains("standby"), "{out}");
    let (_, out, _) = cluster.ctl("node list web").await;
    assert!(out.contains("standby"), "{out}");
    assert_eq!(versions(&url, None).await, only("v1"));

    cluster.ctl("split set web v1 v2=50% --sticky header:x-user --rule header:x-canary=yes=v2 --wait").await;
    eventually("v2 is ready", async || versions(&url, None).await.len() == 2).await;
    assert_eq!(versions(&url, Some(("x-canary", "yes"))).await, only("v2"));
    let user = versions(&url, Some(("x-user", "ada"))).await;
    assert_eq!(user.len(), 1, "{user:?}");

    let top = cluster.command("top web --count 1 -q").output();
    let traffic = async {
        loop {
            versions(&url, None).await;
            tokio::time::sleep(std::time::Duration::from_millis(300)).await;
        }
    };
    let top = tokio::select! {
        top = top => top,
        () = traffic => unreachable!(),
    };
    let top = String::from_utf8(top.unwrap().stdout).unwrap();
    assert!(top.contains("v1") && top.contains("v2") && top.contains("from 1 gateway"), "{top}");

    let shown = cluster.json("split show web").await;
    assert_eq!((&shown[0]["shares"]["v2"], &shown[0]["versions"][1]["online"]), (&50.into(), &1.into()));
    assert_eq!(cluster.ctl("split set web v2=100% --no-rules --wait").await.0, 0);
    assert_eq!(versions(&url, Some(("x-user", "ada"))).await, only("v2"));
    assert_eq!(cluster.ctl("split clear web --wait").await.0, 0);
    assert_eq!(versions(&url, None).await.len(), 2);

    for (line, code, part) in [
        ("split set web v1=95% v2=4%", 64, "add up to 100%, not to 99%"),
        ("split set web v1 v2", 64, "only one version can get the rest"),
        ("split set web v1=50% v1=50%", 64, "given twice"),
        ("split set web v1=0.001%", 64, "at most two decimals"),
        ("split set wbe v1", 66, "there is no namespace"),
        ("split show wbe", 66, "there is no namespace"),
        ("split show web", 0, "has no split"),
        ("split show", 0, "no namespace has a split"),
        ("split set web v3", 73, "no version with a share has a node online"),
    ] {
        let (found, out, err) = cluster.ctl(line).await;
        assert!(found == code && err.contains(part), "{line}: {found} {out}{err}");
    }
}
