//! Ends all members at once, and begins a new cluster with the state of the member that has the most log entries, as an
//! operator does after the loss of most machines. That member has all acknowledged writes, so none may be lost.

use std::fs;
use std::process::Stdio;
use std::time::Duration;

use futures_util::future::LocalBoxFuture;

use super::disk::{remove_directory, replace};
use super::interface::{Injected, Nemesis};
use super::members;
use crate::actors::Testbed;
use crate::harness::{MemberId, within};

/// Longer than other faults can delay the first start.
const FOUNDING_LIMIT: Duration = Duration::from_secs(120);

/// Selects how a new cluster begins.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Way {
    /// `kenger recover`: one member begins alone, and the others are added with empty data directories.
    Recover,
    /// `kenger restore`: all members begin together, from a backup.
    Restore,
}

pub(super) struct NewCluster {
    way: Way,
    /// Members that are still to be started.
    waiting: Vec<MemberId>,
}

impl NewCluster {
    pub(super) fn boxed(way: Way) -> Box<dyn Nemesis> {
        Box::new(Self { way, waiting: Vec::new() })
    }
}

impl Nemesis for NewCluster {
    fn begin<'a>(&'a mut self, testbed: &'a mut Testbed) -> LocalBoxFuture<'a, Result<Injected, String>> {
        Box::pin(async {
            let all = testbed.ids();
            if members::available(testbed) != all || !testbed.corrupted.is_empty() {
                return Err("another fault has ended a member or its data".to_owned());
            }
            // After an earlier fault of this kind, some may still be on their way into the cluster.
            members::check_all_vote(testbed).await?;
            testbed.is_founding = true;
            members::kill(testbed, &all);
            let mut entries = Vec::new();
            for id in &all {
                let output = kenger(testbed, *id, "recover", &["--dry-run"]).await.unwrap_or_default();
                entries.extend(last_entry(&output).map(|entry| (entry, *id)));
            }
            let (last, best) = entries.into_iter().max().expect("a member has data");
            // The other members are dead, so the run fails if there is no new cluster.
            let must = |done: Result<String, String>| drop(done.unwrap_or_else(|error| panic!("{error}")));
            must(kenger(testbed, best, "recover", &["--yes"]).await);
            // The others have lost their data.
            self.waiting = all.iter().copied().filter(|id| *id != best || self.way == Way::Restore).collect();
            let backup = testbed.cluster.directory().join("restored.backup");
            if self.way == Way::Restore {
                let state = testbed.cluster.data_dir(best).join("recovered.backup");
                fs::copy(state, &backup).unwrap_or_else(|error| panic!("{}: {error}", backup.display()));
            }
            for id in &self.waiting {
                remove_directory(&testbed.cluster.data_dir(*id));
            }
            if self.way == Way::Recover {
                testbed.start(best);
            } else {
                must(kenger(testbed, all[0], "restore", &[&backup.display().to_string(), "--yes"]).await);
            }
            let evidence = format!("{:?} from member {best}, {last:?}", self.way);
            Ok(Injected { members: all, evidence: Some(evidence), detail: String::new() })
        })
    }

    fn end<'a>(&'a mut self, testbed: &'a mut Testbed) -> LocalBoxFuture<'a, Option<String>> {
        Box::pin(async {
            let waiting = std::mem::take(&mut self.waiting);
            let evidence = members::start(testbed, &waiting);
            if self.way == Way::Recover {
                replace(testbed, waiting);
            } else {
                impair_until_founded(testbed);
            }
            evidence
        })
    }
}

/// The first start of a cluster needs all members, so a majority is not enough until all are ready.
fn impair_until_founded(testbed: &Testbed) {
    let impaired = testbed.recorder.impair(&testbed.ids());
    let apis = testbed.cluster.apis();
    tokio::task::spawn_local(async move {
        for api in apis {
            within(FOUNDING_LIMIT, async || api.is_ready().await.then_some(())).await;
        }
        drop(impaired);
    });
}

/// Runs `kenger TASK` for a member. Returns its output, as an error if it fails.
async fn kenger(testbed: &Testbed, id: MemberId, task: &str, arguments: &[&str]) -> Result<String, String> {
    // Clients and nodes run on this thread, so it must not block.
    let mut command = tokio::process::Command::from(testbed.cluster.member_command(id, task));
    let output = command.args(arguments).stdin(Stdio::null()).output().await;
    let output = output.unwrap_or_else(|error| panic!("kenger {task}: {error}"));
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    if output.status.success() { Ok(text) } else { Err(format!("kenger {task} of member {id}: {text}")) }
}

/// Reads `term 47943, index 8123` from the output of `kenger recover`.
fn last_entry(output: &str) -> Option<(u64, u64)> {
    let line = output.lines().find(|line| line.starts_with("last entry"))?;
    let mut numbers = line.split(|c: char| !c.is_ascii_digit()).filter_map(|number| number.parse().ok());
    Some((numbers.next()?, numbers.next()?))
}
