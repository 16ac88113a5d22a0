//! How `kenger deploy` ends the drain of a `kenger run` that is stopping.

use std::time::Duration;

use nix::sys::signal::Signal;
use procfs::process::Process;

use super::descendant::has_signal;

/// Ends a drain, and has no effect at any other time. A second SIGTERM would reach the program if the drain has ended already.
/// By default, processes ignore this signal.
pub(super) const END_DRAIN: Signal = Signal::SIGURG;

/// Returns the signals that end the drain of this `kenger run` after `limit`. `may_have_lost` is true if it may have begun to
/// stop without a signal.
pub(crate) fn signals_to_end(pid: i32, limit: Duration, may_have_lost: bool) -> &'static [Signal] {
    let read = || Process::new(pid).and_then(|process| Ok((process.status()?.sigblk, process.cmdline()?)));
    read().map_or(&[], |(blocked, words)| signals_for(blocked, &words, limit, may_have_lost))
}

fn signals_for(blocked: u64, words: &[String], limit: Duration, may_have_lost: bool) -> &'static [Signal] {
    // `kenger run` blocks the signals that it handles.
    if has_signal(blocked, END_DRAIN) {
        return &[END_DRAIN];
    }

    // Up to 0.12, only the second SIGTERM ends a drain.
    let seconds =
        words.iter().find_map(|word| word.strip_prefix("--drain-max=")?.strip_suffix('s')?.parse().ok());
    match seconds.map(Duration::from_secs) {
        Some(own) if own > limit && may_have_lost => &[Signal::SIGTERM; 2],
        Some(own) if own > limit => &[Signal::SIGTERM],
        _ => &[],
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_earlier_release_gets_sigterm_only_if_its_own_drain_is_longer() {
        let words = ["kenger", "run", "--drain-max=300s"].map(str::to_owned);
        let signals =
            |seconds, may_have_lost| signals_for(0, &words, Duration::from_secs(seconds), may_have_lost);

        assert_eq!(signals(300, false), []);
        assert_eq!(signals(300, true), []);
        assert_eq!(signals(30, false), [Signal::SIGTERM]);
        assert_eq!(signals(30, true), [Signal::SIGTERM; 2]);
        assert_eq!(signals_for(u64::MAX, &words, Duration::from_secs(30), true), [END_DRAIN]);
    }
}
