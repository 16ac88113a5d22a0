//! Rate limits per route and client, shared by all workers without a lock (invariants 20 and 22).
//!
//! The generic cell rate algorithm (GCRA) needs one number per client: the time at which its whole burst is available again. A
//! slot whose time has passed is as good as empty, so nothing has to be cleaned up.
//!
//! The table is set-associative. A slot holds a keyed 64-bit hash, so clients in one bucket do not share a limit, and nobody can
//! aim at a bucket. A full bucket forgets the client that is closest to recovery: overflow admits requests, and rejects none.

use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher, Hash, RandomState};
use std::net::IpAddr;
use std::sync::OnceLock;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;
use std::{fmt, iter};

use tokio::time::Instant;

use crate::routing::NamedRoute;

/// Together 262,144 slots in 4 MiB.
const BUCKETS: usize = 1 << 15;
const SLOTS_PER_BUCKET: usize = 8;
/// A request that loses the race for a slot this often is admitted.
const CLAIMS_MAX: usize = 4;
const NANOS_PER_SECOND: u64 = 1_000_000_000;

/// The rate limit of a route. Equal values share their state, so it survives all changes except those of the limit itself.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Limit {
    id: u64,
    interval_ns: u64,
    /// How far a client may be ahead of the rate.
    tolerance_ns: u64,
}

pub(crate) struct RateLimiter {
    hasher: RandomState,
    epoch: Instant,
    /// Allocated at first use.
    buckets: OnceLock<Box<[Bucket]>>,
}

#[derive(Default)]
#[repr(align(128))]
struct Bucket([Slot; SLOTS_PER_BUCKET]);

#[derive(Default)]
struct Slot {
    key: AtomicU64,
    /// GCRA's theoretical arrival time, since the epoch.
    recovered_ns: AtomicU64,
}

impl Limit {
    pub(crate) fn of_route(route: &NamedRoute) -> Option<Self> {
        route.spec.rate_limit().map(|(rate, burst)| Self::new(&route.name, rate.interval(), burst))
    }

    /// Allows one request per `interval`, and `burst` requests without a pause. Each `subject` is counted separately.
    pub(crate) fn new(subject: impl Hash, interval: Duration, burst: u32) -> Self {
        let interval_ns = nanos(interval);
        Self {
            id: BuildHasherDefault::<DefaultHasher>::new().hash_one((subject, interval, burst)),
            interval_ns,
            tolerance_ns: interval_ns.saturating_mul(burst.saturating_sub(1).into()),
        }
    }
}

impl RateLimiter {
    pub(crate) fn new() -> Self {
        Self { hasher: RandomState::new(), epoch: Instant::now(), buckets: OnceLock::new() }
    }

    /// Counts a request.
    ///
    /// # Errors
    /// The request exceeds the limit, and is not counted. Contains the seconds for `Retry-After` (RFC 6585, section 4).
    pub(crate) fn admit(&self, limit: &Limit, client: IpAddr, now: Instant) -> Result<(), u64> {
        let (bucket, key) = self.bucket(limit, client);
        let Some(slot) = (0..CLAIMS_MAX).find_map(|_| bucket.find_or_claim(key)) else { return Ok(()) };

        let now_ns = nanos(now - self.epoch);
        let latest_ns = now_ns.saturating_add(limit.tolerance_ns);
        let counted = slot.recovered_ns.fetch_update(SeqCst, SeqCst, |recovered_ns| {
            (recovered_ns <= latest_ns).then(|| recovered_ns.max(now_ns).saturating_add(limit.interval_ns))
        });
        counted.map(drop).map_err(|recovered_ns| (recovered_ns - latest_ns).div_ceil(NANOS_PER_SECOND))
    }

    /// Returns whether [`RateLimiter::admit`] would fail. Counts nothing.
    pub(crate) fn is_exceeded(&self, limit: &Limit, client: IpAddr, now: Instant) -> bool {
        let (bucket, key) = self.bucket(limit, client);
        let latest_ns = nanos(now - self.epoch).saturating_add(limit.tolerance_ns);
        bucket.0.iter().any(|slot| slot.key.load(SeqCst) == key && slot.recovered_ns.load(SeqCst) > latest_ns)
    }

    fn bucket(&self, limit: &Limit, client: IpAddr) -> (&Bucket, u64) {
        let buckets = self.buckets.get_or_init(|| iter::repeat_with(Bucket::default).take(BUCKETS).collect());
        let key = self.hasher.hash_one((limit.id, subscriber(client)));
        (&buckets[key as usize % buckets.len()], key)
    }
}

impl fmt::Debug for RateLimiter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RateLimiter").finish_non_exhaustive()
    }
}

