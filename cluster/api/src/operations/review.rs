//! Makes a change with its review: the same steps for a write and its dry run, and for every interface.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use kenger_cluster::state::{Command, NamespaceRecord, Output, Proposal, State};
use kenger_cluster::{Committed, Preview};
use kenger_types::review::{Confirmed, Hazard, Review, Terms};
use kenger_types::{NodeId, Revision};
use tokio::time::timeout;

use super::{At, Result, Reviewed, propose};
use crate::access::Caller;
use crate::api::Api;
use crate::error::HttpError;

/// Without the reports of the gateways by then, the remarks rely on heartbeats. The write never waits for them.
const HEALTH_TIMEOUT: Duration = Duration::from_millis(600);

/// What a command has done, or would do.
pub(super) struct Made {
    /// After the command; in a dry run, before it.
    pub(super) revision: Revision,
    pub(super) output: Output,
    /// The state to describe the output with.
    pub(super) state: Arc<State>,
    pub(super) review: Review,
}

impl Made {
    /// Returns the output of a command that changes a namespace.
    pub(super) fn namespace(&self) -> Result<&NamespaceRecord> {
        match &self.output {
            Output::Namespace(namespace) => Ok(namespace),
            other => Err(HttpError::unexpected(other)),
        }
    }

    /// Returns the response with this data.
    pub(super) fn respond<T>(self, data: T) -> At<Reviewed<T>> {
        At::new(self.revision, Reviewed { data, review: self.review })
    }
}

/// Reviews a command, and carries it out unless that objects or the terms ask for a dry run.
pub(super) async fn make(api: &Api, caller: &Caller, command: Command, terms: &Terms) -> Result<Made> {
    // A new cluster has no schema until then, and its state would reject the command.
    api.member().wait_for_first_revision().await;
    // Also before the turn: without a quorum, the requests would wait for each other's timeouts.
    api.prepare_read(false).await?;
    let turn = match Preview::may_write_routes(&command) {
        true => Some(api.route_turn.lock().await),
        false => None,
    };
    if turn.is_some() {
        api.prepare_read(false).await?;
    }

    let before = api.member().state();
    let proposal = Proposal::new(api.member().wall_clock().unix_ms(), command.clone()).by(caller.actor());
    let confirmed = terms.confirm.clone().unwrap_or_default();
    let mut review = Review::default();
    let preview;
    (preview, review.hazards) = check(api, Arc::clone(&before), proposal, confirmed.clone()).await?;

    let write = async {
        let _turn = turn;
        if terms.dry_run {
            return Ok::<_, HttpError>(None);
        }
        let _turn = api.limits.proposal_turn(caller).await;
        Ok(Some(api.member().propose_reviewed(command, caller.actor(), &confirmed).await??))
    };
    let (committed, failing) = tokio::try_join!(write, async { Ok(failing_nodes(api, &preview).await) })?;
    let remarking = api.member().compute(move || (preview.remarks(&failing), preview.into_result()));
    let (remarks, (output, after)) = remarking.await.map_err(|_| HttpError::internal())?;
    review.remarks = remarks;

    Ok(match committed {
        Some(Committed { revision, output }) => {
            Made { revision, output, state: api.member().state(), review }
        }
        None => Made { revision: before.revision(), output, state: Arc::new(after), review },
    })
}

async fn check(
    api: &Api,
    before: Arc<State>,
    proposal: Proposal,
    confirmed: Confirmed,
) -> Result<(Preview, Vec<Hazard>)> {
    let checking = api.member().compute(move || {
        let preview = Preview::new(&before, proposal)?;
        let hazards = preview.check(&confirmed)?;
        Ok((preview, hazards))
    });
    checking.await.map_err(|_| HttpError::internal())?
}

/// As [`make`], for a command that services send for their own nodes at each stop. Only an operator's is reviewed.
pub(super) async fn make_routine(
    api: &Api,
    caller: &Caller,
    command: Command,
    terms: &Terms,
) -> Result<Made> {
    if *terms != Terms::default() || command.is_audited(&caller.actor()) {
        return make(api, caller, command, terms).await;
    }
    let Committed { revision, output } = propose(api, caller, command).await?;
    Ok(Made { revision, output, state: api.member().state(), review: Review::default() })
}

async fn failing_nodes(api: &Api, preview: &Preview) -> Arc<HashSet<NodeId>> {
    if !preview.needs_health() {
        return Arc::default();
    }
    timeout(HEALTH_TIMEOUT, api.failing_nodes.get(api.member())).await.unwrap_or_default()
}
