//! Service discovery: a task follows the feed of one namespace, and callers pick nodes from its last state.
//!
//! This module uses `follow`, which uses `view`, which uses `balancer`. It also uses `call`, which uses `counter`. Both `view` and `call` use
//! `unreachable`.

mod balancer;
mod call;
mod counter;
mod follow;
mod unreachable;
mod view;

use std::sync::Arc;
use std::time::Duration;

use kenger_types::calls::ViewUse;
use kenger_types::policy::Policy;
use kenger_types::{NamespaceName, Node};
use tokio::sync::watch::{Receiver, Sender, channel};
use tokio::time::Instant;
use tokio_util::sync::{CancellationToken, DropGuard};

pub use call::Call;
pub use view::NamespaceView;

use crate::{Client, Error, Watch, WatchOptions};
use counter::CallCounter;
use follow::{Follower, State};
use unreachable::Unreachable;

/// How long a new view waits for the current state. A failover takes up to three seconds, and the manual promises five.
const PATIENCE: Duration = Duration::from_millis(4_500);
/// Without a state after this time, the members are also asked for a stale one.
const LATE_AFTER: Duration = Duration::from_secs(1);
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);

impl Client {
    /// Follows a namespace in a background task, until the result and all its clones are dropped.
    ///
    /// ```no_run
    /// # async fn example(client: kenger_sdk::Client) -> Result<(), Box<dyn std::error::Error>> {
    /// let payments = client.discover("payments".parse()?)?;
    /// payments.ready().await?;
    /// let mut call = payments.call("POST").ok_or("payments has no node")?;
    /// let url = format!("http://{}/charge", call.node().host.authority(call.node().port));
    /// let response = reqwest::Client::new().post(url).send().await.inspect_err(|error| {
    ///     if error.is_connect() {
    ///         call.record_connect_error(error);
    ///     }
    /// })?;
    /// call.record_response(response.status().as_u16(), response.headers());
    /// let body = response.bytes().await?;
    /// call.end();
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
        let usage = Sender::default();
        let calls = Arc::new(CallCounter::new(self.clone(), namespace.clone()));
        let follower = Follower { namespace, sender, usage: usage.clone(), late_at, fallback_at };

        let stop = CancellationToken::new();
        let task = run(follower, [feed, stale], Arc::clone(&calls));
        tokio::spawn(stop.clone().run_until_cancelled_owned(task));
        let unreachable = Arc::default();
        Ok(Discovery {
            state,
            usage,
            calls,
            unreachable,
            timeout,
            fallback_at,
            _stop: Arc::new(stop.drop_guard()),
        })
    }
}

async fn run(follower: Follower, [feed, stale]: [Watch; 2], calls: Arc<CallCounter>) {
    let active_rollout = || Some(follower.sender.borrow().view.as_ref()?.active_rollout()?.id);
    tokio::join!(follower.run(feed, stale), calls.keep_reporting(active_rollout));
}

/// A live view of a namespace. No error empties it: while the registry is down, it keeps the last state.
///
/// Clones share one stream. Drains do not wait for this client, and rollouts see only the requests of [`Discovery::call`].
#[derive(Debug, Clone)]
pub struct Discovery {
    state: Receiver<State>,
    usage: Sender<ViewUse>,
    calls: Arc<CallCounter>,
    unreachable: Arc<Unreachable>,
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
    /// An [unhealthy](Node::unhealthy) node, and one to which a call has just failed to connect, is picked only as its version's last.
    /// Draining nodes, offline nodes and [some held versions](kenger_types::standing::Standing) are fallbacks, in this order. A version
    /// that was rolled back is never picked. `None`: no other node has a weight, or the first state has not arrived.
    pub fn pick(&self) -> Option<Arc<Node>> {
        self.note_use(|known| ViewUse { picks: true, ..known });
        self.view()?.pick(&[], &self.unreachable)
    }

    /// Picks a node as [`Discovery::pick`] does, for a call with this HTTP method. Does no IO.
    ///
    /// During a rollout, the outcome is reported in the background, if the token has the role `register` or a higher one. Retry with
    /// [`Discovery::pick_except`]: that node is not chosen at random, so its outcome would distort the comparison.
    pub fn call(&self, method: &str) -> Option<Call> {
        self.note_use(|known| ViewUse { calls: true, ..known });
        let view = self.view()?;
        let node = view.pick(&[], &self.unreachable)?;
        let counted = self.calls.begin(&node, method, view.active_rollout());
        Some(Call::new(node, counted, Arc::clone(&self.unreachable)))
    }

    /// Reports the latest calls now, and takes at most a second. A program that exits without this loses its last calls, often with
    /// the failure that ended it.
    pub async fn flush(&self) {
        let report = self.calls.report(|| Some(self.view()?.active_rollout()?.id));
        let _ = tokio::time::timeout(FLUSH_TIMEOUT, report).await;
    }

    fn note_use(&self, change: fn(ViewUse) -> ViewUse) {
        let known = *self.usage.borrow();
        if change(known) != known {
            self.usage.send_modify(|usage| *usage = change(*usage));
        }
    }

    /// Picks as if the nodes with these addresses did not exist, for a retry after a failed connection.
    pub fn pick_except(&self, excluded: &[Arc<Node>]) -> Option<Arc<Node>> {
        // A retry belongs to a call that was counted.
        self.note_use(|known| ViewUse { picks: known.picks || !known.calls, ..known });
        self.view()?.pick(excluded, &self.unreachable)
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
