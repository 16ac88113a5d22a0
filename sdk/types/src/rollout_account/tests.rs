//! Tests what an account claims, and what it leaves open.

use super::*;
use crate::rollout::RolloutSettings;
use crate::{Revision, Timestamp};

/// The owned parts of a [`ServiceState`].
struct Service {
    ns: NamespaceName,
    rollout: Rollout,
    details: RolloutDetails,
    now: RolloutNow,
    nodes: Option<Nodes>,
}

impl Service {
    /// Returns a healthy service behind a gateway, with the steps 10%, 25%, 50% and 100%.
    fn new(ns: &str, state: RolloutState, step: u8) -> Self {
        let steps: crate::rollout::Steps = "10,25,50,100".parse().unwrap();
        let rollout = Rollout {
            id: Revision(5),
            with: Vec::new(),
            from: "v1".parse().unwrap(),
            to: "v2".parse().unwrap(),
            share: steps.share(step).unwrap_or(Share::NONE),
            steps,
            settings: RolloutSettings::default(),
            by: "ci".to_owned(),
            state,
            step,
            reason: String::new(),
            evidence: Evidence::default(),
            started_at: Timestamp::from_unix_ms(0),
            changed_at: Timestamp::from_unix_ms(0),
        };
        let evidence = Evidence::default();
        Self {
            ns: ns.parse().unwrap(),
            rollout,
            details: RolloutDetails::default(),
            now: RolloutNow { step, evidence, step_seconds: 1, reporting: 1, silent: 0, direct_calls: 0 },
            nodes: Some(Nodes { has_canary: true, has_stable: true, are_sticky: false }),
        }
    }

    fn state(&self) -> ServiceState<'_> {
        let Self { ns, rollout, details, now, nodes } = self;
        ServiceState { ns, rollout, details, now: Some(now), nodes: *nodes }
    }

    fn account(&self, changes: &[StepChange]) -> RolloutAccount {
        RolloutAccount::new(&self.state(), &[self.state()], changes)
    }

    fn divert(&mut self) {
        self.details.options.diverted.insert("GET /a".to_owned());
        self.details.changed_paths.push("GET /a".to_owned());
    }

    fn nodes(&mut self) -> &mut Nodes {
        self.nodes.as_mut().unwrap()
    }
}

fn joint(state: RolloutState, step: u8) -> [Service; 2] {
    [("web", "api"), ("api", "web")].map(|(ns, other)| {
        let mut service = Service::new(ns, state, step);
        service.rollout.with.push(other.parse().unwrap());
        service
    })
}

#[test]
fn a_share_is_claimed_only_while_it_is_in_effect() {
    const DIVERTED: &str = "visitors return to v1";
    const UNCERTAIN: &str = "the planned share of 50% may not be in effect";
    let check = |change: fn(&mut Service), ending: &str, percent: Option<u16>| {
        let mut service = Service::new("web", RolloutState::Blocked, 3);
        change(&mut service);
        let account = service.account(&[]);
        assert_eq!(account.summary.text(), format!("blocked, step 3 of 4, {ending}"));
        assert_eq!(account.share, percent.map(|percent| percent.to_string().parse().unwrap()), "{ending}");
    };

    check(|_| {}, "v2 has 50%", Some(50));
    check(Service::divert, DIVERTED, Some(0));
    check(|web| (web.divert(), web.nodes().are_sticky = true).0, DIVERTED, None);
    check(|web| (web.divert(), web.now.direct_calls = 1).0, DIVERTED, None);
    check(|web| (web.divert(), web.nodes = None).0, DIVERTED, None);
    check(|web| (web.divert(), web.now.reporting = 0).0, "v2 has 50%", Some(50));
    check(|web| web.nodes().has_canary = false, UNCERTAIN, None);
    check(|web| web.nodes().has_stable = false, UNCERTAIN, None);
    check(|web| web.details.set_verdict(reason::no_node_healthy("v2", reason::timed_out())), UNCERTAIN, None);
}

#[test]
fn an_ended_rollout_has_no_share_and_a_summary_has_no_step_0() {
    for (state, step, summary) in [
        (RolloutState::Done, 4, "done, v2 has replaced v1"),
        (RolloutState::RolledBack, 1, "rolled back to v1"),
        (RolloutState::Aborted, 1, "aborted, back to v1"),
        (RolloutState::Blocked, 0, "blocked before the first step"),
        (RolloutState::Paused, 0, "paused before the first step"),
    ] {
        let account = Service::new("web", state, step).account(&[]);
        assert_eq!((account.summary.text(), account.share.is_some()), (summary, state.is_active()));
    }
}

#[test]
fn only_a_step_that_the_leader_has_judged_has_passed() {
    let change = |from_step: u8, to_step, was_blocked, is_by_leader| StepChange {
        at_ms: u64::from(from_step) * 7_000,
        from_step,
        to_step,
        was_blocked,
        is_by_leader,
    };
    let statuses = |service: &Service, changes: &[StepChange]| {
        service
            .account(changes)
            .steps
            .iter()
            .map(|step| step.status.to_string())
            .collect::<Vec<_>>()
            .join(" ")
    };
    let one_by_one = [change(0, 1, false, true), change(1, 2, false, true), change(2, 3, true, false)];
    let full = [change(1, 4, false, false), change(4, 4, false, true)];

    let blocked = Service::new("web", RolloutState::Blocked, 3);
    assert_eq!(statuses(&blocked, &one_by_one), "passed blocked blocked pending");
    assert_eq!(blocked.account(&one_by_one).steps[0].seconds, Some(7));
    assert_eq!(statuses(&Service::new("web", RolloutState::Paused, 2), &[]), "ended current pending pending");
    assert_eq!(
        statuses(&Service::new("web", RolloutState::Aborted, 1), &[]),
        "stopped pending pending pending"
    );

    let mut done = Service::new("web", RolloutState::Done, 4);
    assert_eq!(statuses(&done, &full), "promoted skipped skipped passed");
    done.details.set_verdict(reason::unopposed("v2", "v1"));
    assert_eq!(statuses(&done, &full), "promoted skipped skipped ended");
    assert_eq!(serde_json::from_str::<StepStatus>(r#""later""#).unwrap(), StepStatus::Ended);
}

#[test]
fn a_joint_release_names_the_service_that_holds_it_up() {
    let [web, mut api] = joint(RolloutState::Waiting, 0);
    api.nodes().has_canary = false;
    let account = RolloutAccount::new(&web.state(), &[web.state(), api.state()], &[]);
    assert_eq!(account.summary.text(), "waiting for v2 (api) to be ready for step 1");
    assert_eq!(account.waiting_for, [api.ns]);
    assert_eq!(web.account(&[]).summary.text(), "waiting for each new version to be ready for step 1");

    let [web, mut api] = joint(RolloutState::Blocked, 1);
    api.divert();
    let account = RolloutAccount::new(&web.state(), &[web.state(), api.state()], &[]);
    assert!(account.summary.text().ends_with("may not be in effect"), "only the visitors of api return");
    assert_eq!(account.paths_to_accept, [(api.ns, api.details.changed_paths)].into());
    assert_eq!((account.share, web.account(&[]).share), (None, None));
}

#[test]
fn requests_that_nothing_measures_are_unknown() {
    let mut web = Service::new("web", RolloutState::Running, 1);
    assert!(web.account(&[]).evidence.is_some());
    web.now.reporting = 0;
    assert_eq!(web.account(&[]).evidence, None);
    web.now.evidence.stable.requests = 1;
    assert_eq!(web.account(&[]).evidence, Some(web.now.evidence));
}
