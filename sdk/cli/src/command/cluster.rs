//! The command `cluster`.

use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use kenger_sdk::{Answer, Client, Consistency, Error};
use kenger_types::cluster::{ClusterStatus, MemberStatus};
use kenger_types::problem::{Problem, ProblemList, Subject};
use kenger_types::{Extended, MemberId};
use tokio::time::{Instant, timeout_at};

use crate::args::ClusterCommand;
use crate::confirm::confirm;
use crate::error::CommandError;
use crate::output::{Output, Table, age, bytes};

/// The time that other members have to report a working cluster after the first one could not. A distant one needs several
/// round trips for its connection, and waits for silent members itself.
const BETTER_WITHIN: Duration = Duration::from_secs(3);

pub(super) async fn run(
    client: &Client,
    command: ClusterCommand,
    output: Output,
) -> Result<(), CommandError> {
    match command {
        ClusterCommand::Status => status(client, output).await,
        ClusterCommand::Replaces { cluster_id, yes } => {
            let namespaces = client.namespaces(Consistency::Linearizable).await?.data;
            if namespaces.iter().all(|namespace| namespace.node_count == Some(0)) {
                let fact = "this cluster has no nodes yet, and gateways that follow it lose theirs";
                confirm(fact, "let them follow it", yes)?;
            }
            let all = client.cluster_replaces(cluster_id).await?;
            output.done(&all, || format!("gateways of cluster {cluster_id} now follow this cluster"))
        }
        ClusterCommand::TransferLeader { to } => {
            let progress = client.transfer_leader(to).await?.data;
            output.done(&progress, || format!("member {} leads", progress.id))
        }
    }
}

/// Returns the members. If the first one that responds is not in the cluster, asks the others.
pub(super) async fn members(client: &Client) -> Result<Vec<MemberStatus>, Error> {
    let status = client.cluster_status().await?.data;
    if is_outside(&status) {
        return Ok(best_status(client).await?.data.members);
    }
    Ok(status.members)
}

async fn best_status(client: &Client) -> Result<Answer<ClusterStatus>, Error> {
    let deadline = Instant::now() + client.timeout();
    let unavailable = match ask_all(client).await {
        Err(error @ Error::Unavailable { .. }) => error,
        answered => return answered,
    };

    // Unlike a call to a chosen member, this one connects again if all members are late.
    match timeout_at(deadline, client.cluster_status()).await {
        Ok(Ok(_)) => ask_all(client).await,
        Ok(Err(Error::Unavailable { .. })) | Err(_) => Err(unavailable),
        Ok(Err(error)) => Err(error),
    }
}

/// Asks all members concurrently, because some may hang. Prefers a member that commits writes: one without a cluster, or behind
/// a cut cable, knows less than the others.
async fn ask_all(client: &Client) -> Result<Answer<ClusterStatus>, Error> {
    let ask = |endpoint| client.cluster_status_of(endpoint);
    let mut answers: FuturesUnordered<_> = client.endpoints().iter().map(ask).collect();
    let (mut best, mut deadline, mut refused, mut failures) = (None, None, None, Vec::new());
    loop {
        let next = answers.next();
        let answer = match deadline {
            None => next.await,
            Some(deadline) => timeout_at(deadline, next).await.ok().flatten(),
        };
        match answer {
            Some(Ok(answer)) if commits(&answer.data) => return Ok(answer),
            Some(Err(Error::Unavailable { failures: more })) => {
                failures.extend(more);
                continue;
            }
            Some(Ok(answer)) => {
                best = best.into_iter().chain([answer]).max_by_key(|answer| knowledge(&answer.data));
            }
            Some(Err(error)) => refused = Some(error),
            None => return best.ok_or_else(|| refused.unwrap_or(Error::Unavailable { failures })),
        }
        deadline.get_or_insert_with(|| Instant::now() + BETTER_WITHIN);
    }
}

async fn status(client: &Client, output: Output) -> Result<(), CommandError> {
    let mut asked = best_status(client).await?;
    let mut problems = client.cluster_problems_of(&asked.endpoint).await;

    // The test write has revealed a fault or outlasted an election, or the member has just failed. Another may know better.
    if !problems.as_ref().is_ok_and(|list| outage(list).is_none() == commits(&asked.data)) {
        asked = best_status(client).await?;
        problems = client.cluster_problems_of(&asked.endpoint).await;
    }

    let mut status = Extended { inner: asked.data, extension: problems? };
    if let Some(commits) = &mut status.inner.commits {
        *commits = outage(&status.extension).is_none();
    }
    output.answer(&status, || text(&status, output.is_wide()) + &problems_text(&status.extension))?;
    outage(&status.extension).map_or(Ok(()), |outage| Err(CommandError::Unavailable(outage.to_string())))
}

fn commits(status: &ClusterStatus) -> bool {
    status.commits == Some(true)
}

fn outage(list: &ProblemList) -> Option<&Problem> {
    list.problems.iter().find(|problem| problem.subject == Subject::Cluster)
}

