//! Limits of the ring, and the ends of subscriptions.

use std::sync::Arc;

use super::super::shared::BATCH_MAX_EVENTS;
use super::*;

#[tokio::test]
async fn a_subscriber_whose_next_event_was_dropped_is_disconnected() {
    let mut publisher = Publisher::new(10);
    publisher.register("a", 1);
    let mut subscription = publisher.hub.subscribe(Some(Revision(0)), FeedFilter::all());
    assert_eq!(expect_event(&mut subscription).await, Revision(1));
    for port in 2..=12 {
        publisher.register("a", port);
    }
    assert_eq!(next(&mut subscription).await.unwrap_err(), FeedEnd::TooSlow);
    assert_eq!(next(&mut subscription).await.unwrap_err(), FeedEnd::TooSlow, "also the second time");
    assert_eq!(subscription.revision(), Revision(1));
    assert_eq!(publisher.hub.stats().too_slow_total, 1);

    let mut resumed = publisher.hub.subscribe(Some(subscription.revision()), FeedFilter::all());
    assert_eq!(expect_snapshot(&mut resumed).await, Revision(12));
}

#[tokio::test]
async fn a_slow_subscriber_still_gets_the_batch_that_it_has_taken() {
    let batch = u64::try_from(BATCH_MAX_EVENTS).unwrap();
    let mut publisher = Publisher::new(3 * BATCH_MAX_EVENTS);
    let mut subscription = publisher.hub.subscribe(Some(Revision(0)), FeedFilter::all());
    let mut port = 0;
    let mut register = |publisher: &mut Publisher, count: usize| {
        for _ in 0..count {
            port += 1;
            publisher.register("a", port);
        }
    };
    register(&mut publisher, 3 * BATCH_MAX_EVENTS);
    assert_eq!(expect_event(&mut subscription).await, Revision(1));
    register(&mut publisher, 2 * BATCH_MAX_EVENTS);
    for revision in 2..=batch {
        assert_eq!(expect_event(&mut subscription).await, Revision(revision));
    }
    assert_eq!(next(&mut subscription).await.unwrap_err(), FeedEnd::TooSlow);
}

#[tokio::test]
async fn the_ring_keeps_a_limited_number_of_revisions() {
    let mut publisher = Publisher::new(10);
    for port in 1..=30 {
        publisher.register("a", port);
    }
    let stats = publisher.hub.stats();
    assert_eq!((stats.ring_revisions, stats.oldest, stats.newest), (10, Some(Revision(21)), Revision(30)));
}

#[tokio::test]
async fn the_ring_keeps_a_limited_number_of_bytes() {
    let mut publisher = Publisher::with_bytes(20_000);
    for port in 1..=500 {
        publisher.register("a", port);
        assert!(publisher.hub.stats().ring_bytes <= 20_000);
    }
    let stats = publisher.hub.stats();
    assert!((5..100).contains(&stats.ring_revisions), "{stats:?}");
    assert_eq!(stats.oldest, Some(Revision(500 - stats.ring_revisions as u64 + 1)));
}

#[tokio::test]
async fn an_event_larger_than_the_ring_reaches_subscribers_that_are_up_to_date() {
    let mut publisher = Publisher::with_bytes(20_000);
    for port in 1..=200 {
        publisher.register("a", port);
    }
    let mut subscription = publisher.hub.subscribe(Some(Revision(200)), FeedFilter::all());
    assert_eq!(expect_up_to_date(&mut subscription).await, Revision(200));
    publisher.run(Command::UpdateNamespace {
        key: NamespaceKey::Name(name("a")),
        new_name: Some(name("z")),
        description: None,
        health_path: None,
        if_revision: None,
    });
    assert!(publisher.hub.stats().ring_bytes > 20_000);
    assert_eq!(expect_event(&mut subscription).await, Revision(201));
    publisher.register("a", 1);
    assert_eq!(publisher.hub.stats().ring_revisions, 1, "the next event replaces the large one");
}

#[tokio::test]
async fn replacing_the_state_ends_subscriptions_at_older_revisions() {
    let mut publisher = Publisher::new(100);
    publisher.register("a", 1);
    let mut behind = publisher.hub.subscribe(None, FeedFilter::all());
    expect_snapshot(&mut behind).await;
    let mut waiting = publisher.hub.subscribe(Some(Revision(1)), FeedFilter::all());
    expect_up_to_date(&mut waiting).await;
    let waiting = tokio::spawn(async move { next(&mut waiting).await });
    tokio::task::yield_now().await;

    let mut ahead = publisher.state.clone();
    for port in 2..=5 {
        ahead.apply(&Proposal::new(0, register("a", port, 100)));
    }
    publisher.hub.replace(&Arc::new(ahead.clone()));
    assert_eq!(next(&mut behind).await.unwrap_err(), FeedEnd::Replaced);
    assert_eq!(waiting.await.unwrap().unwrap_err(), FeedEnd::Replaced);
    assert_eq!(publisher.hub.stats().replaced_total, 2);

    let mut resumed = publisher.hub.subscribe(Some(Revision(1)), FeedFilter::all());
    assert_eq!(expect_snapshot(&mut resumed).await, Revision(5));
    publisher.state = ahead;
    publisher.register("a", 6);
    assert_eq!(expect_event(&mut resumed).await, Revision(6));
}

