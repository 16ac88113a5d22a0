//! A bounded resource that is divided fairly: no token can take all of it.

use std::collections::HashMap;
use std::sync::Arc;

use parking_lot::{Mutex, MutexGuard};

use super::caller::Caller;
use crate::token::TokenHash;

/// A caller may hold at most this many times the amount that is free. So one caller alone can hold 8/9 of
/// the resource, two can hold 8/17 each, and some is always left for another caller.
const HELD_PER_FREE_MAX: usize = 8;

/// Returns true if a caller that holds `own` leaves enough for the others.
pub(crate) fn is_fair_share(own: usize, free: usize) -> bool {
    own <= free.saturating_mul(HELD_PER_FREE_MAX)
}

/// A bounded resource: places for requests, or bytes.
#[derive(Debug)]
pub(crate) struct Quota {
    max: usize,
    held: Mutex<Held>,
}

#[derive(Debug, Default)]
struct Held {
    total: usize,
    /// All callers without a token count as one.
    by_token: HashMap<Option<TokenHash>, usize>,
}

impl Quota {
    pub(crate) fn new(max: usize) -> Arc<Self> {
        Arc::new(Self { max, held: Mutex::default() })
    }

    fn held(&self) -> MutexGuard<'_, Held> {
        self.held.lock()
    }

    /// Returns the reserved amount of all callers.
    pub(crate) fn total(&self) -> usize {
        self.held().total
    }

    /// Reserves one unit, if that leaves enough for other callers.
    pub(crate) fn reserve_one(self: &Arc<Self>, caller: &Caller) -> Option<Reservation> {
        let mut reservation = self.reserve_nothing(caller);
        reservation.grow(1).then_some(reservation)
    }

    /// Returns an empty reservation, which can grow.
    pub(crate) fn reserve_nothing(self: &Arc<Self>, caller: &Caller) -> Reservation {
        Reservation { quota: Arc::clone(self), token: caller.token_hash(), amount: 0, allowance: 0 }
    }
}

/// The amount that one request holds, until this is dropped.
#[derive(Debug)]
pub(crate) struct Reservation {
    quota: Arc<Quota>,
    token: Option<TokenHash>,
    amount: usize,
    /// It may still grow by this much without using the quota.
    allowance: usize,
}

impl Reservation {
    pub(super) fn with_allowance(mut self, allowance: usize) -> Self {
        self.allowance = allowance;
        self
    }

    /// Reserves more, if that leaves enough for other callers. Returns false if not.
    pub(crate) fn grow(&mut self, by: usize) -> bool {
        if let Some(left) = self.allowance.checked_sub(by) {
            self.allowance = left;
            return true;
        }

        let mut held = self.quota.held();
        let own = held.by_token.get(&self.token).copied().unwrap_or(0) + by;
        let Some(free) = self.quota.max.checked_sub(held.total + by) else { return false };
        // A single unit is allowed even if nothing is left then: a quota can be that small.
        if own > 1 && !is_fair_share(own, free) {
            return false;
        }
        held.total += by;
        held.by_token.insert(self.token, own);
        self.amount += by;
        true
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        let mut held = self.quota.held();
        held.total -= self.amount;
        if let Some(own) = held.by_token.get_mut(&self.token) {
            *own -= self.amount;
            if *own == 0 {
                held.by_token.remove(&self.token);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::access::testing::caller;

    fn reserve_all(quota: &Arc<Quota>, caller: &Caller) -> Vec<Reservation> {
        std::iter::from_fn(|| quota.reserve_one(caller)).collect()
    }

    #[test]
    fn no_token_can_take_the_places_of_all_others() {
        let quota = Quota::new(900);
        let all: Vec<_> = ["a", "b", "c", "d"].map(|token| reserve_all(&quota, &caller(token))).into();
        assert_eq!(all[0].len(), 800, "one caller alone can use nearly everything");
        let counts: Vec<usize> = all.iter().map(Vec::len).collect();
        assert!(counts.iter().all(|&count| count > 0), "{counts:?}");
        assert_eq!(quota.total(), counts.iter().sum::<usize>());
        drop(all);
        assert!(quota.held().by_token.is_empty() && quota.total() == 0);
    }

    #[test]
    fn a_reservation_grows_while_enough_is_left() {
        let quota = Quota::new(900);
        let mut reservation = quota.reserve_nothing(&caller("a"));
        assert!(reservation.grow(500) && reservation.grow(300));
        assert!(!reservation.grow(1) && !reservation.grow(usize::MAX / 2));
        assert!(quota.reserve_nothing(&caller("b")).grow(80));
    }

    #[test]
    fn an_allowance_is_available_while_the_quota_is_used_up() {
        let quota = Quota::new(900);
        let _all = reserve_all(&quota, &caller("a"));
        let mut reservation = quota.reserve_nothing(&caller("a")).with_allowance(10);
        assert!(reservation.grow(6) && reservation.grow(4) && !reservation.grow(1));
    }
}
