//! Measures the longest gap of writes and of the feed at the two healthy members, for each state of the leader.

mod clients;
mod state;

use std::thread;
use std::time::Duration;

use kenger_harness::Namespaces;

use self::clients::Gap;
use self::state::State;
use crate::clock::{now, pause, wait_until};
use crate::cluster::{CALL_LIMIT, Cluster, Watched};
use crate::etcd::Etcd;
use crate::lab::Lab;
use crate::members::Kenger;
use crate::table::Row;
use crate::{Plan, tools};

/// Clients work for this long before the fault.
const WARM_UP: Duration = Duration::from_secs(1);

pub(crate) fn run(lab: &Lab, has_etcd: bool, plan: &Plan) -> Result<Vec<Row>, String> {
    if let Some(why) = tools::missing(&["strace", "nft", "ip"]).or_else(Namespaces::unsupported_reason) {
        return Ok(vec![Row::skipped("states of a leader", why)]);
    }

    let watched = Duration::from_secs(plan.sick_leader_seconds);
    let text = |[writes, feed]: [Gap; 2]| format!("writes {writes}, feed {feed}");
    let row = |state: State| {
        let ours = on_new_thread(|| measure::<Kenger>(lab, state, watched))?;
        let mut row = Row::new(format!("longest gap, {}", state.name()), text(ours));
        if has_etcd {
            let theirs = on_new_thread(|| measure::<Etcd>(lab, state, watched))?;
            row.theirs = format!("etcd {}", text(theirs));
        }
        Ok(row.conditions(format!(
            "the worse of the other two members, in one run of {watched:?}; default timers"
        )))
    };
    State::ALL.into_iter().map(row).collect()
}

/// A measurement leaves its thread in another network namespace.
fn on_new_thread<T: Send>(work: impl FnOnce() -> Result<T, String> + Send) -> Result<T, String> {
    thread::scope(|scope| scope.spawn(work).join()).map_err(|_| "the measurement panicked")?
}

/// Returns the gaps of writes and of the feed in a new cluster.
fn measure<P: Watched>(lab: &Lab, state: State, watched: Duration) -> Result<[Gap; 2], String> {
    let lab = lab.nested("sick-leader", &lab.kenger)?;
    let mut network = Namespaces::enter(3);
    let mut cluster = Cluster::<P>::start_in(&lab, &network)?;
    let leader = cluster.wait_for_leader()?;
    let mut healthy = cluster.servers();
    healthy.remove(leader);
    wait_until("a write is acknowledged", CALL_LIMIT, || P::write(&healthy[0], 0))?;

    let until = now() + WARM_UP + watched;
    thread::scope(|scope| {
        let running = [clients::write::<P>, clients::watch::<P>].map(|client| {
            healthy.iter().map(|server| scope.spawn(move || client(server, until))).collect::<Vec<_>>()
        });
        pause(WARM_UP);
        if cluster.leader() != Some(leader) {
            return Err("the leader changed before the fault".to_owned());
        }
        let began = now();
        let _tracer = state.inject(&mut cluster, &mut network, leader)?;

        let mut longest = [Gap::default(); 2];
        for (longest, clients) in longest.iter_mut().zip(running) {
            for client in clients {
                let successes = client.join().map_err(|_| "a client panicked")?;
                let gap = Gap::longest(&successes, began..until)
                    .ok_or("a client had no success before the fault")?;
                *longest = gap.max(*longest);
            }
        }
        Ok(longest)
    })
}