impl Bucket {
    /// Returns `None` if another worker has changed the chosen slot meanwhile.
    fn find_or_claim(&self, key: u64) -> Option<&Slot> {
        let mut oldest = None;
        for slot in &self.0 {
            // In this order, a worker that sees a new client's first request also sees its key, and claims no second slot.
            let recovered_ns = slot.recovered_ns.load(SeqCst);
            let owner = slot.key.load(SeqCst);
            if owner == key {
                return Some(slot);
            }
            if oldest.is_none_or(|(_, _, oldest_ns)| recovered_ns < oldest_ns) {
                oldest = Some((slot, owner, recovered_ns));
            }
        }

        let (slot, owner, recovered_ns) = oldest?;
        slot.recovered_ns.compare_exchange(recovered_ns, 0, SeqCst, SeqCst).ok()?;
        slot.key.compare_exchange(owner, key, SeqCst, SeqCst).ok()?;
        Some(slot)
    }
}

/// An IPv6 client can choose any address in its /64 (RFC 8981).
fn subscriber(client: IpAddr) -> u128 {
    match client.to_canonical() {
        IpAddr::V4(address) => address.to_ipv6_mapped().to_bits(),
        // A translator puts all IPv4 clients into this prefix (RFC 6052, section 2.1).
        IpAddr::V6(address) if matches!(address.segments(), [0x64, 0xff9b, ..]) => address.to_bits(),
        IpAddr::V6(address) => address.to_bits() & (u128::MAX << 64),
    }
}

fn nanos(duration: Duration) -> u64 {
    u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;
    use std::sync::Barrier;
    use std::thread;

    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    fn client(number: u32) -> IpAddr {
        Ipv4Addr::from_bits(number).into()
    }

    fn admitted(limiter: &RateLimiter, limit: &Limit, client: IpAddr, seconds: u32) -> usize {
        (0..20).filter(|_| limiter.admit(limit, client, limiter.epoch + SECOND * seconds).is_ok()).count()
    }

    #[test]
    fn a_client_gets_its_burst_and_then_the_rate() {
        let limiter = RateLimiter::new();
        let limit = Limit::new("a", SECOND / 2, 5);
        assert_eq!(
            [0, 1, 3, 1_000].map(|seconds| admitted(&limiter, &limit, client(1), seconds)),
            [5, 2, 4, 5]
        );
    }

    #[test]
    fn retry_after_is_rounded_up_to_the_next_admission() {
        let limiter = RateLimiter::new();
        let limit = Limit::new("a", SECOND * 60, 1);
        let admit = |ms| limiter.admit(&limit, client(1), limiter.epoch + Duration::from_millis(ms));
        assert_eq!([0, 0, 1_500, 59_999, 60_000].map(admit), [Ok(()), Err(60), Err(59), Err(1), Ok(())]);
    }

    #[test]
    fn state_belongs_to_the_route_and_its_limit() {
        let limiter = RateLimiter::new();
        let admitted = |(route, burst)| admitted(&limiter, &Limit::new(route, SECOND, burst), client(1), 0);
        assert_eq!([("a", 3), ("a", 3), ("b", 3), ("a", 2)].map(admitted), [3, 0, 3, 2]);
    }

    #[test]
    fn an_ipv6_network_is_one_client_unless_it_embeds_ipv4() {
        let limiter = RateLimiter::new();
        for (address, expected) in [
            ("2001:db8::1", 1),
            ("2001:db8::ffff:0:0:2", 0),
            ("2001:db8:0:1::1", 1),
            ("192.0.2.1", 1),
            ("::ffff:192.0.2.1", 0),
            ("::ffff:192.0.2.2", 1),
            ("64:ff9b::192.0.2.3", 1),
            ("64:ff9b::192.0.2.4", 1),
        ] {
            let count = admitted(&limiter, &Limit::new("a", SECOND, 1), address.parse().unwrap(), 0);
            assert_eq!(count, expected, "{address}");
        }
    }

    #[test]
    fn a_full_bucket_limits_no_newcomer_and_remembers_the_heaviest_client() {
        let limiter = RateLimiter::new();
        limiter.buckets.get_or_init(|| Box::new([Bucket::default()]));
        let heavy = Limit::new("a", SECOND, 10);
        assert_eq!(admitted(&limiter, &heavy, client(0), 0), 10);

        for number in 1..1_000 {
            assert_eq!(admitted(&limiter, &Limit::new("b", SECOND, 2), client(number), 0), 2);
        }
        assert_eq!(admitted(&limiter, &heavy, client(0), 0), 0);
    }

    #[test]
    fn workers_share_one_burst() {
        let limiter = RateLimiter::new();
        let limit = Limit::new("a", SECOND, 30);
        let barrier = Barrier::new(4);
        let worker = || -> usize {
            barrier.wait();
            (0..500).map(|number| admitted(&limiter, &limit, client(number), 0)).sum()
        };

        let counts =
            thread::scope(|scope| [(); 4].map(|()| scope.spawn(worker)).map(|task| task.join().unwrap()));
        assert_eq!(counts.iter().sum::<usize>(), 500 * 30);
    }
}
