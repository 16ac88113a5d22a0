//! The runs of a mix: a fixed list, or random ones.

use std::path::PathBuf;
use std::time::Duration;

use super::plan::{Backend, MEMBERS, Plan, Store};
use crate::harness::old_kenger;
use crate::history::{BATCHES, HIGH_RTT, PROBES, READ_STORM};
use crate::{nemesis, workload};

/// Workloads, nemeses, members, seconds, preferred network, store.
type Entry = (&'static str, &'static str, u64, u64, Backend, Store);

/// Has each workload and each nemesis at least once, and the faults of disks with both stores.
const SHORT: &[Entry] = &[
    ("register,feed", "kill-leader,partition-leader", 3, 16, Backend::Netns, Store::Sled),
    ("heartbeat,bulk", "pause-long,slow-watcher", 3, 16, Backend::Netns, Store::Sled),
    ("gateway,heartbeat", "rolling-restart,clock-jump", 3, 14, Backend::Proxy, Store::Sled),
    ("register,feed", "power-cut,partition-mute", 3, 14, Backend::Netns, Store::Sled),
    ("register,expiry", "kill-minority,partition-bridge", 5, 14, Backend::Netns, Store::Redb),
    ("heartbeat,register", "pause-all,partition-deaf", 3, 16, Backend::Proxy, Store::Sled),
    ("register,burst", "power-cut-all,full-disk", 3, 14, Backend::Netns, Store::Sled),
    ("register", "power-cut-all,full-disk,read-only-disk", 3, 18, Backend::Netns, Store::Redb),
    ("gateway,settled", "kill-all,pause-leader", 3, 14, Backend::Netns, Store::Redb),
    ("register", "read-only-disk,partition-halves", 3, 14, Backend::Netns, Store::Sled),
    ("register,feed", "flipped-bits,kill-follower", 3, 14, Backend::Netns, Store::Sled),
    ("register,heartbeat", "slow-links,pause-minority,partition-ring", 5, 14, Backend::Proxy, Store::Sled),
    ("gateway,heartbeat", "cut-services", 3, 20, Backend::Netns, Store::Redb),
    ("register,heartbeat", "idle-connections", 3, 14, Backend::Netns, Store::Sled),
    ("register,feed", "old-copy", 3, 16, Backend::Netns, Store::Sled),
    ("heartbeat,register", "clone", 3, 14, Backend::Proxy, Store::Redb),
    ("register,heartbeat", "remove-member,transfer-leader", 5, 16, Backend::Proxy, Store::Sled),
    ("register,feed", "recover", 3, 16, Backend::Netns, Store::Sled),
    ("register,gateway", "restore", 3, 16, Backend::Netns, Store::Redb),
    ("rollout", "kill-leader", 3, 30, Backend::Netns, Store::Sled),
    // Few writes: replication also renews the leader's lease, and would hide lost Raft heartbeats.
    ("heartbeat", "high-rtt", 3, 13, Backend::Proxy, Store::Sled),
    ("register", "slow-fsync", 3, 15, Backend::Netns, Store::Sled),
    ("heartbeat", "read-storm", 3, 30, Backend::Netns, Store::Sled),
    ("probes,heartbeat", "firewall-leader", 3, 19, Backend::Netns, Store::Sled),
    ("probes", "firewall-outgoing", 5, 19, Backend::Netns, Store::Sled),
    ("probes", "firewall-follower", 3, 19, Backend::Netns, Store::Redb),
    ("probes,register", "hung-fsync-leader", 3, 19, Backend::Netns, Store::Sled),
    ("probes", "hung-fsync-follower", 5, 19, Backend::Netns, Store::Redb),
    ("probes,heartbeat", "mtu-leader", 5, 18, Backend::Netns, Store::Sled),
    ("probes", "mtu-follower", 3, 17, Backend::Netns, Store::Sled),
    ("probes", "lose-majority", 5, 17, Backend::Netns, Store::Sled),
    ("probes", "lagging-follower", 3, 28, Backend::Netns, Store::Sled),
    ("probes", "slow-disks", 3, 18, Backend::Netns, Store::Sled),
    ("probes", "narrow-links", 5, 18, Backend::Netns, Store::Sled),
    ("probes", "during-add", 3, 10, Backend::Proxy, Store::Sled),
    ("probes,register", "during-remove", 5, 10, Backend::Netns, Store::Sled),
    ("probes", "during-replace", 5, 10, Backend::Netns, Store::Sled),
    ("probes", "during-join", 3, 10, Backend::Netns, Store::Sled),
    ("probes,heartbeat", "during-transfer", 3, 10, Backend::Netns, Store::Sled),
    ("probes,gateway", "during-ca-rotation", 3, 10, Backend::Netns, Store::Sled),
    ("probes", "during-secret-rotation", 3, 14, Backend::Netns, Store::Sled),
    ("probes", "remove-needed-voter", 5, 17, Backend::Netns, Store::Sled),
    ("probes", "add-without-quorum", 3, 14, Backend::Netns, Store::Sled),
    // The third fault cuts a restarted follower off from a leader whose predecessors have given way.
    ("probes", "firewall-leader", 5, 60, Backend::Netns, Store::Sled),
    ("batches,register", "kill-leader,partition-leader,kill-all", 3, 24, Backend::Netns, Store::Sled),
];

