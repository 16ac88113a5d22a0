//! Checks that a host leads to this cluster's gateways, by fetching a challenge as the CA would.

use std::time::Duration;

use bytes::Bytes;
use hyper::Request;
use hyper::header::HOST;
use kenger_types::certificate::{AcmeChallenge, AcmeSettings};

use crate::certificates::record::PROBE;
use crate::env::Env;
use crate::outbound::HttpClient;

const TIMEOUT: Duration = Duration::from_secs(5);

/// The response differs from the token, so that a server that echoes paths does not pass.
pub(super) fn new_challenge(env: &Env) -> AcmeChallenge {
    AcmeChallenge::new(
        PROBE,
        format!("kenger-probe-{:032x}", env.random_u128()),
        format!("{:032x}", env.random_u128()),
    )
}

pub(super) async fn fetch(
    env: &Env,
    settings: &AcmeSettings,
    host: &str,
    challenge: &AcmeChallenge,
) -> Result<(), String> {
    let address = settings.probe_address.clone().unwrap_or_else(|| format!("{host}:80"));
    let url = format!("http://{address}{}{}", AcmeChallenge::PATH_PREFIX, challenge.token);
    let request =
        Request::get(url).header(HOST, host).body(Bytes::new()).map_err(|error| error.to_string())?;

    let problem = match HttpClient::plain(env.clone()).send(request, TIMEOUT).await {
        Ok(response) if response.body().trim_ascii() == challenge.response.as_bytes() => return Ok(()),
        Ok(response) => format!("another server responds with {}", response.status()),
        Err(error) => error,
    };
    Err(format!("the leader finds no gateway at {address} ({problem}); check DNS and the firewall"))
}
