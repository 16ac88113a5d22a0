//! Real clients and servers: grpcio, curl, nghttp2 and Node.js.

use std::net::SocketAddr;
use std::process::Stdio;

use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::process::{Child, Command};

use super::peers::{h2c_gateway, http1_echo, pattern};
use crate::support::{TestGateway, eventually, node, own_address, run, skip};

const GRPC_APP: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/it/http2/grpc_app.py");
const NODE_SERVER: &str = "
    const server = require('http2').createServer((request, response) => request.pipe(response));
    server.listen(0, '127.0.0.1', () => console.log(`127.0.0.1:${server.address().port}`));";
const NODE_CLIENT: &str = "
    const session = require('http2').connect(process.argv[1]);
    const stream = session.request({ ':method': 'POST' }).on('end', () => session.close());
    require('fs').createReadStream(process.argv[2]).pipe(stream).pipe(process.stdout);";

fn start(program: &str, arguments: &[&str]) -> Option<Child> {
    let mut command = Command::new(program);
    command.args(arguments).stdin(Stdio::piped()).stdout(Stdio::piped()).kill_on_drop(true);
    command.spawn().inspect_err(|_| skip("http2", &format!("{program} is not installed"))).ok()
}

async fn printed_address(server: &mut Child) -> SocketAddr {
    let line = BufReader::new(server.stdout.as_mut().unwrap()).lines().next_line().await;
    line.unwrap().unwrap().parse().unwrap()
}

/// Closes the input of a process, and returns its output.
async fn finish(process: Child) -> Vec<u8> {
    let output = process.wait_with_output().await.unwrap();
    assert!(output.status.success(), "{}", output.status);
    output.stdout
}

/// A Python with grpcio.
struct Grpcio(String);

impl Grpcio {
    async fn find() -> Option<Self> {
        let python = std::env::var("KENGER_TEST_PYTHON").unwrap_or_else(|_| "python3".to_owned());
        if !start(&python, &["-c", "import grpc"])?.wait().await.unwrap().success() {
            skip("http2", "grpcio is not installed");
            return None;
        }
        Some(Self(python))
    }

    fn start(&self, arguments: &[&str]) -> Child {
        start(&self.0, &[&[GRPC_APP], arguments].concat()).unwrap()
    }

    async fn serve(&self, address: SocketAddr, tls_files: &[&str]) -> (Child, SocketAddr) {
        let mut server = self.start(&[&["serve", &address.to_string(), "healthy"], tls_files].concat());
        let address = printed_address(&mut server).await;
        (server, address)
    }
}

#[test]
fn grpcio_makes_all_kinds_of_calls_in_plaintext() {
    run(async {
        let Some(grpcio) = Grpcio::find().await else { return };
        let (_server, address) = grpcio.serve(own_address(), &[]).await;
        let rig = h2c_gateway(&[address], |_| ()).await;

        finish(grpcio.start(&["check", &rig.address.to_string()])).await;
        assert_eq!(rig.metric("upstream_connections_total", "").await, 1.0);
    });
}

#[test]
fn the_gateway_fails_no_call_while_grpcio_nodes_restart() {
    run(async {
        let Some(grpcio) = Grpcio::find().await else { return };
        let (first, second) =
            tokio::join!(grpcio.serve(own_address(), &[]), grpcio.serve(own_address(), &[]));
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
            restarted.push(grpcio.serve(address, &[]).await);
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
