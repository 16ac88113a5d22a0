//! Order, completeness, filters and resuming.

use kenger_types::config::{ConfigValue, ValueType};

use super::*;

#[tokio::test]
async fn a_new_subscriber_gets_a_snapshot_and_then_events() {
    let mut publisher = Publisher::new(100);
    publisher.register("a", 1);
    let mut subscription = publisher.hub.subscribe(None, FeedFilter::all());
    assert_eq!(subscription.revision(), Revision(0));
    assert_eq!(expect_snapshot(&mut subscription).await, Revision(1));
    assert_eq!(expect_up_to_date(&mut subscription).await, Revision(1));
    publisher.register("a", 2);
    assert_eq!(expect_event(&mut subscription).await, Revision(2));
    assert_eq!(expect_up_to_date(&mut subscription).await, Revision(2));
    expect_nothing(&mut subscription).await;
    assert_eq!(subscription.revision(), Revision(2));
}

#[tokio::test]
async fn events_arrive_in_order_without_gaps_or_duplicates() {
    let mut publisher = Publisher::new(1_000);
    let mut subscription = publisher.hub.subscribe(Some(Revision(0)), FeedFilter::all());
    for port in 1..=300 {
        publisher.register("a", port);
    }
    for revision in 1..=300 {
        assert_eq!(expect_event(&mut subscription).await, Revision(revision));
        assert_eq!(subscription.revision(), Revision(revision));
    }
    assert_eq!(expect_up_to_date(&mut subscription).await, Revision(300));
    expect_nothing(&mut subscription).await;
}

#[tokio::test]
async fn one_event_has_all_changes_of_a_revision() {
    let mut publisher = Publisher::new(100);
    let mut subscription = publisher.hub.subscribe(Some(Revision(0)), FeedFilter::all());
    publisher.register("new", 1);
    let Ok(FeedItem::Event(event)) = next(&mut subscription).await else { panic!("expected an event") };
    assert!(matches!(event.changes[..], [Change::NamespacePut { .. }, Change::NodePut { .. }]));
    assert_eq!(expect_up_to_date(&mut subscription).await, Revision(1));
}

#[tokio::test]
async fn the_feed_restarts_when_an_upgrade_moves_the_revision() {
    let mut publisher = Publisher::new(100);
    let mut early = publisher.hub.subscribe(None, FeedFilter::all());
    assert_eq!(expect_snapshot(&mut early).await, Revision(0));
    let upgrade = Command::Upgrade { schema: Schema::NEWEST };
    assert_eq!(publisher.run_at(1_700_000_000_000, upgrade), Revision(1_700_000_000_000));
    assert_eq!(next(&mut early).await.unwrap_err(), FeedEnd::Replaced);

    let mut subscription = publisher.hub.subscribe(Some(Revision(7)), FeedFilter::all());
    assert_eq!(expect_snapshot(&mut subscription).await, Revision(1_700_000_000_000));
    assert_eq!(expect_up_to_date(&mut subscription).await, Revision(1_700_000_000_000));
    publisher.register("a", 1);
    assert_eq!(expect_event(&mut subscription).await, Revision(1_700_000_000_001));
}

#[tokio::test]
async fn a_shared_snapshot_lists_all_replaced_clusters() {
    let mut publisher = Publisher::new(100);
    publisher.run(Command::Upgrade { schema: Schema::NEWEST });
    let mut before = publisher.hub.subscribe(None, FeedFilter::all());
    let Ok(FeedItem::Snapshot(held)) = next(&mut before).await else { panic!("expected a snapshot") };
    publisher.run(Command::ReplaceCluster { cluster_id: ClusterId(7) });
    let mut after = publisher.hub.subscribe(None, FeedFilter::all());
    let Ok(FeedItem::Snapshot(item)) = next(&mut after).await else { panic!("expected a snapshot") };
    assert_eq!(item.state().replaced_clusters(), [ClusterId(7)]);
    assert_eq!(item.revision(), held.revision());
}

#[tokio::test]
async fn a_command_without_changes_makes_no_event() {
    let mut publisher = Publisher::new(100);
    publisher.run(add_namespace("a"));
    let mut subscription = publisher.hub.subscribe(Some(Revision(1)), FeedFilter::all());
    assert_eq!(expect_up_to_date(&mut subscription).await, Revision(1));
    assert_eq!(publisher.run(Command::Return { nodes: Vec::new() }), Revision(1));
    expect_nothing(&mut subscription).await;
    publisher.register("a", 1);
    assert_eq!(expect_event(&mut subscription).await, Revision(2));
}

#[tokio::test]
async fn a_subscriber_resumes_after_any_revision_in_the_ring() {
    let mut publisher = Publisher::new(200);
    for port in 1..=150 {
        publisher.register("a", port);
    }
    for cursor in 0..=150 {
        let mut subscription = publisher.hub.subscribe(Some(Revision(cursor)), FeedFilter::all());
        assert_eq!(subscription.revision(), Revision(cursor));
        for revision in cursor + 1..=150 {
            assert_eq!(expect_event(&mut subscription).await, Revision(revision));
        }
        assert_eq!(expect_up_to_date(&mut subscription).await, Revision(150));
    }
}

