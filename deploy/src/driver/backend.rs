//! What a deployment needs from the supervisor of its versions.

use std::collections::BTreeSet;
use std::time::Duration;

use kenger_types::{Host, Node, ServiceVersion};
use tokio_util::sync::CancellationToken;

use super::pause::Pause;
use crate::{CommandError, Result};

/// The command that deploys.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Tool {
    /// It can wait for a rollout, and its losers stop automatically.
    Deploy,
    /// Only the command removes losers, so it also ends what an interrupted one has left.
    Release,
}

#[derive(Clone, Copy)]
pub(crate) struct Options {
    /// The version gets all requests once it is healthy.
    pub(crate) is_immediate: bool,
    pub(crate) is_rollback: bool,
    /// The code has run here, so it needs no migration.
    pub(crate) skips_jobs: bool,
    /// The version may have lost before.
    pub(crate) again: bool,
    /// The rollout of another version is aborted.
    pub(crate) replace: bool,
}

impl Options {
    pub(crate) const ROLLBACK: Self =
        Self { is_immediate: true, is_rollback: true, skips_jobs: true, again: true, replace: true };
}

/// What is known about a version before its deployment begins.
pub(crate) struct Candidate {
    pub(crate) version: ServiceVersion,
    /// False if the version was running before this command.
    pub(crate) is_new: bool,
    /// An earlier command has finished this deployment, so there is nothing to withdraw.
    pub(crate) was_complete: bool,
    /// False for a version from before its service used Kenger. Nothing in the registry can be switched to it.
    pub(crate) uses_registry: bool,
    /// A namespace without a route is probably meant to get an open one.
    pub(crate) expects_route: bool,
    pub(crate) rollback_command: String,
    /// Advice for the operator, if a failure of [`Backend::finish_withdrawal`] would leave the deployment undecided.
    pub(crate) way_forward: Option<String>,
}

/// One version on this machine, and the versions that it replaces.
///
/// A step returns `Ok(Some(failure))` if the version is at fault, and `Err` if the machine or the registry is.
pub(crate) trait Backend {
    /// What went wrong, and whose log has the details.
    type Failure;

    const TOOL: Tool;
    /// The time between two calls of [`Self::find_crash`].
    const WATCH_INTERVAL: Duration;

    /// Tells the nodes whose host is a machine on which the operator runs the same command.
    fn names_machine(node: &Node) -> bool;

    /// Is called once, before the first step.
    fn candidate(&self) -> Candidate;

    /// Describes what happens when nobody watches the rollout.
    fn detached(&self) -> CommandError;

    /// Prepares all that it can without disturbing the running versions. Is also called for a version that runs.
    async fn install(&mut self) -> Result<()>;

    /// If the versions cannot overlap, makes the gateways hold requests and stops the other versions.
    async fn make_room(&mut self) -> Result<()>;

    /// Runs what must precede the version, such as a migration.
    async fn run_jobs(&mut self, interrupt: &CancellationToken) -> Result<Option<Self::Failure>>;

    async fn start(&mut self) -> Result<Option<Self::Failure>>;

    /// Waits until the version is healthy and registered. `hosts_before` served before it started.
    async fn await_ready(&mut self, hosts_before: &BTreeSet<Host>) -> Result<Option<Self::Failure>>;

    /// Looks for a failure that the rollout might not see.
    async fn find_crash(&self) -> Result<Option<Self::Failure>>;

    /// Is called instead of [`Self::confirm`] if the rollout waits for other machines.
    async fn leave_paused(&self) -> Result<()>;

    /// Records that the version has won.
    async fn confirm(&mut self) -> Result<()>;

    /// Stops the versions that have lost, and names what is left for the operator to do.
    async fn clean_up(&mut self, hosts_before: &BTreeSet<Host>) -> Result<()>;

    /// Returns the failure for a `problem` that the driver has found, such as `was rolled back`.
    async fn failure(&self, problem: &str) -> Self::Failure;

    /// Returns the error to exit with. Is called while the version's log still exists.
    async fn explain(&self, failure: &Self::Failure) -> CommandError;

    /// Is called after a failure. With a result, nothing is withdrawn. Without one, no job may run any more.
    async fn pause(&mut self) -> Result<Option<Pause>> {
        Ok(None)
    }

    /// The part of a withdrawal before the split returns to the stable version. It may leave a canary serving.
    async fn begin_withdrawal(&mut self) -> Result<()>;

    /// Recognizes a node of this deployment that is still registered after [`Self::begin_withdrawal`].
    fn is_leftover(&self, _node: &Node) -> bool {
        false
    }

    /// Removes what is left of the version, and leaves the displaced ones serving as before.
    async fn finish_withdrawal(&mut self) -> Result<()>;
}
