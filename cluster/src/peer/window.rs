//! Limits the bytes that a connection has in flight, so that a large transfer does not delay Raft's heartbeats.
//!
//! TCP fills the queue in front of a slow link, which often holds seconds of data, and all other connections wait in the same
//! queue. So a connection may have only as many unconfirmed bytes as the receiver has confirmed within a little more than a
//! round trip. On a fast link that doubles with each round trip. On a slow one it keeps the link busy and its queue short.

use std::collections::VecDeque;
use std::time::Duration;

use tokio::time::Instant;

/// The window of an idle connection: 33 ms at 1 Mbit/s.
const IDLE_WINDOW_BYTES: u64 = 4 << 10;

/// About one packet. During a transfer it replaces [`IDLE_WINDOW_BYTES`], because the transfers to all members share a link.
const PIECE_MIN_BYTES: u64 = 1_500;
/// The size of a TLS record.
const PIECE_MAX_BYTES: u64 = 16 << 10;

/// The delay that a transfer may add to a link, besides that of two packets and an eighth of the round trip.
const QUEUE_DELAY: Duration = Duration::from_millis(40);

/// A receipt that takes this much longer still does not count. Connections that share a link take turns, and each would
/// otherwise take the whole bandwidth for its own.
const LATE_AFTER: Duration = Duration::from_millis(60);

/// A connection has caused no queue if its window has not been full for this long.
const DRAINED_AFTER: Duration = Duration::from_secs(2);

#[derive(Default)]
pub(super) struct Window {
    sent: u64,
    confirmed: u64,
    /// The value of `sent` after the last ping.
    pinged: u64,
    /// The unconfirmed writes, each with the value of `sent` after it.
    writes: VecDeque<(Instant, u64)>,
    /// The bytes that were confirmed in time.
    credit: u64,
    /// The recent receipts, each with the value of `credit` before it.
    receipts: VecDeque<(Instant, u64)>,
    /// The round trip without queues.
    round_trip: Option<Duration>,
    was_full_at: Option<Instant>,
}

impl Window {
    fn horizon(&self) -> Duration {
        self.round_trip.unwrap_or_default() * 9 / 8 + QUEUE_DELAY
    }

    fn size(&mut self, now: Instant) -> u64 {
        let horizon = self.horizon();
        while self.receipts.pop_front_if(|(at, _)| *at + horizon < now).is_some() {}
        let base = if self.is_transferring(now) { PIECE_MIN_BYTES } else { IDLE_WINDOW_BYTES };
        base + self.receipts.front().map_or(0, |(_, before)| self.credit - before)
    }

    fn is_transferring(&self, now: Instant) -> bool {
        self.was_full_at.is_some_and(|at| now < at + DRAINED_AFTER)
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
    pub(super) fn count_ping(&mut self) {
        self.pinged = self.sent;
    }

    /// Records that all counted bytes are being written to the stream.
    pub(super) fn count_write(&mut self, now: Instant) {
        if self.writes.back().map_or(self.confirmed, |(_, end)| *end) < self.sent {
            self.writes.push_back((now, self.sent));
        }
    }

    /// Records a receipt for the first `bytes` of the connection.
    pub(super) fn confirm(&mut self, bytes: u64, now: Instant) {
        let bytes = bytes.clamp(self.confirmed, self.sent);
        while self.writes.pop_front_if(|(_, end)| *end < bytes).is_some() {}
        let Some((written_at, _)) = self.writes.front() else { return };
        let delay = now - *written_at;
        let known = *self.round_trip.get_or_insert(delay);
        let is_late = delay > self.horizon() + LATE_AFTER;

        // The route may have become longer, unless this connection has caused the delay. Another one may have, so it takes
        // several receipts to convince.
        let was_alone = self.receipts.is_empty() && self.sent - self.confirmed < 2 * PIECE_MIN_BYTES;
        let may_rise = !self.is_transferring(now) || (is_late && was_alone);
        self.round_trip = Some(delay.min(if may_rise { (3 * known + delay) / 4 } else { known }));

        if !is_late {
            self.receipts.push_back((now, self.credit));
            self.credit += bytes - self.confirmed;
        }
        self.confirmed = bytes;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Sends `total` bytes over each connection of a link with an unbounded queue. Each has last measured its value of
    /// `known_ms` as the round trip. Returns the duration, and the longest delay in the queue, in milliseconds.
    fn transfer(total: u64, bytes_per_second: u32, round_trip_ms: u64, known_ms: &[u64]) -> (u128, u128) {
        let window = |ms: &u64| Window { round_trip: Some(Duration::from_millis(*ms)), ..Window::default() };
        let mut windows: Vec<_> = known_ms.iter().map(window).collect();
        let mut receipts = VecDeque::new();

        let started = Instant::now();
        let mut now = started;
        let mut link_free_at = started;
        let mut delay_max = Duration::ZERO;
        loop {
            for (index, window) in windows.iter_mut().enumerate() {
                while let Some(piece) = window.next_piece(now).filter(|_| window.sent < total) {
                    window.count_sent(piece);
                    window.count_write(now);
                    link_free_at =
                        link_free_at.max(now) + Duration::from_secs(piece as u64) / bytes_per_second;
                    delay_max = delay_max.max(link_free_at - now);
                    receipts.push_back((
                        link_free_at + Duration::from_millis(round_trip_ms),
                        index,
                        window.sent,
                    ));
                }
            }
            let Some((at, index, bytes)) = receipts.pop_front() else {
                return ((now - started).as_millis(), delay_max.as_millis());
            };
            now = at;
            windows[index].confirm(bytes, now);
        }
    }

    #[test]
    fn a_slow_link_stays_busy_and_its_queue_short() {
        for round_trip_ms in [1, 50, 200] {
            for connections in [1, 2, 4] {
                let known_ms = vec![round_trip_ms; connections];
                let (took, delay) =
                    transfer(2_000_000 / connections as u64, 125_000, round_trip_ms, &known_ms);
                assert!(
                    took < 20_000 && delay < if connections == 1 { 160 } else { 260 },
                    "{known_ms:?}: {took} ms, with a queue of {delay} ms"
                );
            }
        }
    }

    #[test]
    fn a_fast_link_is_filled_within_a_few_round_trips() {
        for round_trip_ms in [1, 50, 200, 600] {
            let (took, _) = transfer(100_000_000, 12_500_000, round_trip_ms, &[round_trip_ms]);
            assert!(took < 8_100 + 20 * u128::from(round_trip_ms), "{round_trip_ms} ms: {took} ms");
        }
    }

    #[test]
    fn a_transfer_recovers_when_the_route_has_become_longer() {
        for round_trip_ms in [80, 200] {
            let (took, _) = transfer(10_000_000, 12_500_000, round_trip_ms, &[1]);
            assert!(took < 130 * u128::from(round_trip_ms), "{round_trip_ms} ms: {took} ms");
        }
    }

    #[test]
    fn the_window_of_an_idle_connection_is_small_again() {
        let now = Instant::now();
        let mut window = Window::default();
        window.count_sent(1 << 20);
        window.count_write(now);
        window.confirm(1 << 20, now);

        assert!(window.size(now) > 1 << 20);
        assert_eq!(window.size(now + Duration::from_secs(1)), IDLE_WINDOW_BYTES);
    }
}
