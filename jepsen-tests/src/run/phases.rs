//! The phases of a run: preparation, faults, recovery, last reads, shutdown.

use std::time::Duration;

use futures_util::future::join_all;
use tokio::task::{JoinError, JoinHandle, JoinSet, LocalSet};
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::plan::{Plan, combine_floors, timers};
use super::progress::RunState;
use super::schedule::Schedule;
use crate::actors::{
    Clients, Setup, Testbed, member_process, monitor, monitor_overload, probe_writes, read_state,
};
use crate::harness::{Api, ServiceLinks};
use crate::history::{BATCHES, Floor, PROBES, ProcessEvent, Record, Run, StateRecord, Timers};
use crate::nemesis::Nemesis;
use crate::workload::{STOP_LIMIT, Workload};

/// After the last fault, when all members are ready again, clients work for this time: the checkers need to
/// see that the cluster has recovered.
const AFTERMATH: Duration = Duration::from_secs(6);
/// After the last fault every member must be ready within this time.
const RECOVERY_LIMIT: Duration = Duration::from_secs(45);
/// After the last write all members must have the same state within this time. Meanwhile nodes without
/// heartbeats are still deleted.
const AGREEMENT_LIMIT: Duration = Duration::from_secs(40);
/// Then all watchers must have received the last revision within this time. It is longer than a watcher stays
/// with a member that sends nothing.
const WATCH_LIMIT: Duration = Duration::from_secs(25);
const POLL_INTERVAL: Duration = Duration::from_millis(200);
const MEMBER_TIMEOUT: Duration = Duration::from_secs(3);

#[derive(Debug)]
pub(super) enum RunError {
    /// This machine lacks something that the run needs. No member was started.
    Unsupported(String),
    Failed(String),
}

/// Makes a run. Everything that happens is recorded in `state` at once, so that it is kept if the run fails.
/// Returns the problems that the history does not show.
pub(super) async fn run(plan: &Plan, state: &RunState) -> Result<Vec<String>, RunError> {
    let mut rng = fastrand::Rng::with_seed(plan.seed);
    let mut setup = Setup {
        settings: plan.settings(),
        directory: plan.directory.clone(),
        network: plan.backend.create_network(plan).map_err(RunError::Unsupported)?,
        needs_service_links: false,
    };
    let mut nemeses = plan.create_nemeses();
    let mut workloads = plan.create_workloads();
    workloads.iter_mut().for_each(|workload| workload.prepare(&mut setup));
    for (name, nemesis) in &mut nemeses {
        let prepared = nemesis.prepare(&mut setup).await;
        prepared.map_err(|reason| RunError::Unsupported(format!("{name}: {reason}")))?;
    }
    let timers = timers(&setup.settings);
    state.set_run(Run {
        command: plan.command(),
        seed: plan.seed,
        workloads: plan.workloads.clone(),
        nemeses: plan.nemeses.clone(),
        members: plan.members,
        timers,
        floor: floor(plan, &workloads, &nemeses),
        began_unix_ms: Some(state.began_unix_ms),
    });

    let (mut testbed, clients) = start(setup, state, timers, &mut rng).await;
    let mut schedule = Schedule::new(nemeses, timers, &mut rng);
    LocalSet::new()
        .run_until(run_cluster(plan, state, &mut testbed, &mut schedule, workloads, clients))
        .await
        .map_err(RunError::Failed)
}

/// Returns the least that the run must have done, for instance the number of faults. A run that did less proves
/// nothing.
fn floor(plan: &Plan, workloads: &[Box<dyn Workload>], nemeses: &[(String, Box<dyn Nemesis>)]) -> Floor {
    let seconds = plan.time_limit.as_secs();
    // The requests of probes and batches do not count, so they must not lower the floor for each key.
    let counted =
        plan.workloads.iter().zip(workloads).filter(|(name, _)| ![PROBES, BATCHES].contains(&name.as_str()));
    let of_workloads: Vec<_> = counted.map(|(_, workload)| workload.floor(seconds)).collect();
    let mut of_nemeses: Vec<_> = nemeses.iter().map(|(_, nemesis)| nemesis.floor(seconds)).collect();
    let faults = nemeses.iter().map(|(_, nemesis)| nemesis.faults_min(seconds));
    // An exclusive nemesis may leave the others no time.
    let faults =
        if nemeses.iter().any(|(_, nemesis)| nemesis.is_exclusive()) { faults.min() } else { faults.max() };
    of_nemeses.push(Floor { faults: faults.unwrap_or(0), ..Floor::default() });
    combine_floors(&of_workloads, &of_nemeses)
}

async fn start(
    setup: Setup,
    state: &RunState,
    timers: Timers,
    rng: &mut fastrand::Rng,
) -> (Testbed, Clients) {
    state.set_phase("starting the members");
    let Setup { settings, directory, network, needs_service_links } = setup;
    let cluster = network.start(settings).await;
    let recorder = state.recorder.clone();
    for id in cluster.ids() {
        recorder.note_process(&member_process(id), ProcessEvent::Started);
    }
    let token = cluster.pinned_token();
    let mut clients = Clients::new(cluster.apis(), token, recorder.clone(), timers, directory, rng.fork());
    let testbed_rng = rng.fork();
    let mut service_links = None;
    if needs_service_links {
        let links = ServiceLinks::start(&clients.apis, rng).await;
        clients.service_apis.clone_from(&links.apis);
        service_links = Some(links);
    }
    (Testbed::new(cluster, network, service_links, recorder, testbed_rng), clients)
}

