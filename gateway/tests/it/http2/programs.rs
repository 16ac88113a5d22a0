//! Real clients and servers: grpcio, curl, nghttp2 and Node.js.

use std::net::SocketAddr;

use serde_json::json;
use tokio::process::Child;

use super::peers::{h2c_gateway, http1_echo, pattern};
use crate::support::program::{Python, finish, printed_address, start};
use crate::support::tls::TestCa;
use crate::support::{TestGateway, eventually, node, own_address, run};

const GRPC_APP: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/it/http2/grpc_app.py");
const NODE_SERVER: &str = "
    const server = require('http2').createServer((request, response) => request.pipe(response));
    server.listen(0, '127.0.0.1', () => console.log(`127.0.0.1:${server.address().port}`));";
const NODE_CLIENT: &str = "
    const session = require('http2').connect(process.argv[1]);
    const stream = session.request({ ':method': 'POST' }).on('end', () => session.close());
    require('fs').createReadStream(process.argv[2]).pipe(stream).pipe(process.stdout);";

pub(super) async fn grpcio() -> Option<Python> {
    Python::find("grpc", GRPC_APP).await
}

/// `arguments` are the server's behavior, and its TLS files.
pub(super) async fn serve(grpcio: &Python, address: SocketAddr, arguments: &[&str]) -> (Child, SocketAddr) {
    let mut server = grpcio.start(&[&["serve", &address.to_string()], arguments].concat());
    let address = printed_address(&mut server).await;
    (server, address)
}

#[test]
fn grpcio_makes_all_kinds_of_calls_in_plaintext() {
    run(async {
        let Some(grpcio) = grpcio().await else { return };
        let (_server, address) = serve(&grpcio, own_address(), &["healthy"]).await;
        let rig = h2c_gateway(&[address], |_| ()).await;

        finish(grpcio.start(&["check", &rig.address.to_string()])).await;
        assert_eq!(rig.metric("upstream_connections_total", "").await, 1.0);
    });
}

#[test]
fn grpcio_makes_all_kinds_of_calls_to_a_node_with_tls() {
    run(async {
        let Some(grpcio) = grpcio().await else { return };
        let ca = TestCa::new();
        let issued = ca.issue(&["node.test"]);
        let directory = tempfile::tempdir().unwrap();
        let [chain, key] = [("chain", issued.chain_pem), ("key", issued.key_pem)].map(|(name, pem)| {
            let path = directory.path().join(name);
            std::fs::write(&path, pem).unwrap();
            path.display().to_string()
        });
        let (_server, address) = serve(&grpcio, own_address(), &["healthy", &chain, &key]).await;

        let rig = TestGateway::start(vec![node(address, 1)]).await;
        rig.registry
            .put_policy(json!({"upstream": {"protocol": "h2", "server_name": "node.test", "ca": ca.pem()}}));
        rig.caught_up().await;
        finish(grpcio.start(&["check", &rig.address.to_string()])).await;
    });
}

#[test]
fn the_gateway_fails_no_call_while_grpcio_nodes_restart() {
    run(async {
        let Some(grpcio) = grpcio().await else { return };
        let (first, second) = tokio::join!(
            serve(&grpcio, own_address(), &["healthy"]),
            serve(&grpcio, own_address(), &["healthy"])
        );
        let rig = h2c_gateway(&[first.1, second.1], |_| ()).await;
        let load = grpcio.start(&["load", &rig.address.to_string()]);
        let gets_calls = async |address: SocketAddr| {
            let calls = async || rig.metric("node_requests_total", &address.port().to_string()).await;
            let before = calls().await;
            eventually("the node gets calls", async || calls().await > before + 20.0).await;
        };

        let mut restarted = Vec::new();
        for (server, address) in [first, second] {
            gets_calls(address).await;
            finish(server).await;
            restarted.push(serve(&grpcio, address, &["healthy"]).await);
            gets_calls(address).await;
        }

        // A stopping grpcio cancels the calls that it has accepted but not dispatched yet, also without a proxy.
        let statuses = String::from_utf8(finish(load).await).unwrap();
        assert_eq!(statuses.trim_start_matches("CANCELLED (CANCELLED), "), "OK\n");
    });
}

#[test]
fn curl_nghttp2_and_node_js_reach_nodes_of_both_protocols() {
    run(async {
        let Some(mut server) = start("node", &["-e", NODE_SERVER]) else { return };
        let service = http1_echo().await;
        let rigs = [
            TestGateway::start(vec![node(service.address, 1)]).await,
            h2c_gateway(&[printed_address(&mut server).await], |_| ()).await,
        ];
        let data = pattern(2 << 20);
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, &data).unwrap();
        let path = file.path().to_str().unwrap();

        for rig in rigs {
            let url = format!("http://{}/echo", rig.address);
            for (program, arguments) in [
                ("curl", &["-sS", "--noproxy", "*", "--http2-prior-knowledge", "-T", path, &url][..]),
                ("nghttp", &["-d", path, &url]),
                ("node", &["-e", NODE_CLIENT, &url, path]),
            ] {
                let Some(client) = start(program, arguments) else { continue };
                assert!(finish(client).await == data, "{program}");
            }

            let Some(load) = start("h2load", &["-n400", "-c4", "-m8", &url]) else { continue };
            let report = String::from_utf8(finish(load).await).unwrap();
            assert!(report.contains("status codes: 400 2xx"), "{report}");
        }
    });
}

#[test]
fn curl_gets_an_error_response_during_its_upload() {
    run(async {
        let rig = TestGateway::start(Vec::new()).await;
        let file = tempfile::NamedTempFile::new().unwrap();
        file.as_file().set_len(8 << 20).unwrap();

        let url = format!("http://{}/upload", rig.address);
        let arguments =
            ["-sS", "--noproxy", "*", "--http2-prior-knowledge", "-T", file.path().to_str().unwrap(), &url];
        let Some(curl) = start("curl", &arguments) else { return };
        assert!(finish(curl).await.starts_with(b"{\"code\":503"));
    });
}
