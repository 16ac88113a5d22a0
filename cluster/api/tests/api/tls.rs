//! Tests handshakes on the API port, and `tls require`.

use std::sync::Arc;

use kenger_types::api::header::PLAINTEXT_CLIENT;
use reqwest::{Certificate, Method, RequestBuilder};
use rustls::{ClientConfig, RootCertStore};
use serde_json::json;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;

use crate::support::{ADMIN, Options, REMOTE, SAME_MACHINE, SOON, Server, answer, cluster, one};

const NODES: &str = "/api/upstream/node/list";

/// Starts a request that seems to come from another machine, and trusts only the cluster's CA.
pub(crate) fn remote(server: &Server, scheme: &str, method: Method, path: &str) -> RequestBuilder {
    let ca = Certificate::from_der(server.member.api_authorities().borrow()[0].certificate()).unwrap();
    let builder = reqwest::Client::builder().no_proxy().redirect(reqwest::redirect::Policy::none());
    let client = builder.local_address(REMOTE).tls_certs_only([ca]).build().unwrap();
    client.request(method, format!("{scheme}://{}{path}", server.address))
}

#[tokio::test(flavor = "multi_thread")]
async fn require_first_protects_and_then_rejects_the_plaintext_clients_of_all_members() {
    let mut servers = cluster(3, Options::default()).await;
    servers.sort_by_key(|server| !server.member.leadership().is_leader);
    let [leader, follower, _] = &servers[..] else { unreachable!() };
    let get = |scheme, path| remote(follower, scheme, Method::GET, path);

    // Neither strangers nor clients with TLS are listed.
    assert_eq!(answer(get("http", NODES).bearer_auth("wrong")).await.status, 401);
    let redirect = answer(get("https", "/api/upstream/watch?from=leader").bearer_auth(ADMIN)).await;
    assert!(redirect.header("location").unwrap().starts_with("https://"));
    assert!(!leader.get("/api/tls/status").await.data().to_string().contains("192.0.2.7"));

    let stream = get("http", "/api/upstream/watch").bearer_auth(ADMIN).send().await.unwrap();
    let guarded = leader.post("/api/tls/require", json!({})).await;
    assert_eq!(guarded.error(), "conflict");
    assert!(guarded.text.contains("192.0.2.7"), "{}", guarded.text);

    leader.post("/api/tls/require", json!({"force": true})).await.data();
    assert!(timeout(SOON, stream.bytes()).await.is_ok(), "the plaintext stream ends");

    let rejected = answer(get("http", NODES).bearer_auth(ADMIN)).await;
    assert!(rejected.status == 403 && rejected.text.contains("requires TLS"), "{}", rejected.text);
    for request in [
        get("http", NODES).bearer_auth("wrong"),
        get("http", "/metrics").bearer_auth(ADMIN),
        get("http", NODES).bearer_auth(ADMIN).header(PLAINTEXT_CLIENT, "127.0.0.1"),
        get("https", NODES).bearer_auth(ADMIN).header(PLAINTEXT_CLIENT, "192.0.2.8"),
    ] {
        assert_eq!(answer(request).await.text, rejected.text);
    }
    for request in
        [get("http", "/healthz"), get("http", "/api/tls/ca"), get("https", NODES).bearer_auth(ADMIN)]
    {
        assert_eq!(answer(request).await.status, 200);
    }
    assert!(follower.get("/metrics").await.text.contains("kenger_tls_required 1"));

    follower.post("/api/tls/allow-plaintext", json!({})).await.data();
    assert_eq!(follower.get("/api/tls/status").await.data()["required"], false);
    assert_eq!(answer(get("http", NODES).bearer_auth(ADMIN)).await.status, 200);
}

#[tokio::test(flavor = "multi_thread")]
async fn require_needs_force_to_lock_out_its_caller_or_the_unknown_clients_of_a_silent_member() {
    let mut servers = cluster(3, Options::default()).await;
    servers.sort_by_key(|server| !server.member.leadership().is_leader);
    servers.pop().unwrap().stop().await;
    let require = |scheme, force: bool| {
        let request = remote(&servers[0], scheme, Method::POST, "/api/tls/require");
        answer(request.bearer_auth(ADMIN).json(&json!({ "force": force })))
    };

    assert!(require("https", false).await.text.contains("does not respond"));
    assert!(require("http", false).await.text.contains("192.0.2.7"));
    assert_eq!(require("http", true).await.data()["required"], true);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_fragmented_handshake_succeeds_and_evicts_stalled_ones() {
    let server = one(Options { connections_max: 8, ..Options::default() }).await;
    let authority = Arc::clone(&server.member.api_authorities().borrow()[0]);
    let mut stalled = Vec::new();
    for _ in 0..32 {
        let mut stream = TcpStream::connect(server.address).await.unwrap();
        stream.write_all(&[0x16, 3, 1]).await.unwrap();
        stalled.push(stream);
    }

    for version in rustls::ALL_VERSIONS {
        let mut roots = RootCertStore::empty();
        roots.add(authority.certificate().clone()).unwrap();
        let builder = ClientConfig::builder_with_provider(kenger_cluster::tls::provider())
            .with_protocol_versions(&[version])
            .unwrap();
        let mut config = builder.with_root_certificates(roots).with_no_client_auth();
        config.max_fragment_size = Some(32);

        // Tiny records, sent one byte at a time.
        let (near, mut far) = tokio::io::duplex(1 << 16);
        let mut tcp = TcpStream::connect(server.address).await.unwrap();
        tcp.set_nodelay(true).unwrap();
        tokio::spawn(async move {
            tokio::io::copy_bidirectional_with_sizes(&mut far, &mut tcp, 1, 1 << 16).await
        });

        let name = authority.pin().server_name().try_into().unwrap();
        let connecting = TlsConnector::from(Arc::new(config)).connect(name, near);
        let mut stream = timeout(SOON, connecting).await.unwrap().unwrap();
        stream.write_all(b"GET /api/tls/ca HTTP/1.0\r\n\r\n").await.unwrap();
        let mut response = String::new();
        stream.read_to_string(&mut response).await.unwrap();
        assert!(response.ends_with(&authority.pem()), "{response}");
    }
    assert!(!matches!(stalled[0].read(&mut [0]).await, Ok(1..)));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_machine_of_a_member_undoes_a_lockout_without_loopback() {
    const ALLOW: &str = "/api/tls/allow-plaintext";
    let server = one(Options::default()).await;
    server.post("/api/tls/require", json!({})).await.data();

    let builder = reqwest::Client::builder().no_proxy().tls_certs_only([]);
    let client = builder.local_address(SAME_MACHINE).build().unwrap();
    let own = |method, path| client.request(method, format!("http://{}{path}", server.address));
    for (request, status) in [
        (remote(&server, "http", Method::POST, ALLOW), 403),
        (own(Method::POST, ALLOW).header(PLAINTEXT_CLIENT, "192.0.2.8"), 403),
        (own(Method::GET, NODES), 403),
        (own(Method::POST, ALLOW), 200),
        (own(Method::GET, NODES), 200),
    ] {
        assert_eq!(answer(request.bearer_auth(ADMIN).json(&json!({}))).await.status, status);
    }
}
