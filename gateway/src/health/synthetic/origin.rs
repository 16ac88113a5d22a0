//! Finds the `Host` and the scheme under which a configured path works. Only the stable version decides, because a canary that has
//! lost its list of hosts may still accept `localhost`.

use crate::routing::Origin;

#[derive(Debug, Default)]
pub(super) struct OriginSearch {
    /// That of the service's clients when the search began.
    public: Option<Origin>,
    /// The index of the candidate in use.
    current: usize,
    /// The first candidate that the service knows, although it does not serve the path, for example without a login.
    fallback: Option<usize>,
    pub(super) is_settled: bool,
}

impl OriginSearch {
    /// Returns the origin of clients, and the index of a candidate. Starts over once the former is known.
    pub(super) fn current(&mut self, public: Option<&Origin>) -> (Option<Origin>, usize) {
        if self.public.is_none() && public.is_some() {
            *self = Self { public: public.cloned(), ..Self::default() };
        }
        (self.public.clone(), self.current)
    }

    /// Adds a response of the stable version, and returns whether it is one to judge by.
    pub(super) fn record(&mut self, serves: bool, is_known: bool, candidates: usize) -> bool {
        self.is_settled |= serves;
        if self.is_settled {
            return true;
        }

        self.fallback = self.fallback.or(is_known.then_some(self.current));
        self.current += 1;
        if self.current >= candidates {
            self.current = self.fallback.unwrap_or(0);
            self.is_settled = true;
        }
        false
    }
}
