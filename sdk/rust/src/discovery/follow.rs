//! The task behind a [`Discovery`](super::Discovery). If the feed is late, it starts from a member's stale state.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use kenger_types::calls::ViewUse;
use kenger_types::{NamespaceName, Revision, text};
use tokio::sync::watch::Sender;
use tokio::time::{Instant, sleep_until};

use super::view::NamespaceView;
use crate::{DisconnectReason, Disconnected, Endpoint, EndpointError, Error, Watch, WatchEvent};

#[derive(Debug, Default)]
pub(super) struct State {
    pub(super) view: Option<Arc<NamespaceView>>,
    /// The member whose stale state the view is, until the feed delivers.
    stale_from: Option<Endpoint>,
    /// The last failure of each endpoint since the last stream began.
    failures: Vec<Disconnected>,
}

impl State {
    pub(super) fn is_from_feed(&self) -> bool {
        self.view.is_some() && self.stale_from.is_none()
    }

    pub(super) fn may_be_outdated(&self) -> bool {
        self.stale_from.is_some() || !self.failures.is_empty()
    }

    /// Returns a failure that needs a correction.
    pub(super) fn rejection(&self) -> Option<Error> {
        self.failures.iter().find_map(|Disconnected { endpoint, reason }| match reason {
            DisconnectReason::Refused(error) if !error.error.is_retryable() => {
                Some(Error::Refused { endpoint: endpoint.clone(), error: error.clone() })
            }
            _ => None,
        })
    }

    pub(super) fn error(&self) -> Error {
        let stale =
            self.stale_from.iter().map(|endpoint| (endpoint, "has sent only a stale state".to_owned()));
        let failures = self.failures.iter().map(|failure| (&failure.endpoint, failure.reason.to_string()));
        let failures = stale.chain(failures).map(|(endpoint, reason)| EndpointError {
            endpoint: endpoint.clone(),
            code: None,
            reason,
        });
        self.rejection().unwrap_or_else(|| Error::Unavailable { failures: failures.collect() })
    }
}

pub(super) struct Follower {
    pub(super) namespace: NamespaceName,
    pub(super) sender: Sender<State>,
    pub(super) usage: Sender<ViewUse>,
    /// When the members are asked for a stale state, and when `ready` accepts it.
    pub(super) late_at: Instant,
    pub(super) fallback_at: Instant,
}

impl Follower {
    /// `stale` is read only up to its snapshot, because an isolated member would keep that stream open for ever.
    pub(super) async fn run(&self, mut feed: Watch, stale: Watch) -> Infallible {
        let first_state = async {
            while !self.sender.borrow().is_from_feed() {
                self.receive(&mut feed).await;
            }
        };
        tokio::select! {
            biased;
            () = first_state => {}
            never = self.fall_back(stale) => match never {},
        }
        loop {
            self.receive(&mut feed).await;
        }
    }

    async fn receive(&self, feed: &mut Watch) {
        let Self { namespace, sender, .. } = self;
        let mut usage = self.usage.subscribe();
        feed.declare(*usage.borrow_and_update());
        let event = tokio::select! {
            biased;
            _ = usage.changed() => return,
            event = feed.next() => event,
        };

        match event {
            WatchEvent::Snapshot(event) => self.publish(NamespaceView::from_snapshot(event), None),
            WatchEvent::Change(event) => {
                let view = sender.borrow().view.clone();
                if let Some(view) = view {
                    self.publish(view.after(event), None);
                }
            }
            WatchEvent::Connected(_) => sender.send_modify(|state| state.failures.clear()),
            WatchEvent::Disconnected(failure) => {
                if !sender.borrow().may_be_outdated() {
                    let Disconnected { endpoint, reason } = &failure;
                    tracing::warn!(%namespace, %endpoint, %reason, "discovery is reconnecting and keeps its last state");
                }
                sender.send_modify(|state| {
                    state.failures.retain(|earlier| earlier.endpoint != failure.endpoint);
                    state.failures.push(failure);
                });
            }
            WatchEvent::Bookmark(_) | WatchEvent::ClusterReplaced { .. } => {}
        }
    }

    async fn fall_back(&self, stale: Watch) -> Infallible {
        sleep_until(self.late_at).await;
        let (view, endpoint, age) = first_snapshot(stale).await;
        let received_at = Instant::now();
        self.publish(view, endpoint);

        sleep_until(self.fallback_at).await;
        let age = age
            .map_or_else(|| "unknown".to_owned(), |age| text::age((age + received_at.elapsed()).as_secs()));
        tracing::warn!(namespace = %self.namespace, age, "discovery uses the stale state of a member");
        std::future::pending().await
    }

    /// Views are built outside of the channel's lock, which each pick takes.
    fn publish(&self, view: NamespaceView, stale_from: Option<Endpoint>) {
        self.sender.send_modify(|state| {
            state.view = Some(Arc::new(view));
            state.stale_from = stale_from;
        });
    }
}

/// Also returns the member, and how long ago that has heard from a leader.
async fn first_snapshot(mut watch: Watch) -> (NamespaceView, Option<Endpoint>, Option<Duration>) {
    let mut endpoint = None;
    loop {
        match watch.next().await {
            WatchEvent::Connected(connected) => endpoint = Some(connected.endpoint),
            // A member that has only just joined has no state yet.
            WatchEvent::Snapshot(event) if event.revision > Revision(0) => {
                return (NamespaceView::from_snapshot(event), endpoint, watch.leader_lag());
            }
            _ => {}
        }
    }
}
