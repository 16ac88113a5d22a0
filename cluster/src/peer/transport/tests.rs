//! Tests the gate against peers that break the rules.

use std::path::Path;

use bytes::Bytes;
use kenger_tls::peer::ChannelBinding;
use kenger_tls::{Authority, Side};
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream};
use tokio::net::TcpListener;
use tokio::task::JoinHandle;
use tokio_rustls::client::TlsStream;
use tokio_rustls::rustls::ClientConfig;
use tokio_rustls::rustls::sign::SingleCertAndKey;

use super::*;
use crate::peer::starts::tests::config;

fn secret(digit: u8) -> PeerSecret {
    PeerSecret::new(&[digit; 64])
}

/// Returns the transport of a member. The first digit stands for its current secret, a second for its previous one.
fn member(digits: &str) -> Transport {
    let mut secrets = digits.bytes().map(secret);
    let mut config = config(1, secrets.next().unwrap().normalized(), Path::new("unused"));
    config.previous_peer_secret = secrets.next();
    Transport::new(&Env::system(), &config).unwrap()
}

async fn listen() -> (TcpListener, String) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    (listener, address)
}

async fn next(listener: &TcpListener) -> BoxStream {
    Box::new(listener.accept().await.unwrap().0)
}

/// A TLS connection to a member with the secret 1, before the gate.
struct Stranger {
    stream: TlsStream<DuplexStream>,
    is_admitted: JoinHandle<bool>,
}

impl Stranger {
    async fn connect(change: impl FnOnce(&mut ClientConfig)) -> Self {
        let (near, far) = tokio::io::duplex(READ_BUFFER_BYTES);
        let is_admitted = tokio::spawn(async move { member("1").accept(Box::new(far)).await.is_ok() });

        let mut config = tls::client_config(Protocol::Peer).unwrap();
        change(&mut config);
        let connecting = TlsConnector::from(Arc::new(config)).connect(Ipv4Addr::LOCALHOST.into(), near);
        Self { stream: connecting.await.unwrap(), is_admitted }
    }

    fn binding(&self) -> ChannelBinding {
        tls::negotiated(self.stream.get_ref().1).unwrap().1
    }

    fn proofs(&self, digit: u8, side: Side) -> Vec<u8> {
        secret(digit).keys().prove(side, &self.binding()).repeat(2)
    }

    /// Sends all that it has to say. Returns whether it is admitted, and checks that it gets no byte otherwise.
    async fn passes_with(mut self, bytes: &[u8]) -> bool {
        let _ = self.stream.write_all(bytes).await;
        let _ = self.stream.shutdown().await;
        let mut received = Vec::new();
        let _ = self.stream.read_to_end(&mut received).await;

        let is_admitted = self.is_admitted.await.unwrap();
        assert_eq!(received.len(), if is_admitted { 32 } else { 0 });
        is_admitted
    }
}

#[tokio::test]
async fn both_protocols_admit_exactly_the_members_that_share_a_secret() {
    let (listener, address) = listen().await;
    for protocol in [Protocol::Peer, Protocol::Join] {
        for (caller, callee, is_admitted) in [
            ("1", "1", true),
            ("21", "1", true),
            ("1", "21", true),
            ("21", "2", true),
            ("12", "21", true),
            ("1", "2", false),
            ("21", "43", false),
        ] {
            let (called, accepted) =
                tokio::join!(async { member(caller).connect(&address, protocol).await }, async {
                    member(callee).accept(next(&listener).await).await
                },);
            let expected = if is_admitted { Ok(protocol) } else { Err(io::ErrorKind::PermissionDenied) };
            for outcome in [called, accepted] {
                assert_eq!(
                    outcome.map(|it| it.protocol).map_err(|it| it.kind()),
                    expected,
                    "{caller} to {callee}"
                );
            }
        }
    }
}

