//! Which versions wait, over whole histories of a namespace.

use kenger_state::{Command, NamespaceKey, NodeSpec, Proposal, RolloutAction, Schema};
use kenger_types::api::{NodeAddress, RolloutRequest};
use kenger_types::rollout::RolloutSettings;
use kenger_types::rollout_options::RolloutOptions;
use kenger_types::{NamespaceName, Shares};

use super::*;

/// A namespace whose queue is updated after each command.
struct History {
    state: State,
    queue: VersionQueue,
}

fn web() -> NamespaceName {
    "web".parse().unwrap()
}

fn address(number: u16) -> NodeAddress {
    NodeAddress { ns: web(), host: "127.0.0.1".parse().unwrap(), port: number.to_string().parse().unwrap() }
}

fn version(number: u16) -> ServiceVersion {
    format!("v{number}").parse().unwrap()
}

impl History {
    /// Begins with v1 as the stable version.
    fn new() -> Self {
        let mut history = Self { state: State::default(), queue: VersionQueue::default() };
        history.apply(Command::Upgrade { schema: Schema::V4 });
        history.register(1);
        history.apply(Command::HoldNewVersions { key: NamespaceKey::Name(web()), first: None });
        history
    }

    fn apply(&mut self, command: Command) {
        self.state.apply(&Proposal::new(1, command)).result.unwrap();
        if let Some(namespace) = self.state.namespace(&web()) {
            self.queue.update(&self.state, namespace);
        }
    }

    fn register(&mut self, number: u16) {
        let metadata = BTreeMap::from([("version".to_owned(), version(number).to_string())]);
        let node = NodeSpec { metadata: metadata.try_into().unwrap(), ..NodeSpec::default() };
        self.apply(Command::Register {
            key: address(number),
            node,
            create_namespace: true,
            if_revision: None,
        });
    }

    fn deregister(&mut self, number: u16) {
        self.apply(Command::Deregister { key: address(number), if_revision: None });
    }

    fn restart(&mut self, number: u16) {
        self.deregister(number);
        self.register(number);
    }

    fn start_and_abort(&mut self, number: u16) {
        self.apply(Command::StartRollout {
            is_rollback: false,
            services: RolloutRequest::new(web(), version(number)).services(),
            steps: "100".parse().unwrap(),
            settings: RolloutSettings::default(),
            by: String::new(),
            again: false,
            replace: false,
            if_revision: None,
            options: RolloutOptions::default(),
        });
        self.apply(Command::SteerRollout {
            key: NamespaceKey::Name(web()),
            seen: None,
            action: RolloutAction::Abort,
            reason: kenger_state::RolloutReason::default(),
            evidence: Vec::new(),
        });
    }

    fn set_split(&mut self, shares: Shares, rules: &[&str]) {
        let rules = Some(rules.iter().map(|rule| rule.parse().unwrap()).collect());
        let key = NamespaceKey::Name(web());
        self.apply(Command::SetSplit { key, shares, sticky: None, rules, if_revision: None });
    }

    fn candidates(&self) -> Vec<ServiceVersion> {
        self.queue.candidates(&self.state, self.state.namespace(&web()).unwrap())
    }
}

#[test]
fn a_restart_neither_moves_a_version_ahead_nor_brings_an_overtaken_one_back() {
    let mut history = History::new();
    history.register(2);
    history.register(3);
    history.restart(2);
    assert_eq!(history.candidates(), [version(3), version(2)]);

    history.start_and_abort(3);
    history.restart(2);
    assert_eq!(history.candidates(), []);
}

#[test]
fn a_loser_is_remembered_longer_than_by_the_rollouts_and_the_split() {
    let mut history = History::new();
    for number in 2..30 {
        history.register(number);
        assert_eq!(history.candidates(), [version(number)]);
        history.start_and_abort(number);
        history.deregister(number);
    }
    (2..30).for_each(|number| history.register(number));
    assert_eq!(history.candidates(), []);
}

#[test]
fn the_decisions_of_an_operator_stand() {
    let mut history = History::new();
    history.set_split(Shares::between(version(1), Share::ALL, version(4)), &["header:beta=1=v3"]);
    (2..=4).for_each(|number| history.register(number));
    assert_eq!(history.candidates(), [version(2)], "v3 has a rule, and v4 is held by name");

    history.set_split(Shares::only(version(5)), &[]);
    history.register(5);
    history.set_split(Shares::only(version(1)), &[]);
    assert_eq!(history.candidates(), [], "the operator has switched to v5 and back");
}

#[test]
fn only_versions_without_nodes_are_forgotten() {
    let mut history = History::new();
    history.register(2);
    for number in 3..300 {
        history.register(number);
        history.deregister(number);
    }
    assert_eq!(history.queue.waiting.len(), 1 + ABSENT_VERSIONS_MAX);
    assert_eq!(history.candidates(), [version(2)]);
}
