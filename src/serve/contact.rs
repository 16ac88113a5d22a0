//! Reaches the cluster that a member joins.
//!
//! The setting `join` names API addresses. They are only asked for a peer address, without credentials, and their
//! response is not trusted: all requests go to the peer port, where both sides prove the peer secret.

use std::collections::VecDeque;
use std::error::Error;
use std::io;
use std::time::Duration;

use kenger_cluster::{ClusterOutline, Env, JoinClient, MemberChange, MemberConfig};
use kenger_sdk::Endpoint;
use kenger_types::api::path;
use kenger_types::cluster::{JoinHint, MemberProgress};
use kenger_types::parse;
use reqwest::redirect::Policy;
use reqwest::{Response, StatusCode};
use serde::Deserialize;

/// Shared among the addresses of a host.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
const HINT_TIMEOUT: Duration = Duration::from_secs(4);
const HINT_MAX_BYTES: usize = 4 << 10;

pub(super) struct Contact {
    /// The first one is asked first. One that fails moves to the end.
    endpoints: VecDeque<Endpoint>,
    http: reqwest::Client,
    peers: JoinClient,
}

#[derive(Debug, thiserror::Error)]
pub(super) enum ContactError {
    #[error("it does not accept the peer secret of this member; give all members the same one")]
    WrongSecret,
    #[error("{0}")]
    Failed(String),
}

impl Contact {
    pub(super) fn new(endpoints: &[Endpoint], member: &MemberConfig) -> Result<Self, String> {
        let http = reqwest::Client::builder()
            .no_proxy()
            .redirect(Policy::none())
            .tls_danger_accept_invalid_certs(true)
            .connect_timeout(CONNECT_TIMEOUT)
            .timeout(HINT_TIMEOUT);
        Ok(Self {
            endpoints: endpoints.iter().cloned().collect(),
            http: http.build().map_err(|error| error.to_string())?,
            peers: JoinClient::new(&Env::system(), member).map_err(|error| error.to_string())?,
        })
    }

    /// Finds a member that belongs to a cluster. Returns its peer address, and the cluster.
    pub(super) async fn describe(&mut self) -> Result<(String, ClusterOutline), ContactError> {
        let mut failures = Vec::new();
        let mut is_rejected_by_all = true;
        for endpoint in self.endpoints.clone() {
            let error = match self.describe_at(&endpoint).await {
                Ok((address, cluster)) if cluster.id.is_some() => return Ok((address, cluster)),
                Ok(_) => failed("it belongs to no cluster yet"),
                Err(error) => error,
            };

            is_rejected_by_all &= matches!(error, ContactError::WrongSecret);
            failures.push(format!("{endpoint}: {error}"));
            self.endpoints.rotate_left(1);
        }
        Err(if is_rejected_by_all { ContactError::WrongSecret } else { failed(failures.join("; ")) })
    }

    pub(super) async fn change_members(
        &mut self,
        address: &str,
        change: MemberChange,
    ) -> Result<MemberProgress, ContactError> {
        let progress = self.peers.change_members(address, change).await.map_err(failed);
        progress.inspect_err(|_| self.endpoints.rotate_left(1))
    }

    async fn describe_at(&self, endpoint: &Endpoint) -> Result<(String, ClusterOutline), ContactError> {
        let response = self.ask_for_hint(endpoint).await.map_err(|error| failed(root_cause(&error)))?;

        if matches!(response.status(), StatusCode::UNAUTHORIZED | StatusCode::NOT_FOUND) {
            return Err(failed("it is not a member of release 0.13 or later"));
        }

        let address = read_hint(response).await?;
        match self.peers.describe(&address).await {
            Ok(cluster) => Ok((address, cluster)),
            Err(error)
                if error.kind() == io::ErrorKind::PermissionDenied && error.raw_os_error().is_none() =>
            {
                Err(ContactError::WrongSecret)
            }
            Err(error) => Err(failed(format!("its peer address {address}: {error}"))),
        }
    }

    /// Tries TLS, then the scheme of the endpoint: an API has no certificate before the cluster has a CA.
    async fn ask_for_hint(&self, endpoint: &Endpoint) -> reqwest::Result<Response> {
        let ask = |base: String| self.http.get(base + path::TLS_JOIN).send();
        match ask(format!("https://{}{}", endpoint.authority(), endpoint.path_prefix())).await {
            Err(_) => ask(endpoint.to_string()).await,
            response => response,
        }
    }
}

async fn read_hint(response: Response) -> Result<String, ContactError> {
    #[derive(Deserialize)]
    struct Body {
        data: JoinHint,
    }

    let mut response = response.error_for_status().map_err(failed)?;
    let mut body = Vec::new();
    while body.len() < HINT_MAX_BYTES
        && let Some(chunk) = response.chunk().await.map_err(failed)?
    {
        body.extend_from_slice(&chunk);
    }

    let address =
        serde_json::from_slice(&body).ok().and_then(|body: Body| parse::host_port(&body.data.peer).ok());
    let (host, port) = address.ok_or_else(|| failed("its response names no peer address"))?;
    Ok(host.authority(port))
}

fn root_cause<'a>(error: &'a (dyn Error + 'static)) -> &'a dyn Error {
    error.source().map_or(error, root_cause)
}

fn failed(reason: impl std::fmt::Display) -> ContactError {
    ContactError::Failed(reason.to_string())
}
