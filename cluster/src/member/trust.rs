//! The part of a [`Member`]'s interface that concerns TLS and the peer secret.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use kenger_state::Actor;
use kenger_tls::Authority;
use kenger_types::api::tls::MemberTls;
use kenger_types::trust::Pin;
use tokio::sync::watch;

use super::Member;
use crate::error::TrustError;
use crate::trust::PUBLIC_SECRET;

/// Another member may take this long to report.
const REPORT_TIMEOUT: Duration = Duration::from_secs(2);

impl Member {
    /// Follows the CAs of the API: one, or two during a rotation with the older one first. There is none before
    /// schema V4, in a simulation, and while this member cannot unseal them.
    pub fn api_authorities(&self) -> watch::Receiver<Vec<Arc<Authority>>> {
        self.parts().replica.authorities.subscribe()
    }

    /// Returns the pin of the newest CA.
    pub fn pin(&self) -> Option<Pin> {
        self.api_authorities().borrow().last().map(|authority| authority.pin())
    }

    /// Adds a second CA, or replaces those that cannot be unsealed. Returns the new pin.
    ///
    /// # Errors
    /// There are two CAs already, the peer secret is being rotated, or the write has failed. Without `force`, also if
    /// a CA would be replaced while a member does not respond.
    pub fn rotate_api_authority(&self, actor: Actor, force: bool) -> BoxFuture<'_, Result<Pin, TrustError>> {
        Box::pin(async move {
            self.read_barrier().await?;
            self.parts().authority_keeper.rotate(actor, force).await
        })
    }

    /// Removes the older of two CAs, and returns its pin.
    ///
    /// # Errors
    /// There is only one CA, the peer secret is being rotated, or the write has failed.
    pub fn retire_api_authority(&self, actor: Actor) -> BoxFuture<'_, Result<Pin, TrustError>> {
        Box::pin(async move {
            self.read_barrier().await?;
            self.parts().authority_keeper.retire(actor).await
        })
    }

    /// Returns what the operator has to do about the secrets of all members. Asks the other members.
    pub fn trust_warnings(&self) -> BoxFuture<'_, Vec<String>> {
        Box::pin(async move {
            let reports = self.parts().reporter.trust().await;
            let all: Vec<_> = reports.values().copied().collect();
            let of_members = (reports.into_iter())
                .filter_map(|(id, report)| Some(format!("member {id}: {}", report?.warning(&all)?)));

            let is_public = self.parts().config.has_public_secret();
            of_members.chain(is_public.then(|| PUBLIC_SECRET.to_owned())).collect()
        })
    }

    /// Sets the source of this member's entry in [`tls_reports`](Self::tls_reports). The API calls it once.
    pub fn provide_tls_report(&self, report: impl Fn() -> MemberTls + Send + Sync + 'static) {
        self.parts().tls_reporter.provide(report);
    }

    /// Asks all members for the certificates and recent clients of their API.
    pub async fn tls_reports(&self) -> Vec<MemberTls> {
        self.own_reports(REPORT_TIMEOUT).await.into_iter().map(|report| report.inner).collect()
    }

    /// Returns the peer secret, unless a new member could not use it: it is a placeholder, or changes at each start.
    pub fn shareable_peer_secret(&self) -> Option<String> {
        let secret = &self.parts().config.peer_secret;
        let is_shareable = !secret.is_generated() && !secret.is_public();
        is_shareable.then(|| String::from_utf8_lossy(secret.normalized()).into_owned())
    }

    /// Returns the configured `host:port` of this member's API.
    pub fn advertised_api(&self) -> String {
        self.parts().config.own().api
    }

    /// Returns the `host:port` at which the other members reach this one.
    pub fn advertised_peer(&self) -> String {
        self.parts().peer_address(self.id()).unwrap_or_default()
    }
}
