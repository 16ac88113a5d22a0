//! Reports the status of this member, and collects that of the others.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use kenger_mutant::{self as mutant, Mutant};
use kenger_types::cluster::{ClusterStatus, DiskStatus, MemberRole, MemberStatus};
use kenger_types::{MemberId, Revision};
use openraft::ServerState;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

use super::clock::{ClusterClock, skew_warning};
use super::diagnosis::{Diagnosis, Survey};
use super::digest::OwnDigest;
use super::directory_size::DirectorySize;
use super::first_start::{FirstStart, Stage};
use super::obstacle::Obstacles;
use super::probe::probe;
use crate::config::StaticMember;
use crate::health::{Members, Monitor};
use crate::leader::{LeadTerm, LeaderCall, LeadershipChanges, Proposer, Rounds, Standing};
use crate::peer::{
    LinkFault, LocalIdentity, MemberReport, PeerAddress, Purpose, Request, Response, StateDifference,
};
use crate::raft::StateHandle;
use crate::raft_types::{MemberNode, Metrics};
use crate::trust::{Authorities, TrustReport};

/// Reports the status of members.
pub(crate) struct StatusReporter {
    pub(crate) leader: LeaderCall,
    pub(crate) changes: Arc<LeadershipChanges>,
    pub(crate) identity: Arc<LocalIdentity>,
    pub(crate) state: StateHandle,
    pub(crate) started: Instant,
    /// The static list, used until there is a membership.
    pub(crate) members: Vec<StaticMember>,
    /// This member waits to be added to a running cluster.
    pub(crate) joins: bool,
    /// This member was started with a restored backup.
    pub(crate) is_restored: bool,
    pub(crate) obstacles: Arc<Obstacles>,
    pub(crate) digest: Arc<OwnDigest>,
    pub(crate) authorities: Arc<Authorities>,
    pub(crate) clock: Arc<ClusterClock>,
    /// The last measurement.
    pub(crate) disk: watch::Sender<Option<DiskStatus>>,
    pub(crate) directory_size: DirectorySize,
    pub(crate) health: Arc<Monitor>,
    pub(crate) commit_tests: Rounds<(), bool>,
}

impl StatusReporter {
    /// Has one test write in flight, however many clients ask for the problems.
    pub(crate) fn test_commits(proposer: Arc<Proposer>) -> Rounds<(), bool> {
        Rounds::start(move |_| {
            let proposer = Arc::clone(&proposer);
            async move { Ok(proposer.test_commit(None).await.is_ok()) }
        })
    }

    /// Another member may take this long to report its status.
    pub(crate) fn report_timeout(&self) -> Duration {
        self.leader.timing.stall_limit() / 2
    }

    /// Reports the status of this member.
    pub(crate) async fn report(&self) -> MemberReport {
        let disk_bytes = self.directory_size.bytes().await;
        self.report_at(&self.leader.observer.metrics(), disk_bytes)
    }

    fn report_at(&self, metrics: &Metrics, disk_bytes: u64) -> MemberReport {
        let led_for = self.changes.led_for(LeadTerm(metrics.current_term.0));
        MemberReport {
            role: self.role_of(metrics),
            term: metrics.current_term.0,
            last_log_index: metrics.last_log_index.unwrap_or_default(),
            applied_index: metrics.last_applied.map_or(0, |applied| applied.index()),
            revision: self.state.load().revision(),
            disk_bytes,
            uptime_seconds: self.leader.env.now().saturating_duration_since(self.started).as_secs(),
            version: env!("CARGO_PKG_VERSION").to_owned(),
            digest: self.digest.last(),
            disk: *self.disk.borrow(),
            trust: self.authorities.report(),
            leader_seconds: led_for.map(|time| time.as_secs()),
        }
    }

    /// Returns what each member reports about its secrets, this one included.
    pub(crate) async fn trust(&self) -> BTreeMap<MemberId, Option<TrustReport>> {
        let others = self.others().await.into_iter().map(|(id, report)| (id, report.and_then(|it| it.trust)));
        others.chain([(self.identity.member(), self.authorities.report())]).collect()
    }

    /// Returns the index of the last log entry that this member has applied.
    pub(super) fn applied_index(&self) -> u64 {
        self.leader.observer.metrics().last_applied.map_or(0, |applied| applied.index())
    }

    pub(crate) fn voters(&self) -> Vec<MemberId> {
        self.leader.observer.metrics().membership_config.membership().voter_ids().map(MemberId).collect()
    }

