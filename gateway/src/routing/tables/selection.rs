//! Selects the nodes that serve among those of one version, or of a namespace without a split.

use std::sync::Arc;

use kenger_types::silence::{Peak, are_silent_nodes_candidates};

use crate::routing::nodes::endpoint::Endpoint;
use crate::routing::versions::release::Side;
use crate::routing::versions::version_traffic::VersionSlot;

/// The mode in which a namespace is served.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Serving {
    /// Healthy nodes serve.
    Normal,
    /// Unhealthy nodes serve, too, because too little of the weight is healthy (Envoy's panic mode). A broken
    /// check must not take a service down, and a few healthy nodes must not get all of its traffic.
    Panic,
    /// No node can serve.
    Unavailable(NoNodeReason),
}

/// The reason why no node can serve.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum NoNodeReason {
    /// The gateway has received no state yet, neither from the registry nor from the cache.
    NothingKnown,
    /// The registry has no such namespace.
    NoSuchNamespace,
    NoNodes,
    AllOffline,
    /// Each online node has a weight of 0.
    AllWeightsZero,
    /// See [`Presence::Claimed`].
    AllClaimed,
    /// Only versions that are no fallback could serve.
    OnlyStandby,
    /// Only a rejected version could serve, and the request is a write. No table has this reason.
    OnlyRejected,
}

/// How tables treat a node by its [identity](super::identity).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Presence {
    /// The registry receives heartbeats.
    Online,
    /// It is online, but was interrupted after its last heartbeat. It serves if too few other nodes can.
    Doubted,
    /// It is online, but there is evidence that another program has its address. It gets no traffic.
    Claimed,
    /// The heartbeats have stopped, but the node may be alive: perhaps it only cannot reach the registry.
    Silent,
    /// The heartbeats have stopped, and the gateway could not reach the node either. It gets no
    /// traffic until the registry receives heartbeats again: another process may have its address.
    Lost,
}

/// The health of a node according to checks and traffic, from the best to the worst.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Health {
    /// It passes its checks, or was in service before its first check.
    Healthy,
    /// It accepts connections but fails its checks.
    Unhealthy,
    /// It has passed no check since it was registered or was last unreachable.
    Starting,
    /// It refuses connections or breaks them.
    Unreachable,
}

/// The part of a version in the last rollout. Held versions are a fallback in this order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Role {
    /// The old version of an active rollout.
    Stable,
    /// The new version of an active rollout.
    Canary,
    /// The old version of a rollout that has ended, or the new one if it is done.
    Proven,
    Other,
    /// It was rolled back, aborted, or stopped by this gateway.
    Rejected,
}

impl Role {
    pub(in crate::routing) const ALL: [Self; 5] =
        [Self::Stable, Self::Canary, Self::Proven, Self::Other, Self::Rejected];
}

/// A node that may become a part of a table.
#[derive(Debug, Clone, Copy)]
#[expect(clippy::struct_excessive_bools, reason = "the properties are independent")]
pub(crate) struct Candidate<'a> {
    pub(crate) endpoint: &'a Arc<Endpoint>,
    pub(crate) weight: u16,
    /// The number of addresses that divide the node's weight, see [`divide_weights`].
    pub(crate) addresses: u32,
    /// Its host name has another address of the same family.
    pub(crate) is_replica: bool,
    pub(crate) presence: Presence,
    /// When it registered and when it sent its last heartbeat, in milliseconds since 1970.
    pub(crate) lifetime: (u64, u64),
    pub(crate) health: Health,
    /// Its own health check fails. Panic mode doubts only the gateway's checks, so it serves only if no node is healthy.
    pub(crate) reports_failure: bool,
    /// Also true if it is unreachable only because requests got no response.
    pub(crate) accepts_connections: bool,
    /// It serves only if no other candidate can, because it is about to stop.
    pub(crate) is_draining: bool,
    /// It is an [outlier](crate::routing::nodes::outlier). It is selected as usual, but the other nodes of its group get its requests.
    pub(crate) is_ejected: bool,
    /// Many of its latest responses were 5xx.
    pub(crate) returns_errors: bool,
    /// The part of its weight by which it gets requests. Below 100 while it is new.
    pub(crate) share_percent: u32,
    /// The version of its service; empty if it has none.
    pub(crate) version: &'a str,
    /// The position of its version in the split. `None`: the split *holds* it, because its version has no share.
    pub(crate) position: Option<usize>,
    /// The counters of its version.
    pub(crate) version_slot: VersionSlot,
    /// The side of its version in the last rollout, which may have ended.
    pub(crate) side: Option<Side>,
    pub(crate) role: Role,
    /// Its version got a share before it was started, and has not served since. It takes over when it is ready.
    pub(crate) is_awaited: bool,
    /// It is held, and no fallback: it gets only the requests of a rule.
    pub(crate) is_withheld: bool,
    /// Its version has lost its share to versions that are all awaited. It keeps its requests until one of them has started.
    pub(crate) is_outgoing: bool,
}

