//! `kenger healthcheck`: checks a URL, for containers whose image has no HTTP client.

use std::process::ExitCode;
use std::time::Duration;

use clap::Args;
use kenger_deploy::process::runtime;
use reqwest::Url;
use tokio::time::timeout;

/// Shorter than the time limit of a container engine's health check.
const TIMEOUT: Duration = Duration::from_secs(2);

/// Check a URL: exit code 0 if it answers with status 200, else 1.
#[derive(Debug, Args)]
pub(crate) struct HealthcheckArgs {
    /// The URL, for instance http://127.0.0.1:5000/readyz
    #[arg(long)]
    url: String,
}

pub(crate) fn run(args: &HealthcheckArgs) -> ExitCode {
    let healthy = runtime::block_on(is_healthy(&args.url)).unwrap_or(false);
    if healthy { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

/// Returns true if the URL answers with status 200 in time.
pub(crate) async fn is_healthy(url: &str) -> bool {
    if timeout(TIMEOUT, is_listening(url)).await != Ok(true) {
        return false;
    }
    let Ok(client) = kenger_deploy::process::http::plaintext_client().timeout(TIMEOUT).build() else {
        return false;
    };
    client.get(url).send().await.is_ok_and(|response| response.status() == 200)
}

/// On a closed port, reqwest could [connect to itself](kenger_net::connect_to).
async fn is_listening(url: &str) -> bool {
    let Ok(url) = Url::parse(url) else { return false };
    let Some((host, port)) = url.host_str().zip(url.port_or_known_default()) else { return false };
    kenger_net::connect(&format!("{host}:{port}")).await.is_ok()
}
