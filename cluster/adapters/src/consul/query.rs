//! Consistency modes and blocking queries. An index is a revision.

use std::time::Duration;

use axum::body::Bytes;
use axum::http::HeaderValue;
use axum::response::Response;
use kenger_api::adapter::{Freshness, Registry, Result, View};
use kenger_types::{NamespaceName, Revision};
use tokio::time::Instant;

use super::Call;
use super::definition::duration;
use super::scope::Scope;

/// Consul's default and limit for `wait`.
const WAIT_DEFAULT: Duration = Duration::from_secs(300);
const WAIT_MAX: Duration = Duration::from_secs(600);
/// The parameters that do not affect how a state is rendered.
const CONTROL_PARAMETERS: [&str; 5] = ["index", "wait", "stale", "consistent", "token"];

pub(super) struct Query<'a> {
    call: &'a Call<'a>,
    freshness: Freshness,
    deadline: Instant,
    /// The index of the client's last response.
    pub(super) known: Option<Revision>,
}

impl<'a> Query<'a> {
    pub(super) fn of(call: &'a Call<'_>) -> Result<Self> {
        let params = &call.params;
        let freshness = match (params.has("consistent"), params.has("stale")) {
            (true, _) => Freshness::Linearizable,
            (false, true) => Freshness::Stale,
            (false, false) => Freshness::BestEffort,
        };
        let known = params.parsed("index")?.filter(|index| *index > 0).map(Revision);
        let wait = duration("wait", &params.get("wait").into())?.unwrap_or(WAIT_DEFAULT).min(WAIT_MAX);
        Ok(Self { call, freshness, deadline: Instant::now() + wait, known })
    }

    pub(super) async fn read(&self) -> Result<View> {
        match self.known {
            Some(_) => self.call.principal.read_for_poll(self.freshness).await,
            None => self.call.principal.read(self.freshness).await,
        }
    }

    /// As [`Query::read`], if the response depends only on this namespace.
    pub(super) async fn read_namespace(&self, ns: &NamespaceName) -> Result<View> {
        match self.known {
            Some(_) => self.read().await,
            None => self.call.principal.read_namespace(ns, self.freshness).await,
        }
    }

    /// Waits for a change after the client's index, if it has one. Without a change, the client gets its own index back.
    pub(super) async fn block(&self, view: View, scope: Scope<'_>) -> Result<(Revision, View)> {
        let index = |view: &View, at_least| self.call.changes.index(scope, view, at_least);
        let current = index(&view, Revision(0));
        let Some(known) = self.known else { return Ok((current, view)) };

        // The feed decides about an index from another member, but has only recent revisions.
        let since = if known == current { view.revision() } else { known };
        let (has_changed, view) = self.after(since, view, scope).await?;
        let latest = index(&view, Revision(known.0.saturating_add((has_changed && known != current).into())));
        Ok((if has_changed { latest } else { known }, view))
    }

    /// As [`Query::block`], and shares the body with equal queries. It must not depend on the client's machine.
    pub(super) async fn block_and_render(
        &self,
        view: View,
        scope: Scope<'_>,
        render: impl Fn(&View) -> Result<String>,
    ) -> Result<(Revision, Bytes)> {
        let (index, view) = self.block(view, scope).await?;
        let Call { principal, path, params, changes, .. } = self.call;
        let params: Vec<_> = params.iter().filter(|(name, _)| !CONTROL_PARAMETERS.contains(name)).collect();
        let render = |view: &View| {
            // This may be a later state, which must not pass for unchanged if it is reverted.
            changes.index(scope, view, Revision(0));
            render(view)
        };
        let rendering =
            principal.render_once(view, format!("consul {:?}", (path, scope, params)), render).await?;
        Ok((index, rendering.body))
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

    async fn after(&self, since: Revision, view: View, scope: Scope<'_>) -> Result<(bool, View)> {
        // A waiting request must not keep an old state in memory.
        drop(view);
        let wait = self.deadline.saturating_duration_since(Instant::now());
        let has_changed = match scope {
            Scope::Nodes(ns) => self.call.principal.wait_for_nodes(ns, since, wait).await?,
            Scope::Keys(prefix) => self.call.principal.wait_for_keys(&[prefix], since, wait).await?,
        };
        Ok((has_changed, self.call.principal.read_for_poll(self.freshness).await?))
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