/// Returns the runs of the short mix, with their places in the list as seeds. The caller sets their
/// directories.
pub fn short_mix() -> Vec<Plan> {
    let names = |text: &str| text.split(',').map(str::to_owned).collect::<Vec<_>>();
    let plan = |(seed, entry): (u64, &Entry)| Plan {
        workloads: names(entry.0),
        nemeses: names(entry.1),
        members: entry.2,
        time_limit: Duration::from_secs(entry.3),
        seed,
        backend: entry.4.or_proxy(&names(entry.1)),
        store: entry.5,
        directory: PathBuf::new(),
        hard_limit: None,
    };
    (1..).zip(SHORT).map(plan).collect()
}

/// Returns a random run. The caller sets its directory.
pub fn random_plan(rng: &mut fastrand::Rng) -> Plan {
    let workloads = workload::all().into_iter().map(|entry| entry.name.to_owned());
    let mut workloads: Vec<_> = workloads.filter(|name| name != PROBES).collect();
    let nemeses = nemesis::all().into_iter().map(|entry| entry.name.to_owned());
    // A storm delays the feed and the harness's own reads, which other workloads and faults rely on.
    let nemeses = nemeses.filter(|name| name != nemesis::UPGRADE && name != READ_STORM);
    let nemeses: Vec<_> =
        nemeses.filter(|name| name != nemesis::DURING_UPGRADE || old_kenger().is_some()).collect();
    let choose = |rng: &mut fastrand::Rng, mut names: Vec<String>, max: usize| {
        rng.shuffle(&mut names);
        names.truncate(rng.usize(1..=max));
        names
    };

    let mut nemeses = choose(rng, nemeses, 3);
    // Other faults would test the earlier release.
    if nemeses.iter().any(|name| name == nemesis::DURING_UPGRADE) {
        nemeses = vec![nemesis::DURING_UPGRADE.to_owned()];
        workloads.retain(|name| name != BATCHES);
    }
    let needs_namespaces = nemeses.iter().any(|name| nemesis::needs_namespaces(name));
    if needs_namespaces {
        nemeses.retain(|name| name != HIGH_RTT);
    }
    let backend =
        if rng.u32(..3) > 0 || needs_namespaces { Backend::Netns.or_proxy(&nemeses) } else { Backend::Proxy };
    Plan {
        workloads: [choose(rng, workloads, 2), vec![PROBES.to_owned()]].concat(),
        nemeses,
        members: MEMBERS[rng.usize(..MEMBERS.len())],
        time_limit: Duration::from_secs(rng.u64(20..=60)),
        backend,
        store: if rng.u32(..3) > 0 { Store::Sled } else { Store::Redb },
        seed: rng.u64(..100_000_000),
        directory: PathBuf::new(),
        hard_limit: None,
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn the_short_mix_has_every_workload_and_every_nemesis() {
        let plans = short_mix();
        let used = |names: fn(&Plan) -> &Vec<String>| -> BTreeSet<String> {
            plans.iter().flat_map(|plan| names(plan).clone()).collect()
        };
        let workloads: BTreeSet<_> = workload::all().iter().map(|entry| entry.name.to_owned()).collect();
        assert_eq!(used(|plan| &plan.workloads), workloads);
        let mut nemeses: BTreeSet<_> = nemesis::all().iter().map(|entry| entry.name.to_owned()).collect();
        nemeses.remove(nemesis::UPGRADE);
        nemeses.remove(nemesis::DURING_UPGRADE);
        // It chooses among the others at random.
        nemeses.remove("mix");
        assert_eq!(used(|plan| &plan.nemeses), nemeses);
    }

    #[test]
    fn the_short_mix_uses_only_networks_that_this_machine_supports() {
        for plan in short_mix() {
            assert_eq!(plan.backend.missing(), None, "{}", plan.command());
        }
    }

    #[test]
    fn the_same_seed_gives_the_same_random_runs() {
        let plans = |seed| {
            let mut rng = fastrand::Rng::with_seed(seed);
            (0..20).map(|_| random_plan(&mut rng)).collect::<Vec<_>>()
        };
        assert_eq!(plans(1), plans(1));
        assert_ne!(plans(1), plans(2));
    }
}
