//! Injects faults while clients use the cluster. Each nemesis has a file, and an entry in [`single`].
//!
//! The run decides when a fault begins and ends, by times from the seed, and notes it in the history. Faults
//! of several nemeses overlap.

mod clock_jump;
mod disk;
mod idle_connections;
mod interface;
mod kill;
mod members;
mod membership;
mod mix;
mod network;
mod new_cluster;
mod pause;
mod read_storm;
mod rolling_restart;
mod slow_watcher;
mod upgrade;

pub use interface::{Entry, Injected, Nemesis};

use clock_jump::ClockJump;
use disk::{FlippedBits, OldCopy, PowerCut, SlowFsync, UnwritableDisk};
use idle_connections::IdleConnections;
use kill::Kill;
use members::MemberChoice;
use membership::{RemoveMember, TransferLeadership};
use mix::Mix;
use network::{CutServices, HighRtt, Partition, Shape, SlowLinks};
use new_cluster::{NewCluster, Way};
use pause::{Length, Pause};
use read_storm::ReadStorm;
use rolling_restart::RollingRestart;
use slow_watcher::SlowWatcher;
use upgrade::Upgrade;

use crate::history::{HIGH_RTT, READ_STORM, SLOW_FSYNC};

/// The nemesis that needs an older `kenger`. Random runs leave it out.
pub const UPGRADE: &str = "upgrade";

/// Returns all nemeses.
pub fn all() -> Vec<Entry> {
    let mut all = single();
    let about = "upgrade the members one after another; see `cargo xtask upgrade`";
    all.push(Entry { name: UPGRADE, about, create: Upgrade::boxed });
    let about = "overload the leader with blocking queries, lists, snapshots and backups";
    all.push(Entry { name: READ_STORM, about, create: ReadStorm::boxed });
    let about = "two random faults of this list at a time";
    all.push(Entry { name: "mix", about, create: || Mix::boxed(single()) });
    all
}

/// Returns the nemeses that `mix` chooses from.
#[rustfmt::skip]
fn single() -> Vec<Entry> {
    let entry = |name, about, create| Entry { name, about, create };
    vec![
        entry("kill-leader", "kill the leader (SIGKILL)", || Kill::boxed(MemberChoice::Leader)),
        entry("kill-follower", "kill a follower", || Kill::boxed(MemberChoice::Follower)),
        entry("kill-minority", "kill as many members as the cluster tolerates", || Kill::boxed(MemberChoice::Minority)),
        entry("kill-all", "kill all members at once", || Kill::boxed(MemberChoice::All)),
        entry("pause-leader", "pause the leader (SIGSTOP) for about an election timeout", || Pause::boxed(MemberChoice::Leader, Length::Election)),
        entry("pause-minority", "pause some members for about an election timeout", || Pause::boxed(MemberChoice::Some, Length::Election)),
        entry("pause-long", "pause the leader for longer than the node TTL", || Pause::boxed(MemberChoice::Leader, Length::OverTtl)),
        entry("pause-all", "pause all members for longer than the node TTL", || Pause::boxed(MemberChoice::All, Length::OverTtl)),
        entry("partition-halves", "separate a minority from the others", || Partition::boxed(Shape::Halves)),
        entry("partition-leader", "separate a minority with the leader from the others", || Partition::boxed(Shape::LeaderInMinority)),
        entry("partition-mute", "drop everything that the leader sends", || Partition::boxed(Shape::MuteLeader)),
        entry("partition-deaf", "drop everything that is sent to the leader", || Partition::boxed(Shape::DeafLeader)),
        entry("partition-bridge", "separate two halves, except for one member that reaches both", || Partition::boxed(Shape::Bridge)),
        entry("partition-ring", "connect each member only with its neighbours in a ring", || Partition::boxed(Shape::Ring)),
        entry("cut-services", "cut services off from all members, but not from gateways", CutServices::boxed),
        entry("slow-links", "make links slow and lossy", SlowLinks::boxed),
        entry(HIGH_RTT, "delay all links to a round-trip time of 200 ms", HighRtt::boxed),
        entry(SLOW_FSYNC, "make each fsync take 1 s or 250 ms, and kill the leader", SlowFsync::boxed),
        entry("clock-jump", "move wall clocks by seconds up to a day", ClockJump::boxed),
        entry("power-cut", "cut the power of some members: writes without a sync are lost", || PowerCut::boxed(MemberChoice::Some)),
        entry("power-cut-all", "cut the power of all members at once", || PowerCut::boxed(MemberChoice::All)),
        entry("full-disk", "fill the disks of some members", UnwritableDisk::full),
        entry("read-only-disk", "make the disks of some members read-only", UnwritableDisk::read_only),
        entry("flipped-bits", "flip bits in the store of a stopped member", FlippedBits::boxed),
        entry("old-copy", "start a member with an old copy of its data directory, then with an empty one", OldCopy::in_place),
        entry("clone", "start a copy of a member's data directory as a second process", OldCopy::beside),
        entry("remove-member", "remove a follower, and add it again with an empty data directory", RemoveMember::boxed),
        entry("transfer-leader", "transfer leadership to another member", TransferLeadership::boxed),
        entry("recover", "end all members, and begin a new cluster with one of them", || NewCluster::boxed(Way::Recover)),
        entry("restore", "end all members, and begin a new cluster with a backup", || NewCluster::boxed(Way::Restore)),
        entry("idle-connections", "open more connections than a member may have files", IdleConnections::boxed),
        entry("slow-watcher", "subscribe to the feed and do not read it", SlowWatcher::boxed),
        entry("rolling-restart", "restart the members one after another (SIGTERM)", RollingRestart::boxed),
    ]
}
