//! Chooses the endpoint that a watch tries next. Does no IO and reads no clock.
//!
//! Attempts come in rounds. A round tries the leader, if it is known and wanted, and then each endpoint once,
//! starting with the endpoint that worked last. If a member named the leader but connections to it fail (the
//! leader has just died, or only members can reach its address), the round tries all endpoints again and
//! accepts the feed of any member. Behind a proxy, the leader's address counts as unreachable without a try.

use std::collections::VecDeque;

use kenger_types::cluster::MemberAddress;

use crate::Endpoint;

/// The number of redirects that are followed in one round.
const REDIRECTS_PER_ROUND_MAX: u32 = 4;

/// One attempt to open the feed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Attempt {
    pub(super) endpoint: Endpoint,
    /// Accept only the leader's feed. Other members answer with a redirect to the leader.
    pub(super) from_leader: bool,
}

/// What the rounds are for.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Goal {
    Connect,
    LeaderOnly,
    /// Any stream instead of the silent one of this endpoint.
    Replace(Endpoint),
}

/// The attempts of the present round.
#[derive(Debug, Clone)]
pub(super) struct Attempts {
    goal: Goal,
    endpoints: Vec<Endpoint>,
    /// The index of the endpoint that worked last.
    preferred: usize,
    wants_leader: bool,
    /// The leader according to the last member that reported it.
    leader: Option<Endpoint>,
    /// The attempts that are left in this round.
    queue: VecDeque<Attempt>,
    redirects: u32,
    /// The leader, if connecting to it failed in this round.
    unreachable: Option<Endpoint>,
    /// This round accepts the feed of any member by now.
    any_member: bool,
    /// Until the first stream opens, a round ends with the stale feeds of the members that know no leader.
    pub(super) accepts_leaderless: bool,
}

impl Attempts {
    pub(super) fn new(endpoints: Vec<Endpoint>, wants_leader: bool) -> Self {
        let mut attempts = Self {
            goal: Goal::Connect,
            endpoints,
            preferred: 0,
            wants_leader,
            leader: None,
            queue: VecDeque::new(),
            redirects: 0,
            unreachable: None,
            any_member: false,
            accepts_leaderless: false,
        };
        attempts.begin_round();
        attempts
    }

    /// Returns true if the watch prefers the leader's feed.
    pub(super) fn wants_leader(&self) -> bool {
        self.wants_leader
    }

    /// Replaces the endpoints of later rounds.
    pub(super) fn set_endpoints(&mut self, endpoints: Vec<Endpoint>) {
        self.preferred = self.preferred_among(&endpoints);
        self.endpoints = endpoints;
    }

    fn preferred_among(&self, endpoints: &[Endpoint]) -> usize {
        endpoints
            .iter()
            .position(|endpoint| Some(endpoint) == self.endpoints.get(self.preferred))
            .unwrap_or(0)
    }

    /// Returns separate rounds that accept only the leader's feed.
    pub(super) fn leader_only(&self) -> Self {
        let mut attempts = Self { goal: Goal::LeaderOnly, ..self.clone() };
        attempts.begin_round();
        attempts
    }

    /// Returns separate rounds that try the endpoint `silent` last. It may be a proxy that chooses another member, or only
    /// the connection may be broken.
    pub(super) fn instead_of(&self, silent: &Endpoint) -> Self {
        let mut attempts = Self { goal: Goal::Replace(silent.clone()), ..self.clone() };
        attempts.avoid(silent);
        attempts.begin_round();
        attempts
    }

    /// Makes later rounds end with this endpoint.
    pub(super) fn avoid(&mut self, avoided: &Endpoint) {
        self.leader.take_if(|leader| leader == avoided);
        if let Some(index) = self.endpoints.iter().position(|endpoint| endpoint == avoided) {
            self.preferred = (index + 1) % self.endpoints.len();
        }
    }

