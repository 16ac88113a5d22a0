//! Cuts services off from all members, while gateways reach both. The nodes go offline and are deleted
//! although they serve. Gateways must not lose a request, and at the end all nodes must register again.

use std::ops::RangeInclusive;
use std::time::Duration;

use futures_util::future::LocalBoxFuture;

use crate::actors::{Setup, Testbed};
use crate::harness::{Cut, MemberId, ServiceLinks, within};
use crate::history::Timers;
use crate::nemesis::interface::{Injected, Nemesis};
use crate::nemesis::members::format_ids;

/// The longest fault ends this long after silent nodes are deleted.
const AFTER_DELETION: Duration = Duration::from_secs(2);
/// After the end a member answers services within this time.
const RECONNECT_LIMIT: Duration = Duration::from_secs(3);

#[derive(Default)]
pub(crate) struct CutServices;

impl CutServices {
    pub(crate) fn boxed() -> Box<dyn Nemesis> {
        Box::<Self>::default()
    }
}

impl Nemesis for CutServices {
    fn prepare<'a>(&'a mut self, setup: &'a mut Setup) -> LocalBoxFuture<'a, Result<(), String>> {
        setup.needs_service_links = true;
        Box::pin(async { Ok(()) })
    }

    fn duration(&self, timers: &Timers) -> RangeInclusive<Duration> {
        let [ttl, delete_after] = [timers.node_ttl, timers.node_delete_after].map(Duration::from_micros);
        ttl..=delete_after + AFTER_DELETION
    }

    fn impaired(&self, _testbed: &Testbed, _fault: &Injected) -> Vec<MemberId> {
        Vec::new()
    }

    fn begin<'a>(&'a mut self, testbed: &'a mut Testbed) -> LocalBoxFuture<'a, Result<Injected, String>> {
        Box::pin(async {
            let cut = if testbed.rng.bool() { Cut::Reset } else { Cut::Silent };
            let links = links(testbed);
            let before = links.answering().await;
            if before.is_empty() {
                return Err("no member answers services now".to_owned());
            }
            links.cut(Some(cut));
            let is_cut = links.answering().await.is_empty();
            let evidence = format!(
                "members {} answered services before the fault, and none does now",
                format_ids(&before)
            );
            let detail = format!("{cut:?}, from all members");
            Ok(Injected { members: testbed.ids(), evidence: is_cut.then_some(evidence), detail })
        })
    }

    fn end<'a>(&'a mut self, testbed: &'a mut Testbed) -> LocalBoxFuture<'a, Option<String>> {
        Box::pin(async {
            let links = links(testbed);
            links.cut(None);
            let any_answers = async || Some(links.answering().await).filter(|ids| !ids.is_empty());
            let answering = within(RECONNECT_LIMIT, any_answers).await?;
            Some(format!("members {} answer services again", format_ids(&answering)))
        })
    }
}

fn links(testbed: &Testbed) -> &ServiceLinks {
    testbed.service_links.as_ref().expect("`prepare` asked for them")
}
