//! Clients that stay with one member, and the gaps between their successes.

use std::fmt;
use std::io::{BufRead, BufReader};
use std::ops::Range;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use crate::clock::{now, pause};
use crate::cluster::Watched;
use crate::http::Server;

/// Between two writes, and between two subscriptions.
const PAUSE: Duration = Duration::from_millis(20);

/// Returns the times of the acknowledgements.
pub(super) fn write<P: Watched>(server: &Server, until: Instant) -> Vec<Instant> {
    static NUMBER: AtomicU64 = AtomicU64::new(1);

    let mut successes = Vec::new();
    while now() < until {
        if P::write(server, NUMBER.fetch_add(1, Ordering::Relaxed)) {
            successes.push(now());
        }
        pause(PAUSE);
    }
    successes
}

/// Returns the times at which changes arrived. Subscribes again when the stream ends or stays silent.
pub(super) fn watch<P: Watched>(server: &Server, until: Instant) -> Vec<Instant> {
    let mut successes = Vec::new();
    while now() < until {
        if let Ok(stream) = P::watch(server) {
            let lines = BufReader::new(stream).lines().map_while(Result::ok).take_while(|_| now() < until);
            successes.extend(lines.filter(|line| line.contains(P::CHANGE_MARK)).map(|_| now()));
        }
        pause(PAUSE);
    }
    successes
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Gap {
    length: Duration,
    /// It had not ended when the measurement did.
    is_open: bool,
}

impl Gap {
    /// Returns the longest gap from the last success before `period` on; `None` if there is no such success.
    pub(super) fn longest(successes: &[Instant], period: Range<Instant>) -> Option<Self> {
        let successes = &successes[successes.iter().rposition(|at| *at <= period.start)?..];
        let closed = successes.windows(2).map(|pair| Self { length: pair[1] - pair[0], is_open: false });
        let open = Self { length: period.end.saturating_duration_since(*successes.last()?), is_open: true };
        closed.chain([open]).max()
    }
}

impl fmt::Display for Gap {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let over = if self.is_open { "over " } else { "" };
        write!(f, "{over}{:.2} s", self.length.as_secs_f64())
    }
}
