//! What a deployment asks of the cluster.

use std::collections::BTreeSet;
use std::time::Duration;

use kenger_sdk::{Client, Consistency, HistoryQuery, NodeQuery};
use kenger_types::api::{NamespaceAdd, RolloutDetails, RolloutRequest, RolloutSelect, SplitSet};
use kenger_types::inventory::{AWAIT_MACHINES, ROLLBACK};
use kenger_types::policy::{Period, Policy, ReplayPattern};
use kenger_types::reason::{Reason, code};
use kenger_types::rollout::{Rollout, RolloutState};
use kenger_types::route::{Route, RouteKey};
use kenger_types::split::OTHER_VERSIONS;
use kenger_types::{
    HealthPath, Host, Namespace, NamespaceName, Node, NodeStatus, Revision, ServiceVersion, Share, Shares,
    Wait,
};
use kengerctl::shared::retry_on_conflict;

use crate::machine::layout::Layout;
use crate::process::terminal::warn;
use crate::run::standing::{defeat, serves_assets};
use crate::{CommandError, Result, eventually};

/// How long gateways get to check a new node, and to apply a change.
pub(crate) const GATEWAY_TIMEOUT: Duration = Duration::from_secs(10);

pub(crate) struct Registry {
    pub(crate) client: Client,
    pub(crate) namespace: NamespaceName,
}

#[derive(Clone, Copy)]
pub(super) struct RolloutChoice {
    pub(super) again: bool,
    /// The leader starts the rollout of a new version when that registers.
    pub(super) is_automatic: bool,
}

/// Recognizes the rollouts of [`Registry::begin_switch`].
pub(crate) fn is_switch(rollout: &Rollout) -> bool {
    rollout.settings.manual && rollout.steps.count() == 1 && rollout.with.is_empty()
}

fn lacks_gateway(reason: &Reason) -> bool {
    reason.has(code::no_gateway) || reason.has(code::no_gateway_for_checks)
}

impl Registry {
    pub(crate) fn new(namespace: &NamespaceName) -> Result<Self> {
        Ok(Self::with_client(Layout::System.admin()?, namespace.clone()))
    }

    pub(crate) fn with_client(client: Client, namespace: NamespaceName) -> Self {
        Self { client, namespace }
    }

    /// Returns a registry whose rollouts other machines recognize by [`Self::is_rollback`].
    pub(crate) fn for_rollback(self) -> Result<Self> {
        Ok(Self { client: self.client.with_reason(&ROLLBACK.parse()?), ..self })
    }

    /// Returns true if the namespace's `last` rollout is an operator's return to an earlier version.
    pub(crate) async fn is_rollback(&self, last: &Rollout) -> Result<bool> {
        Ok(self.details().await?.rollback || self.is_logged_as_rollback(last).await?)
    }

    /// Only the audit log knows this of a rollout that started while a member ran a release before 0.8.
    async fn is_logged_as_rollback(&self, rollout: &Rollout) -> Result<bool> {
        let mut query = HistoryQuery::default();
        query.ns = Some(self.namespace.clone());
        query.revision = Some(rollout.id);
        let entries = self.client.history(&query).await?.data.entries;
        Ok(entries.iter().any(|entry| entry.reason.as_deref() == Some(ROLLBACK)))
    }

    /// Leaves an operator's pause as it is.
    pub(super) async fn pause_for_machines(&self) -> Result<()> {
        if self.active_rollout().await?.is_some_and(|active| active.state != RolloutState::Paused) {
            let select = RolloutSelect::new(self.namespace.clone(), None);
            self.client.with_reason(&AWAIT_MACHINES.parse()?).pause_rollout(&select).await?;
        }
        Ok(())
    }

    pub(super) async fn is_paused_for_machines(&self, active: &Rollout) -> Result<bool> {
        Ok(active.state == RolloutState::Paused
            && self.details().await?.reason(active).is_some_and(|reason| reason.has(code::awaiting_machines)))
    }

    pub(crate) fn endpoints(&self) -> Vec<String> {
        let endpoints = self.client.endpoints().iter();
        endpoints
            .map(
                |endpoint| {
                    if endpoint.is_proxy() { endpoint.to_string() } else { endpoint.authority().to_owned() }
                },
            )
            .collect()
    }