#[tokio::test]
async fn replacing_the_state_keeps_new_subscriptions_and_those_at_its_revision() {
    let mut publisher = Publisher::new(100);
    publisher.register("a", 1);
    publisher.register("a", 2);
    let mut new = publisher.hub.subscribe(None, FeedFilter::all());
    let mut not_resumed = publisher.hub.subscribe(Some(Revision(1)), FeedFilter::all());
    let mut current = publisher.hub.subscribe(Some(Revision(2)), FeedFilter::all());
    expect_up_to_date(&mut current).await;

    publisher.hub.replace(&Arc::new(publisher.state.clone()));
    publisher.register("a", 3);
    assert_eq!(expect_snapshot(&mut new).await, Revision(3));
    assert_eq!(expect_snapshot(&mut not_resumed).await, Revision(3));
    assert_eq!(expect_event(&mut current).await, Revision(3));
}

#[tokio::test]
async fn a_subscriber_still_gets_its_batch_after_the_state_was_replaced() {
    let mut publisher = Publisher::new(100);
    for port in 1..=3 {
        publisher.register("a", port);
    }
    let mut subscription = publisher.hub.subscribe(Some(Revision(0)), FeedFilter::all());
    assert_eq!(expect_event(&mut subscription).await, Revision(1));
    publisher.hub.replace(&Arc::new(publisher.state.clone()));
    assert_eq!(expect_event(&mut subscription).await, Revision(2));
    assert_eq!(expect_event(&mut subscription).await, Revision(3));
    assert_eq!(expect_up_to_date(&mut subscription).await, Revision(3));
}

#[tokio::test]
async fn a_revision_out_of_order_ends_subscriptions_instead_of_leaving_a_gap() {
    let mut publisher = Publisher::new(100);
    publisher.register("a", 1);
    let mut subscription = publisher.hub.subscribe(Some(Revision(0)), FeedFilter::all());
    assert_eq!(expect_event(&mut subscription).await, Revision(1));
    // Applied, but not published.
    publisher.state.apply(&Proposal::new(0, register("a", 2, 100)));
    publisher.register("a", 3);
    assert_eq!(next(&mut subscription).await.unwrap_err(), FeedEnd::Replaced);
    let mut resumed = publisher.hub.subscribe(Some(Revision(1)), FeedFilter::all());
    assert_eq!(expect_snapshot(&mut resumed).await, Revision(3));
}

#[tokio::test]
async fn closing_ends_waiting_active_and_later_subscriptions() {
    let mut publisher = Publisher::new(100);
    publisher.register("a", 1);
    let mut waiting = publisher.hub.subscribe(Some(Revision(1)), FeedFilter::all());
    expect_up_to_date(&mut waiting).await;
    let waiting = tokio::spawn(async move { next(&mut waiting).await });
    let mut busy = publisher.hub.subscribe(Some(Revision(0)), FeedFilter::all());
    tokio::task::yield_now().await;
    publisher.hub.close();
    assert_eq!(waiting.await.unwrap().unwrap_err(), FeedEnd::Stopping);
    assert_eq!(next(&mut busy).await.unwrap_err(), FeedEnd::Stopping);
    for after in [None, Some(Revision(0)), Some(Revision(9))] {
        let mut late = publisher.hub.subscribe(after, FeedFilter::all());
        assert_eq!(next(&mut late).await.unwrap_err(), FeedEnd::Stopping);
    }
}

#[tokio::test]
async fn dropping_the_hub_ends_all_subscriptions() {
    let publisher = Publisher::new(100);
    let mut waiting = publisher.hub.subscribe(Some(Revision(0)), FeedFilter::all());
    expect_up_to_date(&mut waiting).await;
    let waiting = tokio::spawn(async move { next(&mut waiting).await });
    tokio::task::yield_now().await;
    drop(publisher);
    assert_eq!(waiting.await.unwrap().unwrap_err(), FeedEnd::Stopping);
}

#[tokio::test]
async fn subscribers_are_counted() {
    let publisher = Publisher::new(100);
    let one = publisher.hub.subscribe(None, FeedFilter::all());
    let two = publisher.hub.subscribe(None, filter("a"));
    assert_eq!(publisher.hub.stats().subscribers, 2);
    drop((one, two));
    assert_eq!(publisher.hub.stats().subscribers, 0);
}
