//! Delays all links without losing anything, as between members on different continents.

use std::ops::RangeInclusive;
use std::time::Duration;

use futures_util::future::LocalBoxFuture;

use super::slow_links::evidence;
use crate::actors::{Setup, Testbed};
use crate::harness::{Impairment, LinkFault, LinkFaultsId, all_links};
use crate::history::Timers;
use crate::nemesis::interface::{Injected, Nemesis};

const RTT: Duration = Duration::from_millis(200);

#[derive(Default)]
pub(crate) struct HighRtt {
    injected: Option<LinkFaultsId>,
}

impl HighRtt {
    pub(crate) fn boxed() -> Box<dyn Nemesis> {
        Box::<Self>::default()
    }
}

impl Nemesis for HighRtt {
    fn prepare<'a>(&'a mut self, setup: &'a mut Setup) -> LocalBoxFuture<'a, Result<(), String>> {
        Box::pin(async {
            let unsupported = || "only the proxies can delay packets; use `--backend proxy`".to_owned();
            setup.network.can_delay().then_some(()).ok_or_else(unsupported)
        })
    }

    fn duration(&self, _timers: &Timers) -> RangeInclusive<Duration> {
        Duration::from_secs(10)..=Duration::from_secs(12)
    }

    fn begin<'a>(&'a mut self, testbed: &'a mut Testbed) -> LocalBoxFuture<'a, Result<Injected, String>> {
        Box::pin(async {
            let members = testbed.ids();
            let links: Vec<_> = all_links(&members).into_iter().collect();
            let impairment = Impairment { delay: RTT / 2, ..Impairment::default() };
            let faults = links.iter().map(|link| (*link, LinkFault::Impaired(impairment)));
            self.injected = Some(testbed.network.inject(faults.collect()));

            let evidence = evidence(testbed, &links, impairment).await;
            Ok(Injected { members, evidence, detail: format!("{RTT:?} per round trip") })
        })
    }

    fn end<'a>(&'a mut self, testbed: &'a mut Testbed) -> LocalBoxFuture<'a, Option<String>> {
        Box::pin(async {
            testbed.network.remove(self.injected.take()?);
            Some("the delay was removed".to_owned())
        })
    }
}
