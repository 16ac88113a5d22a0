//! The operations that an authenticated client of an adapter can ask for.

use std::time::Duration;

use futures_util::future::BoxFuture;
use kenger_cluster::connections::InUse;
use kenger_cluster::state::{Declared, NodeRecord};
use kenger_cluster::{CallerKind, FeedFilter, read_pool};
use kenger_types::api::{
    ConfigAdd, ConfigDelete, ConfigUpdate, HeartbeatBatchItem, NodeAddress, NodeDeregister, NodeRegister,
};
use kenger_types::cluster::MemberAddress;
use kenger_types::gateway::{Gateway, WithDiagnostics};
use kenger_types::{ApiError, ConfigKey, ErrorCode, NamespaceName, Revision};

use super::{Rendering, Result, View};
use crate::access::{Caller, Client, RequestKind, Reservation, ticket};
use crate::admission::{revocation, within_limits};
use crate::api::Api;
use crate::error::HttpError;
use crate::operations::role::Requirement;
use crate::operations::{Authorized, config, gateway, heartbeat, node, role, sync};

/// How current a read must be.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Freshness {
    /// Includes every acknowledged write, or fails.
    Linearizable,
    /// Linearizable if the cluster has a leader, else the member's own state.
    BestEffort,
    /// The member's own state.
    Stale,
}

/// An authenticated client. Each method checks its rights, and counts against the API's limit for that kind of request.
#[derive(Clone)]
pub struct Principal {
    api: Api,
    client: Client,
    caller: Caller,
}

/// Counts a long-lived connection as a watch stream, and keeps it from being closed as idle.
pub struct StreamPermit {
    _reservation: Reservation,
    _in_use: InUse,
}

/// Reads.
impl Principal {
    /// Continues in the read pool, where the caller may do any amount of work with the view.
    pub async fn read(&self, freshness: Freshness) -> Result<View> {
        self.pooled_view(RequestKind::Read, freshness).await
    }

    /// Notes that the client may call the nodes of a namespace directly, if it may read them.
    pub fn note_lookup(&self, ns: &NamespaceName) {
        if self.caller.allows(ns) {
            self.api.member().note_caller(ns, CallerKind::Lookup);
        }
    }

    /// As [`Principal::read`], for a long poll. One change may wake more of them than the limit of reads allows.
    pub async fn read_for_poll(&self, freshness: Freshness) -> Result<View> {
        self.pooled_view(RequestKind::Poll, freshness).await
    }

    /// As [`Principal::read`], for a caller that uses only one namespace. A small one does not need the read pool.
    pub async fn read_namespace(&self, ns: &NamespaceName, freshness: Freshness) -> Result<View> {
        let _in_use = self.client.activity.in_use();
        let view = self.view(RequestKind::Read, freshness).await?;
        self.api.admit_lookup(&FeedFilter::namespaces([ns.clone()])).await;
        Ok(view)
    }

    /// For the single nodes or keys that a write, a heartbeat or a login needs. It counts as a heartbeat, so other reads
    /// can neither delay it nor use up its limit.
    pub async fn read_for_write(&self, freshness: Freshness) -> Result<View> {
        let view = self.view(RequestKind::Heartbeat, freshness).await?;
        self.api.authenticator.verify(&self.caller)?;
        Ok(view)
    }

    async fn pooled_view(&self, kind: RequestKind, freshness: Freshness) -> Result<View> {
        let _in_use = self.client.activity.in_use();
        read_pool::enter().await;
        self.view(kind, freshness).await
    }

    async fn view(&self, kind: RequestKind, freshness: Freshness) -> Result<View> {
        let Self { api, caller, .. } = self;
        let read = async |_: &Authorized<role::Read>| {
            let barrier = match freshness {
                Freshness::Stale if api.has_been_ready() => Ok(()),
                Freshness::BestEffort
                    if api.has_been_ready() && api.member().leadership().leader.is_none() =>
                {
                    Ok(())
                }
                _ => api.prepare_read(false).await,
            };
            if freshness == Freshness::Linearizable || !api.has_been_ready() {
                barrier?;
                // An adapter may go on to use `Registry::view`, before `Registry::catch_up` has returned.
                api.set_has_been_ready();
            }
            Ok(View::new(api.member().state(), Some(caller.clone())))
        };
        self.run(kind, read).await
    }