#[tokio::test]
async fn a_wrong_replayed_or_incomplete_proof_gets_no_response() {
    let first = Stranger::connect(|_| {}).await;
    let valid = first.proofs(b'1', Side::Caller);
    assert!(first.passes_with(&valid).await);
    assert!(!Stranger::connect(|_| {}).await.passes_with(&valid).await);

    for (digit, side, length) in [
        (b'2', Side::Caller, 64),
        (b'1', Side::Callee, 64),
        (b'1', Side::Caller, 32),
        (b'1', Side::Caller, 0),
    ] {
        let stranger = Stranger::connect(|_| {}).await;
        let proofs = stranger.proofs(digit, side);
        assert!(!stranger.passes_with(&proofs[..length]).await, "{side:?}, {length} bytes");
    }
}

#[tokio::test]
async fn a_caller_must_name_its_protocol() {
    let stranger = Stranger::connect(|config| config.alpn_protocols.clear()).await;
    let connection = stranger.stream.get_ref().1;
    let binding =
        connection.export_keying_material([0; 32], b"EXPORTER-kenger-peer-v1", Some(b"kenger-peer/1"));
    let proofs = secret(b'1').keys().prove(Side::Caller, &binding.unwrap()).repeat(2);
    assert!(!stranger.passes_with(&proofs).await);
}

#[tokio::test]
async fn a_certificate_and_a_hello_do_not_replace_the_proof() {
    use crate::peer::{PeerAddress, PeerIdentity, Purpose, handshake};

    let certificate = SingleCertAndKey::from(Authority::generate().unwrap().issue_server(&[]).unwrap());
    let stranger = Stranger::connect(|config| config.client_auth_cert_resolver = Arc::new(certificate)).await;
    let key = HandshakeKey::Channel(stranger.binding());
    let (mut reader, mut writer) = frame::split(Box::new(stranger.stream));

    let member = kenger_types::MemberId(1);
    let from = PeerIdentity { cluster: None, member, incarnation: kenger_types::Incarnation(u128::MAX) };
    let to = PeerAddress { member, address: String::new(), incarnation: Some(from.incarnation) };
    let halves = (&mut reader, &mut writer);
    assert!(handshake::ask(&Env::system(), &key, from, &to, Purpose::Log, halves).await.is_err());
    assert!(!stranger.is_admitted.await.unwrap());
}

#[tokio::test]
async fn a_relay_that_terminates_tls_can_neither_forward_nor_reflect_a_proof() {
    let (listener, address) = listen().await;
    let relay = async {
        let acceptor = TlsAcceptor::from(Arc::new(tls::server_config().unwrap()));
        let mut caller = acceptor.accept(next(&listener).await).await.unwrap();
        let mut proofs = [0; 64];
        caller.read_exact(&mut proofs).await.unwrap();

        assert!(!Stranger::connect(|_| {}).await.passes_with(&proofs).await);
        caller.write_all(&proofs[..32]).await.unwrap();
        caller.shutdown().await.unwrap();
    };

    let caller = member("1");
    let (called, ()) = tokio::join!(caller.connect(&address, Protocol::Peer), relay);
    assert_eq!(called.err().unwrap().kind(), io::ErrorKind::PermissionDenied);
}

#[tokio::test]
async fn a_failed_tls_handshake_is_not_retried_in_plaintext() {
    let (listener, address) = listen().await;
    let caller = member("1");

    let (called, ()) =
        tokio::join!(caller.connect(&address, Protocol::Peer), async { drop(next(&listener).await) });

    assert!(called.err().unwrap().to_string().contains("release 0.13 or later"));
}

#[tokio::test]
async fn a_plaintext_caller_is_rejected_with_the_upgrade_steps() {
    let (near, far) = tokio::io::duplex(64);
    let (_, mut writer) = frame::split(Box::new(near));
    frame::send(&mut writer, Bytes::from_static(b"hello")).await.unwrap();

    let error = member("1").accept(Box::new(far)).await.err().unwrap();

    assert!(error.to_string().contains("stop all members"), "{error}");
}
