//! Service discovery: a task follows the feed of one namespace, and callers pick nodes from its last state.
//!
//! This module uses `view`, which uses `balancer`.

mod balancer;
mod view;

use std::sync::Arc;
use std::time::Duration;

use kenger_types::{Extended, NamespaceName, Node};
use tokio::sync::watch::{Receiver, Sender, channel};
use tokio_util::sync::{CancellationToken, DropGuard};

pub use view::NamespaceView;

use crate::{Client, DisconnectReason, Disconnected, EndpointError, Error, Watch, WatchEvent, WatchOptions};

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
        let watch = self.watch(options)?;

        let (sender, state) = channel(State::default());
        let stop = CancellationToken::new();
        tokio::spawn(stop.clone().run_until_cancelled_owned(follow(namespace, watch, sender)));
        Ok(Discovery { state, timeout: self.timeout(), _stop: Arc::new(stop.drop_guard()) })
    }
}

/// A live view of a namespace. No error empties it: while the registry is down, it keeps the last state.
///
/// Clones share one stream. Drains do not wait for this client, and rollouts do not see its requests.
#[derive(Debug, Clone)]
pub struct Discovery {
    state: Receiver<State>,
    timeout: Duration,
    _stop: Arc<DropGuard>,
}

impl Discovery {
    /// Waits for the first state, for at most [`Client::timeout`]. A namespace that does not exist has no nodes.
    ///
    /// # Errors
    /// [`Error::Refused`], usually because of the token, or [`Error::Unavailable`] after the timeout. The task keeps
    /// trying.
    pub async fn ready(&self) -> Result<Arc<NamespaceView>, Error> {
        let mut receiver = self.state.clone();
        let is_settled = |state: &State| state.view.is_some() || state.rejection().is_some();
        // The state below tells the outcome.
        let _ = tokio::time::timeout(self.timeout, receiver.wait_for(is_settled)).await;

        let state = self.state.borrow();
        state.view.clone().ok_or_else(|| state.error())
    }

    /// Picks a node at random, by the split's shares and the nodes' weights. Does no IO.
    ///
    /// Draining nodes, offline nodes and held versions are fallbacks, in this order. A version that was rolled back is never
    /// picked. `None`: no other node has a weight, or the first state has not arrived.
    pub fn pick(&self) -> Option<Arc<Node>> {
        self.view()?.pick()
    }

    /// Picks as if the nodes with these addresses did not exist, for a retry after a failed connection. Takes time in
    /// proportion to the number of nodes.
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
        (!state.failures.is_empty()).then(|| state.error())
    }
}

#[derive(Debug, Default)]
struct State {
    view: Option<Arc<NamespaceView>>,
    /// The last failure of each endpoint since the last stream began.
    failures: Vec<Disconnected>,
}

impl State {
    /// Returns a failure that needs a correction.
    fn rejection(&self) -> Option<Error> {
        self.failures.iter().find_map(|Disconnected { endpoint, reason }| match reason {
            DisconnectReason::Refused(error) if !error.error.is_retryable() => {
                Some(Error::Refused { endpoint: endpoint.clone(), error: error.clone() })
            }
            _ => None,
        })
    }

    fn error(&self) -> Error {
        let failures = self.failures.iter().map(|Disconnected { endpoint, reason }| EndpointError {
            endpoint: endpoint.clone(),
            code: None,
            reason: reason.to_string(),
        });
        self.rejection().unwrap_or_else(|| Error::Unavailable { failures: failures.collect() })
    }
}

async fn follow(namespace: NamespaceName, mut watch: Watch, sender: Sender<State>) {
    // Views are built outside of the channel's lock, which each pick takes.
    let publish = |view| sender.send_modify(|state| state.view = Some(Arc::new(view)));
    loop {
        let Extended { inner: event, extension } = watch.next_extended().await;
        match event {
            WatchEvent::Snapshot(event) => publish(NamespaceView::from_snapshot(event, extension)),
            WatchEvent::Change(event) => {
                let view = sender.borrow().view.clone();
                if let Some(view) = view {
                    publish(view.after(event, extension));
                }
            }
            WatchEvent::Connected(_) => sender.send_modify(|state| state.failures.clear()),
            WatchEvent::Disconnected(failure) => {
                if sender.borrow().failures.is_empty() {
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
}
