//! Restarts real programs behind a gateway, one after the other and without a pause, while clients send requests. No
//! request may fail or be executed twice, which [`executions`] checks.
//!
//! [`program`] has the programs: each registers in another way. An [`instance`] is a running one. [`load`] sends the
//! requests, and [`front`] has the proxies: a Kenger gateway, or nginx with an upstream list that is changed before and
//! after each restart, as people do it without a registry.

mod executions;
mod front;
mod instance;
mod load;
mod program;
mod websocket;

use std::cell::Cell;
use std::time::Duration;

use futures_util::future::try_join_all;
use tokio::sync::Barrier;
use tokio::task::LocalSet;
use tokio::time::{Instant, sleep};

use crate::harness::{Cluster, Settings};
pub use executions::Executions;
use front::Front;
use instance::Instance;
use load::{Load, Totals};
pub use program::Program;

/// Instances of each program. With two, each restart takes half of them.
const INSTANCES: usize = 2;
/// The clients continue for this time after the last restart.
const AFTERWARDS: Duration = Duration::from_secs(1);

/// The restarts to make.
#[derive(Debug, Clone)]
pub struct Plan {
    pub programs: Vec<Program>,
    /// Restarts of all programs together, behind each proxy. Each instance is restarted at
    /// least once, and programs that start quickly more often.
    pub restarts: usize,
    /// Also run the programs behind nginx, at the same time.
    pub with_nginx: bool,
    /// Kill the leader just before the second restart of each program, which then drains during the election.
    pub kill_leader: bool,
}

/// The restarts of one program behind one proxy.
#[derive(Debug)]
pub struct Deploys {
    pub program: Program,
    pub proxy: &'static str,
    pub restarts: usize,
    pub took: Duration,
    pub requests: u64,
    /// The first failures, for people.
    pub failures: Vec<String>,
    pub failed: u64,
    pub slowest: Duration,
    /// `None` if the program keeps no request log.
    pub executions: Option<Executions>,
}

impl Plan {
    /// Returns the number of restarts, of all programs behind all proxies.
    pub fn total(&self) -> usize {
        self.restarts * (1 + usize::from(self.with_nginx))
    }
}

impl Deploys {
    /// Returns true if a request through Kenger's gateway failed or was executed twice.
    pub fn is_our_failure(&self) -> bool {
        let has_duplicates = self.executions.as_ref().is_some_and(|executions| executions.duplicates > 0);
        (self.failed > 0 || has_duplicates) && self.proxy == front::KENGER
    }
}

/// Runs all programs of the plan at the same time. Calls `progress` after each restart.
///
/// # Errors
/// A program cannot be started, or does not stop.
pub async fn run(plan: &Plan, progress: impl Fn()) -> Result<Vec<Deploys>, String> {
    // The clients are tasks of this thread.
    LocalSet::new().run_until(run_all(plan, progress)).await
}

async fn run_all(plan: &Plan, progress: impl Fn()) -> Result<Vec<Deploys>, String> {
    let mut cluster = Cluster::start(Settings::default()).await;
    let gateway = Front::gateway(&cluster, &plan.programs).await?;
    let nginx = match plan.with_nginx {
        true => Some(Front::nginx(&cluster, &plan.programs)?),
        false => None,
    };
    let fronts = [Some(&gateway), nginx.as_ref()];
    let left = [plan.restarts; 2].map(Cell::new);
    let mut runs = Vec::new();
    for (front, left) in fronts.into_iter().flatten().zip(&left) {
        let programs = plan.programs.iter().filter(|program| front.can_serve(**program));
        runs.extend(programs.map(|program| (*program, front, left)));
    }

    // All programs meet here twice: before and after the kill.
    let kill = plan.kill_leader.then(|| Barrier::new(runs.len() + 1));
    let kill_leader = async {
        if let Some(kill) = &kill {
            kill.wait().await;
            cluster.kill(cluster.wait_for_leader().await);
            kill.wait().await;
        }
        Ok(())
    };
    let runs = runs
        .into_iter()
        .map(|(program, front, left)| restart_while_left(program, front, left, kill.as_ref(), &progress));
    let (deploys, ()) = tokio::try_join!(try_join_all(runs), kill_leader)?;
    Ok(deploys)
}

/// Restarts the instances of a program in turn, as long as restarts are `left`.
async fn restart_while_left(
    program: Program,
    front: &Front,
    left: &Cell<usize>,
    leader_kill: Option<&Barrier>,
    progress: &impl Fn(),
) -> Result<Deploys, String> {
    let mut instances = Vec::new();
    for number in 0..INSTANCES {
        let mut instance = Instance::new(program, number, front);
        instance.start(front).await?;
        instances.push(instance);
    }
    let url = front.url(program);
    load::until_served(&url).await?;
    let (load, began) = (Load::start(program, &url), Instant::now());
    let mut restarts = 0;
    // Each instance at least once, however slowly the program starts.
    while restarts < INSTANCES || left.get() > 0 {
        if let Some(kill) = leader_kill.filter(|_| restarts == 1) {
            kill.wait().await;
            kill.wait().await;
        }
        left.set(left.get().saturating_sub(1));
        let instance = &mut instances[restarts % INSTANCES];
        instance.stop(front).await?;
        instance.start(front).await?;
        restarts += 1;
        progress();
    }
    let took = began.elapsed();
    sleep(AFTERWARDS).await;
    let Totals { requests, failed, failures, slowest } = load.stop().await;
    try_join_all(instances.iter_mut().map(|instance| instance.stop(front))).await?;

    let executions = program.request_log(front.directory()).map(|log| Executions::read(&log)).transpose()?;
    Ok(Deploys {
        program,
        proxy: front.name(),
        restarts,
        took,
        requests,
        failures,
        failed,
        slowest,
        executions,
    })
}
