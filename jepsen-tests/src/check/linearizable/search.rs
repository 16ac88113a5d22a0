//! The search for a linearization: Wing and Gong's algorithm in Lowe's "just in time" form.
//!
//! Calls and answers are processed in the order of time. The search keeps a set of configurations: a state, and
//! which of the pending operations have taken effect in it. Operations take effect only when an answer arrives
//! that needs it.
//!
//! Of two configurations that differ only in which unanswered operations have taken effect, the one with fewer is kept,
//! because the others may still take effect later, or never. Its revision is the lower one, which allows more answers.

use std::collections::{HashMap, HashSet, VecDeque};

use super::model::{Model, Op};
use super::state::{ModRevision, State};
use crate::history::{Action, Answer, Micros};

/// Most transitions for one node.
const STEPS_MAX: u64 = 10_000_000;
/// Most configurations at one time, to bound the memory.
const CONFIGS_MAX: usize = 1_000_000;
/// Most pending operations at one time, including unanswered ones.
const PENDING_MAX: usize = 256;

#[derive(Debug)]
pub(super) enum SearchResult {
    Linearizable,
    /// No order explains the answer of this operation.
    Impossible {
        op: usize,
        /// The possible states of the node before it.
        before: Vec<State>,
    },
    /// An order explains all answers, but not the next change of the feed.
    UnexplainedChange {
        before: State,
    },
    LimitReached {
        why: &'static str,
    },
}

/// A set of pending operations. Each pending operation has a slot.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
struct Slots([u64; PENDING_MAX / 64]);

impl Slots {
    fn has(self, slot: usize) -> bool {
        self.0[slot / 64] >> (slot % 64) & 1 == 1
    }

    fn with(mut self, slot: usize) -> Self {
        self.0[slot / 64] |= 1 << (slot % 64);
        self
    }

    fn without(mut self, slot: usize) -> Self {
        self.0[slot / 64] &= !(1 << (slot % 64));
        self
    }

    fn and(self, other: Self) -> Self {
        Self(std::array::from_fn(|word| self.0[word] & other.0[word]))
    }

    fn and_not(self, other: Self) -> Self {
        Self(std::array::from_fn(|word| self.0[word] & !other.0[word]))
    }

