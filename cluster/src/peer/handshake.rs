//! Exchanges and authenticates the identities of both sides of a new connection.
//!
//! The caller sends a [`Hello`]. The other side answers with a [`Challenge`] and its proof. The caller sends
//! its proof, and gets a verdict. A proof is HMAC-SHA256 with the [`HandshakeKey`] over the hello, the challenge
//! and the role of its sender. Hello and challenge contain both nonces and both identities, so a proof is
//! valid only for this connection and this direction. Both sides ignore the content of the frames until they
//! have checked the proof.

use std::io;

use hmac::{Hmac, Mac};
use kenger_state::since;
use kenger_tls::peer::ChannelBinding;
use kenger_types::{ClusterId, Incarnation, MemberId};
use serde::{Deserialize, Serialize};
use sha2::Sha256;
use subtle::ConstantTimeEq;
use thiserror::Error;

use super::frame::{self, FrameReader, FrameWriter};
use super::identity::{PeerAddress, PeerIdentity};
use crate::codec::Kind;
use crate::env::Env;
use crate::secret::PeerSecret;

/// The purpose of a connection. Each purpose has its own connection, so that no request waits for large
/// frames of another.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum Purpose {
    /// Asks for the identity of a process. A member that belongs to no cluster may use no other purpose.
    Probe,
    /// Raft's heartbeats and votes.
    Control,
    /// Raft's entries.
    Log,
    /// Raft's snapshots.
    Snapshot,
    /// Forwarded writes and reads, and requests about the members themselves.
    Client,
    /// Forwarded heartbeats of nodes.
    Lease,
}

/// Every nonce begins with these bytes, and the other 16 are random. A member with another prefix is too old, and is kept out as by
/// a partition. So it can neither elect this member nor lead it, and no schema is raised with its vote.
const NONCE_PREFIX: [u8; 16] = *b"kenger 2, v0.13+";

/// What to do about a member that is too old for this one.
pub(super) const UPGRADE_STEPS: &str = "To upgrade from a release before 0.13, stop all members, and then start all of them with the new release";

/// What both sides prove in the handshake.
pub(super) enum HandshakeKey {
    /// Of a TLS connection. Both of its ends know this value, whoever they are: only the gate may create it.
    Channel(ChannelBinding),
    /// In a simulation.
    WithoutTls(PeerSecret),
}

impl HandshakeKey {
    #[expect(clippy::expect_used, reason = "HMAC takes keys of any length")]
    fn prove(&self, role: Role, hello: &[u8], challenge: &[u8]) -> Proof {
        let key = match self {
            Self::Channel(binding) => binding,
            Self::WithoutTls(secret) => secret.normalized(),
        };
        let role: &[u8] = match role {
            Role::Asking => b"kenger peer asks",
            Role::Answering => b"kenger peer answers",
        };

        let mut mac = Hmac::<Sha256>::new_from_slice(key).expect("HMAC takes keys of any length");
        for part in [role, hello, challenge] {
            mac.update(&(part.len() as u64).to_be_bytes());
            mac.update(part);
        }
        mac.finalize().into_bytes().into()
    }

    fn check(&self, proof: &Proof, role: Role, hello: &[u8], challenge: &[u8]) -> bool {
        self.prove(role, hello, challenge).ct_eq(proof).into()
    }
}

/// The first frame of a connection.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Hello {
    nonce: [u8; 32],
    pub(crate) purpose: Purpose,
    pub(crate) from: PeerIdentity,
    pub(crate) to_member: MemberId,
    /// The data directory that the caller knows `to_member` by. `None` for a probe.
    pub(crate) to_incarnation: Option<Incarnation>,
}

/// The answer to a [`Hello`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Challenge {
    nonce: [u8; 32],
    identity: PeerIdentity,
}

/// The last frame.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
enum Verdict {
    Accepted,
    Refused(Denial),
}

