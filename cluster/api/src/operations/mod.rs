//! What clients can ask of a member, independent of their protocol.
//!
//! An operation is `async fn(&Api, &Authorized<ROLE>, Request) -> Result<Response>`. The type of its caller proves the
//! role. The operation checks the caller's namespaces, validates the request, and then calls [`read`], [`propose`] or [`review::make`].
//! One line in `routes` makes it an HTTP endpoint.

pub(crate) mod audit;
pub(crate) mod certificate;
pub(crate) mod cluster;
pub(crate) mod config;
pub(crate) mod containers;
pub(crate) mod crash;
pub(crate) mod file;
pub(crate) mod gateway;
pub(crate) mod heard;
pub(crate) mod heartbeat;
pub(crate) mod inventory;
pub(crate) mod invitation;
pub(crate) mod namespace;
pub(crate) mod node;
mod output;
mod parameter;
pub(crate) mod pause;
pub(crate) mod resource;
mod review;
pub(crate) mod role;
pub(crate) mod rollout;
pub(crate) mod split;
pub(crate) mod sync;
pub(crate) mod tls;
pub(crate) mod token;
mod versions;
pub(crate) mod webhook;
mod weight;

use std::sync::Arc;

use kenger_cluster::state::{Command, Proposal, State};
use kenger_cluster::{Committed, ProposeError};

use crate::access::Caller;
use crate::api::Api;
use crate::error::HttpError;
pub(crate) use output::{At, List, Reviewed};
pub(crate) use parameter::{Consistency, Namespaces, ReadQuery};
pub(crate) use role::Authorized;

pub(crate) type Result<T, E = HttpError> = std::result::Result<T, E>;

/// Returns the replicated state.
async fn read(api: &Api, consistency: Consistency) -> Result<At<Arc<State>>> {
    api.prepare_read(consistency.is_stale()).await?;

    let state = api.member().state();
    let leader_lag = consistency.is_stale().then(|| api.member().leadership().lag);
    Ok(At { revision: state.revision(), leader_lag, value: state })
}

/// Returns the latest state, unless it ends the caller's token: a revoked admin must not outrun a lagging member.
async fn current_state(api: &Api, caller: &Caller) -> Result<Arc<State>> {
    api.prepare_read(false).await?;
    api.authenticator.require_cluster_time().await?;
    api.authenticator.verify(caller)?;
    Ok(api.member().state())
}

/// Returns the state after the command. Fails if `apply` would reject it.
fn dry_run(state: &State, command: Command) -> Result<State> {
    let mut after = state.clone();
    after.apply(&Proposal::new(0, command)).result?;
    Ok(after)
}

/// Changes the replicated state on behalf of a caller. Nothing else in this crate proposes a caller's command, except [`review::make`].
async fn propose(api: &Api, caller: &Caller, command: Command) -> Result<Committed, ProposeError> {
    let _turn = api.limits.proposal_turn(caller).await;
    api.member().propose(command, caller.actor()).await
}
