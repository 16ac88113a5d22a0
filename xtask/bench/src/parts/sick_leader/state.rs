//! The states into which a leader is put.

use std::process::Command;

use kenger_harness::{Cut, LinkFault, Namespaces, Network, Traffic, all_links};

use crate::clock::wait_until;
use crate::cluster::{CALL_LIMIT, Cluster, Watched};
use crate::lab::{Lab, Process};

const LARGE_WRITE_BYTES: usize = 3_000;

#[derive(Debug, Clone, Copy)]
pub(super) enum State {
    Killed,
    Frozen,
    Vanished,
    NoNewConnections,
    HungFsync,
    NoLargePackets,
}

impl State {
    pub(super) const ALL: [Self; 6] = [
        Self::Killed,
        Self::Frozen,
        Self::Vanished,
        Self::NoNewConnections,
        Self::HungFsync,
        Self::NoLargePackets,
    ];

    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Killed => "leader killed",
            Self::Frozen => "leader frozen",
            Self::Vanished => "leader vanished",
            Self::NoNewConnections => "leader's new connections dropped",
            Self::HungFsync => "leader's fsync hangs",
            Self::NoLargePackets => "leader's large packets dropped",
        }
    }

    /// Returns the process that maintains the state, if it needs one.
    pub(super) fn inject<P: Watched>(
        self,
        cluster: &mut Cluster<'_, P>,
        network: &mut Namespaces,
        leader: usize,
    ) -> Result<Option<Process>, String> {
        let id = leader as u64 + 1;
        let mut on_its_links = |fault| {
            let links = all_links(&[1, 2, 3]).into_iter().filter(|(from, to)| *from == id || *to == id);
            network.inject(links.map(|link| (link, fault)).collect());
        };

        match self {
            Self::Killed => cluster.kill(leader),
            Self::Frozen => cluster.freeze(leader),
            Self::Vanished => on_its_links(LinkFault::Cut(Cut::Silent)),
            Self::NoNewConnections => on_its_links(LinkFault::Drops(Traffic::NewConnections)),
            Self::HungFsync => return hang_syncs(cluster.lab(), cluster.pids()[leader]).map(Some),
            Self::NoLargePackets => {
                on_its_links(LinkFault::Drops(Traffic::LargePackets));
                // It cannot be replicated, so it must time out or fail on the server's side.
                let response = P::write_large(&cluster.servers()[leader], LARGE_WRITE_BYTES);
                if let Some(response) = response.ok().filter(|response| response.status < 500) {
                    return Err(format!("the large write got status {}: {}", response.status, response.body));
                }
            }
        }
        Ok(None)
    }
}

/// Uses strace, because etcd makes its system calls without the C library, where the fault tests intercept them.
fn hang_syncs(lab: &Lab, pid: u32) -> Result<Process, String> {
    let mut command = Command::new("strace");
    command.args(["-f", "-p", &pid.to_string(), "-e", "trace=fsync,fdatasync", "-e", "signal=none"]);
    command.args(["-e", "inject=fsync,fdatasync:delay_enter=600s"]);
    let tracer = lab.start("strace", &mut command)?;

    wait_until("a sync hangs", CALL_LIMIT, || lab.log_tail("strace").contains("sync("))
        .map_err(|why| format!("{why}\n{}", lab.log_tail("strace")))?;
    Ok(tracer)
}
