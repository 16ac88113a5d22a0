//! Injects faults while clients use the cluster. Each nemesis has a file, and an entry in [`all`].
//!
//! The run decides when a fault begins and ends, by times from the seed, and notes it in the history. Faults
//! of several nemeses overlap.

mod clock_jump;
mod condition;
mod disk;
mod idle_connections;
mod interface;
mod kill;
mod lagging_follower;
mod large_write;
mod members;
mod membership;
mod mix;
mod network;
mod new_cluster;
mod operator;
mod pause;
mod read_storm;
mod rolling_restart;
mod sick_members;
mod slow_watcher;
mod upgrade;

pub use interface::{Entry, Injected, Nemesis};

use clock_jump::ClockJump;
use condition::Condition;
use disk::{FlippedBits, OldCopy, PowerCut, SlowFsync, UnwritableDisk};
use idle_connections::IdleConnections;
use kill::Kill;
use lagging_follower::LaggingFollower;
use members::MemberChoice;
use membership::{RemoveMember, TransferLeadership};
use mix::Mix;
use network::{CutServices, HighRtt, Partition, Shape, SlowLinks};
use new_cluster::{NewCluster, Way};
use operator::{CaRotation, Change, Interruption, MemberChange, Purpose, Restarts, Timing, Transfer};
use pause::{Length, Pause};
use read_storm::ReadStorm;
use rolling_restart::RollingRestart;
use sick_members::SickMembers;
use slow_watcher::SlowWatcher;
use upgrade::Upgrade;

use crate::history::{HIGH_RTT, LAGGING_FOLLOWER, NARROW_LINKS, READ_STORM, SLOW_DISKS, SLOW_FSYNC};

/// The nemesis that needs an older `kenger`. Random runs leave it out.
pub const UPGRADE: &str = "upgrade";
/// The other nemesis that needs an older `kenger`. Random runs have it if there is one.
pub const DURING_UPGRADE: &str = "during-upgrade";

/// Returns all nemeses.
pub fn all() -> Vec<Entry> {
    let mut all = single();
    let about = "upgrade the members one after another; see `cargo xtask upgrade`";
    all.push(Entry { name: UPGRADE, about, create: Upgrade::boxed });
    let about = "overload the leader with blocking queries, lists, snapshots and backups";
    all.push(Entry { name: READ_STORM, about, create: ReadStorm::boxed });
    let about = "two random faults at a time, of those up to `rolling-restart`";
    all.push(Entry { name: "mix", about, create: || Mix::boxed(single()) });
    all.extend(long());
    all.extend(interruptions());
    all
}

/// Returns whether a nemesis works only with network namespaces.
pub fn needs_namespaces(name: &str) -> bool {
    name.starts_with("firewall-") || name.starts_with("mtu-") || name == "during-join"
}

/// Returns the nemeses whose faults outlast the bounds of the checkers.
#[rustfmt::skip]
fn long() -> Vec<Entry> {
    use Condition::{HungDisk, Isolated, Killed, NarrowLinks, NoConnections, NoIncoming, NoLargePackets, NoOutgoing, SlowDisks};
    use MemberChoice::{All, Follower, Leader, Majority};

    let entry = |name, about, create| Entry { name, about, create };
    vec![
        entry("firewall-leader", "drop new connections to the leader", || SickMembers::boxed(Leader, &[NoIncoming])),
        entry("firewall-outgoing", "drop new connections from the leader, or in both directions", || SickMembers::boxed(Leader, &[NoOutgoing, NoConnections, NoConnections])),
        entry("firewall-follower", "drop new connections to a follower, from it, or both", || SickMembers::boxed(Follower, &[NoConnections, NoIncoming, NoOutgoing])),
        entry("hung-fsync-leader", "block every fsync of the leader", || SickMembers::boxed(Leader, &[HungDisk])),
        entry("hung-fsync-follower", "block every fsync of a follower", || SickMembers::boxed(Follower, &[HungDisk])),
        entry("mtu-leader", "drop packets above 1,400 bytes on the leader's links, and write 3 kB", || SickMembers::boxed(Leader, &[NoLargePackets])),
        entry("mtu-follower", "drop packets above 1,400 bytes on a follower's links, and write 3 kB", || SickMembers::boxed(Follower, &[NoLargePackets])),
        entry("lose-majority", "kill or isolate a majority, or block its fsyncs; the leader is spared", || SickMembers::boxed(Majority, &[Killed, HungDisk, Isolated])),
        entry(LAGGING_FOLLOWER, "let a follower catch up on 1 MB at 1 Mbit/s", LaggingFollower::boxed),
        entry(SLOW_DISKS, "make each fsync of all members take 1.5 s", || SickMembers::boxed(All, &[SlowDisks])),
        entry(NARROW_LINKS, "limit all links to 1 Mbit/s, and write 250 kB", || SickMembers::boxed(All, &[NarrowLinks])),
    ]
}

/// Returns the nemeses whose faults interrupt an operator.
#[rustfmt::skip]
fn interruptions() -> Vec<Entry> {
    use Timing::{During, FollowersHung, MinorityDown};

    let entry = |name, about, create| Entry { name, about, create };
    vec![
        entry("during-add", "a member fails during `member add`", || Interruption::boxed(During, MemberChange::new(Change::Add))),
        entry("during-remove", "a member fails during `member remove`", || Interruption::boxed(During, MemberChange::new(Change::Remove))),
        entry("during-replace", "a member fails during `member replace`", || Interruption::boxed(During, MemberChange::new(Change::Replace))),
        entry("during-join", "a member fails during `serve --join`", || Interruption::boxed(During, MemberChange::new(Change::Join))),
        entry("during-transfer", "a member fails during `cluster transfer-leader`", || Interruption::boxed(During, Transfer)),
        entry("during-ca-rotation", "a member fails during `tls rotate`", || Interruption::boxed(During, CaRotation::default())),
        entry("during-secret-rotation", "a member fails while the peer secret is rotated", || Interruption::boxed(During, Restarts::new(Purpose::SecretRotation))),
        entry(DURING_UPGRADE, "a member fails during the upgrade from KENGER_OLD_BIN", || Interruption::boxed(During, Restarts::new(Purpose::Upgrade))),
        entry("remove-needed-voter", "a minority goes down; then try to remove one of the others", || Interruption::boxed(MinorityDown, MemberChange::new(Change::Remove))),
        entry("add-without-quorum", "the followers' fsyncs hang; then try to add a learner", || Interruption::boxed(FollowersHung, MemberChange::new(Change::AddLearner))),
    ]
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