/// The reason why a member may not connect.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Error)]
#[error("{reason}")]
pub(crate) struct Denial {
    reason: String,
    /// Set if the caller can never connect with its data directory, and must end.
    #[serde(with = "since::v2")]
    pub(super) end: Option<End>,
}

/// The reason why a member can never connect again with its data directory.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum End {
    /// This cluster has replaced the caller's one.
    ClusterReplaced(ClusterId),
    /// The cluster has removed the caller, or given its id to another data directory.
    MemberRemoved,
}

impl Denial {
    pub(crate) fn for_ever(reason: String, end: End) -> Self {
        Self { reason, end: Some(end) }
    }
}

impl From<String> for Denial {
    fn from(reason: String) -> Self {
        Self { reason, end: None }
    }
}

impl From<Denial> for io::Error {
    fn from(denial: Denial) -> Self {
        io::Error::new(io::ErrorKind::PermissionDenied, denial)
    }
}

#[derive(Debug, Error)]
#[error("the other side does not know the peer secret")]
pub(super) struct OtherSecret;

impl From<OtherSecret> for io::Error {
    fn from(error: OtherSecret) -> Self {
        io::Error::new(io::ErrorKind::PermissionDenied, error)
    }
}

/// The sender of a proof. Neither side can send back the proof of the other.
#[derive(Clone, Copy)]
enum Role {
    Asking,
    Answering,
}

type Proof = [u8; 32];

/// Makes the handshake as the caller. Returns the member at the other end.
pub(super) async fn ask(
    env: &Env,
    key: &HandshakeKey,
    from: PeerIdentity,
    to: &PeerAddress,
    purpose: Purpose,
    (reader, writer): (&mut FrameReader, &mut FrameWriter),
) -> io::Result<PeerIdentity> {
    let (to_member, to_incarnation) = (to.member, to.incarnation);
    let hello = Hello { nonce: nonce(env), purpose, from, to_member, to_incarnation };
    let hello = frame::seal(Kind::PeerHello, &hello)?;
    frame::send(writer, hello.clone()).await?;

    let challenge_frame = frame::receive(reader).await?;
    let challenge: Challenge = frame::unseal(Kind::PeerChallenge, &challenge_frame)?;
    let proof: Proof = frame::unseal(Kind::PeerProof, &frame::receive(reader).await?)?;
    if !key.check(&proof, Role::Answering, &hello, &challenge_frame) {
        return Err(OtherSecret.into());
    }

    // The verdict comes before the checks on this side, because the other side has the better error message.
    let proof = key.prove(Role::Asking, &hello, &challenge_frame);
    frame::send(writer, frame::seal(Kind::PeerProof, &proof)?).await?;
    let verdict: Verdict = frame::unseal(Kind::PeerVerdict, &frame::receive(reader).await?)?;
    if let Verdict::Refused(denial) = verdict {
        return Err(denial.into());
    }
    check_release(challenge.identity.member, &challenge.nonce).map_err(denied)?;
    expect_identity(to, &challenge.identity)?;
    frame::open_up(reader);
    Ok(challenge.identity)
}

fn expect_identity(to: &PeerAddress, found: &PeerIdentity) -> io::Result<()> {
    if found.member != to.member {
        return Err(denied(format!(
            "member {} responds where member {} is expected",
            found.member, to.member
        )));
    }
    if to.incarnation.is_some_and(|expected| expected != found.incarnation) {
        return Err(denied(format!(
            "member {} has another data directory than the cluster knows",
            found.member
        )));
    }
    Ok(())
}

