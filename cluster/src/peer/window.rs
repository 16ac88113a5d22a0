//! Limits the bytes that a connection has in flight, so that a large transfer does not delay Raft's heartbeats.
//!
//! TCP fills the queue in front of a slow link, which often holds seconds of data, and all other connections wait in the same
//! queue. So a connection may have only as many unconfirmed bytes as the receiver has confirmed within a little more than a
//! round trip. On a fast link that doubles with each round trip. On a slow one it keeps the link busy and its queue short.

use std::collections::VecDeque;
use std::time::Duration;

use tokio::time::Instant;

/// The window of an idle connection: 33 ms at 1 Mbit/s.
const WINDOW_MIN_BYTES: u64 = 4 << 10;

const PIECE_MIN_BYTES: u64 = 2 << 10;
/// The size of a TLS record.
const PIECE_MAX_BYTES: u64 = 16 << 10;

/// The delay that a transfer may add to a link, besides that of [`WINDOW_MIN_BYTES`] and an eighth of the round trip.
const QUEUE_DELAY: Duration = Duration::from_millis(40);

/// A longer round trip is taken for a queue.
const ROUND_TRIP_MAX: Duration = Duration::from_millis(300);

/// A connection has caused no queue if its window has not been full for this long.
const DRAINED_AFTER: Duration = Duration::from_secs(2);

#[derive(Default)]
pub(super) struct Window {
    sent: u64,
    confirmed: u64,
    /// The value of `sent` after the last ping.
    pinged: u64,
    /// The recent receipts, each with the value of `confirmed` before it.
    receipts: VecDeque<(Instant, u64)>,
    /// The round trip without this connection's own queue.
    round_trip: Option<Duration>,
    /// The ping whose round trip is being measured.
    timed_ping: Option<(Instant, u64)>,
    was_full_at: Option<Instant>,
}

impl Window {
    fn size(&mut self, now: Instant) -> u64 {
        let horizon = self.round_trip.unwrap_or_default().min(ROUND_TRIP_MAX) * 9 / 8 + QUEUE_DELAY;
        while self.receipts.pop_front_if(|(at, _)| *at + horizon < now).is_some() {}
        WINDOW_MIN_BYTES + self.receipts.front().map_or(0, |(_, before)| self.confirmed - before)
    }

    /// Returns how many bytes may be written in one piece, or `None` until the next receipt. A piece is a fraction of the
    /// window, because the receiver sees nothing of a TLS record before its end.
    pub(super) fn next_piece(&mut self, now: Instant) -> Option<usize> {
        let size = self.size(now);
        let room = size.saturating_sub(self.sent - self.confirmed);
        if room == 0 {
            self.was_full_at = Some(now);
            return None;
        }
        Some((size / 4).min(room).clamp(PIECE_MIN_BYTES, PIECE_MAX_BYTES) as usize)
    }

    pub(super) fn count_sent(&mut self, bytes: usize) {
        self.sent += bytes as u64;
    }

    /// Returns true if a receipt should be requested now, so that it arrives before the window is full.
    pub(super) fn needs_ping(&mut self, now: Instant) -> bool {
        self.sent - self.confirmed.max(self.pinged) >= self.size(now) / 2
    }

    /// Records that the last bytes were a ping.
    pub(super) fn count_ping(&mut self, now: Instant) {
        self.pinged = self.sent;
        self.timed_ping.get_or_insert((now, self.sent));
    }

    /// Records a receipt for the first `bytes` of the connection.
    pub(super) fn confirm(&mut self, bytes: u64, now: Instant) {
        if let Some((sent_at, _)) = self.timed_ping.take_if(|(_, end)| *end <= bytes) {
            let may_queue = self.was_full_at.is_some_and(|at| now < at + DRAINED_AFTER);
            let earlier = self.round_trip.filter(|_| may_queue).unwrap_or(Duration::MAX);
            self.round_trip = Some(earlier.min(now - sent_at));
        }

        self.receipts.push_back((now, self.confirmed));
        self.confirmed = bytes.clamp(self.confirmed, self.sent);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Sends over a link with an unbounded queue. Returns the duration, and the longest delay in the queue.
    fn transfer(total: u64, bytes_per_second: u32, round_trip: Duration) -> (Duration, Duration) {
        let started = Instant::now();
        let mut window = Window::default();
        window.count_ping(started);
        let mut receipts = VecDeque::from([(started + round_trip, 0)]);

        let mut now = started;
        let mut link_free_at = started;
        let mut delay_max = Duration::ZERO;
        while window.confirmed < total {
            while let Some(piece) = window.next_piece(now).filter(|_| window.sent < total) {
                window.count_sent(piece);
                link_free_at = link_free_at.max(now) + Duration::from_secs(piece as u64) / bytes_per_second;
                delay_max = delay_max.max(link_free_at - now);
                receipts.push_back((link_free_at + round_trip, window.sent));
            }
            let (at, bytes) = receipts.pop_front().unwrap();
            now = at;
            window.confirm(bytes, now);
        }
        (now - started, delay_max)
    }

    #[test]
    fn a_slow_link_stays_busy_and_its_queue_short() {
        for (round_trip_ms, delay_max_ms) in [(1, 120), (50, 140), (200, 200)] {
            let (took, delay) = transfer(1_000_000, 125_000, Duration::from_millis(round_trip_ms));
            assert!(took < Duration::from_secs(9), "{round_trip_ms} ms: {took:?}");
            assert!(delay < Duration::from_millis(delay_max_ms), "{round_trip_ms} ms: {delay:?}");
        }
    }

    #[test]
    fn a_fast_link_is_filled_within_a_few_round_trips() {
        for round_trip in [1, 50, 200].map(Duration::from_millis) {
            let (took, _) = transfer(100_000_000, 12_500_000, round_trip);
            assert!(took < Duration::from_millis(8_100) + 15 * round_trip, "{round_trip:?}: {took:?}");
        }
    }

    #[test]
    fn the_window_of_an_idle_connection_is_small_again() {
        let now = Instant::now();
        let mut window = Window::default();
        window.count_sent(1 << 20);
        window.confirm(1 << 20, now);

        assert!(window.size(now) > 1 << 20);
        assert_eq!(window.size(now + Duration::from_secs(1)), WINDOW_MIN_BYTES);
    }
}