    /// Starts a new round, which may try all endpoints again.
    pub(super) fn begin_round(&mut self) {
        self.redirects = 0;
        self.unreachable = None;
        // A search for the leader has no second pass.
        self.any_member = self.goal == Goal::LeaderOnly;
        self.queue = self.pass(self.wants_leader);
        if let Some(leader) = self.leader.clone().filter(|_| self.wants_leader) {
            self.queue.retain(|attempt| attempt.endpoint != leader);
            self.queue.push_front(Attempt { endpoint: leader, from_leader: true });
        }

        if self.wants_leader
            && let Goal::Replace(silent) = &self.goal
        {
            self.queue.retain(|attempt| attempt.endpoint != *silent);
            self.unreachable = Some(silent.clone());
        }
    }

    /// Returns the next attempt; `None` at the end of the round.
    pub(super) fn next(&mut self) -> Option<Attempt> {
        if self.queue.is_empty()
            && self.unreachable.is_some()
            && !std::mem::replace(&mut self.any_member, true)
        {
            self.queue = self.pass(false);
            // It may hang, and would delay the others.
            self.queue
                .make_contiguous()
                .sort_by_key(|attempt| Some(&attempt.endpoint) == self.unreachable.as_ref());
        }
        self.queue.pop_front()
    }

    /// Handles a redirect to the leader. Returns false after too many redirects in one round.
    pub(super) fn redirected(&mut self, leader: Endpoint) -> bool {
        if self.is_behind_proxy() {
            self.unreachable = Some(leader);
            return true;
        }

        let leader = self.with_scheme(leader);
        self.leader = Some(leader.clone());
        if self.unreachable.as_ref() == Some(&leader) {
            return true;
        }
        if self.redirects >= REDIRECTS_PER_ROUND_MAX {
            return false;
        }
        self.redirects += 1;
        self.queue.retain(|attempt| attempt.endpoint != leader);
        self.queue.push_front(Attempt { endpoint: leader, from_leader: true });
        true
    }

    /// Handles a failed connection.
    pub(super) fn unreachable(&mut self, attempt: &Attempt) {
        if attempt.from_leader && self.leader.as_ref() == Some(&attempt.endpoint) {
            self.unreachable = self.leader.clone();
        }
    }

    /// Handles a member that responds, but can neither send the leader's feed nor name the leader.
    pub(super) fn unavailable(&mut self, attempt: &Attempt) {
        if self.accepts_leaderless && attempt.from_leader {
            self.queue.push_back(Attempt { from_leader: false, ..attempt.clone() });
        }
    }

    /// Handles a successful attempt: later rounds start with its endpoint.
    pub(super) fn connected(&mut self, attempt: &Attempt) {
        self.accepts_leaderless = false;
        if let Some(index) = self.endpoints.iter().position(|endpoint| *endpoint == attempt.endpoint) {
            self.preferred = index;
        }
    }

    /// Remembers the leader that a member reported, if its address is valid.
    pub(super) fn set_leader(&mut self, leader: Option<&MemberAddress>) {
        let leader = leader.filter(|_| !self.is_behind_proxy());
        self.leader = leader.and_then(|leader| leader.api.parse().ok()).map(|api| self.with_scheme(api));
    }

    fn is_behind_proxy(&self) -> bool {
        self.endpoints.iter().all(Endpoint::is_proxy)
    }

    /// Gives an address that a member has named the client's scheme, so that it equals a configured endpoint.
    fn with_scheme(&self, endpoint: Endpoint) -> Endpoint {
        endpoint.with_https(self.endpoints.iter().any(Endpoint::is_https))
    }