/// Answers a handshake up to the proof of the other side. After that, call [`Answering::accept`] or
/// [`Answering::refuse`].
pub(super) async fn answer<'a>(
    env: &Env,
    key: &HandshakeKey,
    identity: PeerIdentity,
    (reader, writer): (&'a mut FrameReader, &'a mut FrameWriter),
) -> io::Result<Answering<'a>> {
    let hello_frame = frame::receive(reader).await?;
    let hello: Hello = frame::unseal(Kind::PeerHello, &hello_frame)?;
    let challenge = Challenge { nonce: nonce(env), identity };
    let challenge = frame::seal(Kind::PeerChallenge, &challenge)?;
    frame::send(writer, challenge.clone()).await?;
    let proof = key.prove(Role::Answering, &hello_frame, &challenge);
    frame::send(writer, frame::seal(Kind::PeerProof, &proof)?).await?;

    let proof: Proof = frame::unseal(Kind::PeerProof, &frame::receive(reader).await?)?;
    if !key.check(&proof, Role::Asking, &hello_frame, &challenge) {
        return Err(denied(format!(
            "a peer that calls itself member {} does not know the peer secret",
            hello.from.member
        )));
    }

    let answering = Answering { hello, reader, writer };
    if let Err(reason) = check_release(answering.hello.from.member, &answering.hello.nonce) {
        answering.refuse(reason.clone().into()).await?;
        return Err(denied(reason));
    }
    Ok(answering)
}

fn check_release(member: MemberId, nonce: &[u8]) -> Result<(), String> {
    if nonce.starts_with(&NONCE_PREFIX) {
        return Ok(());
    }

    let own = env!("CARGO_PKG_VERSION");
    Err(format!("member {member} is too old to share a cluster with release {own}. {UPGRADE_STEPS}"))
}

/// A connection whose peer has proved the secret, and is not accepted yet.
pub(super) struct Answering<'a> {
    pub(super) hello: Hello,
    reader: &'a mut FrameReader,
    writer: &'a mut FrameWriter,
}

impl Answering<'_> {
    pub(super) async fn accept(self) -> io::Result<Hello> {
        frame::send(self.writer, frame::seal(Kind::PeerVerdict, &Verdict::Accepted)?).await?;
        frame::open_up(self.reader);
        Ok(self.hello)
    }

    pub(super) async fn refuse(self, denial: Denial) -> io::Result<()> {
        frame::send(self.writer, frame::seal(Kind::PeerVerdict, &Verdict::Refused(denial))?).await
    }
}

fn nonce(env: &Env) -> [u8; 32] {
    let mut nonce = [0; 32];
    let (prefix, random) = nonce.split_at_mut(NONCE_PREFIX.len());
    prefix.copy_from_slice(&NONCE_PREFIX);
    random.copy_from_slice(&env.random_u128().to_be_bytes());
    nonce
}

pub(super) fn denied(reason: String) -> io::Error {
    Denial::from(reason).into()
}

