//! Tests the resolver against a scripted name server.

use std::sync::atomic::{AtomicUsize, Ordering};

use super::*;

const TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Default)]
struct Server {
    /// Queries for other names fail.
    records: Mutex<HashMap<String, Vec<IpAddr>>>,
    queries: AtomicUsize,
    announced: Mutex<Vec<Vec<IpAddr>>>,
}

struct Rig {
    server: Arc<Server>,
    resolver: Arc<Resolver>,
}

fn ip(last: u8) -> IpAddr {
    [127, 0, 0, last].into()
}

impl Rig {
    async fn new(records: &[(&str, u8)]) -> Self {
        let server = Arc::<Server>::default();
        let [asked, told] = [Arc::clone(&server), Arc::clone(&server)];
        let query = move |host: &Host| {
            asked.queries.fetch_add(1, Ordering::SeqCst);
            asked.records.lock().get(host.as_str()).cloned()
        };
        let listener = move |_: &Host, ips: &[IpAddr]| told.announced.lock().push(ips.to_vec());
        let rig = Self { server, resolver: Resolver::new(Box::new(query), Box::new(listener)) };

        rig.set(records).await;
        for (name, last) in records {
            assert!(rig.has(name, *last).await);
        }
        rig
    }

    async fn set(&self, records: &[(&str, u8)]) {
        let records = records.iter().map(|(name, last)| ((*name).to_owned(), vec![ip(*last)]));
        *self.server.records.lock() = records.collect();
        tokio::time::sleep(CURRENT_FOR).await;
    }

    async fn has(&self, name: &str, last: u8) -> bool {
        let host = name.parse().unwrap();
        self.resolver.update(&host, Freshness::Current, TIMEOUT).await;
        self.resolver.await_claims(&host).await;
        self.resolver.has(&host, (ip(last), if name == "redis" { 6379 } else { 80 }).into())
    }
}

#[tokio::test(start_paused = true)]
async fn the_first_connection_after_a_swap_knows_of_it() {
    let rig = Rig::new(&[("blog", 1), ("admin", 2)]).await;
    rig.set(&[("blog", 2), ("admin", 1)]).await;
    assert!(!rig.has("blog", 1).await && rig.has("blog", 2).await && rig.has("admin", 1).await);
    assert_eq!(*rig.server.announced.lock(), [1, 2, 2, 1].map(|last| vec![ip(last)]));
}

#[tokio::test(start_paused = true)]
async fn connections_share_a_current_lookup_unless_their_node_has_failed() {
    let rig = Rig::new(&[("blog", 1)]).await;
    for _ in 0..50 {
        tokio::time::sleep(CURRENT_FOR / 100).await;
        assert!(rig.has("blog", 1).await);
    }
    assert_eq!(rig.server.queries.load(Ordering::SeqCst), 1);

    rig.resolver.update(&"blog".parse().unwrap(), Freshness::New, TIMEOUT).await;
    assert_eq!(rig.server.queries.load(Ordering::SeqCst), 2);
}

#[tokio::test(start_paused = true)]
async fn names_keep_their_addresses_during_an_outage_even_if_they_share_one() {
    let rig = Rig::new(&[("blog", 1), ("alias", 1)]).await;
    rig.set(&[("blog", 2), ("alias", 2)]).await;
    assert!(rig.has("blog", 2).await && rig.has("alias", 2).await && rig.has("blog", 2).await);

    rig.set(&[]).await;
    for round in 0..200 {
        let began = Instant::now();
        assert!(rig.has("blog", 2).await && rig.has("alias", 2).await);
        assert!(round == 0 || began.elapsed().is_zero(), "only the first connections wait");
        tokio::time::sleep(REFRESH_AFTER).await;
    }
    assert!(rig.resolver.is_server_down());
}

#[tokio::test(start_paused = true)]
async fn a_name_whose_lookups_fail_loses_an_address_that_another_name_has_taken() {
    let rig = Rig::new(&[("blog", 1), ("admin", 2), ("redis", 1)]).await;
    rig.set(&[("admin", 1)]).await;
    assert!(!rig.has("blog", 1).await);
    assert!(rig.has("redis", 1).await, "it has another port");
}

