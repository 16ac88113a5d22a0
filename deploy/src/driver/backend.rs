//! What a deployment needs from the supervisor of its versions.

use std::collections::BTreeSet;
use std::time::Duration;

use kenger_types::{Host, Node, ServiceVersion};
use tokio_util::sync::CancellationToken;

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

    fn version(&self) -> &ServiceVersion;

    /// Returns false if the version was running before this command.
    fn is_new(&self) -> bool;

    /// Returns true if an earlier command has finished this deployment, so that there is nothing to withdraw.
    fn was_complete(&self) -> bool;

    /// Returns false for a version from before its service used Kenger. Nothing in the registry can be switched to it.
    fn uses_registry(&self) -> bool {
        true
    }

    /// Returns true if a namespace without a route is probably meant to get an open one.
    fn expects_route(&self) -> bool;

    /// Returns true if other versions must stop before this one starts.
    fn stops_first(&self) -> bool;

    fn rollback_command(&self) -> String;

    /// Describes what happens when nobody watches the rollout.
    fn detached(&self) -> CommandError;

    /// Prepares all that it can without disturbing the running versions. Is also called for a version that runs.
    async fn install(&mut self) -> Result<()>;

    /// Makes the gateways hold requests, and stops the other versions. Is called only if the version [stops first](Self::stops_first).
    async fn stop_others(&mut self) -> Result<()>;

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

    /// Returns advice for the operator if stopping the version could destroy data. It is then not withdrawn.
    async fn must_keep_running(&mut self) -> Result<Option<String>> {
        Ok(None)
    }

    /// The first half of a withdrawal, before the requests return to the stable version.
    async fn stop(&mut self) -> Result<()>;

    /// Recognizes a node of this deployment that is still registered after [`Self::stop`].
    fn is_leftover(&self, _node: &Node) -> bool {
        false
    }

    /// The second half: leaves the displaced versions serving as before.
    async fn restore_others(&mut self) -> Result<()>;

    /// Returns advice for the operator if a failure of [`Self::restore_others`] leaves the deployment undecided.
    fn way_forward(&self) -> Option<String> {
        None
    }
}