    pub(crate) async fn read(&self) -> Result<Option<Namespace>> {
        let all = self.client.namespaces(Consistency::Linearizable).await?.data;
        Ok(all.into_iter().find(|namespace| namespace.name == self.namespace))
    }

    /// A namespace that does not exist has none.
    pub(crate) async fn nodes(&self) -> Result<Vec<Node>> {
        let query = NodeQuery { ns: Some(self.namespace.clone()), ..NodeQuery::default() };
        match self.client.nodes(&query).await {
            Err(error) if error.is_not_found() => Ok(Vec::new()),
            nodes => Ok(nodes?.data),
        }
    }

    pub(crate) async fn online_nodes(&self) -> Result<Vec<Node>> {
        let query = NodeQuery {
            ns: Some(self.namespace.clone()),
            status: Some(NodeStatus::Online),
            ..NodeQuery::default()
        };
        Ok(self.client.nodes(&query).await?.data)
    }

    /// Returns true if only the split is left of an application, as after `kenger app remove`.
    pub(crate) async fn is_abandoned(&self) -> Result<bool> {
        Ok(self.stable_version().await?.is_some()
            && self.active_rollout().await?.is_none()
            && self.nodes().await?.is_empty())
    }

    pub(crate) async fn has_online_node(&self, version: &ServiceVersion) -> Result<bool> {
        Ok(self.online_nodes().await?.iter().any(|node| node.metadata.version() == Some(version.as_str())))
    }

    pub(crate) async fn serves_assets(&self, version: &ServiceVersion) -> Result<bool> {
        Ok(serves_assets(&self.client, &self.namespace, version.as_str()).await?)
    }

    async fn serving_nodes(&self) -> Result<impl Iterator<Item = Node>> {
        Ok(self.online_nodes().await?.into_iter().filter(|node| !node.held && node.weight.get() > 0))
    }

    /// Returns the versions whose nodes get requests.
    pub(crate) async fn serving(&self) -> Result<BTreeSet<String>> {
        Ok(self
            .serving_nodes()
            .await?
            .map(|node| node.metadata.version().unwrap_or_default().to_owned())
            .collect())
    }

    pub(crate) async fn serving_hosts(&self) -> Result<BTreeSet<Host>> {
        Ok(self.serving_nodes().await?.map(|node| node.host).collect())
    }

    /// Returns the last rollouts, the latest first.
    pub(crate) async fn rollouts(&self) -> Result<Vec<Rollout>> {
        let history =
            self.client.rollouts(Some(&self.namespace), Consistency::Linearizable).await?.data.pop();
        Ok(history.map(|history| history.inner.rollouts).unwrap_or_default())
    }

    pub(crate) async fn active_rollout(&self) -> Result<Option<Rollout>> {
        Ok(self.rollouts().await?.into_iter().find(|rollout| rollout.state.is_active()))
    }

    /// Returns whether the reason of a rollout has a code. False if the registry does not respond.
    pub(super) async fn has_reason(&self, rollout: &Rollout, code: &str) -> bool {
        self.reason(rollout).await.is_some_and(|reason| reason.has(code))
    }

    async fn reason(&self, rollout: &Rollout) -> Option<Reason> {
        self.details().await.ok()?.reason(rollout)
    }

    async fn details(&self) -> Result<RolloutDetails> {
        let mut listed = self.client.rollouts(Some(&self.namespace), Consistency::Linearizable).await?;
        Ok(listed.data.pop().map(|listed| listed.extension).unwrap_or_default())
    }

    /// Returns the worker whose crash has ended the last rollout of a version.
    pub(crate) async fn crashed_worker(&self, version: &ServiceVersion) -> Option<String> {
        let rollout = self.rollouts().await.ok()?.into_iter().find(|rollout| rollout.to == *version)?;
        Some(self.reason(&rollout).await?.argument("worker")?.text().to_owned())
    }

    pub(crate) async fn routes(&self) -> Result<Vec<RouteKey>> {
        let routes = self.client.resources::<Route>().await?.into_iter();
        let own = routes.filter(|route| route.spec.namespace.as_ref() == Some(&self.namespace));
        Ok(own.filter_map(|route| route.name.as_str().parse().ok()).collect())
    }

