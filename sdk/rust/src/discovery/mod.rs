//! Service discovery: a task follows the feed of one namespace, and callers pick nodes from its last state.
//!
//! This module uses `follow`, which uses `view`, which uses `balancer`.

mod balancer;
mod follow;
mod view;

use std::sync::Arc;
use std::time::Duration;

use kenger_types::policy::Policy;
use kenger_types::{NamespaceName, Node};
use tokio::sync::watch::{Receiver, channel};
use tokio::time::Instant;
use tokio_util::sync::{CancellationToken, DropGuard};

pub use view::NamespaceView;

use crate::{Client, Error, WatchOptions};
use follow::{Follower, State};

/// How long a new view waits for the current state. A failover takes up to three seconds, and the manual promises five.
const PATIENCE: Duration = Duration::from_millis(4_500);
/// Without a state after this time, the members are also asked for a stale one.
const LATE_AFTER: Duration = Duration::from_secs(1);

impl Client {
    /// Follows a namespace in a background task, until the result and all its clones are dropped.
    ///
    /// ```no_run
    /// # async fn example(client: kenger_sdk::Client) -> Result<(), Box<dyn std::error::Error>> {
    /// let payments = client.discover("payments".parse()?)?;
    /// payments.ready().await?;
    /// let node = payments.pick().ok_or("payments has no node")?;
    /// println!("http://{}/charge", node.host.authority(node.port));
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// As [`Client::watch`].
    ///
    /// # Panics
    /// Outside of a Tokio runtime.
    pub fn discover(&self, namespace: NamespaceName) -> Result<Discovery, Error> {
        let options = WatchOptions { namespaces: vec![namespace.clone()], ..WatchOptions::default() };
        let stale = self.watch(WatchOptions { stale: true, ..options.clone() })?.with_resources::<Policy>([]);
        let feed = self.watch(options)?.with_resources::<Policy>([]);

        let timeout = self.timeout();
        let late_at = Instant::now() + LATE_AFTER.min(timeout / 4);
        let fallback_at = Instant::now() + PATIENCE.min(timeout);
        let (sender, state) = channel(State::default());
        let follower = Follower { namespace, sender, late_at, fallback_at };

        let stop = CancellationToken::new();
        tokio::spawn(stop.clone().run_until_cancelled_owned(follower.run(feed, stale)));
        Ok(Discovery { state, timeout, fallback_at, _stop: Arc::new(stop.drop_guard()) })
    }
}

/// A live view of a namespace. No error empties it: while the registry is down, it keeps the last state.
///
/// Clones share one stream. Drains do not wait for this client, and rollouts do not see its requests.
#[derive(Debug, Clone)]
pub struct Discovery {
    state: Receiver<State>,
    timeout: Duration,
    fallback_at: Instant,
    _stop: Arc<DropGuard>,
}

impl Discovery {
    /// Waits for the first state, for at most [`Client::timeout`]. A namespace that does not exist has no nodes.
    ///
    /// If the registry has no leader, this returns a member's stale state within five seconds, and [`Discovery::error`] says so.
    ///
    /// # Errors
    /// [`Error::Refused`], usually because of the token, or [`Error::Unavailable`] after the timeout. The task keeps
    /// trying.
    pub async fn ready(&self) -> Result<Arc<NamespaceView>, Error> {
        let patience = self.fallback_at.saturating_duration_since(Instant::now());
        match self.wait_for(State::is_from_feed, patience).await {
            Err(Error::Unavailable { .. }) => {
                self.wait_for(|state| state.view.is_some(), self.timeout.saturating_sub(patience)).await
            }
            result => result,
        }
    }

    /// As [`Discovery::ready`], but waits until a member with a leader sends the feed, and never returns a stale state.
    ///
    /// # Errors
    /// As [`Discovery::ready`].
    pub async fn current(&self) -> Result<Arc<NamespaceView>, Error> {
        self.wait_for(|state| state.view.is_some() && !state.may_be_outdated(), self.timeout).await
    }

    async fn wait_for(
        &self,
        is_wanted: fn(&State) -> bool,
        timeout: Duration,
    ) -> Result<Arc<NamespaceView>, Error> {
        let mut receiver = self.state.clone();
        let is_settled = |state: &State| is_wanted(state) || state.rejection().is_some();
        // The state below tells the outcome.
        let _ = tokio::time::timeout(timeout, receiver.wait_for(is_settled)).await;

        let state = self.state.borrow();
        state.view.clone().filter(|_| is_wanted(&state)).ok_or_else(|| state.error())
    }

    /// Picks a node at random, by the split's shares and the nodes' weights. Does no IO.
    ///
    /// Draining nodes, offline nodes and [some held versions](kenger_types::standing::Standing) are fallbacks, in this order. A version
    /// that was rolled back is never picked. `None`: no other node has a weight, or the first state has not arrived.
    pub fn pick(&self) -> Option<Arc<Node>> {
        self.view()?.pick()
    }

    /// Picks as if the nodes with these addresses did not exist, for a retry after a failed connection.
    pub fn pick_except(&self, excluded: &[Arc<Node>]) -> Option<Arc<Node>> {
        self.view()?.pick_except(excluded)
    }

    /// Returns the last state; `None` before the first.
    pub fn view(&self) -> Option<Arc<NamespaceView>> {
        self.state.borrow().view.clone()
    }

    /// Waits for a state other than `known`, and returns it. A slow caller skips states. Cancel-safe.
    pub async fn changed(&self, known: &NamespaceView) -> Arc<NamespaceView> {
        let mut receiver = self.state.clone();
        loop {
            let view = receiver.borrow_and_update().view.clone();
            if let Some(view) = view.filter(|view| !std::ptr::eq(&**view, known)) {
                return view;
            }
            if receiver.changed().await.is_err() {
                // The task's runtime has shut down, so nothing changes any more.
                std::future::pending::<()>().await;
            }
        }
    }

    /// Returns why the view may be outdated, while no member sends the feed.
    pub fn error(&self) -> Option<Error> {
        let state = self.state.borrow();
        state.may_be_outdated().then(|| state.error())
    }
}
