//! Procedures that consist of one command.

use std::time::Duration;

use futures_util::future::LocalBoxFuture;
use kenger_types::api::path;
use kenger_types::api::tls::TlsStatus;

use super::procedure::{Procedure, Step, insist, keep_trying};
use crate::actors::{Ctl, Testbed};
use crate::harness::{MemberId, Reply};

const TRANSFER: &str = "cluster transfer-leader";
const TRANSFER_TIME: Duration = Duration::from_millis(150);
const ROTATE: &str = "tls rotate";
const ROTATE_TIME: Duration = Duration::from_millis(15);

pub(crate) struct Transfer;

impl Procedure for Transfer {
    async fn lead_up(&mut self, _testbed: &mut Testbed) -> Step {
        Step { name: TRANSFER.to_owned(), duration: TRANSFER_TIME, spared: None }
    }

    /// Tries only once, because each attempt may rightly interrupt the service.
    fn start(&mut self, testbed: &mut Testbed, _down: &[MemberId]) -> LocalBoxFuture<'static, ()> {
        let ctl = testbed.ctl();
        Box::pin(async move { drop(ctl.run(TRANSFER).await) })
    }

    async fn complete(&mut self, testbed: &mut Testbed) {
        insist(TRANSFER, async || testbed.ctl().run(TRANSFER).await.into_result()).await;
    }
}

/// Adds a second CA. The first one stays, because the clients of the run have its pin.
#[derive(Default)]
pub(crate) struct CaRotation {
    is_complete: bool,
}

impl Procedure for CaRotation {
    fn is_possible(&self) -> bool {
        !self.is_complete
    }

    async fn lead_up(&mut self, _testbed: &mut Testbed) -> Step {
        Step { name: ROTATE.to_owned(), duration: ROTATE_TIME, spared: None }
    }

    fn start(&mut self, testbed: &mut Testbed, _down: &[MemberId]) -> LocalBoxFuture<'static, ()> {
        Box::pin(keep_trying(testbed.ctl(), ROTATE.to_owned()))
    }

    async fn complete(&mut self, testbed: &mut Testbed) {
        let pins =
            insist(ROTATE, async || match testbed.cluster.api(1).get::<TlsStatus>(path::TLS_STATUS).await {
                Reply::Acknowledged(status) if status.pins.len() == 2 => Ok(status.pins),
                _ => Err(testbed.ctl().run(ROTATE).await.text),
            })
            .await;

        for id in testbed.ids() {
            for pin in &pins {
                let ctl = Ctl::new(&[testbed.cluster.api(id)], &pin.token(&testbed.cluster.settings().token));
                let what = format!("a read at member {id} with the pin {pin}");
                insist(&what, async || ctl.run("namespace list").await.into_result()).await;
            }
        }
        self.is_complete = true;
    }
}