    /// Few applications have the default path, and its 404 would let a broken one pass.
    pub(crate) async fn default_health_path(&self) -> Result<Option<HealthPath>> {
        let is_default =
            self.read().await?.is_none_or(|namespace| namespace.health_path == HealthPath::default());
        Ok(is_default.then(|| "/".parse()).transpose()?)
    }

    /// Creates the namespace and its policy, unless they exist. Returns whether rollouts are automatic.
    pub(crate) async fn prepare_namespace(&self) -> Result<bool> {
        if self.read().await?.is_none() {
            self.client.add_namespace(&NamespaceAdd::new(self.namespace.clone())).await?;
        }
        retry_on_conflict(None, || self.enable_automatic_rollouts()).await
    }

    /// Keeps what an operator has set.
    async fn enable_automatic_rollouts(&self) -> Result<bool> {
        let name = self.namespace.as_str();
        let stored = self.client.resource::<Policy>(name).await?;
        let (mut policy, revision) =
            stored.map(|stored| (stored.spec, stored.mod_revision)).unwrap_or_default();
        if let Some(is_automatic) = policy.rollout.auto {
            return Ok(is_automatic);
        }

        policy.rollout.auto = Some(true);
        // Frameworks such as Django reject a check that names only the node's address.
        let routes = self.routes().await?;
        let host = routes.iter().find_map(|route| route.host.dns_name()?.parse().ok());
        policy.health.host = policy.health.host.or(host);
        self.client.put_resource(name, &policy, Some(revision)).await?;
        Ok(true)
    }

    /// Makes gateways hold requests while no node serves, for at least this long. `None` ends that.
    pub(crate) async fn set_hold(&self, timeout: Option<Duration>) -> Result<()> {
        let hold = timeout.map(|timeout| format!("{}s", timeout.as_secs()).parse()).transpose()?;
        self.edit_policy(&|policy| policy.timeouts.hold = hold.and(hold.max(policy.timeouts.hold))).await?;
        self.await_gateways().await
    }

    /// Returns the time for which gateways hold requests.
    pub(crate) async fn hold(&self) -> Result<Option<Period>> {
        let stored = self.client.resource::<Policy>(self.namespace.as_str()).await?;
        Ok(stored.and_then(|stored| stored.spec.timeouts.hold))
    }

    /// Changes that time, unless it is no longer `from`. Leaves no empty policy behind.
    pub(crate) async fn swap_hold(&self, from: Option<Period>, to: Option<Period>) -> Result<()> {
        self.edit_policy(&|policy| {
            if policy.timeouts.hold == from {
                policy.timeouts.hold = to;
            }
        })
        .await?;

        let name = self.namespace.as_str();
        if let Some(empty) =
            self.client.resource::<Policy>(name).await?.filter(|stored| stored.spec == Policy::default())
        {
            self.client.delete_resource::<Policy>(name, Some(empty.mod_revision)).await?;
        }
        Ok(())
    }

    /// Keeps an operator's `--no-replay`, because a script may pass the patterns with each deployment.
    pub(crate) async fn set_replay(&self, patterns: &[ReplayPattern]) -> Result<()> {
        self.prepare_namespace().await?;
        let policy = self.client.resource::<Policy>(self.namespace.as_str()).await?;
        if !patterns.is_empty() && policy.is_some_and(|policy| policy.spec.rollout.no_replay == Some(true)) {
            return Err(CommandError::Conflict(format!(
                "the policy forbids replay; omit --replay, or run `kengerctl policy set {} --no-replay=default`",
                self.namespace
            )));
        }
        self.edit_policy(&|policy| policy.rollout.replay = Some(patterns.to_vec())).await
    }

    async fn edit_policy(&self, edit: &(dyn Fn(&mut Policy) + Sync)) -> Result<()> {
        let name = self.namespace.as_str();
        let write = || async {
            let stored = self.client.resource::<Policy>(name).await?;
            let (before, revision) =
                stored.map(|stored| (stored.spec, stored.mod_revision)).unwrap_or_default();
            let mut policy = before.clone();
            edit(&mut policy);
            if policy != before {
                self.client.put_resource(name, &policy, Some(revision)).await?;
            }
            Ok(())
        };
        retry_on_conflict(None, write).await
    }

