//! Procedures that restart one member after another. The fault interrupts a random one of the restarts.

use std::collections::VecDeque;
use std::time::Duration;

use futures_util::future::LocalBoxFuture;
use tokio::time::sleep;

use super::procedure::{Procedure, RETRY_PAUSE, Step, insist, wait_until_all_work};
use crate::actors::{Setup, Testbed};
use crate::harness::{MemberId, kenger};
use crate::nemesis::upgrade::start_with_old_release;

const START_TIME: Duration = Duration::from_millis(400);
/// The text for which the manual tells operators to wait.
const ROTATION_FINISHED: &str = "peer secret rotation is finished";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Purpose {
    SecretRotation,
    Upgrade,
}

/// What a member gets with its restart.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Setting {
    BothSecrets,
    NewSecretOnly,
    NewRelease,
}

pub(crate) struct Restarts {
    purpose: Purpose,
    pending: VecDeque<(MemberId, Setting)>,
    /// The member that is stopped for its restart.
    stopped: Option<MemberId>,
    new_secret: String,
    is_upgraded: bool,
}

impl Restarts {
    pub(crate) fn new(purpose: Purpose) -> Self {
        Self {
            purpose,
            pending: VecDeque::new(),
            stopped: None,
            new_secret: String::new(),
            is_upgraded: false,
        }
    }

    /// Stops the next member once all work, and changes its settings.
    async fn stop_next(&mut self, testbed: &mut Testbed) -> (MemberId, Setting) {
        let is_first_of_last_round = self.pending.len() == testbed.ids().len();
        let (id, setting) = self.pending.pop_front().expect("a restart is pending");
        wait_until_all_work(testbed).await;
        if setting == Setting::NewSecretOnly && is_first_of_last_round {
            insist("the rotation of the peer secret", async || {
                let text = testbed.ctl().run("tls status").await.text;
                if text.contains(ROTATION_FINISHED) { Ok(()) } else { Err(text) }
            })
            .await;
        }

        testbed.stop(id).await;
        let cluster = &mut testbed.cluster;
        match setting {
            Setting::BothSecrets => {
                let previous = cluster.peer_secret(id).to_owned();
                cluster.set_peer_secrets(id, &self.new_secret, Some(&previous));
            }
            Setting::NewSecretOnly => cluster.set_peer_secrets(id, &self.new_secret, None),
            Setting::NewRelease => cluster.set_program(id, &kenger()),
        }
        (id, setting)
    }

    async fn restart(&mut self, testbed: &mut Testbed, count: usize) {
        for _ in 0..count {
            let (id, _) = self.stop_next(testbed).await;
            testbed.start(id);
        }
    }
}

impl Procedure for Restarts {
    fn prepare(&mut self, setup: &mut Setup) -> Result<(), String> {
        if self.purpose == Purpose::Upgrade { start_with_old_release(setup) } else { Ok(()) }
    }

    fn is_possible(&self) -> bool {
        !self.is_upgraded
    }

    async fn lead_up(&mut self, testbed: &mut Testbed) -> Step {
        let rounds: &[Setting] = match self.purpose {
            Purpose::SecretRotation => &[Setting::BothSecrets, Setting::NewSecretOnly],
            Purpose::Upgrade => &[Setting::NewRelease],
        };
        let ids = testbed.ids();
        for setting in rounds {
            self.pending.extend(testbed.choose(&ids, ids.len()).into_iter().map(|id| (id, *setting)));
        }
        self.new_secret = format!("{:032x}{:032x}", testbed.rng.u128(..), testbed.rng.u128(..));

        let undisturbed = testbed.rng.usize(..self.pending.len());
        self.restart(testbed, undisturbed).await;
        let (id, setting) = self.stop_next(testbed).await;
        self.stopped = Some(id);
        Step {
            name: format!("restart {}, of member {id} with {setting:?}", undisturbed + 1),
            duration: START_TIME,
            spared: None,
        }
    }

    fn start(&mut self, testbed: &mut Testbed, _down: &[MemberId]) -> LocalBoxFuture<'static, ()> {
        let id = self.stopped.take().expect("`lead_up` stopped a member");
        testbed.start(id);

        let api = testbed.cluster.api(id);
        Box::pin(async move {
            while !api.is_ready().await {
                sleep(RETRY_PAUSE).await;
            }
        })
    }

    async fn complete(&mut self, testbed: &mut Testbed) {
        self.restart(testbed, self.pending.len()).await;
        self.is_upgraded = self.purpose == Purpose::Upgrade;
    }
}
