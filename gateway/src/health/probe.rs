//! Makes one health check, in the protocol of the node.

use std::io;
use std::time::Duration;

use futures_util::future::BoxFuture;
use kenger_types::policy::{Policy, Protocol};
use kenger_types::{HealthPath, Host, Port};
use tokio::net::TcpStream;
use tokio::time::{Instant, timeout, timeout_at};

use super::client::{Call, Connection, Request, Response, host_header, request_head};
use crate::config::{HealthConfig, UpstreamConfig};
use crate::dial::{DialError, Dialer, Transport, explain_tls_error};
use crate::grpc_health::{self, GrpcHealth};
use crate::routing::{CheckResult, DueCheck};

/// Reading stops after this much of a body.
const BODY_BYTES_MAX: usize = 64 << 10;
/// Longest wait for a body that does not affect the result.
const BODY_TIMEOUT: Duration = Duration::from_millis(100);

/// Checks a node. The timeout includes connecting and the response.
pub(crate) async fn probe(check: &DueCheck, dialer: &Dialer) -> CheckResult {
    let DueCheck { endpoint, path, config, .. } = check;
    let failure = |error| match error {
        DialError::Barred(ip, why) => CheckResult::Barred(ip, why),
        error => CheckResult::no_connection(error.kind()),
    };
    if endpoint.transport.protocol == Protocol::Tcp {
        return endpoint
            .check_port(dialer, config.timeout)
            .await
            .map_or_else(failure, |()| CheckResult::Connected);
    }

    let began = Instant::now();
    let tcp = match endpoint.connect(dialer, config.timeout).await {
        Ok(tcp) => tcp,
        Err(error) => return failure(error),
    };

    // A slow name server is not the node's fault.
    let deadline = if endpoint.is_named { Instant::now() } else { began } + config.timeout;
    let probe =
        Probe { host: &endpoint.host, port: endpoint.port, transport: &endpoint.transport, config, deadline };
    probe.run(tcp, path.as_ref()).await
}

/// Makes the check that a gateway with default settings makes of a new node at `host` and `port`, over a connection to it.
///
/// # Errors
/// The reason why the node has failed.
pub fn check_readiness<'a>(
    tcp: TcpStream,
    host: &'a Host,
    port: Port,
    path: &'a HealthPath,
    policy: &'a Policy,
) -> BoxFuture<'a, Result<(), String>> {
    Box::pin(async move {
        let config = HealthConfig::default().with_policy(&policy.health);
        let transport = Transport::new(&policy.upstream, Protocol::Http);
        let path = config.path(path);

        let probe = Probe {
            host,
            port,
            transport: &transport,
            config: &config,
            deadline: Instant::now() + config.timeout,
        };
        let result = probe.run(tcp, Some(path)).await;
        if result.is_tolerated(&config) {
            Ok(())
        } else {
            Err(result.describe(path, transport.protocol).to_string())
        }
    })
}

struct Probe<'a> {
    host: &'a Host,
    port: Port,
    transport: &'a Transport,
    config: &'a HealthConfig,
    deadline: Instant,
}

impl Probe<'_> {
    /// Without a `path`, the node only has to complete the TLS handshake, if there is one.
    async fn run(&self, tcp: TcpStream, path: Option<&HealthPath>) -> CheckResult {
        let connection =
            match timeout_at(self.deadline, Connection::open(tcp, self.transport, self.host)).await {
                Ok(Ok(connection)) => connection,
                Ok(Err(error)) => return CheckResult::TlsFailed(explain_tls_error(&error).into()),
                Err(_) => return CheckResult::TlsTimeout,
            };
        let Some(path) = path.filter(|_| self.transport.protocol != Protocol::Tcp) else {
            return CheckResult::Connected;
        };
        self.request(connection, path).await.unwrap_or_else(|error| CheckResult::NoResponse(error.kind()))
    }

    async fn request(&self, connection: Connection<'_>, path: &HealthPath) -> io::Result<CheckResult> {
        let authority = self.host.authority(self.port);
        let host = host_header(self.config.host.as_ref(), self.transport, &authority);
        let service = self.config.grpc.as_ref();
        let request = Request {
            head: request_head(path.as_str(), host, "kenger-gateway"),
            call: Some(Call {
                path: grpc_health::PATH.clone(),
                body: grpc_health::request_body(service),
                is_required: service.is_some(),
            }),
        };

        let mut response =
            timeout_at(self.deadline, connection.send(&request, &UpstreamConfig::default())).await??;
        if response.is_of_call {
            let body = timeout_at(self.deadline, read_body(&mut response)).await??;
            return Ok(CheckResult::Grpc(GrpcHealth::of_reply(response.grpc_status, &body)));
        }

        // Closing the connection earlier could cause errors in the service.
        let _ = timeout(BODY_TIMEOUT, read_body(&mut response)).await;
        Ok(CheckResult::Status(response.status))
    }
}

async fn read_body(response: &mut Response) -> io::Result<Vec<u8>> {
    let mut body = Vec::new();
    while body.len() < BODY_BYTES_MAX && response.read(&mut body).await? {}
    Ok(body)
}
