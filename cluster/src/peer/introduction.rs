//! Exchanges the [`Introduction`]s of two members after the [`handshake`](super::handshake) and before the
//! first request, so that old data directories are refused. The reasons are in [`starts`](super::starts).
//!
//! The answering side introduces itself first. A probe ends with that. Otherwise the caller checks its own
//! directory and introduces itself, and the answering side checks its own directory and decides. Each side
//! stores the other's start only after the other has passed its check.

use std::io;

use serde::{Deserialize, Serialize};
use tokio_util::sync::CancellationToken;

use super::frame::{self, FrameReader, FrameWriter};
use super::handshake::{Hello, Purpose, denied};
use super::identity::PeerIdentity;
use super::starts::{Introduction, Refusal, StartId, Starts};
use crate::codec::Kind;

/// The last frame: accepts or refuses the caller.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Decision {
    start: StartId,
    refusal: Option<Refusal>,
}

/// Introduces this member to `to`, which it has called. The token is cancelled when `to` is started again.
pub(super) async fn ask(
    starts: &Starts,
    to: &PeerIdentity,
    (reader, writer): (&mut FrameReader, &mut FrameWriter),
) -> io::Result<CancellationToken> {
    let theirs = receive(reader).await?;
    starts.check(&theirs, to.member).map_err(|refusal| denied(refusal.to_string()))?;
    introduce(starts, to, writer).await?;
    let decision: Decision = frame::unseal(Kind::PeerDecision, &frame::receive(reader).await?)?;
    if let Some(refusal) = decision.refusal {
        return Err(denied(starts.refused(refusal).to_string()));
    }
    // This process answers at the member's address, so there is no need to look for another one.
    let accepted = starts.accept(to, theirs.start, std::future::ready(None)).await;
    accepted.map_err(|refusal| denied(refusal.to_string()))
}

/// Returns which start of a member answers.
pub(super) async fn ask_for_start(reader: &mut FrameReader) -> io::Result<StartId> {
    receive(reader).await.map(|theirs| theirs.start)
}

/// Introduces this member to the caller, and decides about the caller. `at_address` finds out which start
/// answers at the caller's address. The token is cancelled when the caller is started again. There is none
/// for probes.
pub(super) async fn answer(
    starts: &Starts,
    hello: &Hello,
    at_address: impl Future<Output = Option<StartId>>,
    (reader, writer): (&mut FrameReader, &mut FrameWriter),
) -> io::Result<Option<CancellationToken>> {
    introduce(starts, &hello.from, writer).await?;
    if hello.purpose == Purpose::Probe {
        return Ok(None);
    }
    let theirs = receive(reader).await?;
    let member = hello.from.member;
    let accepted = match starts.check(&theirs, member) {
        Ok(()) => starts.accept(&hello.from, theirs.start, at_address).await,
        Err(refusal) => Err(refusal),
    };
    let decision = Decision { start: theirs.start, refusal: accepted.as_ref().err().cloned() };
    frame::send(writer, frame::seal(Kind::PeerDecision, &decision)?).await?;
    accepted.map(Some).map_err(|refusal| denied(refusal.to_string()))
}

/// Returns one of each frame, for the golden bytes.
#[cfg(test)]
pub(super) fn samples() -> Vec<crate::codec::tests::golden::Sample> {
    use kenger_types::{ClusterId, MemberId};

    use super::starts::tests::sample;
    use crate::codec::tests::golden::{Sample, assert_complete};

    let remembered = sample();
    let (start, position) = (remembered.start, remembered.position);
    let introduction = Introduction { start, remembered: Some(remembered), position, has_leader: true };
    let (by, member) = (MemberId(1), MemberId(3));
    let refusals = [
        None,
        Some(Refusal::OtherProcess(member)),
        Some(Refusal::OtherHistory { by, member }),
        Some(Refusal::ClusterReplaced { by: ClusterId(7 << 90), member }),
        Some(Refusal::MemberRemoved(member)),
        Some(Refusal::Other("why".to_owned())),
    ];
    assert_complete::<Refusal>(refusals.len() - 1);
    let decisions = refusals.into_iter().enumerate().map(|(place, refusal)| {
        Sample::new(&format!("decision {place}"), Kind::PeerDecision, &Decision { start, refusal })
    });
    let introduction = Sample::new("introduction", Kind::PeerIntroduction, &introduction);
    std::iter::once(introduction).chain(decisions).collect()
}

async fn introduce(starts: &Starts, to: &PeerIdentity, writer: &mut FrameWriter) -> io::Result<()> {
    frame::send(writer, frame::seal(Kind::PeerIntroduction, &starts.introduction(to))?).await
}

async fn receive(reader: &mut FrameReader) -> io::Result<Introduction> {
    frame::unseal(Kind::PeerIntroduction, &frame::receive(reader).await?)
}