    fn is_subset(self, other: Self) -> bool {
        self.and(other) == self
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
struct Config {
    state: State,
    /// The pending operations that have taken effect.
    done: Slots,
}

/// Configurations of which none is redundant.
#[derive(Debug, Default)]
struct Distinct {
    /// By everything but the lower bounds of revisions and the unanswered operations.
    by_rest: HashMap<(State, Slots), Vec<Config>>,
    count: usize,
}

impl Distinct {
    /// Returns false if a known configuration allows everything that this one allows.
    fn insert(&mut self, config: Config, optional: Slots) -> bool {
        let mut rest = State { revision: 0, ..config.state };
        if let Some(node) = &mut rest.node
            && let ModRevision::After(bound) = &mut node.mod_revision
        {
            *bound = 0;
        }
        let allows = |this: &Config, other: &Config| {
            this.state.revision <= other.state.revision
                && this.state.node_bound() <= other.state.node_bound()
                && this.done.and(optional).is_subset(other.done.and(optional))
        };
        let alike = self.by_rest.entry((rest, config.done.and_not(optional))).or_default();
        if alike.iter().any(|known| allows(known, &config)) {
            return false;
        }
        let before = alike.len();
        alike.retain(|known| !allows(&config, known));
        alike.push(config);
        self.count = self.count + alike.len() - before;
        true
    }

    fn into_configs(self) -> HashSet<Config> {
        self.by_rest.into_values().flatten().collect()
    }
}

#[derive(Debug, Default)]
pub(super) struct Effort {
    /// The number of transitions.
    pub(super) steps: u64,
    /// Most configurations at one time.
    pub(super) configs: usize,
}

struct Search<'a> {
    model: &'a Model,
    ops: &'a [Op],
    /// The pending operation of each slot.
    slots: Vec<Option<usize>>,
    /// The pending operations that may never take effect.
    optional: Slots,
    effort: Effort,
}

pub(super) fn search(model: &Model, ops: &[Op]) -> (SearchResult, Effort) {
    let mut search =
        Search { model, ops, slots: Vec::new(), optional: Slots::default(), effort: Effort::default() };
    let result = search.run().unwrap_or_else(|why| SearchResult::LimitReached { why });
    (result, search.effort)
}

/// Returns all calls and answers by time. At the same time calls come first, so that the operations count as concurrent.
fn moments(ops: &[Op]) -> Vec<(Micros, bool, usize)> {
    let calls = ops.iter().enumerate().map(|(op, it)| (it.called, false, op));
    let returns = ops.iter().enumerate().filter_map(|(op, it)| Some((it.returned?, true, op)));
    let mut moments: Vec<_> = calls.chain(returns).collect();
    moments.sort_unstable();
    moments
}

impl Search<'_> {
    fn run(&mut self) -> Result<SearchResult, &'static str> {
        let mut configs: HashSet<Config> = self
            .model
            .initial_states()
            .into_iter()
            .map(|state| Config { state, done: Slots::default() })
            .collect();
        for (_, is_return, op) in moments(self.ops) {
            if !is_return {
                self.add_pending(op)?;
                configs = configs.into_iter().map(|config| self.apply_harmless(config)).collect();
                continue;
            }
            let slot =
                self.slots.iter().position(|open| *open == Some(op)).ok_or("an answer without a call")?;
            let next = self.until_done(&configs, slot)?;
            if next.is_empty() {
                let before = configs.into_iter().map(|config| config.state).collect();
                return Ok(SearchResult::Impossible { op, before });
            }
            self.slots[slot] = None;
            configs = next;
            self.effort.configs = self.effort.configs.max(configs.len());
        }
        self.explain_remaining_changes(configs)
    }

    /// Gives the operation a slot.
    fn add_pending(&mut self, op: usize) -> Result<(), &'static str> {
        let free = self.slots.iter().position(Option::is_none);
        let slot = free.unwrap_or_else(|| {
            self.slots.push(None);
            self.slots.len() - 1
        });
        if slot >= PENDING_MAX {
            return Err("too many pending operations");
        }
        self.slots[slot] = Some(op);
        self.optional = self.optional.without(slot);
        if self.ops[op].returned.is_none() {
            self.optional = self.optional.with(slot);
        }
        Ok(())
    }

    /// Returns all configurations that can be reached from these and in which the operation of this slot has taken effect.
    /// The slot is free in them.
    fn until_done(
        &mut self,
        configs: &HashSet<Config>,
        slot: usize,
    ) -> Result<HashSet<Config>, &'static str> {
        let (mut reached, mut seen) = (Distinct::default(), Distinct::default());
        // Configurations with few operations come first, because they make many others redundant.
        let mut left = VecDeque::new();
        for config in configs {
            if config.done.has(slot) {
                reached.insert(Config { done: config.done.without(slot), ..*config }, self.optional);
            } else {
                left.push_back(*config);
            }
        }
        while let Some(config) = left.pop_front() {
            for next in self.next(&config)? {
                if next.done.has(slot) {
                    reached.insert(Config { done: next.done.without(slot), ..next }, self.optional);
                } else if seen.insert(next, self.optional) {
                    left.push_back(next);
                }
            }
            if reached.count + seen.count > CONFIGS_MAX {
                return Err("too many configurations");
            }
        }
        Ok(reached.into_configs())
    }

    /// Returns all configurations after one more operation has taken effect.
    fn next(&mut self, config: &Config) -> Result<Vec<Config>, &'static str> {
        let mut next = Vec::new();
        for slot in 0..self.slots.len() {
            let Some(op) = self.slots[slot].filter(|_| !config.done.has(slot)) else { continue };
            if self.can_skip(config, slot, op) {
                continue;
            }
            self.effort.steps += 1;
            if self.effort.steps > STEPS_MAX {
                return Err("too many steps");
            }
            let is_optional = self.optional.has(slot);
            for state in self.model.step(&config.state, &self.ops[op]) {
                // An unanswered operation without an effect need not take place.
                if !(is_optional && state.has_same_node(&config.state)) {
                    next.push(self.apply_harmless(Config { state, done: config.done.with(slot) }));
                }
            }
        }
        Ok(next)
    }

    /// Returns whether another operation must take effect before this one, or leads to the same states.
    fn can_skip(&self, config: &Config, slot: usize, op: usize) -> bool {
        let mine = &self.ops[op];
        if self.model.has_to_wait(&config.state, mine) {
            return true;
        }
        self.slots.iter().enumerate().any(|(other_slot, other)| {
            let Some(other) = other.filter(|_| other_slot != slot && !config.done.has(other_slot)) else {
                return false;
            };
            let other = &self.ops[other];
            if self.optional.has(slot) {
                // Of two equal unanswered operations, the earlier one is enough. The later one may be too late for a change.
                let is_earlier = (other.called, other_slot) < (mine.called, slot);
                return self.optional.has(other_slot) && is_earlier && other.action == mine.action;
            }
            // Revisions only grow, so the answer with the lower `mod_revision` comes first.
            matches!((answered_revision(other), answered_revision(mine)), (Some(other), Some(mine)) if other < mine)
        })
    }

    /// Lets all operations take effect whose answer fits the state and which do not change the node. They lose
    /// nothing by not waiting.
    fn apply_harmless(&self, mut config: Config) -> Config {
        for (slot, op) in self.slots.iter().enumerate() {
            let Some(op) = op.filter(|_| !config.done.has(slot)).map(|op| &self.ops[op]) else { continue };
            if op.answer.is_none()
                || self.model.may_have_left(op)
                || !self.model.is_in_time(&config.state, op)
            {
                continue;
            }
            if let Some(after) = self.model.apply(&config.state, op)
                && after.has_same_node(&config.state)
            {
                config = Config { state: after, done: config.done.with(slot) };
            }
        }
        config
    }

    /// Looks for an order that also explains the feed's changes after the last answer.
    fn explain_remaining_changes(&mut self, configs: HashSet<Config>) -> Result<SearchResult, &'static str> {
        let mut left: VecDeque<Config> = configs.into_iter().collect();
        let mut seen = Distinct::default();
        let mut furthest: Option<State> = None;
        while let Some(config) = left.pop_front() {
            let states = self.model.after_spontaneous_changes(&config.state);
            if states.iter().any(|state| self.model.is_complete(state)) {
                return Ok(SearchResult::Linearizable);
            }
            if furthest.as_ref().is_none_or(|it| it.revision <= config.state.revision) {
                furthest = Some(config.state);
            }
            for next in self.next(&config)? {
                if seen.insert(next, self.optional) {
                    left.push_back(next);
                }
            }
            if seen.count > CONFIGS_MAX {
                return Err("too many configurations");
            }
        }
        Ok(furthest.map_or(SearchResult::Linearizable, |before| SearchResult::UnexplainedChange { before }))
    }
}

/// Returns the node's `mod_revision` after the operation. The answer to a deregistration shows the node before it.
fn answered_revision(op: &Op) -> Option<u64> {
    match (&op.action, &op.answer) {
        (Action::Deregister { .. }, _) => None,
        (_, Some(Answer::Node(observed))) => Some(observed.mod_revision),
        _ => None,
    }
}