/// Omits an outage, which is the command's error.
fn problems_text(list: &ProblemList) -> String {
    let listed = list.problems.iter().filter(|problem| problem.subject != Subject::Cluster);
    listed.map(|problem| format!("\nproblem: {problem}\n")).collect()
}

fn text(status: &ClusterStatus, wide: bool) -> String {
    let cluster = status.cluster_id.map_or_else(|| "none yet".to_owned(), |id| id.to_string());
    if is_outside(status) {
        let asked = status.member_id;
        let text = format!(
            "cluster   {cluster}\nleader    unknown, because member {asked} is not in the cluster\n\n"
        );
        return text + &table(status, wide);
    }

    let leader = match status.leader_id {
        None => "none".to_owned(),
        Some(id) if status.is_silent(id) => format!("member {id}, which does not respond"),
        Some(id) => match status.leader_seconds {
            Some(seconds) => format!("member {id}, for {}", age(seconds)),
            None => format!("member {id}"),
        },
    };
    let reachable = reachable(status);
    let replaces = match status.replaces.as_slice() {
        [] => String::new(),
        clusters => {
            let ids: Vec<_> = clusters.iter().map(ToString::to_string).collect();
            format!("replaces  {}\n", ids.join(", "))
        }
    };
    let text = format!(
        "cluster   {cluster}\n{replaces}leader    {leader}\nterm      {} (each election adds a random number)\n\
         revision  {}\n{}members   {reachable} of {} reachable\n{}\n",
        status.term,
        status.revision,
        checksum(status),
        status.members.len(),
        tolerance(status)
    );
    text + &table(status, wide)
}

fn table(status: &ClusterStatus, wide: bool) -> String {
    let mut titles = vec![">ID", "ROLE", "API", ">REVISION", ">LAG", ">UPTIME", "VERSION"];
    if wide {
        titles.extend(["PEER", "VOTER", ">TERM", ">LAST LOG", ">APPLIED", ">DISK", ">FREE", ">SYNC"]);
    }
    let mut table = Table::new(&titles);
    for member in &status.members {
        table.row(row(member, status.member_id));
    }
    table.render()
}

/// Returns true if the asked member waits to be added or replaced, and so knows nothing about the others.
fn is_outside(status: &ClusterStatus) -> bool {
    matches!(&status.members[..], [own] if !own.voter && own.problem.is_some())
}

/// Ranks the reports of an outage. A member with a shorter log may not know that the membership has changed.
fn knowledge(status: &ClusterStatus) -> impl Ord + use<> {
    let own = status.members.iter().find(|member| member.id == status.member_id);
    // A restored member has no log yet, but knows why the others must give up theirs.
    let has_instructions = own.is_some_and(|own| own.problem.is_some());
    let is_in_cluster = status.cluster_id.is_some() && !is_outside(status);
    (is_in_cluster, has_instructions, own.and_then(|own| own.last_log_index), reachable(status))
}

fn reachable(status: &ClusterStatus) -> usize {
    status.members.iter().filter(|member| member.is_reachable()).count()
}

/// Returns a line that says how many more voters may fail.
fn tolerance(status: &ClusterStatus) -> String {
    let voters = status.members.iter().filter(|member| member.voter).count();
    match status.failure_tolerance.filter(|_| commits(status)) {
        None => String::new(),
        Some(0) => format!("may fail  none of {voters}\n"),
        Some(count) => format!("may fail  {count} of {voters}\n"),
    }
}

/// Returns a line with the last checksum of the state, and how many members have it. A member that has just started has an
/// earlier one.
fn checksum(status: &ClusterStatus) -> String {
    let digests = || status.members.iter().filter_map(|member| member.digest);
    let members_at = |index| digests().filter(|digest| digest.index == index).count();
    let Some(last) = digests().max_by_key(|digest| (members_at(digest.index), digest.index)) else {
        return String::new();
    };
    let same = digests().filter(|digest| *digest == last).count();
    let (checksum, revision) = (last.checksum, last.revision);
    format!("checksum  {checksum:08x} on {same} of {} members at revision {revision}\n", status.members.len())
}

fn row(member: &MemberStatus, answered: MemberId) -> Vec<String> {
    let number = |value: Option<u64>| value.map_or_else(String::new, |value| value.to_string());
    let asked = if member.id == answered { " (asked)" } else { "" };
    let sync = member.disk.and_then(|disk| disk.sync_micros);
    vec![
        member.id.to_string(),
        format!("{}{asked}", member.role),
        member.api.clone(),
        number(member.revision.map(|revision| revision.0)),
        number(member.lag),
        member.uptime_seconds.map_or_else(String::new, age),
        member.version.clone().unwrap_or_default(),
        member.peer.clone(),
        if member.voter { "yes" } else { "no" }.to_owned(),
        number(member.term),
        number(member.last_log_index),
        number(member.applied_index),
        member.disk_bytes.map_or_else(String::new, bytes),
        member
            .disk
            .filter(|disk| disk.total_bytes > 0)
            .map_or_else(String::new, |disk| bytes(disk.free_bytes)),
        sync.map_or_else(String::new, |micros| format!("{:.1} ms", micros as f64 / 1_000.0)),
    ]
}