#[tokio::test(start_paused = true)]
async fn a_name_that_returns_to_a_lost_address_takes_it_back() {
    let rig = Rig::new(&[("blog", 2), ("admin", 1)]).await;
    rig.set(&[("blog", 1)]).await;
    assert!(rig.has("blog", 1).await && !rig.has("admin", 1).await);

    rig.set(&[("admin", 1)]).await;
    assert!(!rig.has("blog", 1).await && rig.has("admin", 1).await);

    // Names that share it do not keep taking it from each other.
    rig.set(&[("blog", 1), ("admin", 1)]).await;
    tokio::time::sleep(REFRESH_AFTER).await;
    rig.resolver.refresh(&"blog".parse().unwrap());
    tokio::time::sleep(REFRESH_AFTER).await;
    let queries = rig.server.queries.load(Ordering::SeqCst);
    tokio::time::sleep(REFRESH_AFTER).await;
    assert_eq!(rig.server.queries.load(Ordering::SeqCst), queries);
    assert!(rig.has("blog", 1).await && rig.has("admin", 1).await);
}

#[tokio::test]
async fn a_lookup_that_hangs_holds_up_neither_connections_nor_later_lookups() {
    // The query and both of its retries.
    let (resolver, host, _release) = losing(3).await;
    resolver.update(&host, Freshness::New, TIMEOUT).await;
    assert!(resolver.has(&host, (ip(1), 80).into()));

    let has_moved = async || {
        resolver.update(&host, Freshness::New, TIMEOUT).await;
        resolver.has(&host, (ip(2), 80).into())
    };
    kenger_testkit::Poller::new(TIMEOUT).until("a later lookup has succeeded", has_moved).await;
}

#[tokio::test]
async fn a_connection_waits_for_a_slow_name_server() {
    let queries = Arc::new(AtomicUsize::new(0));
    let counted = Arc::clone(&queries);
    let query = move |_: &Host| {
        Handle::current().block_on(tokio::time::sleep(Duration::from_millis(600)));
        Some(vec![ip(if counted.fetch_add(1, Ordering::SeqCst) == 0 { 1 } else { 2 })])
    };
    let resolver = Resolver::new(Box::new(query), Box::new(|_, _| ()));
    let host = "blog".parse().unwrap();

    for last in [1, 2] {
        resolver.update(&host, Freshness::New, TIMEOUT).await;
        assert!(resolver.has(&host, (ip(last), 80).into()));
    }
    assert_eq!(queries.load(Ordering::SeqCst), 2);
}

/// Returns a resolver whose queries after the first hang, `lost` times. Later ones find another address.
async fn losing(lost: usize) -> (Arc<Resolver>, Host, std::sync::mpsc::Sender<()>) {
    let (release, hang) = std::sync::mpsc::channel::<()>();
    let hang = Mutex::new(hang);
    let queries = AtomicUsize::new(0);
    let query = move |_: &Host| match queries.fetch_add(1, Ordering::SeqCst) {
        0 => Some(vec![ip(1)]),
        number if number <= lost => hang.lock().recv().ok().map(|()| Vec::new()),
        _ => Some(vec![ip(2)]),
    };

    let resolver = Resolver::new(Box::new(query), Box::new(|_, _| ()));
    let host = "blog".parse().unwrap();
    resolver.update(&host, Freshness::Current, TIMEOUT).await;
    tokio::time::sleep(CURRENT_FOR).await;
    (resolver, host, release)
}

/// Returns whether `work` ends within this simulated time. A blocked thread keeps tokio from advancing the clock.
async fn ends_within(work: &mut (impl Future + Unpin), time: Duration) -> bool {
    for _ in 0..time.as_millis() {
        if futures_util::FutureExt::now_or_never(&mut *work).is_some() {
            return true;
        }
        tokio::time::advance(Duration::from_millis(1)).await;
    }
    false
}

#[tokio::test(start_paused = true)]
async fn a_connection_waits_long_for_lost_queries_only_after_a_sign_of_change() {
    for (freshness, is_brief) in [(Freshness::Current, true), (Freshness::New, false)] {
        let (resolver, host, _release) = losing(usize::MAX).await;
        let mut connection = Box::pin(async {
            resolver.update(&host, freshness, TIMEOUT).await;
            resolver.await_claims(&host).await;
        });
        assert_eq!(ends_within(&mut connection, Duration::from_millis(300)).await, is_brief);
        assert!(resolver.has(&host, (ip(1), 80).into()));
    }
}

#[tokio::test]
async fn a_lost_query_is_repeated_for_the_connection_that_waits() {
    let (resolver, host, _release) = losing(1).await;
    resolver.update(&host, Freshness::New, TIMEOUT).await;
    assert!(resolver.has(&host, (ip(2), 80).into()));
}
