//! Wrappers for the results of operations.

use std::time::Duration;

use kenger_types::Revision;
use kenger_types::review::Review;

/// A value as of a revision of the state.
pub(crate) struct At<T> {
    pub(crate) revision: Revision,
    /// For a stale read, the time since this member heard from a leader.
    pub(crate) leader_lag: Option<Duration>,
    pub(crate) value: T,
}

impl<T> At<T> {
    pub(crate) fn new(revision: Revision, value: T) -> Self {
        Self { revision, leader_lag: None, value }
    }

    pub(crate) fn map<U>(self, convert: impl FnOnce(T) -> U) -> At<U> {
        At { revision: self.revision, leader_lag: self.leader_lag, value: convert(self.value) }
    }
}

/// The result of a change, with what the member says about it.
pub(crate) struct Reviewed<T> {
    pub(crate) data: T,
    pub(crate) review: Review,
}

impl<T> From<T> for Reviewed<T> {
    fn from(data: T) -> Self {
        Self { data, review: Review::default() }
    }
}

/// A list whose items are built while they are sent, so that 100,000 of them do not block other requests.
pub(crate) struct List<T>(Box<dyn Iterator<Item = T> + Send>);

impl<T> List<T> {
    pub(crate) fn new(items: impl Iterator<Item = T> + Send + 'static) -> Self {
        Self(Box::new(items))
    }
}

impl<T> Iterator for List<T> {
    type Item = T;

    fn next(&mut self) -> Option<T> {
        self.0.next()
    }
}
