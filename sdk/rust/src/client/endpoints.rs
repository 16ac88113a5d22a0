//! The endpoints of a client, and the order in which calls try them.

use parking_lot::{Mutex, MutexGuard};

use crate::Endpoint;

pub(super) struct Endpoints {
    /// Not empty.
    configured: Vec<Endpoint>,
    state: Mutex<State>,
}

struct State {
    /// The configured endpoints, and then the learned ones.
    all: Vec<Endpoint>,
    /// The index of the endpoint that the next call tries first.
    preferred: usize,
    /// The endpoint that failed last, until a call succeeds.
    avoided: Option<Endpoint>,
}

impl State {
    fn index_of(&self, endpoint: &Endpoint) -> Option<usize> {
        self.all.iter().position(|other| other == endpoint)
    }
}

impl Endpoints {
    pub(super) fn new(configured: impl IntoIterator<Item = Endpoint>) -> Self {
        let configured = unique(configured);
        Self { state: Mutex::new(State { all: configured.clone(), preferred: 0, avoided: None }), configured }
    }

    pub(super) fn configured(&self) -> &[Endpoint] {
        &self.configured
    }

    pub(super) fn all(&self) -> Vec<Endpoint> {
        self.state().all.clone()
    }

    /// Returns all endpoints, starting with the preferred one.
    pub(super) fn order(&self) -> Vec<Endpoint> {
        let state = self.state();
        let mut order = state.all.clone();
        order.rotate_left(state.preferred);
        order
    }

    /// Returns the first configured endpoint of [`Self::order`].
    pub(super) fn preferred_configured(&self) -> &Endpoint {
        self.configured.get(self.state().preferred).unwrap_or(&self.configured[0])
    }

    /// Makes later calls start with this endpoint.
    pub(super) fn prefer(&self, endpoint: &Endpoint) {
        let mut state = self.state();
        if let Some(index) = state.index_of(endpoint) {
            state.preferred = index;
            state.avoided = None;
        }
    }

    /// Makes later calls start with the next endpoint, because this one failed. If it hangs, it would use up the
    /// whole time of the next call, too.
    pub(super) fn avoid(&self, endpoint: &Endpoint) {
        let mut state = self.state();
        if let Some(index) = state.index_of(endpoint) {
            state.preferred = (index + 1) % state.all.len();
            state.avoided = Some(endpoint.clone());
        }
    }

    pub(super) fn is_avoided(&self, endpoint: &Endpoint) -> bool {
        self.state().avoided.as_ref() == Some(endpoint)
    }

    /// Replaces the learned endpoints.
    pub(super) fn learn(&self, learned: impl IntoIterator<Item = Endpoint>) {
        let all = unique(self.configured.iter().cloned().chain(learned));

        let mut state = self.state();
        let preferred = all.iter().position(|endpoint| *endpoint == state.all[state.preferred]);
        state.preferred = preferred.unwrap_or(0);
        state.all = all;
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }
}

fn unique(endpoints: impl IntoIterator<Item = Endpoint>) -> Vec<Endpoint> {
    let mut seen = std::collections::HashSet::new();
    endpoints.into_iter().filter(|endpoint| seen.insert(endpoint.clone())).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn endpoint(port: u16) -> Endpoint {
        format!("127.0.0.1:{port}").parse().unwrap()
    }

    #[test]
    fn the_preferred_endpoint_stays_until_its_member_is_removed() {
        let endpoints = Endpoints::new([1, 2].map(endpoint));
        endpoints.learn([3, 2, 4].map(endpoint));
        assert_eq!(endpoints.order(), [1, 2, 3, 4].map(endpoint));

        endpoints.avoid(&endpoint(3));
        endpoints.learn([4, 5].map(endpoint));
        assert_eq!(endpoints.order(), [4, 5, 1, 2].map(endpoint));
        assert_eq!(endpoints.preferred_configured(), &endpoint(1));

        endpoints.learn([5].map(endpoint));
        endpoints.prefer(&endpoint(4));
        assert_eq!(endpoints.order(), [1, 2, 5].map(endpoint));
    }
}
