//! New nodes get a growing share of requests.

use super::*;

impl Sim {
    /// Returns the percentage of requests that the node at this port gets.
    fn share(&self, port: u16) -> u32 {
        let (table, mut random) = (self.table("demo"), fastrand::Rng::with_seed(1));
        let picks = (0..200_000)
            .map(|_| table.pick(&mut random, &Choice::Random, None, |_| false).unwrap().endpoint.port.get());
        let count = u32::try_from(picks.filter(|picked| *picked == port).count()).unwrap();
        (count + 1_000) / 2_000
    }
}

#[tokio::test(start_paused = true)]
async fn the_share_of_a_node_that_joins_others_grows_for_ten_seconds() {
    let mut sim = Sim::new(equal(&[1, 2]));
    assert_eq!(sim.share(1), 50, "the first nodes get their full share at once");
    sim.pass(10 * SECOND).await;
    sim.apply(vec![put(node("demo", 3, 200))]);
    sim.pass(SECOND / 20).await;
    assert_eq!((sim.share(3), sim.share(1)), (9, 45), "20 of 220, the others 100 each");
    assert!(sim.router.next_rebuild().unwrap() <= Instant::now() + SECOND / 2);
    sim.pass(5 * SECOND).await;
    // About 100 of 300. It began to serve some milliseconds after its registration, and the table may be half a second old.
    assert!((31..=33).contains(&sim.share(3)), "{}", sim.share(3));
    sim.pass(6 * SECOND).await;
    assert_eq!((sim.share(3), sim.router.next_rebuild()), (50, None));
    // Its process was restarted.
    sim.endpoint(3).record_connect_error(ErrorKind::ConnectionRefused);
    sim.pass(SECOND).await;
    assert!(sim.share(3) < 20, "{}", sim.share(3));
}