    /// Renders `view` or a later state, once for all callers that have the same `query` and may read the same. `query` must
    /// name everything else that the body depends on.
    pub async fn render_once(
        &self,
        view: View,
        query: String,
        render: impl Fn(&View) -> Result<String>,
    ) -> Result<Rendering> {
        let Self { api, client, caller } = self;
        let render = |view: &View| Ok(Rendering { revision: view.revision(), body: render(view)?.into() });
        // A small lookup is not worth an entry.
        if !read_pool::is_entered() {
            return render(&view);
        }

        let _in_use = client.activity.in_use();
        let latest = || render(&View::new(api.member().state(), Some(caller.clone())));
        let rendering = api.renderings.get(caller, query, view.revision(), latest).await?;
        // The later state may have ended the token.
        api.authenticator.verify(caller)?;
        Ok(rendering)
    }

    /// Returns the member's own state to look up single nodes. It counts against no limit, so that reads cannot crowd out heartbeats.
    pub fn peek(&self) -> Option<View> {
        self.api.has_been_ready().then(|| View::new(self.api.member().state(), Some(self.caller.clone())))
    }

    /// Waits for a change of a namespace after `since`; with `None`, of any that the caller may read. Returns false after `wait`.
    pub async fn wait_for_nodes(
        &self,
        ns: Option<&NamespaceName>,
        since: Revision,
        wait: Duration,
    ) -> Result<bool> {
        let filter = self.caller.filter(ns.map(|ns| [ns.clone()].into()))?;
        self.wait::<role::Read>(&filter, since, wait).await
    }

    /// As [`Principal::wait_for_nodes`], for the readable keys that start with one of these prefixes.
    pub async fn wait_for_keys(&self, prefixes: &[&str], since: Revision, wait: Duration) -> Result<bool> {
        let filter = self.caller.config_filter().within(prefixes.iter().copied());
        self.wait::<role::Config>(&filter, since, wait).await
    }

    async fn wait<R: Requirement>(
        &self,
        filter: &FeedFilter,
        since: Revision,
        wait: Duration,
    ) -> Result<bool> {
        let changed = async |_: &Authorized<R>| Ok(sync::changed_since(&self.api, since, filter, wait).await);
        self.run(RequestKind::Poll, changed).await
    }

    /// Returns the members as far as this one knows them.
    pub fn members(&self) -> Vec<MemberAddress> {
        self.api.member().members()
    }

    pub async fn gateways(&self) -> Result<Vec<WithDiagnostics<Gateway>>> {
        read_pool::enter().await;
        let query = gateway::ListQuery { refresh: false };
        self.run(RequestKind::Read, async |caller| gateway::list(&self.api, caller, query).await).await
    }
}

/// Nodes.
impl Principal {
    /// # Errors
    /// The caller does not have the role for the methods below.
    pub fn check_may_register(&self) -> Result<()> {
        Ok(role::Register::ACCESS.check(&self.caller)?)
    }

    /// Returns true if the caller's role applies to the namespace.
    pub fn may_write(&self, ns: &NamespaceName) -> bool {
        self.caller.may_write(ns)
    }

    pub fn is_admin(&self) -> bool {
        self.caller.is_admin()
    }

    pub fn register(&self, request: NodeRegister, declared: Declared) -> BoxFuture<'_, Result<()>> {
        Box::pin(async move {
            let register =
                async |caller: &_| node::register_declared(&self.api, caller, request, declared).await;
            self.run(RequestKind::Write, register).await.map(drop)
        })
    }

    /// Replaces the declared properties. Fails with `RevisionMismatch` if the node has changed since it was read.
    pub fn declare<'a>(&'a self, node: &'a NodeRecord, declared: Declared) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move {
            let declare = async |caller: &_| node::declare(&self.api, caller, node, declared).await;
            self.run(RequestKind::Write, declare).await.map(drop)
        })
    }

    /// Also succeeds if there is no such node.
    pub fn deregister(
        &self,
        address: NodeAddress,
        if_revision: Option<Revision>,
    ) -> BoxFuture<'_, Result<()>> {
        Box::pin(async move {
            let NodeAddress { ns, host, port } = address;
            let request = NodeDeregister { ns, host, port, if_revision }.into();
            match self
                .run(RequestKind::Write, async |caller| node::deregister(&self.api, caller, request).await)
                .await
            {
                Err(error) if error.error != ErrorCode::NodeNotFound => Err(error),
                _ => Ok(()),
            }
        })
    }

    /// Renews leases. Returns for each node whether it is registered.
    pub async fn heartbeat(&self, nodes: Vec<NodeAddress>) -> Result<Vec<bool>> {
        let renew = async |caller: &_| heartbeat::batch(&self.api, caller, nodes).await;
        let renewed = self.run(RequestKind::Heartbeat, renew).await?;
        Ok(renewed.nodes.iter().map(|item| matches!(item, HeartbeatBatchItem::Ok(_))).collect())
    }
}

