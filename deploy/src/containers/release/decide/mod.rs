//! Turns a request and a snapshot into a plan, or a refusal. Nothing here has I/O or reads a clock.
//!
//! [`release`] and [`rollback`] put the plan together, from the answers to these questions:
//!
//! | module | question |
//! |---|---|
//! | [`roles`] | what is each other service: a job, a one-shot, a worker? |
//! | [`scope`] | which of them change this time, and what do they need? |
//! | [`order`] | may the versions overlap? |
//! | [`refusals`], [`undeclared`] | may the release begin? |
//! | [`steps`] | what happens, in which order? |
//! | [`notes`] | what else should the operator know? |
//!
//! All of them read the [`situation`]. `deploy/tests/scenarios/` has their tests.

mod notes;
mod order;
mod refusals;
mod release;
mod roles;
mod rollback;
mod scope;
mod situation;
mod steps;
mod undeclared;

use self::situation::Situation;
use super::plan::Decision;
use super::request::Request;
use super::snapshot::Snapshot;
use crate::Result;

pub(super) fn decide(request: &Request, snapshot: &Snapshot) -> Result<Decision> {
    let situation = Situation::new(request, snapshot);
    match request.rollback {
        true => rollback::decide(&situation),
        false => Ok(Decision::Act(Box::new(release::plan(&situation)?))),
    }
}

#[cfg(test)]
mod tests {
    mod scenarios;
}
