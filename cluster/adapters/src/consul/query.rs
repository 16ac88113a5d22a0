//! Consistency modes and blocking queries. An index is a revision.

use std::time::Duration;

use axum::body::Bytes;
use axum::http::HeaderValue;
use axum::response::Response;
use kenger_api::adapter::{Freshness, Principal, Registry, Result, View};
use kenger_types::{NamespaceName, Revision};
use tokio::time::Instant;

use super::Call;
use super::definition::duration;

/// Consul's default and limit for `wait`.
const WAIT_DEFAULT: Duration = Duration::from_secs(300);
const WAIT_MAX: Duration = Duration::from_secs(600);
/// The parameters that do not affect how a state is rendered.
const CONTROL_PARAMETERS: [&str; 5] = ["index", "wait", "stale", "consistent", "token"];

/// The changes that wake a query.
#[derive(Debug, Clone, Copy)]
pub(super) enum Scope<'a> {
    /// Of one namespace, or of all.
    Nodes(Option<&'a NamespaceName>),
    /// Of the configuration keys with this prefix.
    Keys(&'a str),
}

pub(super) struct Query<'a> {
    principal: &'a Principal,
    freshness: Freshness,
    deadline: Instant,
    /// The index of the client's last response.
    pub(super) known: Option<Revision>,
}

impl<'a> Query<'a> {
    pub(super) fn of(Call { principal, params, .. }: &'a Call<'_>) -> Result<Self> {
        let freshness = match (params.has("consistent"), params.has("stale")) {
            (true, _) => Freshness::Linearizable,
            (false, true) => Freshness::Stale,
            (false, false) => Freshness::BestEffort,
        };
        let known = params.parsed("index")?.filter(|index| *index > 0).map(Revision);
        let wait = duration("wait", &params.get("wait").into())?.unwrap_or(WAIT_DEFAULT).min(WAIT_MAX);
        Ok(Self { principal, freshness, deadline: Instant::now() + wait, known })
    }

    pub(super) async fn read(&self) -> Result<View> {
        match self.known {
            Some(_) => self.principal.read_for_poll(self.freshness).await,
            None => self.principal.read(self.freshness).await,
        }
    }

    /// As [`Query::read`], if the response depends only on this namespace.
    pub(super) async fn read_namespace(&self, ns: &NamespaceName) -> Result<View> {
        match self.known {
            Some(_) => self.read().await,
            None => self.principal.read_namespace(ns, self.freshness).await,
        }
    }

    /// Waits for a change after the client's index, if it has one. Without a change, the client gets its own index back.
    pub(super) async fn block(&self, view: View, scope: Scope<'_>) -> Result<(Revision, View)> {
        match self.known {
            Some(known) => self.after(known, view, scope).await,
            None => Ok((view.revision(), view)),
        }
    }

    /// As [`Query::block`], and shares the body with equal queries. It must not depend on the client's machine.
    pub(super) async fn block_and_render(
        &self,
        call: &Call<'_>,
        view: View,
        scope: Scope<'_>,
        render: impl Fn(&View) -> Result<String>,
    ) -> Result<(Revision, Bytes)> {
        let (index, view) = self.block(view, scope).await?;
        let query = format!("consul {:?}", (call.path, scope, call.params.except(&CONTROL_PARAMETERS)));
        let rendering = self.principal.render_once(view, query, render).await?;
        Ok((if Some(index) == self.known { index } else { rendering.revision }, rendering.body))
    }

    /// Waits while the state has nothing new for the client.
    pub(super) async fn block_while(
        &self,
        mut view: View,
        scope: Scope<'_>,
        is_known: impl Fn(&View) -> bool,
    ) -> Result<View> {
        while is_known(&view) && Instant::now() < self.deadline {
            let since = view.revision();
            view = self.after(since, view, scope).await?.1;
            // A member that is stopping ends each wait immediately.
            if view.revision() == since {
                break;
            }
        }
        Ok(view)
    }

    async fn after(&self, since: Revision, view: View, scope: Scope<'_>) -> Result<(Revision, View)> {
        // A waiting request must not keep an old state in memory.
        drop(view);
        let wait = self.deadline.saturating_duration_since(Instant::now());
        let has_changed = match scope {
            Scope::Nodes(ns) => self.principal.wait_for_nodes(ns, since, wait).await?,
            Scope::Keys(prefix) => self.principal.wait_for_keys(prefix, since, wait).await?,
        };
        let view = self.principal.read_for_poll(self.freshness).await?;
        Ok((if has_changed { view.revision() } else { since }, view))
    }
}

/// Adds the headers that clients require of every query, also with a 404.
pub(super) fn with_index(mut response: Response, index: Revision, registry: &Registry) -> Response {
    let has_leader = if registry.leader().is_some() { "true" } else { "false" };
    let headers = response.headers_mut();
    // With 0, clients would not block.
    headers.insert("x-consul-index", index.0.max(1).into());
    headers.insert("x-consul-knownleader", HeaderValue::from_static(has_leader));
    headers.insert("x-consul-lastcontact", 0.into());
    response
}
