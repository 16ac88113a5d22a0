//! Remembers the last address that has caused a problem, so that reports can name it for some minutes.

use std::net::IpAddr;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

const LIFETIME: Duration = Duration::from_mins(5);

#[derive(Debug, Default)]
pub(crate) struct Sighting(Mutex<Option<(IpAddr, Instant)>>);

impl Sighting {
    /// Never waits, because every request of every worker may call it.
    pub(crate) fn record(&self, address: IpAddr) {
        if let Some(mut last) = self.0.try_lock() {
            *last = Some((address, Instant::now()));
        }
    }

    pub(crate) fn recent(&self) -> Option<IpAddr> {
        let (address, at) = (*self.0.lock())?;
        (at.elapsed() < LIFETIME).then_some(address)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn an_address_is_forgotten_five_minutes_after_it_was_last_seen() {
        let address = IpAddr::from([192, 0, 2, 1]);
        let sighting = Sighting::default();
        for _ in 0..2 {
            sighting.record(address);
            tokio::time::advance(Duration::from_mins(4)).await;
            assert_eq!(sighting.recent(), Some(address));
        }

        tokio::time::advance(Duration::from_mins(1)).await;
        assert_eq!(sighting.recent(), None);
    }
}
