//! The interface of an operator's procedure, and the steps that procedures share.

use std::time::Duration;

use futures_util::future::LocalBoxFuture;
use tokio::time::{Instant, sleep};

use crate::actors::{Ctl, Setup, Testbed};
use crate::harness::MemberId;
use crate::nemesis::members;

/// Without a fault, each step must succeed within this time.
const STEP_LIMIT: Duration = Duration::from_secs(45);
pub(super) const RETRY_PAUSE: Duration = Duration::from_millis(300);

/// A task of an operator, in three parts: before the fault, during it, and after it.
pub(crate) trait Procedure {
    /// # Errors
    /// The machine or the network of this run does not support the procedure.
    fn prepare(&mut self, _setup: &mut Setup) -> Result<(), String> {
        Ok(())
    }

    /// Returns false once the procedure cannot be repeated in this run.
    fn is_possible(&self) -> bool {
        true
    }

    /// Takes the steps before the one that the fault interrupts. All members work when it is called.
    async fn lead_up(&mut self, testbed: &mut Testbed) -> Step;

    /// Starts the step, while the members in `down` store nothing. The future is dropped before the fault ends.
    fn start(&mut self, testbed: &mut Testbed, down: &[MemberId]) -> LocalBoxFuture<'static, ()>;

    /// Completes the procedure after the fault.
    ///
    /// # Panics
    /// That is impossible, which fails the run.
    async fn complete(&mut self, testbed: &mut Testbed);
}

/// The step that a fault interrupts.
pub(crate) struct Step {
    /// For people.
    pub(super) name: String,
    /// Its approximate duration without a fault, apart from the start of its process.
    pub(super) duration: Duration,
    /// A member that the fault must not affect.
    pub(super) spared: Option<MemberId>,
}

/// Retries a step while no fault is in effect.
///
/// # Panics
/// It does not succeed in time.
pub(super) async fn insist<T>(what: &str, mut step: impl AsyncFnMut() -> Result<T, String>) -> T {
    let deadline = Instant::now() + STEP_LIMIT;
    loop {
        match step().await {
            Ok(value) => return value,
            Err(reason) => assert!(
                Instant::now() < deadline,
                "{what} failed for {STEP_LIMIT:?} without a fault: {reason}"
            ),
        }
        sleep(RETRY_PAUSE).await;
    }
}

/// Retries a command until it succeeds. The end of the fault bounds this.
pub(super) async fn keep_trying(ctl: Ctl, line: String) {
    while !ctl.run(&line).await.is_success() {
        sleep(RETRY_PAUSE).await;
    }
}

pub(super) async fn wait_for_leader(testbed: &Testbed) -> MemberId {
    insist("the election", async || members::leader(testbed).await.ok_or("there is no leader".to_owned()))
        .await
}

pub(super) async fn wait_until_all_work(testbed: &mut Testbed) {
    insist("the return of all members", async || {
        testbed.check_members();
        members::check_all_work(testbed).await
    })
    .await;
}
