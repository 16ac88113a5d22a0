//! Chooses the members for a fault, and observes whether the fault took effect.

use std::path::Path;
use std::time::Duration;

use futures_util::future::join_all;
use tokio::time::{Instant, sleep};

use crate::actors::Testbed;
use crate::harness::{Api, LinkId, MemberId, Network};

/// A signal takes effect within this time.
const SIGNAL_LIMIT: Duration = Duration::from_secs(2);
const PROBE_PACKETS: u32 = 3;
/// A working link may need several probes: a busy machine can lose packets.
const PROBES_MAX: usize = 3;
const STATUS_TIMEOUT: Duration = Duration::from_millis(800);
/// A member waits up to 2 seconds for the report of one that is busy.
const SLOW_STATUS_TIMEOUT: Duration = Duration::from_secs(3);

/// The members that a fault affects.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum MemberChoice {
    Leader,
    /// One random follower.
    Follower,
    /// As many random members as can fail while the others have a quorum. The leader may be one of them.
    Minority,
    /// One to a minority of random members.
    Some,
    /// So many followers that the others have no quorum.
    Majority,
    All,
}

impl MemberChoice {
    /// Chooses among the members that run and are not expected to exit.
    ///
    /// # Errors
    /// There is no such member at the moment.
    pub(super) async fn choose(self, testbed: &mut Testbed) -> Result<Vec<MemberId>, String> {
        check_complete(testbed).await?;
        let available = available(testbed);
        let leader = match self {
            MemberChoice::Leader | MemberChoice::Follower | MemberChoice::Majority => leader(testbed).await,
            _ => None,
        };
        let minority = testbed.minority();
        let chosen = match self {
            MemberChoice::Leader => leader.filter(|leader| available.contains(leader)).into_iter().collect(),
            MemberChoice::Follower | MemberChoice::Majority => {
                leader.ok_or("there is no leader")?;
                let followers: Vec<_> = available.into_iter().filter(|id| Some(*id) != leader).collect();
                testbed.choose(&followers, if self == MemberChoice::Majority { minority + 1 } else { 1 })
            }
            MemberChoice::Minority => testbed.choose(&available, minority),
            MemberChoice::Some => {
                let count = testbed.rng.usize(1..=minority);
                testbed.choose(&available, count)
            }
            MemberChoice::All => testbed.cluster.running(),
        };
        if chosen.is_empty() {
            Err(format!("no member is available for {self:?}"))
        } else {
            Ok(sorted(chosen))
        }
    }
}

/// Checks that a member takes part in the cluster. After another fault, it may wait with an empty data directory.
pub(super) async fn check_votes(testbed: &Testbed, id: MemberId) -> Result<(), String> {
    check_none_is_sick(testbed)?;
    if testbed.replacements.iter().any(|(members, task)| members.contains(&id) && !task.is_finished()) {
        return Err(format!("member {id} is still being replaced"));
    }
    let status = testbed.cluster.api(id).status().await.filter(|status| status.leader_id.is_some());
    let votes = status.is_some_and(|status| status.members.iter().any(|it| it.id.0 == id && it.voter));
    votes.then_some(()).ok_or_else(|| format!("member {id} does not vote yet"))
}

/// Rejects a fault while a member half works. Such faults last long, and together they would leave no majority for most of a run.
pub(super) fn check_none_is_sick(testbed: &Testbed) -> Result<(), String> {
    testbed.sick.first().map_or(Ok(()), |id| Err(format!("member {id} half works")))
}

/// Refuses a fault while a new cluster is being founded: until all members vote, it may need each of them.
pub(super) async fn check_complete(testbed: &mut Testbed) -> Result<(), String> {
    if testbed.is_founding {
        check_all_vote(testbed).await?;
        testbed.is_founding = false;
    }
    Ok(())
}

/// Checks that all members take part in the cluster.
pub(super) async fn check_all_vote(testbed: &Testbed) -> Result<(), String> {
    let leader = leader(testbed).await.ok_or("there is no leader")?;
    let status = testbed.cluster.api(leader).status().await.ok_or("the leader does not answer")?;
    let votes = status.members.iter().filter(|member| member.voter).count();
    let all = testbed.ids().len();
    if votes == all { Ok(()) } else { Err(format!("only {votes} of {all} members vote yet")) }
}

/// Checks that nothing is left of earlier faults: all members run, vote and are ready. Returns the leader.
pub(super) async fn check_all_work(testbed: &Testbed) -> Result<MemberId, String> {
    if available(testbed) != testbed.ids() || !testbed.corrupted.is_empty() {
        return Err("another fault has ended a member or its data".to_owned());
    }
    for id in testbed.ids() {
        check_votes(testbed, id).await?;
        if !testbed.cluster.api(id).is_ready().await {
            return Err(format!("member {id} is not ready"));
        }
    }
    leader(testbed).await.ok_or_else(|| "there is no leader".to_owned())
}

