//! Measures heartbeats and ticks, and prints the times (`--no-capture` shows them). Asserts nothing about
//! time.

use tokio::time::Instant;

use super::*;

const NODES: u16 = 50_000;

#[tokio::test]
async fn heartbeats_of_many_nodes_are_measured() {
    let wall = Arc::default();
    let sessions = Arc::new(LeaseSessions::new(env(&wall), TIMES, Arc::default()));
    let fake = FakeCluster::new(Arc::clone(&sessions), Some(LeadTerm(1)));
    let mut state = State::default();
    let nodes: Vec<NodeAddress> = (1..=NODES).map(address).collect();
    for node in &nodes {
        state.apply(&Proposal::new(0, register(node, None)));
    }
    sessions.replaced(&Arc::new(state));
    let keeper = LeaseKeeper::start(Arc::clone(&sessions), fake);

    let began = Instant::now();
    let (session, _) = sessions.open(LeadTerm(1)).unwrap();
    println!("{NODES} leases begin in {:?}", began.elapsed());

    let began = Instant::now();
    for node in &nodes {
        keeper.heartbeat(vec![node.clone()]).await.unwrap();
    }
    println!("{NODES} heartbeats one by one: {:?} each", began.elapsed() / u32::from(NODES));

    let began = Instant::now();
    for nodes in nodes.chunks(1_000) {
        assert_eq!(keeper.heartbeat(nodes.to_vec()).await.unwrap().len(), nodes.len());
    }
    println!("{NODES} heartbeats by the thousand: {:?} each", began.elapsed() / u32::from(NODES));

    let began = Instant::now();
    for _ in 0..100 {
        assert!(!sessions.tick(session, true));
    }
    println!("a tick of {NODES} nodes: {:?}", began.elapsed() / 100);

    let began = Instant::now();
    assert_eq!(keeper.stats().unwrap().online, usize::from(NODES));
    println!("a scan of all {NODES} leases: {:?}", began.elapsed());
}
