//! Procedures that change the membership. Each ends with the original voters, one of which has a new data directory.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use futures_util::future::{LocalBoxFuture, join_all};
use kenger_types::cluster::ClusterStatus;
use tokio::time::sleep;

use super::procedure::{
    Procedure, RETRY_PAUSE, Step, insist, keep_trying, wait_for_leader, wait_until_all_work,
};
use crate::actors::{Impaired, Setup, Testbed};
use crate::harness::MemberId;
use crate::history::{MembershipRecord, Record};
use crate::nemesis::disk::wipe;
use crate::nemesis::members;

/// A request waits for a Raft heartbeat and for two commits.
const REQUEST_TIME: Duration = Duration::from_millis(150);
/// The pause of `kengerctl` between two requests of one change.
const REQUEST_PAUSE: Duration = Duration::from_secs(1);
const STATUS_TIMEOUT: Duration = Duration::from_millis(1_500);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Change {
    Add,
    /// Needs a single log entry, unlike the other changes.
    AddLearner,
    Remove,
    Replace,
    /// `kenger serve --join`, with which the new member requests the change itself.
    Join,
}

impl Change {
    fn is_in(self, status: &ClusterStatus, id: MemberId) -> bool {
        let listed = status.members.iter().find(|member| member.id.0 == id);
        match self {
            Change::Remove => listed.is_none(),
            Change::AddLearner => listed.is_some(),
            Change::Add | Change::Replace | Change::Join => listed.is_some_and(|member| member.voter),
        }
    }

    fn command(self, testbed: &Testbed, id: MemberId) -> String {
        let peer = testbed.cluster.advertised_peer_address(id);
        match self {
            Change::Add => format!("member add {id} {peer}"),
            Change::AddLearner => format!("member add {id} {peer} --learner"),
            Change::Remove => format!("member remove {id} --yes"),
            Change::Replace => format!("member replace {id} --peer {peer}"),
            Change::Join => format!("serve --join, as member {id}"),
        }
    }

    /// Runs the command until it is done, or rejected because an earlier attempt has taken effect.
    async fn carry_out(self, testbed: &Testbed, id: MemberId) {
        let command = self.command(testbed, id);
        insist(&command, async || {
            let Err(reason) = testbed.ctl().run(&command).await.into_result() else { return Ok(()) };
            let status = leader_status(testbed).await?;
            let was_done =
                if self == Change::Remove { self.is_in(&status, id) } else { status.member_id.0 == id };
            if was_done { Ok(()) } else { Err(reason) }
        })
        .await;
    }
}

pub(crate) struct MemberChange {
    change: Change,
    /// The member that is added, removed or replaced.
    id: MemberId,
    /// Held while that member may have no vote.
    impaired: Option<Impaired>,
    /// Shared with the task that runs the command.
    record: Rc<RefCell<MembershipRecord>>,
}

impl MemberChange {
    pub(crate) fn new(change: Change) -> Self {
        Self { change, id: 0, impaired: None, record: Rc::default() }
    }

    fn start_joining(&self, testbed: &mut Testbed) -> LocalBoxFuture<'static, ()> {
        let id = self.id;
        let others = testbed.others(&[id]);
        testbed.cluster.set_join(id, &others);
        testbed.start(id);

        let api = testbed.cluster.api(id);
        Box::pin(async move {
            while !api.status().await.is_some_and(|status| Change::Join.is_in(&status, id)) {
                sleep(RETRY_PAUSE).await;
            }
        })
    }

    async fn note_outcome(&self, testbed: &Testbed) {
        let mut record = self.record.take();
        if !record.is_done {
            record.returned = testbed.recorder.now();
        }
        let status = insist("a read at the leader", async || leader_status(testbed).await).await;
        record.is_in_effect = self.change.is_in(&status, self.id);
        testbed.recorder.note(Record::Membership(record));
    }
}

impl Procedure for MemberChange {
    fn prepare(&mut self, setup: &mut Setup) -> Result<(), String> {
        if self.change == Change::Join && !setup.network.can_filter() {
            return Err("a member that joins would bypass its proxy; use `--backend netns`".to_owned());
        }
        Ok(())
    }

