//! Exchanges vitals with each other member, and keeps the connections to it open and tested.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use tokio::time::{MissedTickBehavior, interval, sleep};

use super::monitor::Monitor;
use super::view::View;
use crate::peer::{PeerAddress, Purpose, Request, Response};

/// Both members of a pair begin an exchange this often.
const EXCHANGE_INTERVAL: Duration = Duration::from_millis(500);

/// Interval between tests whether a member accepts a new connection.
const NEW_CONNECTION_INTERVAL: Duration = Duration::from_secs(5);

impl Monitor {
    /// Returns the view after all other members have sent their vitals, or after `limit`.
    pub(crate) async fn fresh_view(&self, limit: Duration) -> View {
        join_all(self.leader.observer.others().iter().map(|other| self.exchange(other, limit))).await;
        self.view()
    }

    async fn exchange(&self, other: &PeerAddress, limit: Duration) {
        let peers = &self.leader.peers;
        let request = Request::Vitals(self.vitals());
        if let Ok(Response::Vitals(vitals)) = peers.call(other, Purpose::Control, &request, limit).await {
            self.record(other.member, *vitals);
            peers.keep_connected(other);
        }
    }

    /// Never returns.
    pub(crate) async fn exchange_vitals(self: Arc<Self>) {
        let mut ticks = interval(EXCHANGE_INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            ticks.tick().await;
            for other in self.leader.observer.others() {
                let monitor = Arc::clone(&self);
                tokio::spawn(
                    async move { monitor.exchange(&other, monitor.leader.timing.stall_limit()).await },
                );
            }
        }
    }

    /// Finds a firewall that only the next restart would reveal. Never returns.
    pub(crate) async fn test_new_connections(self: Arc<Self>) {
        loop {
            sleep(NEW_CONNECTION_INTERVAL).await;
            join_all(self.leader.observer.others().iter().map(|other| self.test_new_connection(other))).await;
        }
    }

    /// An attempt counts only while the open connections work, and a single one may fail by chance.
    pub(super) async fn test_new_connection(&self, other: &PeerAddress) {
        let is_linked = || self.leader.peers.fault(other, self.leader.timing.stall_limit()).is_none();
        let fails = || async {
            is_linked()
                && Box::pin(self.local.identity_at(other.member, &other.address)).await.is_none()
                && is_linked()
        };
        self.record_new_connection(other.member, fails().await && fails().await);
    }
}
