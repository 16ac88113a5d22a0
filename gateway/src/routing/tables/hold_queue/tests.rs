//! Runs the queue against models of nodes, in simulated time.

use super::*;

const STEP_MS: u64 = 10;
/// The response time of a long poll.
const NEVER_MS: u64 = 3_600_000;

struct Simulation {
    queue: HoldQueue,
    now: Instant,
    waiting: Vec<Ticket>,
}

#[derive(Debug, Default)]
struct Release {
    /// When each request was sent, oldest request first.
    sent_ms: BTreeMap<Ticket, u64>,
    concurrency_max: usize,
}

impl Release {
    fn last_ms(&self) -> u64 {
        *self.sent_ms.values().max().unwrap()
    }
}

impl Simulation {
    fn holding(requests: usize) -> Self {
        let mut simulation = Self { queue: HoldQueue::default(), now: Instant::now(), waiting: Vec::new() };
        simulation.hold(requests);
        simulation
    }

    /// Adds requests, which then try in vain for longer than a schedule lasts.
    fn hold(&mut self, requests: usize) {
        for _ in 0..requests {
            self.waiting.push(self.queue.join(false, self.now).unwrap());
        }
        for _ in 0..12 {
            self.now += Duration::from_secs(1);
            for &ticket in &self.waiting {
                assert_eq!(self.queue.poll_turn(ticket, Waker::noop(), self.now), None, "each gets its try");
                self.queue.retry(ticket, false, self.now);
            }
        }
    }

    /// `node` gets the number of a request and the time, and returns the time of its response.
    fn release(&mut self, mut node: impl FnMut(usize, u64) -> u64) -> Release {
        let mut release = Release::default();
        let mut in_flight: Vec<(Ticket, u64)> = Vec::new();
        let mut ms = 0;
        while !self.waiting.is_empty() {
            ms += STEP_MS;
            self.now += Duration::from_millis(STEP_MS);
            assert!(ms <= 10_000, "{} requests still wait", self.waiting.len());

            for (ticket, _) in in_flight.extract_if(.., |(_, end_ms)| *end_ms <= ms) {
                self.queue.leave(ticket, self.now);
            }
            let has_turn =
                |ticket: &mut Ticket| self.queue.poll_turn(*ticket, Waker::noop(), self.now).is_none();
            for ticket in self.waiting.extract_if(.., has_turn) {
                in_flight.push((ticket, node(release.sent_ms.len(), ms)));
                release.sent_ms.insert(ticket, ms);
            }
            release.concurrency_max = release.concurrency_max.max(in_flight.len());
        }
        assert!(release.sent_ms.values().is_sorted(), "the oldest go first");
        release
    }
}

#[test]
fn a_fast_node_gets_a_thousand_requests_in_two_seconds() {
    let release = Simulation::holding(1_000).release(|_, ms| ms + 40);
    assert!(release.last_ms() <= 2_000, "{}", release.last_ms());
    assert_eq!(release.concurrency_max, TURNS);
}

#[test]
fn a_slow_node_gets_few_at_a_time() {
    for response_ms in [200, 1_000, 2_000] {
        let release = Simulation::holding(150).release(|_, ms| ms + response_ms);
        assert!(release.concurrency_max < 60, "{response_ms}: {}", release.concurrency_max);
    }
}

#[test]
fn requests_do_not_pile_up_before_a_single_worker() {
    let mut free_at_ms = 0;
    let release = Simulation::holding(150).release(|_, ms| {
        free_at_ms = ms.max(free_at_ms) + 50;
        free_at_ms
    });
    assert_eq!(release.concurrency_max, TURNS);
}

#[test]
fn all_leave_within_ten_seconds_without_any_response() {
    for requests in [1, 150, WAITING_MAX] {
        let release = Simulation::holding(requests).release(|_, _| NEVER_MS);
        assert_eq!(release.sent_ms.len(), requests);
    }
}

#[test]
fn long_polls_delay_later_requests_only_briefly() {
    for polls in [0..30, 100..130] {
        let release = Simulation::holding(polls.end + 20)
            .release(|number, ms| if polls.contains(&number) { NEVER_MS } else { ms + STEP_MS });
        assert!(release.last_ms() <= 2_500, "{polls:?}: {}", release.last_ms());
    }
}

#[test]
fn long_polls_of_one_gap_neither_slow_nor_hasten_the_next() {
    let mut simulation = Simulation::holding(200);
    simulation.release(|_, _| NEVER_MS);

    simulation.hold(500);
    assert_eq!(simulation.release(|_, ms| ms + 40).concurrency_max, TURNS);
}

#[test]
fn a_full_queue_has_room_again_when_a_request_leaves() {
    let Simulation { queue, now, waiting } = Simulation::holding(WAITING_MAX);
    assert_eq!(queue.join(false, now), None);

    queue.leave(waiting[7], now);
    assert_eq!(queue.waiting(), WAITING_MAX - 1);
    assert!(queue.join(false, now).is_some());
}

#[test]
fn new_requests_that_a_node_refuses_give_no_turns() {
    let Simulation { queue, mut now, waiting } = Simulation::holding(150);
    now += ROUND_INTERVAL;
    let with_turn =
        || waiting.iter().filter(|ticket| queue.poll_turn(**ticket, Waker::noop(), now).is_none()).count();
    assert_eq!(with_turn(), TURNS);

    for _ in 0..50 {
        queue.join(true, now).unwrap();
    }
    assert_eq!(with_turn(), TURNS);
}
