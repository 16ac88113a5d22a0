//! Starts an old copy of a follower's data directory: in place of the directory, as after a machine was
//! restored from a backup, or as a second process, as after a machine was cloned. The copy must exit and log
//! the reason, and no acknowledged write may be lost.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus};
use std::time::Duration;

use futures_util::future::LocalBoxFuture;
use kenger_types::api::path;
use kenger_types::cluster::{MemberProgress, MemberReplace, MemberStep};
use tokio::time::sleep;

use crate::actors::Testbed;
use crate::harness::{Api, MemberId, Reply, within};
use crate::nemesis::interface::{Injected, Nemesis};
use crate::nemesis::members::{self, MemberChoice};

/// A restarted member is ready within this time, unless another fault prevents it.
const READY_LIMIT: Duration = Duration::from_secs(5);
/// A copy must exit within this time.
const EXIT_LIMIT: Duration = Duration::from_secs(10);
/// The exit code of a member that refuses its data directory.
const DATA_DIR_UNUSABLE: i32 = 74;
const STEP_INTERVAL: Duration = Duration::from_millis(200);
/// Requests for the next step of a replacement. If these are not enough, the run fails because a member is
/// not ready.
const STEPS_MAX: usize = 600;

pub(crate) struct OldCopy {
    is_second_process: bool,
    /// The member that refused the copy, and must be replaced at the end of the fault.
    refused: Option<MemberId>,
}

impl OldCopy {
    pub(crate) fn in_place() -> Box<dyn Nemesis> {
        Box::new(Self { is_second_process: false, refused: None })
    }

    pub(crate) fn beside() -> Box<dyn Nemesis> {
        Box::new(Self { is_second_process: true, refused: None })
    }
}

impl Nemesis for OldCopy {
    fn begin<'a>(&'a mut self, testbed: &'a mut Testbed) -> LocalBoxFuture<'a, Result<Injected, String>> {
        Box::pin(async {
            let [id] = MemberChoice::Follower.choose(testbed).await?[..] else {
                return Err("there is no follower".to_owned());
            };
            members::check_votes(testbed, id).await?;
            if !self.is_second_process && !testbed.may_lose_data(id) {
                return Err("a minority has lost data already".to_owned());
            }
            let copy = copy_before_restart(testbed, id).await?;
            let (evidence, detail) = if self.is_second_process {
                let mut clone = testbed.cluster.start_clone(id, &copy);
                let status = within(EXIT_LIMIT, async || clone.exit_status()).await;
                let evidence = status.and_then(|status| refusal(status, &clone.log_tail()));
                (evidence, format!("a clone of {id}"))
            } else {
                self.refused = Some(id);
                (start_in_place(testbed, id, &copy).await, format!("an old directory of {id}"))
            };
            Ok(Injected { members: vec![id], evidence, detail })
        })
    }

    fn end<'a>(&'a mut self, testbed: &'a mut Testbed) -> LocalBoxFuture<'a, Option<String>> {
        Box::pin(async {
            let Some(id) = self.refused.take() else {
                return Some("the clone has exited".to_owned());
            };
            start_empty(testbed, id)
        })
    }
}

/// Starts a member with an empty data directory, and lets the cluster accept it. Returns evidence that it runs.
pub(crate) fn start_empty(testbed: &mut Testbed, id: MemberId) -> Option<String> {
    wipe(testbed, id);
    let evidence = members::start(testbed, &[id]);
    replace(testbed, vec![id]);
    evidence
}

/// Kills a member if it runs, and removes its data directory.
pub(crate) fn wipe(testbed: &mut Testbed, id: MemberId) {
    testbed.check_members();
    if testbed.cluster.pid(id).is_some() {
        testbed.kill(id);
    }
    remove_directory(&testbed.cluster.data_dir(id));
    testbed.may_exit.retain(|other| *other != id);
}

/// Copies a member's data directory, and restarts the member. The copy then lacks its last start.
async fn copy_before_restart(testbed: &mut Testbed, id: MemberId) -> Result<PathBuf, String> {
    let copy = testbed.cluster.directory().join(format!("old-copy-of-{id}"));
    if copy.exists() {
        remove_directory(&copy);
    }
    testbed.kill(id);
    copy_directory(&testbed.cluster.data_dir(id), &copy);
    testbed.start(id);
    let api = testbed.cluster.api(id);
    let ready = within(READY_LIMIT, async || api.is_ready().await.then_some(())).await;
    ready.map(|()| copy).ok_or_else(|| format!("member {id} is not ready within {READY_LIMIT:?}"))
}

/// Restarts a member with an old copy of its data directory. Returns evidence that it refused the copy.
async fn start_in_place(testbed: &mut Testbed, id: MemberId, copy: &Path) -> Option<String> {
    testbed.emptied.push(id);
    testbed.kill(id);
    let data_dir = testbed.cluster.data_dir(id);
    remove_directory(&data_dir);
    copy_directory(copy, &data_dir);
    testbed.may_exit.push(id);
    testbed.start(id);
    let (status, log) = within(EXIT_LIMIT, async || testbed.cluster.take_exited(id)).await?;
    testbed.note_expected_exit(id, &status.to_string());
    refusal(status, &log)
}

/// Returns the log line in which a member refuses its data directory, if that is why it exited.
fn refusal(status: ExitStatus, log: &str) -> Option<String> {
    let reasons = ["went back in time", "another process runs as member"];
    let line = log.lines().rev().find(|line| reasons.iter().any(|reason| line.contains(reason)))?;
    (status.code() == Some(DATA_DIR_UNUSABLE)).then(|| line.to_owned())
}

pub(crate) fn remove_directory(path: &Path) {
    fs::remove_dir_all(path).unwrap_or_else(|error| panic!("{}: {error}", path.display()));
}

fn copy_directory(from: &Path, to: &Path) {
    let copied = Command::new("cp").arg("-a").args([from, to]).status();
    assert!(copied.is_ok_and(|status| status.success()), "cp -a {} {}", from.display(), to.display());
}

/// Replaces members whose data directories are empty, one after the other, in the background.
pub(crate) fn replace(testbed: &mut Testbed, ids: Vec<MemberId>) {
    let (apis, members) = (testbed.cluster.apis(), ids.clone());
    let waiting: Vec<_> = ids.into_iter().map(|id| (id, testbed.recorder.impair(&[id]))).collect();
    let task = tokio::spawn(async move {
        for (id, _impaired) in waiting {
            replace_one(&apis, id).await;
        }
    });
    testbed.replacements.push((members, task));
}

/// Does the same as `kengerctl member replace`.
async fn replace_one(apis: &[Api], id: MemberId) {
    let request = MemberReplace { id: kenger_types::MemberId(id), peer: None };
    for api in apis.iter().cycle().filter(|api| api.member != id).take(STEPS_MAX) {
        let response = api.try_post::<MemberProgress>(path::MEMBER_REPLACE, &request).await;
        if matches!(response.reply, Reply::Acknowledged(progress) if progress.step == MemberStep::Done) {
            return;
        }
        sleep(STEP_INTERVAL).await;
    }
}
