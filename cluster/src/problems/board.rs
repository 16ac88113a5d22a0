//! The problems that only this member can see, such as its failing backup. Each ends unless it is raised again.

use std::collections::BTreeMap;

use kenger_types::problem::{Problem, ProblemKey};
use parking_lot::Mutex;
use tokio::time::Instant;

/// Maximum number of problems with one code, so that clients cannot hide those with another.
const PER_CODE_MAX: usize = 100;

#[derive(Default)]
pub(crate) struct ProblemBoard(Mutex<BTreeMap<ProblemKey, (Problem, Instant)>>);

impl ProblemBoard {
    pub(crate) fn raise(&self, problem: Problem, now: Instant, until: Instant) {
        let mut raised = self.0.lock();
        raised.retain(|_, (_, until)| now < *until);

        let key = problem.key();
        if raised.contains_key(&key) || raised.keys().filter(|other| other.2 == key.2).count() < PER_CODE_MAX
        {
            raised.insert(key, (problem, until));
        }
    }

    pub(crate) fn current(&self, now: Instant) -> Vec<Problem> {
        let raised = self.0.lock();
        raised.values().filter(|(_, until)| now < *until).map(|(problem, _)| problem.clone()).collect()
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use kenger_types::problem::Subject;
    use kenger_types::reason;

    use super::*;

    #[test]
    fn problems_expire_and_one_code_cannot_fill_the_board() {
        let board = ProblemBoard::default();
        let now = Instant::now();
        let until = now + Duration::from_secs(1);
        let problem = |name, reason| Problem::new(Subject::Token, name, reason, reason::check_member());
        (0..500).for_each(|name| board.raise(problem(name, reason::timed_out()), now, until));
        board.raise(problem(0, reason::broken_pipe()), now, until);

        assert_eq!(board.current(now).len(), PER_CODE_MAX + 1);
        assert_eq!(board.current(until), []);
    }
}
