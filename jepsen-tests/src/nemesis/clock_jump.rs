//! Moves the wall clocks of members by seconds up to a day, forwards or backwards, as an operator or a wrong
//! time server does. The monotonic clocks stay right.

use std::sync::Arc;

use futures_util::future::LocalBoxFuture;

use super::interface::{Injected, Nemesis};
use super::members::{MemberChoice, format_ids};
use crate::actors::{Setup, Testbed};
use crate::harness::{Clocks, MemberId};

const OFFSETS_SECONDS: [i64; 5] = [2, 45, 600, 3_600, 86_400];
/// The error of a measured offset: `date` prints whole seconds, and starting it takes a moment.
const TOLERANCE_SECONDS: i64 = 5;

#[derive(Default)]
pub(super) struct ClockJump {
    moved: Vec<MemberId>,
}

impl ClockJump {
    pub(super) fn boxed() -> Box<dyn Nemesis> {
        Box::<Self>::default()
    }
}

fn clocks(testbed: &Testbed) -> Arc<Clocks> {
    Arc::clone(testbed.cluster.settings().clocks.as_ref().expect("`prepare` created the clocks"))
}

/// Returns evidence that a member uses its fake clock, and that this clock has the offset.
fn evidence(testbed: &Testbed, id: MemberId, seconds: i64) -> Option<String> {
    let pid = testbed.cluster.pid(id)?;
    let is_used = std::fs::read_to_string(format!("/proc/{pid}/maps")).ok()?.contains("libfaketime");
    let offset = clocks(testbed).of(id).measured_offset();
    (is_used && (offset - seconds).abs() <= TOLERANCE_SECONDS)
        .then(|| format!("the clock of member {id} is {offset} s off"))
}

impl Nemesis for ClockJump {
    fn prepare<'a>(&'a mut self, setup: &'a mut Setup) -> LocalBoxFuture<'a, Result<(), String>> {
        Box::pin(async {
            if setup.settings.clocks.is_none() {
                let clocks = Clocks::new(&setup.directory, setup.settings.members).await?;
                setup.settings.clocks = Some(Arc::new(clocks));
            }
            Ok(())
        })
    }

    fn impaired(&self, _testbed: &Testbed, _fault: &Injected) -> Vec<MemberId> {
        Vec::new()
    }

    fn begin<'a>(&'a mut self, testbed: &'a mut Testbed) -> LocalBoxFuture<'a, Result<Injected, String>> {
        Box::pin(async {
            let choice = if testbed.rng.bool() { MemberChoice::All } else { MemberChoice::Some };
            self.moved = choice.choose(testbed).await?;
            let mut seconds = OFFSETS_SECONDS[testbed.rng.usize(..OFFSETS_SECONDS.len())];
            if testbed.rng.bool() {
                seconds = -seconds;
            }
            let clocks = clocks(testbed);
            self.moved.iter().for_each(|id| clocks.of(*id).set_offset(seconds));
            let evidence = self.moved.iter().map(|id| evidence(testbed, *id, seconds));
            let evidence = evidence.collect::<Option<Vec<_>>>().map(|lines| lines.join("; "));
            let detail = format!("{seconds:+} s for {}", format_ids(&self.moved));
            Ok(Injected { members: self.moved.clone(), evidence, detail })
        })
    }

    fn end<'a>(&'a mut self, testbed: &'a mut Testbed) -> LocalBoxFuture<'a, Option<String>> {
        Box::pin(async {
            let clocks = clocks(testbed);
            let moved = std::mem::take(&mut self.moved);
            moved.iter().for_each(|id| clocks.of(*id).set_offset(0));
            let are_right =
                moved.iter().all(|id| clocks.of(*id).measured_offset().abs() <= TOLERANCE_SECONDS);
            are_right.then(|| format!("the clocks of {} are right again", format_ids(&moved)))
        })
    }
}
