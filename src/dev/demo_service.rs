//! `kenger demo-service`: a small web service with the life cycle of a user's service. It registers through the SDK,
//! answers requests with its version, and deregisters before it stops.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::body::Bytes;
use axum::extract::State;
use axum::http::StatusCode;
use axum::routing::get;
use clap::Args;
use kenger_deploy::process::exit;
use kenger_sdk::{Client, KeepOptions, RegistrationPhase, RegistrationStatus};
use kenger_types::api::NodeRegister;
use kenger_types::metadata::VERSION_KEY;
use kenger_types::{Host, Metadata, NamespaceName, Port, Weight, parse};
use kengerctl::CredentialArgs;
use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::process::{self, Control};
use crate::settings::LogConfig;

/// The default path of health checks.
const STATUS_PATH: &str = "/api/status";
/// Time between the deregistration and the end: gateways may still send requests that they have routed already.
const LINGER: Duration = Duration::from_millis(500);
/// Limit for the last requests.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(5);

/// Run a small service that registers itself and answers with its version.
#[derive(Debug, Args)]
pub(crate) struct DemoServiceArgs {
    /// The version: the text of each response, and the metadata `version`
    #[arg(long)]
    version: String,
    /// Respond to each request with an error, to try a rollout that fails. Health checks still succeed
    #[arg(long)]
    fails: bool,
    /// The declared weight
    #[arg(long, default_value = "100")]
    weight: Weight,
    /// The address to listen on
    #[arg(long, value_name = "ADDRESS:PORT", value_parser = parse::socket_address)]
    listen: SocketAddr,
    /// The host to register; by default the address to listen on
    #[arg(long)]
    host: Option<Host>,
    /// The namespace to register in
    #[arg(long, default_value = "demo")]
    namespace: NamespaceName,
    /// The URLs of the members, separated by commas
    #[arg(long, required = true, env = "KENGER_ENDPOINTS")]
    registry: Vec<String>,
    #[command(flatten)]
    credentials: CredentialArgs,
}

/// Serves until SIGTERM or Ctrl-C.
pub(crate) fn run(args: DemoServiceArgs) -> ExitCode {
    let serve_and_report = |Control { stop, .. }: Control| async move {
        match serve(args, stop).await {
            Ok(()) => exit::OK,
            Err(error) => {
                tracing::error!("{error}");
                exit::SOFTWARE
            }
        }
    };
    process::run(&LogConfig::default(), &[], serve_and_report).into()
}

type BoxError = Box<dyn std::error::Error + Send + Sync>;

struct Service {
    version: String,
    fails: bool,
    registration: watch::Receiver<RegistrationStatus>,
}

async fn serve(args: DemoServiceArgs, stop: CancellationToken) -> Result<(), BoxError> {
    let listener = TcpListener::bind(args.listen).await?;
    let node = node(&args, listener.local_addr()?)?;
    let registration = client(&args)?.register_and_keep(node, KeepOptions::default());

    let service =
        Arc::new(Service { version: args.version, fails: args.fails, registration: registration.status() });
    let routes = Router::new()
        .route("/", get(version).post(echo))
        .route(STATUS_PATH, get(|| async { "ok\n" }))
        .route("/ready", get(ready))
        .with_state(service);
    let drain = CancellationToken::new();
    let server = axum::serve(listener, routes).with_graceful_shutdown(drain.clone().cancelled_owned());
    let mut server = tokio::spawn(server.into_future());

    tokio::select! {
        () = stop.cancelled() => {}
        ended = &mut server => return Ok(ended??),
    }
    if let Err(error) = registration.stop().await {
        tracing::warn!(%error, "could not deregister; the registry marks the node as offline after its TTL");
    }
    tokio::time::sleep(LINGER).await;
    drain.cancel();
    tokio::time::timeout(DRAIN_TIMEOUT, server).await.map_or(Ok(()), |ended| Ok(ended??))
}

async fn version(State(service): State<Arc<Service>>) -> (StatusCode, String) {
    if service.fails {
        return (StatusCode::INTERNAL_SERVER_ERROR, format!("{} failed\n", service.version));
    }
    (StatusCode::OK, format!("{}\n", service.version))
}

async fn echo(body: Bytes) -> Bytes {
    body
}

/// Reports whether this process has registered.
async fn ready(State(service): State<Arc<Service>>) -> (StatusCode, &'static str) {
    match service.registration.borrow().phase {
        RegistrationPhase::Registered => (StatusCode::OK, "registered\n"),
        _ => (StatusCode::SERVICE_UNAVAILABLE, "not registered\n"),
    }
}

fn client(args: &DemoServiceArgs) -> Result<Client, BoxError> {
    let builder = Client::builder().endpoints(args.registry.iter().flat_map(|list| parse::items(list)));
    Ok(builder.credentials(args.credentials.resolve()?).build()?)
}

fn node(args: &DemoServiceArgs, listening: SocketAddr) -> Result<NodeRegister, BoxError> {
    let host = match &args.host {
        Some(host) => host.clone(),
        None => listening.ip().to_string().parse()?,
    };
    let metadata = BTreeMap::from([(VERSION_KEY.to_owned(), args.version.clone())]);
    let port = Port::new(listening.port())?;
    Ok(NodeRegister {
        weight: args.weight,
        health_path: Some(STATUS_PATH.parse()?),
        metadata: Metadata::try_from(metadata)?,
        ..NodeRegister::new(args.namespace.clone(), host, port)
    })
}