#[tokio::test]
async fn a_subscriber_with_a_revision_outside_the_ring_gets_a_snapshot() {
    let mut publisher = Publisher::new(10);
    for port in 1..=30 {
        publisher.register("a", port);
    }
    for cursor in 0..=40 {
        let mut subscription = publisher.hub.subscribe(Some(Revision(cursor)), FeedFilter::all());
        let item = next(&mut subscription).await.unwrap();
        match cursor {
            20..=29 => {
                assert!(matches!(item, FeedItem::Event(event) if event.revision == Revision(cursor + 1)));
            }
            30 => assert!(matches!(item, FeedItem::UpToDate(Revision(30)))),
            _ => assert!(matches!(item, FeedItem::Snapshot(snapshot) if snapshot.revision() == Revision(30))),
        }
    }
}

#[tokio::test]
async fn events_of_other_namespaces_are_skipped_and_advance_the_revision() {
    let mut publisher = Publisher::new(1_000);
    let mut subscription = publisher.hub.subscribe(Some(Revision(0)), filter("a"));
    assert_eq!(expect_up_to_date(&mut subscription).await, Revision(0));
    for port in 1..=100 {
        publisher.register("b", port);
    }
    assert_eq!(expect_up_to_date(&mut subscription).await, Revision(100));
    expect_nothing(&mut subscription).await;
    assert_eq!(subscription.revision(), Revision(100));
    publisher.register("a", 1);
    publisher.register("b", 101);
    assert_eq!(expect_event(&mut subscription).await, Revision(101));
    assert_eq!(expect_up_to_date(&mut subscription).await, Revision(102));
    assert_eq!(subscription.filter(), &filter("a"));
}

#[tokio::test]
async fn a_waiting_subscriber_sleeps_through_other_events_even_beyond_the_ring() {
    let mut publisher = Publisher::new(10);
    let mut subscription = publisher.hub.subscribe(Some(Revision(0)), filter("a"));
    assert_eq!(expect_up_to_date(&mut subscription).await, Revision(0));

    // An unwanted event that woke it would give `UpToDate`.
    let waiting = tokio::spawn(async move { (expect_event(&mut subscription).await, subscription) });
    for port in 1..=100 {
        tokio::task::yield_now().await;
        publisher.register("b", port);
    }
    publisher.register("a", 1);
    let (revision, mut subscription) = waiting.await.unwrap();
    assert_eq!(revision, Revision(101));

    publisher.register("b", 101);
    tokio::task::yield_now().await;
    subscription.skip_unwanted();
    assert_eq!(subscription.revision(), Revision(102));
}

#[tokio::test]
async fn an_event_with_one_selected_change_is_delivered() {
    let mut publisher = Publisher::new(100);
    publisher.register("a", 1);
    let mut subscription = publisher.hub.subscribe(Some(Revision(1)), filter("a"));
    publisher.run(Command::UpdateNamespace {
        key: NamespaceKey::Name(name("a")),
        new_name: Some(name("z")),
        description: None,
        health_path: None,
        if_revision: None,
    });
    let Ok(FeedItem::Event(event)) = next(&mut subscription).await else { panic!("expected an event") };
    assert!(event.is_wanted(&filter("a")) && !event.is_wanted_whole(&filter("a")));
    assert!(event.is_wanted_whole(&FeedFilter::all()));
}

#[tokio::test]
async fn changes_of_the_configuration_reach_only_its_subscribers_and_leave_no_gap() {
    let mut publisher = Publisher::new(100);
    let subscribe = |filter| publisher.hub.subscribe(Some(Revision(0)), filter);
    let (mut config, mut all, mut one) =
        (subscribe(FeedFilter::config()), subscribe(FeedFilter::all()), subscribe(filter("a")));
    publisher.run(add_namespace("a"));
    let value = ConfigValue::new(ValueType::Int, &1.into()).unwrap();
    let (key, description) = ("key".parse().unwrap(), Description::default());
    publisher.run(Command::AddConfig { key, value, description, is_secret: false });

    let Ok(FeedItem::Event(event)) = next(&mut config).await else { panic!("expected an event") };
    assert!(event.revision == Revision(2) && event.config.len() == 1 && event.changes.is_empty());
    assert!(event.is_wanted_whole(&FeedFilter::config()) && !event.is_wanted_whole(&FeedFilter::all()));
    assert_eq!((expect_event(&mut all).await, expect_event(&mut all).await), (Revision(1), Revision(2)));
    assert_eq!(expect_event(&mut one).await, Revision(1));
    assert_eq!(expect_up_to_date(&mut one).await, Revision(2));
}

#[tokio::test]
async fn cancelling_next_loses_no_item() {
    let mut publisher = Publisher::new(1_000);
    let mut subscription = publisher.hub.subscribe(None, FeedFilter::all());
    let mut replica = Replica::default();
    let mut received = Vec::new();
    for port in 1..=200 {
        publisher.register("a", port);
        // Each of these futures is polled once and dropped.
        for _ in 0..port % 3 {
            tokio::task::yield_now().await;
            match futures_util::FutureExt::now_or_never(subscription.next()) {
                Some(Ok(FeedItem::Snapshot(item))) => replica = Replica::of(item.state(), item.filter()),
                Some(Ok(FeedItem::Event(event))) => {
                    received.push(event.revision.0);
                    replica.apply(&event.changes, &FeedFilter::all());
                }
                _ => {}
            }
        }
    }
    while subscription.revision() < Revision(200) {
        if let FeedItem::Event(event) = next(&mut subscription).await.unwrap() {
            received.push(event.revision.0);
            replica.apply(&event.changes, &FeedFilter::all());
        }
    }
    assert!(received.windows(2).all(|pair| pair[1] == pair[0] + 1), "{received:?}");
    assert_eq!(replica, Replica::of(&publisher.state, &FeedFilter::all()));
}
