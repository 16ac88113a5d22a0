//! Detects a connection that TCP considers open although nothing serves it, such as one through a stuck sidecar.
//!
//! Periodic pings are not an option: gRPC servers close a connection after a few pings without a response in between
//! (`too_many_pings`). So only a request that meets total silence causes a ping.

use std::time::Duration;

use tokio::time::Instant;

const SILENCE_MAX: Duration = Duration::from_secs(5);
const PING_TIMEOUT: Duration = Duration::from_secs(5);
/// What gRPC servers tolerate by default while they send no responses.
const PING_INTERVAL_MIN: Duration = Duration::from_secs(300);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Verdict {
    Wait,
    Ping,
    Dead,
}

#[derive(Debug, Default)]
pub(super) struct Liveness {
    state: State,
    /// The last ping, unless a response has followed.
    pinged_at: Option<Instant>,
}

#[derive(Debug, Default)]
enum State {
    #[default]
    Alive,
    /// Nothing has arrived since a request. The next check adds the time, so that requests read no clock.
    Requested,
    SilentSince(Instant),
    PingedAt(Instant),
}

impl Liveness {
    pub(super) fn record_request(&mut self) {
        if matches!(self.state, State::Alive) {
            self.state = State::Requested;
        }
    }

    pub(super) fn record_input(&mut self) {
        self.state = State::Alive;
    }

    pub(super) fn record_response(&mut self) {
        self.pinged_at = None;
    }

    pub(super) fn check(&mut self, now: Instant) -> Verdict {
        let may_ping = self.pinged_at.is_none_or(|at| now - at >= PING_INTERVAL_MIN);
        match self.state {
            State::Requested => self.state = State::SilentSince(now),
            State::SilentSince(since) if may_ping && now - since >= SILENCE_MAX => {
                self.state = State::PingedAt(now);
                self.pinged_at = Some(now);
                return Verdict::Ping;
            }
            State::PingedAt(at) if now - at >= PING_TIMEOUT => return Verdict::Dead,
            _ => {}
        }
        Verdict::Wait
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_slow_node_gets_one_ping_and_a_silent_one_is_dead() {
        let start = Instant::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        let mut liveness = Liveness::default();
        assert_eq!([0, 100].map(|time| liveness.check(at(time))), [Verdict::Wait; 2], "idle");

        liveness.record_request();
        assert_eq!([100, 105].map(|time| liveness.check(at(time))), [Verdict::Wait, Verdict::Ping]);
        liveness.record_input();
        liveness.record_request();
        assert_eq!([110, 200].map(|time| liveness.check(at(time))), [Verdict::Wait; 2]);

        liveness.record_input();
        liveness.record_response();
        liveness.record_request();
        let verdicts = [200, 205, 209, 210].map(|time| liveness.check(at(time)));
        assert_eq!(verdicts, [Verdict::Wait, Verdict::Ping, Verdict::Wait, Verdict::Dead]);
    }
}