    pub(crate) async fn await_gateways(&self) -> Result<()> {
        let wait = Wait::at_most(GATEWAY_TIMEOUT);
        if !self.client.wait_for_gateways(None, Some(&self.namespace), wait).await?.complete {
            warn("a gateway has not confirmed the change; see `kengerctl gateway list`");
        }
        Ok(())
    }

    /// Waits until the gateways use a node, if one is online. One that keeps failing its check only delays the caller.
    pub(crate) async fn await_first_check(&self, timeout: Duration) {
        let check = async || {
            let mut nodes = self.online_nodes().await?;
            if nodes.is_empty() {
                return Ok(());
            }

            self.await_gateways().await?;
            for gateway in self.client.refreshed_gateways().await? {
                nodes.retain(|node| {
                    !gateway.nodes.iter().any(|used| used.id == node.id && used.problem.is_some())
                });
            }
            nodes.first().map(drop).ok_or_else(|| CommandError::Unavailable("no node is healthy".to_owned()))
        };
        let _ = eventually(timeout, check).await;
    }

    /// Returns true if a newer version replaces this rollout, as the leader would let it.
    pub(crate) async fn gives_way(&self, rollout: &Rollout) -> Result<bool> {
        if rollout.state != RolloutState::Blocked || rollout.settings.manual || !rollout.with.is_empty() {
            return Ok(false);
        }
        let policy = self.client.resource::<Policy>(self.namespace.as_str()).await?;
        Ok(policy.is_some_and(|policy| policy.spec.rollout.is_auto()))
    }

    /// Replaces the active rollout in one write. An abort could hit this version's own, which the leader may just have started.
    pub(super) async fn replace_rollout(&self, active: &Rollout, version: &ServiceVersion) -> Result<()> {
        let mut request = RolloutRequest::new(self.namespace.clone(), version.clone());
        request.again = true;
        request.replace = true;
        let Err(error) = self.start_or_join(&request).await else { return Ok(()) };

        // No rollout can start from a stable version that is down.
        let is_stable = |node: &Node| node.metadata.version().unwrap_or_default() == active.from.as_str();
        if self.online_nodes().await?.iter().any(|node| is_stable(node) && node.weight.get() > 0) {
            return Err(error);
        }
        self.abort().await
    }

    /// Prepares for the first node of a version. Returns its rollout, if that exists or must exist before the node does.
    pub(super) async fn begin_rollout(
        &self,
        version: &ServiceVersion,
        choice: RolloutChoice,
    ) -> Result<Option<Revision>> {
        let defeat = defeat(&self.rollouts().await?, version.as_str());
        if self.share(version).await? > Share::NONE {
            return Ok(None);
        }

        if let Some(defeat) = defeat.as_ref().filter(|_| !choice.again) {
            return Err(CommandError::Conflict(format!(
                "{version} {defeat}; to deploy it anyway, add --again"
            )));
        }
        if (defeat.is_none() && choice.is_automatic) || !self.is_rivalled(version).await? {
            return Ok(None);
        }
        self.start_rollout(version).await.map(Some)
    }

    /// Returns true if other versions get all requests.
    pub(super) async fn is_rivalled(&self, version: &ServiceVersion) -> Result<bool> {
        let serving = self.serving().await?;
        Ok(!serving.is_empty() && !serving.contains(version.as_str()))
    }

    pub(super) async fn start_rollout(&self, version: &ServiceVersion) -> Result<Revision> {
        let mut request = RolloutRequest::new(self.namespace.clone(), version.clone());
        request.again = true;
        match self.start_or_join(&request).await {
            Err(CommandError::Registry(error))
                if error.reason().as_ref().is_some_and(lacks_gateway) && self.routes().await?.is_empty() =>
            {
                Err(CommandError::Conflict(format!(
                    "no gateway serves {0}, so a canary cannot be judged; run `kengerctl route set HOST {0}`, or add --now",
                    self.namespace
                )))
            }
            started => started,
        }
    }