    /// Informs a member that its state differs from that of others.
    pub(super) async fn send_difference(&self, id: MemberId, difference: StateDifference) {
        let metrics = self.leader.observer.metrics();
        let Some(node) = metrics.membership_config.membership().get_node(&id.0) else { return };
        let (to, request) = (PeerAddress::of(id.0, node), Request::StateDiffers(difference));
        // If it does not arrive, the next comparison finds the difference again.
        let _ = self.leader.peers.call(&to, Purpose::Client, &request, self.report_timeout()).await;
    }

    /// Returns the reports of the other members, or `None` for a member that does not answer.
    pub(crate) async fn others(&self) -> Vec<(MemberId, Option<MemberReport>)> {
        let mut listed = self.listed(&self.leader.observer.metrics());
        listed.remove(&self.identity.member());
        let reports = join_all(listed.iter().map(|(id, listed)| self.ask(*id, listed))).await;
        listed.into_keys().zip(reports.into_iter().map(Result::ok)).collect()
    }

    /// Diagnoses the cluster by what its members report. Writes nothing. `awaiting_snapshot` finds the members that store no
    /// writes until they have a snapshot, which their reports have no field for.
    pub(crate) async fn diagnose(&self, awaiting_snapshot: impl Future<Output = Members>) -> Diagnosis {
        let (survey, awaiting) = tokio::join!(self.survey(), awaiting_snapshot);
        let commits = self.expects_commit(&survey);
        survey.diagnose(commits, &awaiting)
    }

    /// Diagnoses the cluster by a write, without which a disk or link of an idle cluster can fail unnoticed.
    pub(crate) async fn diagnose_by_commit(
        &self,
        awaiting_snapshot: impl Future<Output = Members>,
    ) -> Diagnosis {
        let (survey, awaiting) = tokio::join!(self.survey(), awaiting_snapshot);
        let is_expected = self.expects_commit(&survey);
        if survey.status.leader_id.is_none() || mutant::is(Mutant::StatusWithoutCommit) {
            return survey.diagnose(is_expected, &awaiting);
        }

        let test = timeout(self.leader.timing.commit_timeout, self.commit_tests.next(()));
        let commits = tokio::select! {
            biased;
            result = test => matches!(result, Ok(Ok(true))),
            () = self.until_hopeless(), if !is_expected => false,
        };
        let survey = if commits == is_expected { survey } else { self.survey().await };
        survey.diagnose(commits, &awaiting)
    }

    /// Returns once a write need not be awaited any longer. Late reports do not show that: their members may only be busy.
    async fn until_hopeless(&self) {
        let observer = &self.leader.observer;
        sleep(self.report_timeout()).await;
        while observer.leadership().leader.is_some() && observer.standing() != Standing::Stalled {
            sleep(self.leader.timing.heartbeat_interval).await;
        }
    }

    fn expects_commit(&self, survey: &Survey) -> bool {
        if mutant::is(Mutant::StatusWithoutCommit) {
            return self.leader.observer.metrics().current_leader.is_some();
        }
        survey.expects_commit() && self.leader.observer.standing() != Standing::Stalled
    }

    async fn survey(&self) -> Survey {
        let (mut status, first_start, _) =
            tokio::join!(self.cluster(), self.first_start(), self.health.fresh_view(self.report_timeout()));
        if self.obstacles.is_outside() && first_start.as_ref().and_then(FirstStart::problem).is_none() {
            keep_only_own(&mut status);
        }

        // The reports may have taken longer than the vitals.
        let view = self.health.view();
        let listed = self.listed(&self.leader.observer.metrics());
        let faults = listed.iter().filter(|(id, _)| status.is_silent(**id)).filter_map(|(id, listed)| {
            let (address, purpose, _) = self.question(*id, listed);
            Some((*id, self.leader.peers.fault_of(&address, purpose, view.timing.stall_limit())?))
        });
        let leaderless_for = self.leader.observer.leadership().lag.min(self.started.elapsed());
        Survey { faults: faults.collect(), leaderless_for, status, view, first_start }
    }

    /// Asks the listed members how far they are, if this one waits for the first start, or may have missed a restore.
    async fn first_start(&self) -> Option<FirstStart> {
        let me = self.identity.member();
        let view = self.health.view();
        let has_log = !view.members.is_empty();
        let is_rejected = view.fault(me, self.members.first()?.id) == Some(LinkFault::Rejected);
        if self.joins || (has_log && (!is_rejected || self.leader.observer.leadership().leader.is_some())) {
            return None;
        }

        let stages = self.members.iter().map(|member| async move {
            if member.id == me {
                return (me, Stage::new(self.identity.cluster(), has_log));
            }
            let response = probe(&self.leader.peers, member.id, &member.peer, &self.members);
            let response = timeout(self.leader.timing.stall_limit(), response).await;
            (member.id, response.ok().and_then(Result::ok).as_ref().map_or(Stage::Silent, Stage::of))
        });
        Some(FirstStart {
            me,
            is_restored: self.is_restored,
            stages: join_all(stages).await.into_iter().collect(),
        })
    }

