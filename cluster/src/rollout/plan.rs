//! Checks that a requested rollout can reach a verdict, and plans its steps. Operators and the leader start rollouts the same way.

use kenger_state::{Command, State};
use kenger_types::api::RolloutRequest;
use kenger_types::gateway::{Gateway, GatewayStatus, WithDiagnostics};
use kenger_types::policy::Policy;
use kenger_types::reason::{self, Reason};
use kenger_types::rollout::Replacement;
use kenger_types::rollout_options::RolloutOptions;
use kenger_types::{NamespaceName, Share, rollout_plan, traffic};

use super::hold::has_auto_rollouts;
use crate::callers::Callers;

/// A request with the defaults of its policies, which has passed all checks that need no gateway.
#[derive(Debug)]
pub struct RolloutPlan<'a> {
    state: &'a State,
    request: RolloutRequest,
    services: Vec<Replacement>,
    is_rollback: bool,
    /// The request or the policy asks for checks. The default check of automatic rollouts is no reason to insist on a gateway.
    wants_checks: bool,
}

impl<'a> RolloutPlan<'a> {
    /// # Errors
    /// The policies disagree, a version is mistyped, or the options are too many.
    pub fn new(state: &'a State, mut request: RolloutRequest) -> Result<Self, Reason> {
        let policy =
            |ns: &NamespaceName| state.resource::<Policy>(ns.as_str()).map(|it| it.value).unwrap_or_default();
        let own = policy(&request.ns).rollout;
        let names_checks = request.checks.is_some() || own.checks.is_some() || own.replay.is_some();
        request.apply_defaults(|ns| policy(ns).rollout_defaults()).map_err(reason::verbatim)?;
        request.options().validate().map_err(reason::verbatim)?;
        let has_texts = [&request.require_text, &request.forbid_text]
            .into_iter()
            .flatten()
            .any(|texts| !texts.is_empty());
        let wants_checks = (names_checks || has_texts) && !request.options().checks.is_empty();

        let services = request.services();
        for Replacement { ns, from, to } in &services {
            state.check_versions(ns, |check| check.rollout(from.as_ref(), to))?;
        }
        Ok(Self { state, request, services, is_rollback: false, wants_checks })
    }

    /// Records that an operator returns to an earlier version.
    pub fn mark_as_rollback(&mut self) {
        self.is_rollback = true;
    }

    pub fn namespaces(&self) -> Vec<NamespaceName> {
        self.services.iter().map(|service| service.ns.clone()).collect()
    }

    /// Returns whether [`RolloutPlan::into_command`] looks at the gateways.
    pub fn needs_gateways(&self) -> bool {
        // A missing namespace has no gateway either, and `apply` has the better error for it.
        let exists = self.services.iter().all(|service| self.state.namespace(&service.ns).is_some());
        exists && (!self.request.settings().manual || !self.request.options().checks.is_empty())
    }

    /// Returns the command that starts the rollout in the name of `by`. `callers` are those of [`RolloutPlan::namespaces`].
    ///
    /// # Errors
    /// Neither gateways nor callers can provide the evidence.
    pub fn into_command(
        mut self,
        gateways: &[WithDiagnostics<Gateway>],
        callers: &[Callers],
        by: &str,
    ) -> Result<Command, Reason> {
        if self.needs_gateways() && self.relies_on_callers(gateways, callers) {
            self.request.checks = None;
        } else if self.needs_gateways() {
            for service in &self.services {
                check_gateways(gateways, &service.ns, &self.request.options())?;
            }
            self.choose_pace(gateways, callers);
        }

        let options = self.request.options();
        let settings = self.request.settings();
        let RolloutRequest { steps, again, replace, if_revision, .. } = self.request;
        Ok(Command::StartRollout {
            services: self.services,
            steps: steps.unwrap_or_default(),
            settings,
            by: by.to_owned(),
            again,
            replace,
            if_revision,
            options,
            is_rollback: self.is_rollback,
        })
    }

