//! Decides which versions of a split serve when nodes fail.
//!
//! The shares are a decision of an operator or a rollout, and health checks can be wrong. So failed checks and missing heartbeats
//! move requests in the safe direction only: from a canary to the stable version, or from a smaller share to larger ones. In the
//! other direction, and to held versions, requests move only when nodes cannot be reached.

use kenger_types::Share;

use super::selection::{Candidate, Health, Role, SelectionRule, Serving};

/// How well a set of nodes can serve, from the best to the worst.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Condition {
    Healthy,
    /// Some nodes pass their checks, but silent, draining or unhealthy ones are needed.
    Degraded,
    /// Some nodes are reachable, but none passes its checks.
    Failing,
    Unreachable,
}

/// The nodes that divide one share, or the held nodes with one role.
#[derive(Debug, Clone, Copy)]
struct Pool {
    share: Share,
    role: Role,
    /// Selects the nodes that would serve if there were no other pool.
    rule: SelectionRule,
    condition: Condition,
    is_draining: bool,
    is_awaited: bool,
}

impl Pool {
    /// Returns `None` if no node could serve.
    fn new<'a>(
        share: Share,
        nodes: impl Iterator<Item = &'a Candidate<'a>>,
        panic_percent: u16,
    ) -> Option<Self> {
        let mut nodes: Vec<_> = nodes.copied().collect();
        let rule = SelectionRule::new(&nodes, panic_percent);
        nodes.retain(|node| rule.selects(node));

        let best = nodes.iter().min_by_key(|node| node.health)?;
        let condition = match best.health {
            _ if nodes.iter().all(|node| SelectionRule::STRICTEST.selects(node)) => Condition::Healthy,
            Health::Healthy => Condition::Degraded,
            Health::Unhealthy | Health::Starting => Condition::Failing,
            Health::Unreachable => Condition::Unreachable,
        };
        let is_draining = nodes.iter().all(|node| node.is_draining);
        Some(Self { share, role: best.role, rule, condition, is_draining, is_awaited: best.is_awaited })
    }

    /// Returns whether other pools take over rather than this one using doubtful nodes.
    fn yields_to(&self, pools: &[Pool]) -> bool {
        let is_successor = |other: &Pool| {
            other.share > Share::NONE && !other.is_draining && other.condition <= Condition::Degraded
        };
        if self.is_draining && pools.iter().any(is_successor) {
            return true;
        }

        let mut better = pools.iter().filter(|other| other.condition < self.condition);
        match self.role {
            _ if self.condition == Condition::Unreachable => better.next().is_some(),
            Role::Stable => false,
            Role::Canary => better.any(|other| other.role == Role::Stable),
            _ if self.is_awaited => better.any(|other| other.role != Role::Rejected),
            _ => better.map(|other| other.share.get()).sum::<u16>() >= self.share.get(),
        }
    }
}

/// The nodes of a namespace that serve.
#[derive(Debug)]
pub(super) enum Selection {
    Nothing,
    /// The rule for each position of the split.
    ByShares(Vec<SelectionRule>),
    /// No version with a share can serve, so the held nodes with this role do.
    Held(Role, SelectionRule),
}

impl Selection {
    pub(in crate::routing) fn new(
        shares: &[Share],
        candidates: &[Candidate<'_>],
        panic_percent: u16,
    ) -> Self {
        let pool_at = |(position, share): (usize, &Share)| {
            let nodes = candidates.iter().filter(|node| node.position == Some(position));
            Pool::new(*share, nodes, panic_percent)
        };
        let by_position: Vec<_> = shares.iter().enumerate().map(pool_at).collect();
        let standby = standby(candidates, panic_percent);
        let pools: Vec<_> = by_position.iter().flatten().copied().chain(standby).collect();

        let rule = |pool: &Option<Pool>| match pool {
            Some(pool) if !pool.yields_to(&pools) => pool.rule,
            _ => SelectionRule::STRICTEST,
        };
        let by_shares = Self::ByShares(by_position.iter().map(rule).collect());
        if candidates.iter().any(|node| by_shares.selects(node)) {
            return by_shares;
        }
        standby.map_or(Self::Nothing, |pool| Self::Held(pool.role, pool.rule))
    }

    pub(in crate::routing) fn selects(&self, node: &Candidate<'_>) -> bool {
        match self {
            Self::Nothing => false,
            Self::ByShares(rules) => node.position.is_some_and(|position| rules[position].selects(node)),
            Self::Held(role, rule) => stands_by(node, *role) && rule.selects(node),
        }
    }

    pub(super) fn is_in_panic(&self) -> bool {
        match self {
            Self::Nothing => false,
            Self::ByShares(rules) => rules.iter().any(|rule| rule.serving == Serving::Panic),
            Self::Held(_, rule) => rule.serving == Serving::Panic,
        }
    }
}

/// Returns the held nodes that may replace the versions with a share.
fn standby(candidates: &[Candidate<'_>], panic_percent: u16) -> Option<Pool> {
    let is_share_served = candidates
        .iter()
        .any(|node| node.is_usable() && !node.is_held() && !node.is_awaited && node.accepts_connections);
    let roles = Role::ALL.into_iter().filter(|role| *role == Role::Stable || !is_share_served);
    let pools = roles.filter_map(|role| {
        let nodes = candidates.iter().filter(|node| stands_by(node, role));
        Pool::new(Share::NONE, nodes, panic_percent)
    });
    pools.min_by_key(|pool| pool.condition == Condition::Unreachable)
}

fn stands_by(node: &Candidate<'_>, role: Role) -> bool {
    node.is_held() && node.role == role && !node.is_only_for_rules()
}
