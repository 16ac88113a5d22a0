//! Learns the members' addresses from the cluster. See [`ClientBuilder::members_file`](super::ClientBuilder::members_file).

mod file;
mod filter;

use std::path::PathBuf;
use std::sync::{Arc, Weak};
use std::time::Duration;

use tokio::runtime::Handle;

use super::{Client, Inner};
use crate::backoff::Backoff;
use crate::{Endpoint, Error};
use file::MembersFile;

/// Maximum number of learned addresses. Each one can prolong a failing call.
const MEMBERS_MAX: usize = 16;
/// A cluster with fewer members tolerates no failure. It is small, and may be about to grow.
const FAULT_TOLERANT_MEMBERS: usize = 3;
/// Time between two refreshes while the cluster has fewer than [`FAULT_TOLERANT_MEMBERS`], and after a first failure.
const INTERVAL_MIN: Duration = Duration::from_secs(2);
/// Time between two refreshes otherwise: that of heartbeats by default.
const INTERVAL_MAX: Duration = Duration::from_secs(10);

/// Gives the client the members in the file, and refreshes both until its last clone is dropped.
pub(super) fn follow(client: &Client, path: PathBuf) -> Result<(), Error> {
    if client.endpoints().iter().all(Endpoint::is_proxy) {
        tracing::info!("not learning the members' addresses, because the registry is behind a proxy");
        return Ok(());
    }
    let runtime = Handle::try_current().map_err(|_| {
        Error::Config("a client with a members file must be built in a Tokio runtime".to_owned())
    })?;

    if let Some(kind) = kenger_atomic_file::special_kind(&path) {
        tracing::warn!(path = %path.display(), "the members file is off, because it is {kind}");
        return Ok(());
    }

    let file = MembersFile::open(path, client.endpoints());
    let mut refresher = Refresher {
        inner: Arc::downgrade(&client.inner),
        attempt_timeout: client.attempt_timeout,
        members: Vec::new(),
        file,
    };
    refresher.learn(client, refresher.file.members());
    runtime.spawn(refresher.run());
    Ok(())
}

struct Refresher {
    inner: Weak<Inner>,
    attempt_timeout: Duration,
    /// All members, including those that this client must not use.
    members: Vec<Endpoint>,
    file: MembersFile,
}

impl Refresher {
    async fn run(mut self) {
        let mut backoff = Backoff::new(INTERVAL_MIN, INTERVAL_MAX, None);
        while let Some(inner) = self.inner.upgrade() {
            let client = Client {
                inner,
                attempt_timeout: self.attempt_timeout,
                retries_soon: true,
                reason: None,
                negotiation: None,
            };
            let wait = match self.refresh(client).await {
                Ok(()) => {
                    backoff.reset();
                    if self.members.len() < FAULT_TOLERANT_MEMBERS { INTERVAL_MIN } else { INTERVAL_MAX }
                }
                Err(error) => {
                    tracing::debug!(%error, "cannot refresh the members");
                    backoff.next()
                }
            };
            tokio::time::sleep(wait).await;
        }
    }

    async fn refresh(&mut self, client: Client) -> Result<(), Error> {
        let listed = client.member_list().await.inspect_err(|error| {
            // The address may belong to another cluster by now, and calls stay with an endpoint that rejects them.
            if let Error::Refused { endpoint, .. } = error
                && !client.endpoints().contains(endpoint)
            {
                client.inner.endpoints.avoid(endpoint);
            }
        })?;

        self.learn(&client, parse(listed.data.iter().map(|member| &member.api)));
        self.file.store(client.endpoints(), &self.members).await;
        Ok(())
    }

    fn learn(&mut self, client: &Client, members: Vec<Endpoint>) {
        let is_changed = members != self.members;
        self.members = members;

        let configured = client.endpoints();
        let mut usable = Vec::new();
        for member in &self.members {
            // With the scheme of the configured endpoints, a member that is one of them is not tried twice.
            let member = member.clone().with_https(configured.iter().any(Endpoint::is_https));
            match filter::check(&member, configured, client.uses_tls()) {
                Ok(()) => usable.push(member),
                Err(reason) if is_changed => {
                    tracing::warn!(%member, reason, "ignoring the address of a member");
                }
                Err(_) => {}
            }
        }

        if is_changed {
            tracing::info!(members = ?usable, "learned the members of the registry");
        }
        client.inner.endpoints.learn(usable);
    }
}

/// Skips invalid addresses.
fn parse<'a>(addresses: impl IntoIterator<Item = &'a String>) -> Vec<Endpoint> {
    addresses.into_iter().filter_map(|address| address.parse().ok()).take(MEMBERS_MAX).collect()
}
