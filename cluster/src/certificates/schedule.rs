//! When certificates are renewed, and when failed orders are retried.

use std::ops::Range;
use std::time::Duration;

use kenger_types::Timestamp;
use kenger_types::certificate::Certificate;

use super::record::Issued;
use crate::config::millis;

const SECOND: Duration = Duration::from_secs(1);
const HOUR: Duration = Duration::from_hours(1);
pub(super) const WEEK: Duration = Duration::from_hours(7 * 24);

/// Quadrupling from here makes four attempts in the first hour. Let's Encrypt allows five failed validations.
const BACKOFF_MIN: Duration = Duration::from_mins(2);
const BACKOFF_MAX: Duration = Duration::from_hours(6);
/// A host that fails the probe is still ordered this often, because NAT may hide a working setup from the leader.
pub(crate) const UNREACHABLE_BACKOFF: Duration = HOUR;
/// The longest `Retry-After` that is respected. Let's Encrypt has weekly limits.
pub(crate) const RETRY_AFTER_MAX: Duration = WEEK;
/// An order is abandoned after at most this many attempts, which take three hours. The number is odd, so that new orders
/// alternate in their use of `replaces`.
pub(crate) const ORDER_ATTEMPTS_MAX: u32 = 5;
/// A stored time that claims to be past, but is further ahead than this, comes from a wrong clock.
const CLOCK_SKEW_MAX: Duration = HOUR;

pub(super) fn is_from_wrong_clock(past: Timestamp, now: Timestamp) -> bool {
    past > after(now, CLOCK_SKEW_MAX)
}

/// Bounds every wait by a quarter of the time until the expiry, or since it, so attempts are most frequent around it.
pub(super) fn wait_max(
    expiry: Option<Timestamp>,
    certificate: Option<&Certificate>,
    now: Timestamp,
) -> Duration {
    let shortest = certificate.map_or(BACKOFF_MIN, |it| (lifetime(it) / 100).clamp(SECOND, BACKOFF_MIN));
    let quarter = |expiry: Timestamp| between(expiry.min(now), expiry.max(now)) / 4;
    expiry.map_or(RETRY_AFTER_MAX, quarter).clamp(shortest, RETRY_AFTER_MAX)
}

pub(crate) fn backoff(failures: u32) -> Duration {
    BACKOFF_MIN.saturating_mul(4_u32.saturating_pow(failures.saturating_sub(1))).min(BACKOFF_MAX)
}

/// Without ARI, a certificate is renewed after two thirds of its lifetime. That counts from its issuance, because CAs
/// backdate.
pub(crate) fn renewal(certificate: &Certificate, issued_at: Timestamp) -> Timestamp {
    after(issued_at, between(issued_at, certificate.not_after) * 2 / 3)
}

/// Picks a time in the CA's suggested window (RFC 9773, section 4.2), unless the planned one is in it. A wrong window
/// can neither cause a loop of renewals nor let the certificate expire.
pub(crate) fn renewal_within(
    window: &Range<Timestamp>,
    certificate: &Certificate,
    issued: &Issued,
    random: u64,
) -> Timestamp {
    if window.is_empty() || window.contains(&issued.renew_at) {
        return issued.renew_at;
    }
    let offset_ms = random % (window.end.unix_ms() - window.start.unix_ms());
    let earliest =
        after(issued.at, (lifetime(certificate) / 100).min(HOUR)).min(renewal(certificate, issued.at));
    after(window.start, Duration::from_millis(offset_ms)).min(last_chance(certificate)).max(earliest)
}

/// From here on, neither ARI nor an upload postpones an order.
pub(super) fn last_chance(certificate: &Certificate) -> Timestamp {
    before(certificate.not_after, (lifetime(certificate) / 10).min(WEEK))
}

/// From here on, a certificate that nothing renews is listed as expiring.
pub(super) fn expiry_warning(certificate: &Certificate) -> Timestamp {
    before(certificate.not_after, (lifetime(certificate) / 4).min(3 * WEEK))
}

pub(crate) fn after(time: Timestamp, delay: Duration) -> Timestamp {
    Timestamp::from_unix_ms(time.unix_ms().saturating_add(millis(delay)))
}

fn before(time: Timestamp, margin: Duration) -> Timestamp {
    Timestamp::from_unix_ms(time.unix_ms().saturating_sub(millis(margin)))
}

fn lifetime(certificate: &Certificate) -> Duration {
    between(certificate.not_before, certificate.not_after)
}

fn between(start: Timestamp, end: Timestamp) -> Duration {
    Duration::from_millis(end.unix_ms().saturating_sub(start.unix_ms()))
}