/// Runs the phases during which the members are up.
async fn run_cluster(
    plan: &Plan,
    state: &RunState,
    testbed: &mut Testbed,
    schedule: &mut Schedule,
    workloads: Vec<Box<dyn Workload>>,
    mut clients: Clients,
) -> Result<Vec<String>, String> {
    let stop_monitors = CancellationToken::new();
    let monitors: Vec<JoinHandle<()>> = clients
        .apis
        .iter()
        .map(|api| tokio::spawn(monitor(api.clone(), testbed.recorder.clone(), stop_monitors.clone())))
        .chain([tokio::spawn(monitor_overload(testbed.recorder.clone(), stop_monitors.clone()))])
        .collect();
    clients.watch_all_members();
    clients.wait_for_watchers(WATCH_LIMIT).await?;
    let mut tasks = JoinSet::new();
    for workload in workloads {
        tasks.spawn_local(workload.run(clients.clone()));
    }

    let probe = clients.client();
    let mut problems = Vec::new();
    let faults_and_recovery = async {
        state.set_phase("injecting faults");
        schedule.run(testbed, Instant::now() + plan.time_limit).await;
        state.set_phase("recovering");
        let stop_probe = CancellationToken::new();
        let recovering = async {
            let problem = recover(testbed).await;
            stop_probe.cancel();
            problem
        };
        tokio::join!(recovering, probe_writes(probe, &clients, &stop_probe)).0
    };
    tokio::select! {
        problem = faults_and_recovery => problems.extend(problem),
        reason = first_failure(&mut tasks) => return Err(reason),
    }
    state.set_phase("stopping the clients");
    clients.stop.cancel();
    let stopping = timeout(STOP_LIMIT, async {
        while let Some(ended) = tasks.join_next().await {
            workload_result(ended)?;
        }
        Ok(())
    });
    stopping.await.unwrap_or_else(|_| Err(format!("a workload did not stop within {STOP_LIMIT:?}")))?;
    state.set_phase("reading the last state");
    let (states, problem) = read_last_states(testbed, &clients.apis).await;
    problems.extend(problem);
    let revision = states.iter().map(|state| state.revision).max().unwrap_or(0);
    states.into_iter().for_each(|state| testbed.recorder.note(Record::State(state)));
    problems.extend(clients.stop_watchers(revision, WATCH_LIMIT).await.err());
    stop_monitors.cancel();
    for monitor in monitors {
        monitor.await.map_err(|error| format!("a monitor failed: {error}"))?;
    }
    state.set_phase("stopping the members");
    testbed.check_members();
    for id in testbed.cluster.running() {
        testbed.stop(id).await;
    }
    // A run without any fault needs an explanation: the reasons why the faults could not be injected.
    if testbed.recorder.counts().faults == 0 {
        problems.extend(std::mem::take(&mut schedule.refusals));
    }
    Ok(problems)
}

/// Waits until a workload fails. Does not return if none does.
async fn first_failure(tasks: &mut JoinSet<Result<(), String>>) -> String {
    while let Some(ended) = tasks.join_next().await {
        if let Err(reason) = workload_result(ended) {
            return reason;
        }
    }
    std::future::pending().await
}

fn workload_result(ended: Result<Result<(), String>, JoinError>) -> Result<(), String> {
    ended.map_err(|error| format!("a workload failed: {error}"))?
}

/// Waits until every member is ready, and then for the aftermath. Returns a problem if a member is not ready
/// in time.
async fn recover(testbed: &mut Testbed) -> Option<String> {
    let started = Instant::now();
    let mut unready;
    loop {
        testbed.check_members();
        testbed.start_all();
        let apis = testbed.cluster.apis();
        let ready =
            join_all(apis.iter().map(|api| async { api.with_timeout(MEMBER_TIMEOUT).is_ready().await }))
                .await;
        // Members in `given_up` have refused their corrupted store and stay down.
        unready = std::iter::zip(testbed.ids(), ready)
            .filter(|(id, ready)| !ready && !testbed.given_up.contains(id))
            .map(|(id, _)| id)
            .collect::<Vec<_>>();
        if unready.is_empty() || started.elapsed() > RECOVERY_LIMIT {
            break;
        }
        sleep(POLL_INTERVAL).await;
    }
    let end = Instant::now() + AFTERMATH;
    while Instant::now() < end {
        sleep(POLL_INTERVAL).await;
        testbed.check_members();
    }
    let problem =
        || format!("members that were not ready {RECOVERY_LIMIT:?} after the last fault: {unready:?}");
    (!unready.is_empty()).then(problem)
}

/// Reads the states of all members until they agree. Returns a problem if they do not in time.
async fn read_last_states(testbed: &mut Testbed, apis: &[Api]) -> (Vec<StateRecord>, Option<String>) {
    let apis: Vec<_> = apis.iter().map(|api| api.with_timeout(MEMBER_TIMEOUT)).collect();
    let started = Instant::now();
    loop {
        testbed.check_members();
        let members: Vec<_> = apis.iter().filter(|api| !testbed.given_up.contains(&api.member)).collect();
        let read = join_all(members.iter().map(|api| read_state(api, &testbed.recorder))).await;
        let states: Vec<_> =
            read.into_iter().flatten().map(|state| StateRecord { is_final: true, ..state }).collect();
        let agree = states.windows(2).all(|pair| pair[0].revision == pair[1].revision);
        if agree && states.len() == members.len() {
            return (states, None);
        }
        if started.elapsed() > AGREEMENT_LIMIT {
            let revisions: Vec<_> = states.iter().map(|state| (state.member, state.revision)).collect();
            let problem = format!(
                "{AGREEMENT_LIMIT:?} after the last write the members had the revisions {revisions:?}"
            );
            return (states, Some(problem));
        }
        sleep(POLL_INTERVAL).await;
    }
}