    async fn lead_up(&mut self, testbed: &mut Testbed) -> Step {
        let ids = testbed.ids();
        // A member that joins gets the id after the highest one.
        let id = if self.change == Change::Join { ids[ids.len() - 1] } else { testbed.choose(&ids, 1)[0] };
        self.id = id;
        self.impaired = Some(testbed.recorder.impair(&[id]));
        testbed.may_exit.push(id);

        match self.change {
            Change::Remove => {}
            Change::Replace => restart_empty(testbed, id).await,
            Change::Add | Change::AddLearner => {
                Change::Remove.carry_out(testbed, id).await;
                restart_empty(testbed, id).await;
            }
            Change::Join => {
                Change::Remove.carry_out(testbed, id).await;
                wipe(testbed, id);
            }
        }

        let (pauses, spared) = match self.change {
            Change::Remove | Change::AddLearner => (0, Some(id)),
            Change::Add | Change::Join => (1, None),
            Change::Replace => (2, None),
        };
        let duration = REQUEST_TIME + pauses * (REQUEST_PAUSE + REQUEST_TIME);
        Step { name: self.change.command(testbed, id), duration, spared }
    }

    fn start(&mut self, testbed: &mut Testbed, down: &[MemberId]) -> LocalBoxFuture<'static, ()> {
        let Self { change, id, .. } = *self;
        let others = testbed.others(&[id]);
        let (voters_before, voters_after) = match change {
            Change::Join => return self.start_joining(testbed),
            Change::Add => (others, testbed.ids()),
            Change::AddLearner => (others.clone(), others),
            Change::Remove => (testbed.ids(), others),
            Change::Replace => (testbed.ids(), testbed.ids()),
        };
        let command = change.command(testbed, id);
        let attempts = keep_trying(testbed.ctl(), command.clone());
        let called = testbed.recorder.now();
        self.record.replace(MembershipRecord {
            called,
            command,
            voters_before,
            voters_after,
            down: down.to_vec(),
            ..MembershipRecord::default()
        });

        let record = Rc::clone(&self.record);
        let recorder = testbed.recorder.clone();
        let apis = testbed.cluster.apis();
        Box::pin(async move {
            attempts.await;
            record.borrow_mut().is_done = true;
            record.borrow_mut().returned = recorder.now();

            // A member lists the last membership in its own log.
            let statuses =
                join_all(apis.iter().map(async |api| api.with_timeout(STATUS_TIMEOUT).status().await)).await;
            let lacking = statuses.into_iter().flatten().filter(|status| !change.is_in(status, id));
            record.borrow_mut().lacking = lacking.map(|status| status.member_id.0).collect();
        })
    }

    async fn complete(&mut self, testbed: &mut Testbed) {
        let id = self.id;
        if self.change != Change::Join {
            self.note_outcome(testbed).await;
        }
        match self.change {
            Change::Join => {}
            Change::Add | Change::AddLearner => Change::Add.carry_out(testbed, id).await,
            Change::Replace => Change::Replace.carry_out(testbed, id).await,
            Change::Remove => {
                Change::Remove.carry_out(testbed, id).await;
                restart_empty(testbed, id).await;
                Change::Add.carry_out(testbed, id).await;
            }
        }

        wait_until_all_work(testbed).await;
        testbed.cluster.set_join(id, &[]);
        self.impaired = None;
    }
}

/// Restarts a member with an empty data directory, and waits until it listens and the others have a leader.
async fn restart_empty(testbed: &mut Testbed, id: MemberId) {
    wipe(testbed, id);
    wait_for_leader(testbed).await;
    testbed.start(id);

    let address = testbed.cluster.api_address(id);
    let connect = async || tokio::net::TcpStream::connect(&address).await.map_err(|error| error.to_string());
    insist("the start with an empty directory", connect).await;
}

/// Returns the status of a leader that has just proved its quorum by a linearizable read.
async fn leader_status(testbed: &Testbed) -> Result<ClusterStatus, String> {
    let api = testbed.cluster.api(members::leader(testbed).await.ok_or("there is no leader")?);
    api.namespaces().await.ok_or("the leader serves no read")?;
    let status = api.status().await.filter(|status| status.leader_id == Some(status.member_id));
    status.ok_or_else(|| "the leader has changed".to_owned())
}