    /// Prepares to give a version all requests without a comparison. Returns a manual rollout of one step, unless there is nothing to
    /// replace. Unlike a split, it tells the other versions' nodes that they have lost.
    pub(super) async fn begin_switch(&self, version: &ServiceVersion) -> Result<Option<Revision>> {
        match self.active_rollout().await? {
            Some(active) if active.to == *version => return Ok(Some(active.id)),
            Some(_) => self.abort().await?,
            None => {}
        }

        if self.share(version).await? > Share::NONE || !self.is_rivalled(version).await? {
            return Ok(None);
        }

        let mut request = RolloutRequest::new(self.namespace.clone(), version.clone());
        request.again = true;
        request.steps = Some(vec![Share::ALL].try_into()?);
        request.manual = Some(true);
        disable_checks_and_vetoes(&mut request);
        self.start_or_join(&request).await.map(Some)
    }

    /// The leader or another machine may have started the same rollout.
    async fn start_or_join(&self, request: &RolloutRequest) -> Result<Revision> {
        match self.client.start_rollout(request).await {
            Ok(rollout) => Ok(rollout.id),
            Err(error) => {
                let same = self.active_rollout().await?.filter(|active| active.to == request.to);
                Ok(same.ok_or(error)?.id)
            }
        }
    }

    /// Returns the share that the split names for a version.
    pub(crate) async fn share(&self, version: &ServiceVersion) -> Result<Share> {
        let split = self.read().await?.and_then(|namespace| namespace.split);
        let mut shares = split.iter().flat_map(|split| split.shares.iter());
        Ok(shares.find(|(listed, _)| *listed == version).map_or(Share::NONE, |(_, share)| share))
    }

    /// Returns the old version of a rollout, or else the one with the largest share. It need not be alive.
    pub(crate) async fn stable_version(&self) -> Result<Option<ServiceVersion>> {
        let Some(namespace) = self.read().await? else { return Ok(None) };
        if let Some(active) = namespace.rollout.as_ref().filter(|rollout| rollout.state.is_active()) {
            return Ok(Some(active.from.clone()));
        }

        let largest =
            namespace.split.iter().flat_map(|split| split.shares.iter()).max_by_key(|(_, share)| *share);
        Ok(largest.map(|(version, _)| version.clone()).filter(|version| version.as_str() != OTHER_VERSIONS))
    }

    pub(crate) async fn abort(&self) -> Result<()> {
        self.client.abort_rollout(&RolloutSelect::new(self.namespace.clone(), None)).await?;
        Ok(())
    }

    /// Aborts the rollout of a version, unless that runs somewhere.
    pub(crate) async fn abort_if_orphaned(&self, version: &ServiceVersion) -> Result<()> {
        let is_own = self.active_rollout().await?.is_some_and(|active| active.to == *version);
        if is_own && !self.has_online_node(version).await? { self.abort().await } else { Ok(()) }
    }

    /// Gives a version all requests, without a rollout.
    pub(crate) async fn switch_to(&self, version: &ServiceVersion) -> Result<()> {
        let shares = Shares::with_rest([].into(), version.clone())?;
        self.client.set_split(&SplitSet::new(self.namespace.clone(), shares)).await?;
        Ok(())
    }
}

fn disable_checks_and_vetoes(request: &mut RolloutRequest) {
    request.checks = Some(Vec::new());
    request.require_text = Some(Vec::new());
    request.forbid_text = Some(Vec::new());
    request.queries = Some(Vec::new());
}

#[cfg(test)]
mod tests {
    use kenger_types::policy::RolloutPolicy;
    use serde_json::{from_value, json};

    use super::*;

    #[test]
    fn the_policy_cannot_veto_a_switch() {
        let mut request = RolloutRequest::new("web".parse().unwrap(), "v1".parse().unwrap());
        let policy = json!({"require_text": ["New"], "forbid_text": ["Old"], "queries": ["a < 1"]});
        let policy: RolloutPolicy = from_value(policy).unwrap();
        disable_checks_and_vetoes(&mut request);
        request.apply_defaults(|_| policy.clone()).unwrap();
        assert_eq!(request.options().quoted_flags(), "");
    }
}