/// The configuration.
impl Principal {
    /// Adds the right to write one readable key that describes a namespace. Returns `None` if the caller may not register
    /// there, or has the right already.
    pub fn granted(&self, key: ConfigKey, ns: &NamespaceName) -> Option<Self> {
        let is_due = self.check_may_register().is_ok()
            && self.may_write(ns)
            && self.caller.may_read_key(key.as_str())
            && self.caller.check_write_key(&key).is_err();
        is_due.then(|| Self { caller: self.caller.clone().with_granted_key(key), ..self.clone() })
    }

    pub fn check_may_write_key(&self, key: &ConfigKey) -> Result<()> {
        Ok(self.caller.check_write_key(key)?)
    }

    /// Replaces the entry if it `exists`, and else adds it. Fails if another client has created or deleted it meanwhile.
    pub fn put_config(
        &self,
        new: ConfigAdd,
        exists: bool,
        if_revision: Option<Revision>,
    ) -> BoxFuture<'_, Result<()>> {
        Box::pin(async move {
            let put = async |caller: &_| {
                if !exists {
                    return config::add(&self.api, caller, new).await.map(drop);
                }
                let ConfigAdd { key, value, value_type, description, .. } = new;
                let update = ConfigUpdate { description, if_revision, ..ConfigUpdate::default() };
                let update = ConfigUpdate {
                    key: Some(key),
                    value: Some(value),
                    value_type: Some(value_type),
                    ..update
                };
                config::update(&self.api, caller, update).await.map(drop)
            };
            self.run(RequestKind::Write, put).await
        })
    }

    /// Also succeeds if there is no such entry.
    pub fn delete_config(&self, key: ConfigKey, if_revision: Option<Revision>) -> BoxFuture<'_, Result<()>> {
        Box::pin(async move {
            let request = ConfigDelete { id: None, key: Some(key), if_revision };
            match self
                .run(RequestKind::Write, async |caller| config::delete(&self.api, caller, request).await)
                .await
            {
                Err(error) if error.error != ErrorCode::ConfigNotFound => Err(error),
                _ => Ok(()),
            }
        })
    }
}

impl Principal {
    pub(super) fn new(api: Api, client: Client, caller: Caller) -> Self {
        Self { api, client, caller }
    }

    /// Returns a temporary substitute for the token, for [`Connection::resume`](super::Connection::resume). `None` if there is
    /// no token, or not every member could accept one yet.
    pub async fn ticket(&self) -> Option<String> {
        ticket::issue(self.api.member(), self.caller.token_hash()?).await
    }

    pub fn has_token_of(&self, other: &Self) -> bool {
        self.caller.token_hash() == other.caller.token_hash()
    }

    pub fn reserve_stream(&self) -> Result<StreamPermit> {
        let reservation = self.api.limits.reserve_watch_stream(&self.caller)?;
        Ok(StreamPermit { _reservation: reservation, _in_use: self.client.activity.in_use() })
    }

    /// Waits until the token is revoked, changed or expired.
    pub async fn ended(&self) -> ApiError {
        self.api.authenticator.watch(self.caller.clone()).ended().await.into()
    }

    /// Does for an operation what `admission` does for a request to the API.
    async fn run<R: Requirement, T>(
        &self,
        kind: RequestKind,
        operation: impl AsyncFnOnce(&Authorized<R>) -> std::result::Result<T, HttpError>,
    ) -> Result<T> {
        let Self { api, client, caller } = self;
        let authorized = Authorized::new(caller.clone())?;
        // Boxed, so that adapters can keep many connections with small futures.
        let limited = Box::pin(async {
            within_limits(&api.limits, kind, caller, client, operation(&authorized)).await?
        });

        if matches!(kind, RequestKind::Read | RequestKind::Poll) {
            return Ok(revocation::guard_read(api, caller, kind, limited).await?);
        }
        revocation::check_before_write(api, caller, kind).await?;
        Ok(limited.await?)
    }
}