/// Returns one of each frame, for the golden bytes.
#[cfg(test)]
pub(super) fn samples() -> Vec<crate::codec::tests::golden::Sample> {
    use crate::codec::tests::golden::{Sample, assert_complete};

    let identity = PeerIdentity {
        cluster: Some(ClusterId(6 << 90)),
        member: MemberId(2),
        incarnation: Incarnation(5 << 90),
    };
    let purposes =
        [Purpose::Probe, Purpose::Control, Purpose::Log, Purpose::Snapshot, Purpose::Client, Purpose::Lease];
    assert_complete::<Purpose>(purposes.len());
    let hello = |purpose| Hello {
        nonce: [7; 32],
        purpose,
        from: identity,
        to_member: MemberId(3),
        to_incarnation: Some(Incarnation(4 << 90)),
    };
    let hellos = purposes.map(|it| Sample::new(&format!("hello {it:?}"), Kind::PeerHello, &hello(it)));
    let refused = Verdict::Refused("why".to_owned().into());
    let ends = [End::ClusterReplaced(ClusterId(7 << 90)), End::MemberRemoved];
    assert_complete::<End>(ends.len());
    let ends = ends.map(|end| {
        let verdict = Verdict::Refused(Denial::for_ever("why".to_owned(), end));
        Sample::new(&format!("refused {end:?}"), Kind::PeerVerdict, &verdict)
    });
    let others = [
        Sample::new("challenge", Kind::PeerChallenge, &Challenge { nonce: [8; 32], identity }),
        Sample::new("proof", Kind::PeerProof, &[9_u8; 32]),
        Sample::new("accepted", Kind::PeerVerdict, &Verdict::Accepted),
        Sample::new("refused", Kind::PeerVerdict, &refused),
    ];
    hellos.into_iter().chain(others).chain(ends).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const FORMS: [&str; 3] = ["two\nlines", "\u{feff}two\nlines", "two\r\nlines\r\n"];
    const IDENTITY: PeerIdentity =
        PeerIdentity { cluster: None, member: MemberId(1), incarnation: Incarnation(1) };

    fn without_tls(secret: &[u8]) -> HandshakeKey {
        HandshakeKey::WithoutTls(PeerSecret::new(secret))
    }

    /// Returns the caller's end of a connection to a member with this secret.
    fn connect(secret: HandshakeKey) -> (FrameReader, FrameWriter) {
        let (near, far) = tokio::io::duplex(frame::HANDSHAKE_FRAME_MAX_BYTES);
        tokio::spawn(async move {
            let (mut reader, mut writer) = frame::split(Box::new(far));
            answer(&Env::system(), &secret, IDENTITY, (&mut reader, &mut writer)).await?.accept().await
        });
        frame::split(Box::new(near))
    }

    async fn call(caller: &[u8], callee: HandshakeKey) -> io::Result<PeerIdentity> {
        let (mut reader, mut writer) = connect(callee);
        let to = PeerAddress { member: IDENTITY.member, address: String::new(), incarnation: None };
        let halves = (&mut reader, &mut writer);
        ask(&Env::system(), &without_tls(caller), IDENTITY, &to, Purpose::Probe, halves).await
    }

    #[tokio::test]
    async fn byte_order_marks_and_line_endings_do_not_change_the_secret() {
        for caller in FORMS.map(str::as_bytes) {
            for callee in FORMS.map(str::as_bytes) {
                call(caller, without_tls(callee)).await.unwrap();
            }
            assert!(call(caller, without_tls(b"two lines")).await.is_err());
        }
    }

    #[test]
    fn only_the_nonce_of_release_0_13_or_later_is_accepted() {
        assert_eq!(check_release(MemberId(2), &nonce(&Env::system())), Ok(()));
        assert_eq!(check_release(MemberId(2), b"kenger 2, v0.13+0123456789abcdef"), Ok(()));

        let reason = check_release(MemberId(2), b"kenger 2abcdefgh0123456789abcdef").unwrap_err();
        assert!(reason.starts_with("member 2 is too old") && reason.contains("stop all members"), "{reason}");
    }

    #[tokio::test]
    async fn no_field_of_a_hello_is_optional() -> io::Result<()> {
        let nonce = [7_u8; 32];
        let purpose = Purpose::Control;
        let member = IDENTITY.member;
        let directory = Some(IDENTITY.incarnation);
        let hellos = [
            (true, frame::seal(Kind::PeerHello, &(nonce, purpose, IDENTITY, member, directory))?),
            (false, frame::seal(Kind::PeerHello, &(purpose, IDENTITY, member, directory))?),
            (false, frame::seal(Kind::PeerHello, &(nonce, IDENTITY, member, directory))?),
            (false, frame::seal(Kind::PeerHello, &(nonce, purpose, member, directory))?),
            (false, frame::seal(Kind::PeerHello, &(nonce, purpose, IDENTITY, directory))?),
            (false, frame::seal(Kind::PeerHello, &(nonce, purpose, IDENTITY, member))?),
        ];

        for (index, (is_complete, hello)) in hellos.into_iter().enumerate() {
            let (mut reader, mut writer) = connect(HandshakeKey::Channel([1; 32]));
            frame::send(&mut writer, hello).await?;
            assert_eq!(frame::receive(&mut reader).await.is_ok(), is_complete, "hello {index}");
        }
        Ok(())
    }
}