/// Returns the members that run, are not sick and are not expected to exit.
pub(super) fn available(testbed: &Testbed) -> Vec<MemberId> {
    testbed
        .cluster
        .running()
        .into_iter()
        .filter(|id| !testbed.may_exit.contains(id) && !testbed.sick.contains(id))
        .collect()
}

pub(super) fn sorted(mut ids: Vec<MemberId>) -> Vec<MemberId> {
    ids.sort_unstable();
    ids
}

/// Formats ids for people: `1, 2 and 3`.
pub(super) fn format_ids(ids: &[MemberId]) -> String {
    let words: Vec<_> = ids.iter().map(ToString::to_string).collect();
    match &words[..] {
        [] => "none".to_owned(),
        [only] => only.clone(),
        [first @ .., last] => format!("{} and {last}", first.join(", ")),
    }
}

/// Kills members that run. Returns evidence that their processes are gone.
pub(super) fn kill(testbed: &mut Testbed, ids: &[MemberId]) -> Option<String> {
    let pids: Vec<_> = ids.iter().map(|id| (*id, testbed.cluster.pid(*id))).collect();
    ids.iter().for_each(|id| testbed.kill(*id));
    let gone = pids.into_iter().map(|(id, pid)| {
        let pid = pid?;
        (!Path::new(&format!("/proc/{pid}")).exists())
            .then(|| format!("process {pid} of member {id} is gone"))
    });
    Some(gone.collect::<Option<Vec<_>>>()?.join("; "))
}

/// Starts the given members, unless they run or have no power. Returns evidence that all of them run.
pub(super) fn start(testbed: &mut Testbed, ids: &[MemberId]) -> Option<String> {
    let started = ids.iter().map(|id| {
        if testbed.cluster.pid(*id).is_none() && !testbed.without_power.contains(id) {
            testbed.start(*id);
        }
        testbed.cluster.pid(*id).map(|pid| format!("member {id} runs as process {pid}"))
    });
    Some(started.collect::<Option<Vec<_>>>()?.join("; "))
}

/// Waits until the process state of each member (see [`crate::harness::Process::state`]) is as wanted.
/// Returns the states as evidence; `None` if that takes too long.
pub(super) async fn wait_for_process_states(
    testbed: &Testbed,
    ids: &[MemberId],
    is_wanted: fn(char) -> bool,
) -> Option<String> {
    let deadline = Instant::now() + SIGNAL_LIMIT;
    loop {
        let states = ids.iter().map(|id| testbed.cluster.process_state(*id).map(|state| (*id, state)));
        // Another fault, such as a read-only disk, may have just ended a member. The checker `sanity` judges that exit.
        let states = Vec::from_iter(states.flatten().filter(|(_, state)| *state != 'Z'));
        if states.is_empty() && !ids.is_empty() {
            return None;
        }
        if states.iter().all(|(_, state)| is_wanted(*state)) {
            let lines = states.iter().map(|(id, state)| format!("member {id} has process state {state}"));
            return Some(lines.collect::<Vec<_>>().join("; "));
        }
        if Instant::now() > deadline {
            return None;
        }
        sleep(Duration::from_millis(5)).await;
    }
}

/// Returns the leader. During a fault members may disagree; then the report with the highest term counts.
pub(super) async fn leader(testbed: &Testbed) -> Option<MemberId> {
    let running = testbed.cluster.running();
    let ask_all = async |timeout| {
        let apis: Vec<_> = running.iter().map(|id| testbed.cluster.api(*id).with_timeout(timeout)).collect();
        Vec::from_iter(join_all(apis.iter().map(Api::status)).await.into_iter().flatten())
    };
    let mut statuses = ask_all(STATUS_TIMEOUT).await;
    if statuses.is_empty() {
        statuses = ask_all(SLOW_STATUS_TIMEOUT).await;
    }

    let leaders = statuses.iter().filter_map(|status| Some((status.term, status.leader_id?.0)));
    leaders.max().map(|(_, leader)| leader).filter(|leader| running.contains(leader))
}

/// Returns the links over which no test packet arrives.
pub(super) async fn dead_links(network: &dyn Network, links: &[LinkId]) -> Vec<LinkId> {
    let probes = links.iter().map(|(from, to)| network.probe(*from, *to, PROBE_PACKETS));
    let results = join_all(probes).await;
    std::iter::zip(links, results)
        .filter(|(_, result)| !result.any_arrived())
        .map(|(link, _)| *link)
        .collect()
}

/// Returns whether test packets arrive over each link.
pub(super) async fn all_links_work(network: &dyn Network, links: &[LinkId]) -> bool {
    let mut dead = links.to_vec();
    for _ in 0..PROBES_MAX {
        dead = dead_links(network, &dead).await;
        if dead.is_empty() {
            return true;
        }
    }
    false
}
