//! Makes one health check, in the protocol of the node.

use std::io;
use std::time::Duration;

use kenger_outbound::check::{GrpcHealth, grpc_request_body};
use kenger_types::policy::{GrpcService, Protocol};
use kenger_types::{HealthPath, Host, Port};
use tokio::net::TcpStream;
use tokio::time::{Instant, timeout, timeout_at};

use super::client::{Call, Connection, Request, Response, host_header, request_head};
use crate::config::GRPC_CHECK_PATH;
use crate::config::{HealthConfig, UpstreamConfig};
use crate::dial::{DialError, Dialer, Transport, explain_tls_error};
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
                path: GRPC_CHECK_PATH.clone(),
                body: grpc_request_body(service.map_or("", GrpcService::as_str)),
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