    /// Callers cannot stand in for a gateway that has fallen silent, send checks, or pair the versions of several services.
    fn relies_on_callers(&self, gateways: &[WithDiagnostics<Gateway>], callers: &[Callers]) -> bool {
        let mut serving = gateways.iter().filter(|gateway| gateway.namespaces.contains_key(&self.request.ns));
        matches!(callers, [only] if only.can_report())
            && !self.wants_checks
            && serving.all(|gateway| gateway.status == GatewayStatus::Unable)
    }

    /// The shares follow the service with the fewest requests, and the one with the smallest canary.
    fn choose_pace(&mut self, gateways: &[WithDiagnostics<Gateway>], callers: &[Callers]) {
        // Nobody counts direct calls between rollouts, so a service that has only those may be busy.
        let quiet_ok = self.request.settings().quiet_ok;
        let is_measured = self.services.iter().zip(callers).all(|(service, callers)| {
            let is_called = (callers.has_reporting() || callers.has_unreported()) && !quiet_ok;
            is_traffic_known(gateways, &service.ns)
                && !(is_called && traffic::requests_per_second(gateways, &service.ns) == 0.0)
        });
        // The steps of a manual rollout do not wait for requests, so low traffic is no reason to skip one.
        if self.request.steps.is_some() || self.request.settings().manual || !is_measured {
            return;
        }

        let rates = self.services.iter().map(|service| traffic::requests_per_second(gateways, &service.ns));
        let lowest_rate = rates.clone().fold(f64::INFINITY, f64::min);
        let capacities = self.services.iter().filter_map(|service| capacity(self.state, service));
        let capacity = capacities.min().unwrap_or(Share::ALL);
        if self.may_hurry() {
            let (step_seconds, bake_seconds) = rollout_plan::automatic_times(rates.fold(0.0, f64::max));
            self.request.steps = Some(rollout_plan::automatic_steps(lowest_rate, capacity));
            self.request.step_seconds = Some(step_seconds);
            self.request.bake_seconds = Some(bake_seconds);
        } else {
            self.request.steps = Some(rollout_plan::steps_within(lowest_rate, capacity));
        }
    }

    /// Returns whether the times of the rollout follow its traffic.
    fn may_hurry(&self) -> bool {
        let Self { state, request, services, .. } = self;
        let has_times = request.step_seconds.is_some() || request.bake_seconds.is_some();
        let needs_traffic = request.options().checks.is_empty() && !request.settings().quiet_ok;
        !has_times && !needs_traffic && services.iter().all(|service| has_auto_rollouts(state, &service.ns))
    }
}

/// Unknown traffic is not low traffic: a gateway may not have reported to a new leader yet.
pub(super) fn is_traffic_known(gateways: &[WithDiagnostics<Gateway>], ns: &NamespaceName) -> bool {
    let mut unmeasured =
        gateways.iter().filter(|it| it.status == GatewayStatus::Reporting && it.version.is_none());
    !unmeasured.any(|gateway| gateway.namespaces.contains_key(ns))
}

/// Fails if no gateway can provide the evidence about a namespace.
fn check_gateways(
    gateways: &[WithDiagnostics<Gateway>],
    ns: &NamespaceName,
    options: &RolloutOptions,
) -> Result<(), Reason> {
    let serving = || gateways.iter().filter(|gateway| gateway.namespaces.contains_key(ns));
    if serving().any(|gateway| gateway.status == GatewayStatus::Reporting) {
        return Ok(());
    }

    Err(match serving().find_map(|it| Some((&it.name, it.diagnostics.foreign_cluster?))) {
        Some((name, cluster)) => reason::gateway_rejects(name, reason::foreign_cluster(cluster)),
        None if !options.checks.is_empty() => reason::no_gateway_for_checks(ns),
        None => reason::no_gateway(ns),
    })
}

/// Returns the share that the online canary nodes can take, or `None` if there are none yet.
fn capacity(state: &State, service: &Replacement) -> Option<Share> {
    let namespace = state.namespace(&service.ns)?;
    let mut weights = state.version_weights(namespace.id);

    let canary = weights.remove(&service.to).filter(|weight| *weight > 0)?;
    weights.retain(|version, _| match &service.from {
        Some(from) => from == version,
        None => namespace.split.as_ref().is_none_or(|split| split.shares.of(version.as_str()) > Share::NONE),
    });
    Some(rollout_plan::capacity(canary, weights.into_values().max()?))
}