    /// One attempt for each endpoint.
    fn pass(&self, from_leader: bool) -> VecDeque<Attempt> {
        let (before, from) = self.endpoints.split_at(self.preferred);
        from.iter()
            .chain(before)
            .map(|endpoint| Attempt { endpoint: endpoint.clone(), from_leader })
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use kenger_types::MemberId;

    use super::*;

    fn endpoint(port: u16) -> Endpoint {
        format!("127.0.0.1:{port}").parse().unwrap()
    }

    fn address(port: u16) -> MemberAddress {
        MemberAddress { id: MemberId(1), api: format!("127.0.0.1:{port}") }
    }

    fn attempts(wants_leader: bool) -> Attempts {
        Attempts::new(vec![endpoint(1), endpoint(2), endpoint(3)], wants_leader)
    }

    /// Returns the ports that are tried until the end of the round, with a `!` where only the leader's feed is
    /// accepted.
    fn rest(attempts: &mut Attempts) -> String {
        let one = |attempt: Attempt| {
            let port = attempt.endpoint.authority().rsplit(':').next().unwrap().to_owned();
            if attempt.from_leader { port + "!" } else { port }
        };
        std::iter::from_fn(|| attempts.next()).map(one).collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn a_round_tries_each_endpoint_once_starting_with_the_last_good_one() {
        let mut attempts = attempts(false);
        assert_eq!(rest(&mut attempts), "1 2 3");
        assert_eq!(rest(&mut attempts), "");
        attempts.connected(&Attempt { endpoint: endpoint(2), from_leader: false });
        attempts.begin_round();
        assert_eq!(rest(&mut attempts), "2 3 1");
        attempts.set_endpoints(vec![endpoint(2), endpoint(4)]);
        attempts.begin_round();
        assert_eq!(rest(&mut attempts), "2 4");
    }

    #[test]
    fn a_known_leader_is_tried_first_and_once() {
        let mut attempts = attempts(true);
        attempts.set_leader(Some(&address(3)));
        attempts.begin_round();
        assert_eq!(rest(&mut attempts), "3! 1! 2!");
        attempts.set_leader(Some(&address(9)));
        attempts.begin_round();
        assert_eq!(rest(&mut attempts), "9! 1! 2! 3!");
        attempts.set_leader(None);
        attempts.begin_round();
        assert_eq!(rest(&mut attempts), "1! 2! 3!");
    }

    #[test]
    fn redirects_are_followed_up_to_a_limit() {
        let mut attempts = attempts(true);
        attempts.next();
        assert!(attempts.redirected(endpoint(3)));
        assert_eq!(attempts.next(), Some(Attempt { endpoint: endpoint(3), from_leader: true }));
        for hop in 1..REDIRECTS_PER_ROUND_MAX {
            assert!(attempts.redirected(endpoint(10 + u16::try_from(hop).unwrap())));
            attempts.next();
        }
        assert!(!attempts.redirected(endpoint(99)), "redirects in a circle must end");
        assert_eq!(rest(&mut attempts), "2!");
    }

    #[test]
    fn any_member_is_accepted_while_the_leader_cannot_be_reached() {
        let mut attempts = attempts(true);
        attempts.next();
        assert!(attempts.redirected(endpoint(3)));
        let leader = attempts.next().unwrap();
        attempts.unreachable(&leader);
        assert_eq!(attempts.next(), Some(Attempt { endpoint: endpoint(2), from_leader: true }));
        assert!(attempts.redirected(endpoint(3)), "a redirect to the unreachable leader is ignored");
        assert_eq!(rest(&mut attempts), "1 2 3");
        attempts.begin_round();
        assert_eq!(rest(&mut attempts), "3! 1! 2!", "the next round prefers the leader again");
    }

    #[test]
    fn behind_a_proxy_the_address_of_the_leader_is_never_tried() {
        let proxy: Endpoint = "127.0.0.1:1/registry".parse().unwrap();
        let mut attempts = Attempts::new(vec![proxy.clone()], true);
        attempts.next();
        assert!(attempts.redirected(endpoint(3)));
        assert_eq!(rest(&mut attempts), "1");

        attempts.set_leader(Some(&address(3)));
        assert_eq!(rest(&mut attempts.leader_only()), "1!");
        assert_eq!(rest(&mut attempts.instead_of(&proxy)), "1");
    }

    #[test]
    fn a_silent_endpoint_is_tried_last_even_if_the_others_call_it_the_leader() {
        assert_eq!(rest(&mut attempts(false).instead_of(&endpoint(2))), "3 1 2");

        let mut attempts = attempts(true).instead_of(&endpoint(1));
        attempts.next();
        assert!(attempts.redirected(endpoint(1)));
        assert_eq!(rest(&mut attempts), "3! 2 3 1");
    }

    #[test]
    fn an_unreachable_endpoint_is_not_taken_for_the_leader() {
        let mut attempts = attempts(true);
        while let Some(attempt) = attempts.next() {
            attempts.unreachable(&attempt);
        }
        assert_eq!(attempts.unreachable, None);
    }
}
