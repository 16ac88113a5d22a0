//! Plays sequences of query results against the judge's findings.

use kenger_types::Timestamp;
use kenger_types::api::RolloutNow;
use kenger_types::rollout::{Evidence, RolloutSettings, RolloutState, Steps};

use super::*;

struct Scene {
    veto: QueryVeto,
    rollout: Rollout,
    judged: Finding,
    query: &'static str,
    has_traffic: bool,
    has_way_back: bool,
    /// The server has had time to see the canary.
    is_visible: bool,
}

impl Scene {
    /// A leader without results, whose judge would end the step.
    fn new(step: u8) -> Self {
        let rollout = Rollout {
            id: Revision(5),
            with: Vec::new(),
            from: "v1".parse().unwrap(),
            to: "v2".parse().unwrap(),
            steps: Steps::default(),
            settings: RolloutSettings::default(),
            by: String::new(),
            state: RolloutState::Running,
            step,
            share: Share::NONE,
            reason: String::new(),
            evidence: Evidence::default(),
            started_at: Timestamp::from_unix_ms(0),
            changed_at: Timestamp::from_unix_ms(0),
        };
        let judged = Finding::Complete { rest: Share::NONE };
        Self {
            veto: QueryVeto::default(),
            rollout,
            judged,
            query: "a < 1",
            has_traffic: true,
            has_way_back: true,
            is_visible: true,
        }
    }

    /// Takes a letter for each round: met, violated, no data, error or hanging. Returns a letter for the finding before the first
    /// round and after each one: wait, advance, block or roll back.
    async fn play(&mut self, results: &str) -> String {
        self.veto.follow(&self.rollout);
        self.veto.note_traffic(self.has_traffic);
        if self.is_visible {
            self.veto.age = QUERY_DELAY_SECONDS;
        }

        let mut findings = String::from(self.finding());
        for letter in results.chars() {
            let evaluate = async move || {
                let result = match letter {
                    'm' => QueryResult::Met,
                    'v' => QueryResult::Violated(2.0),
                    'n' => QueryResult::NoData,
                    'e' => QueryResult::Error("parse error".to_owned()),
                    _ => std::future::pending().await,
                };
                vec![result, QueryResult::Met]
            };
            for _ in 0..self.veto.countdown + 2 {
                self.veto.poll(|| Round::new(tokio::spawn(async move { evaluate().await })));
                tokio::task::yield_now().await;
            }
            findings.push(self.finding());
        }
        findings
    }

    fn finding(&self) -> char {
        let mut assessment = Assessment {
            now: RolloutNow {
                step: 0,
                evidence: Evidence::default(),
                step_seconds: 0,
                reporting: 1,
                silent: 0,
                direct_calls: 0,
            },
            verdict: reason::failed(),
            finding: self.judged.clone(),
            changed_paths: Vec::new(),
            seconds_left: None,
            diverted: [].into(),
        };
        let queries = [self.query, "b < 1"].map(|query| query.parse().unwrap());
        self.veto.overrule(&self.rollout, &queries, self.has_way_back, &mut assessment);
        match assessment.finding {
            Finding::Incomplete => 'w',
            Finding::Obstacle(_) => 'b',
            Finding::Fails(_) => 'r',
            _ => 'a',
        }
    }
}

#[tokio::test]
async fn only_repeated_results_decide() {
    for (results, findings) in [
        ("mmm", "wwwa"),
        ("vvv", "wwwr"),
        ("vmvev", "wwwwwr"),
        ("vvmmm", "wwwwwa"),
        ("nnmmm", "wwwwwa"),
        ("nnnnnmmm", "wwwwwbbba"),
        ("mmmeeee", "wwwawbbb"),
        ("mmmhh", "wwwaaw"),
    ] {
        assert_eq!(Scene::new(1).play(results).await, findings, "{results}");
    }
}

#[tokio::test]
async fn no_step_ends_until_the_server_can_have_seen_the_canary() {
    let early = || Scene { is_visible: false, ..Scene::new(1) };
    // The first 23 rounds end within four minutes.
    let waits = "w".repeat(24);
    assert_eq!(early().play(&"m".repeat(24)).await, format!("{waits}a"));
    assert_eq!(early().play(&"n".repeat(24)).await, format!("{waits}b"));
    assert_eq!(early().play(&("m".repeat(23) + "vvv")).await, format!("{waits}bbr"));
    assert_eq!(early().play("vvv").await, "wwwr");
    assert_eq!(early().play("eeeee").await, "wwwwwb");

    let mut promoted = early();
    promoted.play("mmm").await;
    promoted.rollout.step = 2;
    assert_eq!(promoted.play("mmm").await, "wwww");

    let mut quiet = Scene { has_traffic: false, ..early() };
    assert!(quiet.play(&"m".repeat(24)).await.ends_with('a'));
    quiet.has_traffic = true;
    assert_eq!(quiet.play("mmmm").await, "wwwww", "the first request starts the time again");
}

#[tokio::test]
async fn each_share_and_each_rollout_needs_new_results() {
    let mut scene = Scene::new(0);
    assert_eq!(scene.play("envvv").await, "wbaaaa");
    scene.rollout.step = 1;
    assert_eq!(scene.play("mmm").await, "wwwa");
    scene.rollout.share = Share::ALL;
    assert_eq!(scene.play("m").await, "wa");
    scene.rollout.id = Revision(6);
    assert_eq!(scene.play("mmm").await, "wwwa");
}

#[tokio::test]
async fn a_rollback_needs_a_stable_version_and_a_minimum_needs_traffic() {
    assert_eq!(Scene { has_way_back: false, ..Scene::new(1) }.play("vvv").await, "wwwb");

    assert_eq!(Scene { has_traffic: false, ..Scene::new(1) }.play("vvv").await, "wwwr");

    let mut idle = Scene { query: "a > 3", has_traffic: false, ..Scene::new(1) };
    assert_eq!(idle.play("vvv").await, "wwwb");
    idle.has_traffic = true;
    assert_eq!(idle.play("vvv").await, "wwwr");
}

#[tokio::test]
async fn a_query_never_improves_a_finding() {
    for (judged, results, findings) in [
        (Finding::Incomplete, "mmmnnnnn", "wwwwwwwwb"),
        (Finding::Obstacle(reason::failed()), "mmmvvv", "bbbbbbr"),
        (Finding::Fails(reason::failed()), "eeeeemmm", "rrrrrrrrr"),
    ] {
        assert_eq!(Scene { judged, ..Scene::new(1) }.play(results).await, findings);
    }
}

#[tokio::test]
async fn an_idle_stable_version_is_no_reference() {
    let query = "sum(a{v='{{canary}}'}) / sum(a{v='{{stable}}'}) < 2";
    let mut scene = Scene { query, ..Scene::new(1) };
    assert_eq!(scene.play("nmmm").await, "wwwwa");
    scene.rollout.share = Share::ALL;
    assert_eq!(scene.play("nvvv").await, "waaaa");
}

#[test]
fn a_value_is_rounded_unless_that_hides_the_violation() {
    for (query, value, shown) in [
        ("a < 0.01", 0.1 + 0.2, "0.3"),
        ("a <= 0", 1e-6 / 3.0, "0.000000333333"),
        ("a <= 1", 1.000_000_1, "1.0000001"),
        ("a < 1", f64::INFINITY, "inf"),
    ] {
        assert_eq!(rounded(value, &query.parse().unwrap()).to_string(), shown);
    }
}
