//! Sends the parts of a view that have changed, as server-sent events.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Bytes;
use axum::response::Response;
use futures_util::stream;
use kenger_cluster::connections::InUse;
use kenger_page::{Figures, Viewer};
use tokio::sync::watch::Receiver;
use tokio::time::Instant;

use super::view::{View, visible};
use crate::access::{Caller, CallerWatch, Reservation};
use crate::api::Api;
use crate::wire::{events, response};

/// The page connects again if it gets no event for 12 seconds. So an event without changes follows after this time.
const KEEPALIVE: Duration = Duration::from_secs(5);

pub(super) struct PartStream {
    api: Api,
    caller: Caller,
    viewer: Viewer,
    view: View,
    figures: Receiver<Arc<Figures>>,
    caller_watch: CallerWatch,
    /// The last content of each part. The first event has all of them, because the page may be old.
    sent: BTreeMap<&'static str, String>,
    event_due: Instant,
    _held: (Reservation, InUse),
}

impl PartStream {
    /// `held` is released when the stream ends.
    pub(super) fn new(
        api: &Api,
        caller: Caller,
        viewer: Viewer,
        view: View,
        held: (Reservation, InUse),
    ) -> Self {
        let figures = api.latest_figures.subscribe();
        let caller_watch = api.authenticator.watch(caller.clone());
        let (api, sent, event_due) = (api.clone(), BTreeMap::new(), Instant::now());
        Self { api, caller, viewer, view, figures, caller_watch, sent, event_due, _held: held }
    }

    pub(super) fn into_response(self) -> Response {
        response::events(stream::unfold(self, |mut stream| async move {
            let event = stream.next().await?;
            Some((Ok::<_, Infallible>(event), stream))
        }))
    }

    /// Returns the next event; `None` at the end. The browser then connects again, and gets an error if there is one.
    async fn next(&mut self) -> Option<Bytes> {
        loop {
            let changed = self.changed_parts()?;
            if !changed.is_empty() || Instant::now() >= self.event_due {
                self.event_due = Instant::now() + KEEPALIVE;
                return Some(events::message(&changed));
            }
            tokio::select! {
                biased;
                () = self.api.stopping.cancelled() => return None,
                _ = self.caller_watch.ended() => return None,
                changed = self.figures.changed() => changed.ok()?,
                () = tokio::time::sleep_until(self.event_due) => {}
            }
        }
    }

    /// Returns the parts that have changed since they were sent; `None` if the view does not exist any more.
    fn changed_parts(&mut self) -> Option<BTreeMap<&'static str, String>> {
        self.viewer.now = self.api.member().wall_clock();
        let latest = Arc::clone(&self.figures.borrow_and_update());
        let figures = visible(&self.api, &self.caller, latest);
        let parts = self.view.parts(&self.api, &self.caller, &self.viewer, &figures).ok()?;
        let is_new = |id: &str, html: &String| self.sent.get(id) != Some(html);
        let changed: BTreeMap<_, _> = parts
            .into_iter()
            .filter(|part| is_new(part.id, &part.html))
            .map(|part| (part.id, part.html))
            .collect();
        self.sent.extend(changed.iter().map(|(id, html)| (*id, html.clone())));
        Some(changed)
    }
}