impl Candidate<'_> {
    /// Returns whether the node has started, and is neither stopping, gone, rejected nor only for testers.
    pub(super) fn is_ready(&self) -> bool {
        self.is_usable()
            && !self.is_draining
            && !self.is_rejected()
            && !self.is_only_for_rules()
            && self.health <= Health::Unhealthy
    }

    pub(super) fn is_only_for_rules(&self) -> bool {
        self.is_withheld && !self.is_outgoing
    }

    /// Returns whether it may get a request at all.
    pub(super) fn is_usable(&self) -> bool {
        self.weight > 0 && matches!(self.presence, Presence::Online | Presence::Doubted | Presence::Silent)
    }

    /// A share overrules the verdict of a rollout.
    pub(super) fn is_rejected(&self) -> bool {
        self.role == Role::Rejected && self.is_held()
    }

    /// Returns this address's part of `percent` times the node's weight.
    pub(super) fn scaled_weight(&self, percent: u32) -> u32 {
        (u32::from(self.weight) * percent / self.addresses).max(self.weight.min(1).into())
    }

    pub(super) fn is_held(&self) -> bool {
        self.position.is_none()
    }
}

/// Divides the weight of each node among those of its addresses that have started. These must be neighbours in `candidates`.
pub(super) fn divide_weights(candidates: &mut [Candidate<'_>]) {
    let nodes = candidates.chunk_by_mut(|a, b| a.endpoint.shares_name_with(b.endpoint));
    for node in nodes.filter(|node| node.len() > 1) {
        let started =
            node.iter().filter(|address| address.is_usable() && address.health <= Health::Unhealthy).count();
        let addresses = u32::try_from(if started > 0 { started } else { node.len() }).unwrap_or(u32::MAX);
        let ipv6 = node.iter().filter(|address| address.endpoint.is_ipv6()).count();
        let is_replica = ipv6.max(node.len() - ipv6) > 1;
        for address in node {
            address.addresses = addresses;
            address.is_replica = is_replica;
        }
    }
}

/// Selects the candidates that serve.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct SelectionRule {
    pub(in crate::routing) serving: Serving,
    do_silent_nodes_serve: bool,
    do_doubted_nodes_serve: bool,
    /// Candidates with a worse health do not serve.
    worst: Health,
    do_draining_nodes_serve: bool,
}

impl SelectionRule {
    /// Only healthy online nodes serve.
    pub(super) const STRICTEST: Self = Self {
        serving: Serving::Normal,
        do_silent_nodes_serve: false,
        do_doubted_nodes_serve: false,
        worst: Health::Healthy,
        do_draining_nodes_serve: false,
    };

