//! Decides about a release by the findings about each of its services, which change together.

use kenger_types::reason::{self, Reason};
use kenger_types::rollout::{Rollout, RolloutState};
use kenger_types::{NamespaceName, Share};

/// The state of one service in the current step.
#[derive(Debug, Clone, PartialEq)]
pub enum Finding {
    /// The step must last longer.
    Incomplete,
    /// The next step can begin. If that is the last one, the stable version keeps this share.
    Complete { rest: Share },
    /// The last step is ready for its stage at 100%, or all sticky clients are in the share that the stable version keeps.
    NeedsAllClients,
    /// The rollout cannot continue. The reason has no changing numbers, because each change is a write.
    Obstacle(Reason),
    /// The canary is worse than the stable version, as this reason shows.
    Fails(Reason),
}

#[derive(Debug, Clone, PartialEq)]
pub enum Decision {
    /// Begin the next step, or complete the rollout after the last one.
    Advance {
        rest: Share,
    },
    /// Continue the last step with all requests.
    Widen,
    Block(Reason),
    Unblock,
    RollBack(Reason),
}

/// Returns the change that follows. `rollout` is that of any service: step and state are the same.
pub fn decide(rollout: &Rollout, findings: &[(&NamespaceName, Finding)]) -> Option<Decision> {
    let find = |reason: fn(&Finding) -> Option<&Reason>| {
        let (ns, reason) = findings.iter().find_map(|(ns, finding)| Some((ns, reason(finding)?)))?;
        Some(if findings.len() > 1 { reason::in_namespace(ns, reason.clone()) } else { reason.clone() })
    };
    let failure = find(|finding| if let Finding::Fails(reason) = finding { Some(reason) } else { None });
    if let Some(reason) = failure {
        return Some(Decision::RollBack(reason));
    }
    if rollout.state == RolloutState::Paused {
        return None;
    }

    let obstacle = find(|finding| if let Finding::Obstacle(reason) = finding { Some(reason) } else { None });
    match obstacle {
        Some(reason) if rollout.state == RolloutState::Blocked && rollout.reason == reason.text() => {
            return None;
        }
        Some(reason) => return Some(Decision::Block(reason)),
        None if rollout.state == RolloutState::Blocked => return Some(Decision::Unblock),
        None => {}
    }

    let mut largest_rest = None;
    let mut widens = false;
    for (_, finding) in findings {
        match finding {
            Finding::Complete { rest } => largest_rest = largest_rest.max(Some(*rest)),
            Finding::NeedsAllClients => widens = true,
            _ => return None,
        }
    }
    if widens { Some(Decision::Widen) } else { largest_rest.map(|rest| Decision::Advance { rest }) }
}