    /// Reports the status of all members. Those without an answer in time are `Unreachable`.
    pub(crate) async fn cluster(&self) -> ClusterStatus {
        let listed = self.listed(&self.leader.observer.metrics());
        let disk_bytes = self.directory_size.bytes().await;
        let mut reports = join_all(listed.iter().map(|(id, listed)| self.ask(*id, listed))).await;
        // There may have been an election meanwhile. The leader, the term and this member's role are read at
        // the same time, so that they agree.
        let metrics = self.leader.observer.metrics();
        if let Some(own) = listed.keys().position(|id| *id == self.identity.member()) {
            reports[own] = Ok(self.report_at(&metrics, disk_bytes));
        }
        let leader_report = listed
            .keys()
            .zip(&reports)
            .filter(|(id, report)| {
                metrics.current_leader == Some(id.0)
                    && report.as_ref().is_ok_and(|report| report.role == MemberRole::Leader)
            })
            .find_map(|(_, report)| report.as_ref().ok());
        let leader_applied = leader_report.map(|report| report.applied_index);
        let leader_seconds = leader_report.and_then(|report| report.leader_seconds);

        let trust: Vec<_> = reports.iter().map(|report| report.as_ref().ok()?.trust).collect();
        let mut members: Vec<_> = listed
            .into_iter()
            .zip(reports)
            .map(|((id, listed), report)| member_status(id, listed, report, leader_applied))
            .collect();
        self.add_warnings(&mut members, &trust);
        if let Some(own) = members.iter_mut().find(|member| member.id == self.identity.member()) {
            own.problem = self.obstacles.instructions();
        }
        let mut status =
            ClusterStatus::new(self.identity.member(), metrics.current_term.0, self.revision(), members);
        status.cluster_id = self.identity.cluster();
        status.leader_id = self.leader.observer.leadership_of(&metrics).leader.map(|leader| leader.id);
        status.replaces = self.state.load().replaced_clusters().to_vec();
        status.leader_seconds = leader_seconds;
        status
    }

    fn add_warnings(&self, members: &mut [MemberStatus], trust: &[Option<TrustReport>]) {
        let (me, digest) = (self.identity.member(), self.digest.last());
        for (member, report) in members.iter_mut().zip(trust) {
            let about_secrets = report.and_then(|report| report.warning(trust)).map(str::to_owned);
            let about_disk = member.disk.and_then(|disk| disk.warning());
            let warnings = [about_disk, about_secrets].into_iter().flatten();
            member.warning = warnings.reduce(|all, next| format!("{all}; {next}"));
            if let (Some(own), Some(other)) = (digest, member.digest)
                && (own.index, own.format) == (other.index, other.format)
                && own.checksum != other.checksum
            {
                let index = own.index;
                member.warning = Some(format!(
                    "it has another state than member {me} after log entry {index}; see their logs"
                ));
            }
        }
    }

    pub(crate) fn add_clock_warnings(&self, members: &mut [MemberStatus]) {
        let skews_ms = self.clock.skews_ms();
        for member in members {
            let about_clock = skews_ms.get(&member.id).copied().and_then(skew_warning);
            let warnings = member.warning.take().into_iter().chain(about_clock);
            member.warning = warnings.reduce(|all, next| format!("{all}; {next}"));
        }
    }

    fn revision(&self) -> Revision {
        self.state.load().revision()
    }

    fn listed(&self, metrics: &Metrics) -> BTreeMap<MemberId, Listed> {
        let membership = metrics.membership_config.membership();
        let replicated: BTreeMap<_, _> = membership
            .nodes()
            .map(|(id, node)| {
                let voter = membership.voter_ids().any(|voter| voter == *id);
                (
                    MemberId(*id),
                    Listed {
                        peer: node.peer.clone(),
                        api: node.api.clone(),
                        voter,
                        node: Some(node.clone()),
                    },
                )
            })
            .collect();
        if !replicated.is_empty() {
            return replicated;
        }
        let fixed = self.members.iter().map(|member| {
            let (peer, api) = (member.peer.clone(), member.api.clone());
            let voter = !self.joins || member.id != self.identity.member();
            (member.id, Listed { peer, api, voter, node: None })
        });
        fixed.collect()
    }

