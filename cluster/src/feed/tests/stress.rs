//! Many subscribers at different speeds, disconnected at random, while the state changes.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use tokio::time::Instant;

use super::*;

const SUBSCRIBERS: u64 = 60;
const COMMANDS: u64 = 4_000;

/// Follows the feed to the revision `last`, and resumes after each end. Returns the subscriber's copy of the state
/// and the number of ends.
async fn follow(hub: Arc<Hub>, filter: FeedFilter, seed: u64, last: Arc<AtomicU64>) -> (Replica, u64) {
    let mut random = SmallRng::seed_from_u64(seed);
    let slowness = random.random_range(0..4u32);
    let mut replica = Replica::default();
    let (mut known, mut ends) = (None, 0);
    loop {
        let mut subscription = hub.subscribe(known, filter.clone());
        let mut is_first = true;
        while let Ok(item) = next(&mut subscription).await {
            match item {
                FeedItem::Snapshot(snapshot) => {
                    assert!(is_first, "a snapshot after the first item");
                    assert!(Some(snapshot.revision()) >= known, "the revision decreased");
                    replica = Replica::of(snapshot.state(), snapshot.filter());
                    known = Some(snapshot.revision());
                }
                FeedItem::Event(event) => {
                    let before = known.unwrap();
                    assert!(event.revision > before, "{} after {before}", event.revision);
                    assert!(
                        filter != FeedFilter::all() || event.revision.0 == before.0 + 1,
                        "{} after {before}",
                        event.revision
                    );
                    replica.apply(&event.changes, &filter);
                    known = Some(event.revision);
                }
                FeedItem::UpToDate(revision) => {
                    assert!(Some(revision) >= known);
                    known = Some(revision);
                    if revision.0 == last.load(Ordering::SeqCst) {
                        return (replica, ends);
                    }
                }
            }
            is_first = false;
            assert_eq!(known, Some(subscription.revision()));
            if slowness > 0 && random.random_ratio(slowness, 40) {
                tokio::time::sleep(Duration::from_millis(random.random_range(0..30))).await;
            }
            if random.random_ratio(1, 200) {
                break;
            }
        }
        ends += 1;
    }
}

fn random_command(random: &mut SmallRng) -> Command {
    let ns = ["a", "b", "c"][random.random_range(0..3)];
    let port = random.random_range(1..30);
    match random.random_range(0..20) {
        0 => delete_namespace(ns),
        1..5 => Command::Deregister { key: address(ns, port), if_revision: None },
        _ => register(ns, port, random.random_range(0..100)),
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn subscribers_at_any_speed_end_with_an_exact_copy_of_the_state() {
    let hub = Arc::new(Hub::new(Arc::default(), 150, Workers::Threads));
    let last = Arc::new(AtomicU64::new(u64::MAX));
    // Only a wanted event ends a wait.
    let until_the_end =
        |names: &[&str]| FeedFilter::namespaces(names.iter().copied().chain(["the-end"]).map(name));
    let filters = [FeedFilter::all(), until_the_end(&["a"]), until_the_end(&["b", "c"])];
    let followers: Vec<_> = (0..SUBSCRIBERS)
        .map(|seed| {
            let filter = filters[seed as usize % filters.len()].clone();
            let following = follow(Arc::clone(&hub), filter.clone(), seed, Arc::clone(&last));
            (filter, tokio::spawn(following))
        })
        .collect();

    let mut random = SmallRng::seed_from_u64(4_711);
    let mut state = State::default();
    for at in 0..COMMANDS {
        let applied = state.apply(&Proposal::new(at, random_command(&mut random)));
        hub.publish(&Arc::new(state.clone()), vec![applied]);
        if at % 16 == 0 {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        if at == COMMANDS / 2 {
            // As when a member that was far behind installs the leader's snapshot.
            for skipped in 0..50 {
                state.apply(&Proposal::new(skipped, random_command(&mut random)));
            }
            hub.replace(&Arc::new(state.clone()));
        }
    }
    let applied = state.apply(&Proposal::new(0, add_namespace("the-end")));
    last.store(applied.revision.0, Ordering::SeqCst);
    hub.publish(&Arc::new(state.clone()), vec![applied]);

    let mut ends = 0;
    for (filter, follower) in followers {
        let (replica, ended) = tokio::time::timeout(TIMEOUT, follower).await.unwrap().unwrap();
        assert_eq!(replica, Replica::of(&state, &filter));
        ends += ended;
    }
    let stats = hub.stats();
    println!("{ends} resumed, {stats:?}");
    assert!(
        stats.too_slow_total > 0 && stats.replaced_total > 0,
        "subscriptions must end for both reasons: {stats:?}"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_thousand_subscribers_get_every_revision() {
    let mut publisher = Publisher::new(10_000);
    let subscribers: Vec<_> = (0..1_000)
        .map(|_| {
            let mut subscription = publisher.hub.subscribe(Some(Revision(0)), FeedFilter::all());
            tokio::spawn(async move {
                let mut events = 0;
                while subscription.revision() < Revision(1_000) {
                    events += u64::from(matches!(next(&mut subscription).await.unwrap(), FeedItem::Event(_)));
                }
                events
            })
        })
        .collect();
    tokio::time::sleep(Duration::from_millis(50)).await;
    let (mut longest, began) = (Duration::ZERO, Instant::now());
    for port in 1..=1_000 {
        let before = Instant::now();
        publisher.register("a", port);
        longest = longest.max(before.elapsed());
        tokio::task::yield_now().await;
    }
    let publishing = began.elapsed();
    for subscriber in subscribers {
        assert_eq!(subscriber.await.unwrap(), 1_000);
    }
    println!(
        "1000 revisions to 1000 subscribers: published in {publishing:?} (longest {longest:?}), received by all after {:?}",
        began.elapsed()
    );
}