    /// While another node is healthy, draining nodes do not serve.
    pub(in crate::routing) fn new(candidates: &[Candidate<'_>], panic_percent: u16) -> Self {
        let all = Self::of(candidates, panic_percent);
        if candidates.iter().any(|candidate| candidate.is_draining) {
            let staying: Vec<_> =
                candidates.iter().filter(|candidate| !candidate.is_draining).copied().collect();
            let rule = Self::of(&staying, panic_percent);
            // Draining nodes are no better while all wait for their first check, for instance after the start of the gateway.
            if rule.worst <= Health::Unhealthy || (rule.is_untested() && all.is_untested()) {
                return rule;
            }
        }
        Self { do_draining_nodes_serve: true, ..all }
    }

    /// Returns whether only nodes without a passed check serve.
    fn is_untested(&self) -> bool {
        (self.serving, self.worst) == (Serving::Normal, Health::Starting)
    }

    /// Doubted nodes serve if they have more healthy weight than the confirmed ones, or if these alone would need a node that is
    /// not healthy.
    fn of(candidates: &[Candidate<'_>], panic_percent: u16) -> Self {
        let weight = |candidate: &Candidate<'_>| u64::from(candidate.scaled_weight(100));
        let with = |presence| candidates.iter().filter(move |candidate| candidate.presence == presence);
        let online =
            with(Presence::Online).filter(|node| node.health != Health::Unreachable).map(weight).sum();
        let silent =
            Peak::of(with(Presence::Silent).map(|node| (node.lifetime.0..=node.lifetime.1, weight(node))));
        let do_silent_nodes_serve = are_silent_nodes_candidates(online, silent.weight);

        let healthy = |presence| with(presence).filter(|node| node.health == Health::Healthy);
        let confirmed: u64 = healthy(Presence::Online)
            .filter(|node| !node.is_ejected && !node.returns_errors)
            .map(weight)
            .sum();
        let doubted: u64 = healthy(Presence::Doubted).map(weight).sum();

        let rule = Self { do_silent_nodes_serve, ..Self::STRICTEST }.by_health(candidates, panic_percent);
        if confirmed < doubted || rule.worst != Health::Healthy {
            return Self { do_doubted_nodes_serve: true, ..rule }.by_health(candidates, panic_percent);
        }
        rule
    }

    /// If less than `panic_percent` of the weight is healthy, unhealthy nodes serve, too. If no node is healthy, `worst` is
    /// worse than [`Health::Unhealthy`].
    fn by_health(self, candidates: &[Candidate<'_>], panic_percent: u16) -> Self {
        let mut weight_by_health = [0_u64; 4];
        let mut reported = 0;
        for candidate in candidates.iter().filter(|candidate| self.is_present(candidate)) {
            if candidate.reports_failure && candidate.health == Health::Unhealthy {
                reported += u64::from(candidate.scaled_weight(100));
            }
            weight_by_health[candidate.health as usize] += u64::from(candidate.scaled_weight(100));
        }
        let [healthy, unhealthy, starting, _] = weight_by_health;
        let (serving, worst) = if healthy > 0 {
            let is_enough = healthy * 100 >= (healthy + unhealthy - reported) * u64::from(panic_percent);
            if is_enough { (Serving::Normal, Health::Healthy) } else { (Serving::Panic, Health::Unhealthy) }
        } else if unhealthy > 0 {
            // If no node passes its check, the check itself is probably broken, also for new nodes.
            (Serving::Panic, Health::Starting)
        } else if starting > 0 {
            (Serving::Normal, Health::Starting)
        } else {
            (Serving::Panic, Health::Unreachable)
        };
        Self { serving, worst, ..self }
    }

    fn is_present(&self, candidate: &Candidate<'_>) -> bool {
        match candidate.presence {
            Presence::Online => true,
            Presence::Silent => self.do_silent_nodes_serve,
            Presence::Doubted => self.do_doubted_nodes_serve,
            Presence::Lost | Presence::Claimed => false,
        }
    }

    pub(in crate::routing) fn selects(&self, candidate: &Candidate<'_>) -> bool {
        candidate.weight > 0
            && candidate.health <= self.worst
            && (!candidate.reports_failure || self.worst > Health::Unhealthy)
            && self.is_present(candidate)
            && (self.do_draining_nodes_serve || !candidate.is_draining)
    }
}
