//! Starts the cluster with an older `kenger`, and upgrades one member after another. After the last one, all
//! must serve TLS, while the plaintext clients from before the upgrade keep working.

use std::time::Duration;

use futures_util::future::LocalBoxFuture;

use super::interface::{Injected, Nemesis};
use super::members::{self, available};
use crate::actors::{Setup, Testbed};
use crate::harness::{MemberId, kenger, old_kenger, within};

/// An upgraded member must be ready within this time.
const READY_LIMIT: Duration = Duration::from_secs(20);

pub(super) struct Upgrade {
    upgraded: Vec<MemberId>,
}

impl Upgrade {
    pub(super) fn boxed() -> Box<dyn Nemesis> {
        Box::new(Self { upgraded: Vec::new() })
    }
}

impl Nemesis for Upgrade {
    fn prepare<'a>(&'a mut self, setup: &'a mut Setup) -> LocalBoxFuture<'a, Result<(), String>> {
        Box::pin(async { start_with_old_release(setup) })
    }

    /// A run that leaves one of three members on the old release has not tested the upgrade.
    fn faults_min(&self, _seconds: u64) -> u64 {
        3
    }

    fn begin<'a>(&'a mut self, testbed: &'a mut Testbed) -> LocalBoxFuture<'a, Result<Injected, String>> {
        Box::pin(async {
            let mut waiting = available(testbed);
            waiting.retain(|id| !self.upgraded.contains(id));
            let [id] = testbed.choose(&waiting, 1)[..] else {
                return Err("all members are upgraded".to_owned());
            };
            testbed.stop(id).await;
            testbed.cluster.set_program(id, &kenger());
            let evidence = members::start(testbed, &[id]);
            let api = testbed.cluster.api(id).with_timeout(Duration::from_secs(1));
            let ready = within(READY_LIMIT, async || api.is_ready().await.then_some(())).await;
            assert!(ready.is_some(), "the upgraded member {id} is not ready within {READY_LIMIT:?}");
            self.upgraded.push(id);
            if self.upgraded.len() == testbed.ids().len() {
                testbed.cluster.enable_tls().await;
            }
            Ok(Injected { members: vec![id], evidence, detail: format!("member {id}") })
        })
    }

    fn end<'a>(&'a mut self, _testbed: &'a mut Testbed) -> LocalBoxFuture<'a, Option<String>> {
        Box::pin(async { Some("the upgraded member runs".to_owned()) })
    }
}

pub(super) fn start_with_old_release(setup: &mut Setup) -> Result<(), String> {
    let old = old_kenger()
        .ok_or("KENGER_OLD_BIN must name the older program, which `cargo xtask upgrade` builds")?;
    setup.settings.program = Some(old);
    Ok(())
}