    /// Returns the role that agrees with `leader_id`. Raft calls a member the leader until another one is
    /// elected; without a quorum it is only a candidate.
    fn role_of(&self, metrics: &Metrics) -> MemberRole {
        let leader = || self.leader.observer.leadership_of(metrics).leader.map(|leader| leader.id);
        match metrics.state {
            ServerState::Leader if leader() == Some(self.identity.member()) => MemberRole::Leader,
            ServerState::Leader | ServerState::Candidate => MemberRole::Candidate,
            ServerState::Follower => MemberRole::Follower,
            ServerState::Learner => MemberRole::Learner,
            ServerState::Shutdown => MemberRole::Unreachable,
        }
    }

    fn question(&self, id: MemberId, listed: &Listed) -> (PeerAddress, Purpose, Request) {
        // A member without a cluster may only probe. Then the report is missing, but not the reason.
        match &listed.node {
            Some(node) => (PeerAddress::of(id.0, node), Purpose::Client, Request::Status),
            None => {
                let address = PeerAddress { member: id, address: listed.peer.clone(), incarnation: None };
                (address, Purpose::Probe, Request::Probe(self.members.clone()))
            }
        }
    }

    /// Returns the time that it has waited for a member's report. A lost packet delays a report by several round trips, so a
    /// member gets more time while its vitals keep arriving.
    async fn until_overdue(&self, id: MemberId) -> Duration {
        let step = self.report_timeout() / 5;
        let mut waited = self.report_timeout();
        sleep(waited).await;
        while waited < 2 * self.leader.timing.stall_limit()
            && self.health.view().hears(self.identity.member(), id)
        {
            sleep(step).await;
            waited += step;
        }
        waited
    }

    /// Asks another member for its report.
    ///
    /// # Errors
    /// The reason for people, without the member's name.
    async fn ask(&self, id: MemberId, listed: &Listed) -> Result<MemberReport, String> {
        if id == self.identity.member() {
            return Err("this member does not ask itself".to_owned());
        }
        let (address, purpose, request) = self.question(id, listed);
        match self.leader.peers.call_until(&address, purpose, &request, self.until_overdue(id)).await {
            Ok(Response::Status(report)) => Ok(*report),
            Ok(Response::Probe(answer)) if answer.initialized => {
                Err("belongs to a cluster, and reports to its members only".to_owned())
            }
            Ok(Response::Probe(_)) => Err("runs, and waits for the first start of the cluster".to_owned()),
            Ok(other) => Err(format!("responds with {}", other.name())),
            Err(error) => {
                let reason = error.to_string();
                let named = format!("member {id} at {}: ", address.address);
                Err(reason.strip_prefix(&named).unwrap_or(&reason).to_owned())
            }
        }
    }
}

struct Listed {
    peer: String,
    api: String,
    voter: bool,
    /// Absent until there is a membership.
    node: Option<MemberNode>,
}

/// A member outside of the cluster knows only its settings or a membership that was lost, and gets no reports with an empty
/// directory. What it could say about the others would be wrong.
fn keep_only_own(status: &mut ClusterStatus) {
    status.leader_id = None;
    status.members.retain(|member| member.id == status.member_id);
    for own in &mut status.members {
        own.voter = false;
    }
}

fn member_status(
    id: MemberId,
    listed: Listed,
    report: Result<MemberReport, String>,
    leader_applied: Option<u64>,
) -> MemberStatus {
    let Listed { peer, api, voter, .. } = listed;
    let (report, problem) = match report {
        Ok(report) => (Some(report), None),
        Err(reason) => (None, Some(reason)),
    };
    let lag = leader_applied
        .zip(report.as_ref())
        .map(|(leader, report)| leader.saturating_sub(report.applied_index));
    let mut status = MemberStatus::new(
        id,
        report.as_ref().map_or(MemberRole::Unreachable, |report| report.role),
        voter,
        api,
        peer,
    );
    status.term = report.as_ref().map(|report| report.term);
    status.last_log_index = report.as_ref().map(|report| report.last_log_index);
    status.applied_index = report.as_ref().map(|report| report.applied_index);
    status.lag = lag;
    status.revision = report.as_ref().map(|report| report.revision);
    status.disk_bytes = report.as_ref().map(|report| report.disk_bytes);
    status.uptime_seconds = report.as_ref().map(|report| report.uptime_seconds);
    status.digest = report.as_ref().and_then(|report| report.digest);
    status.disk = report.as_ref().and_then(|report| report.disk);
    status.version = report.map(|report| report.version);
    status.problem = problem;
    status
}
