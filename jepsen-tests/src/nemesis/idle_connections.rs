//! Opens more connections than a member may have files, and sends nothing. The member must keep enough file
//! descriptors for its store, its peers and its clients.

use std::ops::RangeInclusive;
use std::time::Duration;

use futures_util::future::{LocalBoxFuture, join_all};
use nix::sys::resource::{Resource, getrlimit, setrlimit};
use tokio::net::TcpStream;
use tokio::time::timeout;

use super::interface::{Injected, Nemesis};
use super::members::{MemberChoice, format_ids};
use crate::actors::{Setup, Testbed};
use crate::harness::{MemberId, within};
use crate::history::Timers;

/// The limit of open files for each member; a common default.
const OPEN_FILES_MAX: u64 = 1_024;
/// Connections to each affected member.
const API_CONNECTIONS: usize = 1_300;
const PEER_CONNECTIONS: usize = 300;
/// More connections to each port, until the member has [`EXHAUSTED_FILES`] open.
const MORE_CONNECTIONS: usize = 300;
/// The limit of open files that this process needs for its ends of the connections.
const OWN_OPEN_FILES: u64 = 12_000;
/// A connection that is not accepted within this time finds the member's queue full.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(500);
const EXHAUSTED_FILES: usize = 700;
const EXHAUSTED_LIMIT: Duration = Duration::from_secs(4);

#[derive(Default)]
pub(super) struct IdleConnections {
    connections: Vec<TcpStream>,
}

impl IdleConnections {
    pub(super) fn boxed() -> Box<dyn Nemesis> {
        Box::<Self>::default()
    }
}

impl Nemesis for IdleConnections {
    fn prepare<'a>(&'a mut self, setup: &'a mut Setup) -> LocalBoxFuture<'a, Result<(), String>> {
        Box::pin(async {
            let (_, hard) = getrlimit(Resource::RLIMIT_NOFILE).map_err(|error| error.to_string())?;
            if hard < OWN_OPEN_FILES {
                return Err(format!(
                    "the limit of open files is {hard} (`ulimit -Hn`); this nemesis needs {OWN_OPEN_FILES}"
                ));
            }
            setrlimit(Resource::RLIMIT_NOFILE, hard, hard).map_err(|error| error.to_string())?;
            setup.settings.open_files_max = Some(OPEN_FILES_MAX);
            Ok(())
        })
    }

    fn duration(&self, _timers: &Timers) -> RangeInclusive<Duration> {
        Duration::from_secs(3)..=Duration::from_secs(8)
    }

    fn begin<'a>(&'a mut self, testbed: &'a mut Testbed) -> LocalBoxFuture<'a, Result<Injected, String>> {
        Box::pin(async {
            let choice = if testbed.rng.bool() { MemberChoice::All } else { MemberChoice::Leader };
            let members = choice.choose(testbed).await?;
            if members.iter().any(|id| testbed.sick.contains(id)) {
                return Err("a member that half works may not listen".to_owned());
            }
            let mut observations = Vec::new();
            let mut all_exhausted = true;
            for id in &members {
                let (api, peer) = (testbed.cluster.api_address(*id), testbed.cluster.peer_address(*id));
                self.connections.extend(connect(&peer, PEER_CONNECTIONS).await);
                self.connections.extend(connect(&api, API_CONNECTIONS).await);
                // A busy machine accepts fewer connections at once, and a member that is starting none.
                let connect_more = async || {
                    let files = Some(open_files(testbed, *id)).filter(|files| is_exhausted(*files));
                    if files.is_none() {
                        self.connections.extend(connect(&peer, MORE_CONNECTIONS).await);
                        self.connections.extend(connect(&api, MORE_CONNECTIONS).await);
                    }
                    files
                };
                let files = within(EXHAUSTED_LIMIT, connect_more).await;
                all_exhausted &= files.is_some();
                let files = files.unwrap_or_else(|| open_files(testbed, *id));
                observations.push(format!("member {id} has {files} of {OPEN_FILES_MAX} files open"));
            }
            let detail = format!("{choice:?}: {}", format_ids(&members));
            Ok(Injected { members, evidence: all_exhausted.then(|| observations.join("; ")), detail })
        })
    }

    fn end<'a>(&'a mut self, _testbed: &'a mut Testbed) -> LocalBoxFuture<'a, Option<String>> {
        Box::pin(async {
            let connections = std::mem::take(&mut self.connections);
            Some(format!("{} connections were closed", connections.len()))
        })
    }
}

/// Opens up to `count` connections: as many as the member accepts.
async fn connect(address: &str, count: usize) -> Vec<TcpStream> {
    let connecting =
        (0..count).map(|_| async { timeout(CONNECT_TIMEOUT, TcpStream::connect(address)).await.ok()?.ok() });
    join_all(connecting).await.into_iter().flatten().collect()
}

/// Returns whether a member has many files open, or has ended.
fn is_exhausted(files: usize) -> bool {
    files == 0 || files >= EXHAUSTED_FILES
}

/// Returns the number of files that a member has open; 0 if it has ended.
fn open_files(testbed: &Testbed, id: MemberId) -> usize {
    let files = testbed.cluster.pid(id).and_then(|pid| std::fs::read_dir(format!("/proc/{pid}/fd")).ok());
    files.map_or(0, Iterator::count)
}
