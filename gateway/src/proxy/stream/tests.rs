//! Tests [`Stream`] against tokio-rustls, on both sides of a connection.

use rustls::pki_types::PrivateKeyDer;
use rustls::version::{TLS12, TLS13};
use rustls::{RootCertStore, SupportedProtocolVersion};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;
use tokio_rustls::{TlsAcceptor, TlsConnector, client, server};

use super::*;

const NAME: &str = "a.test";

fn configs(version: &'static SupportedProtocolVersion) -> (ClientConfig, ServerConfig) {
    let issued = rcgen::generate_simple_self_signed([NAME.to_owned()]).unwrap();
    let key = PrivateKeyDer::from(issued.signing_key);
    let mut roots = RootCertStore::empty();
    roots.add(issued.cert.der().clone()).unwrap();

    let client = ClientConfig::builder_with_provider(kenger_tls::provider())
        .with_protocol_versions(&[version])
        .unwrap()
        .with_root_certificates(roots);
    let server = ServerConfig::builder_with_provider(kenger_tls::provider())
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_no_client_auth()
        .with_single_cert(vec![issued.cert.into()], key);
    (client.with_no_client_auth(), server.unwrap())
}

/// The send buffer of the stream is small, so that writes are partial.
async fn plain_pair() -> (Stream, TcpStream) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let peer = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
    let (tcp, _) = listener.accept().await.unwrap();
    peer.set_nodelay(true).unwrap();
    tcp.set_nodelay(true).unwrap();
    SockRef::from(&tcp).set_send_buffer_size(64 << 10).unwrap();
    (Stream::new(tcp), peer)
}

async fn with_client(version: &'static SupportedProtocolVersion) -> (Stream, client::TlsStream<TcpStream>) {
    let (client, server) = configs(version);
    let (mut stream, peer) = plain_pair().await;
    stream.accept_tls(server.into()).unwrap();
    let connected = TlsConnector::from(Arc::new(client)).connect(NAME.try_into().unwrap(), peer);
    let ((), peer) = tokio::try_join!(poll_fn(|cx| stream.poll_handshake(cx)), connected).unwrap();
    (stream, peer)
}

/// The node splits its handshake messages over many records.
async fn with_node() -> (Stream, server::TlsStream<TcpStream>) {
    let (client, mut server) = configs(&TLS13);
    server.max_fragment_size = Some(64);
    let (mut stream, peer) = plain_pair().await;
    let accepted = TlsAcceptor::from(Arc::new(server)).accept(peer);
    let ((), peer) =
        tokio::try_join!(stream.connect_tls(client.into(), NAME.try_into().unwrap()), accepted).unwrap();
    (stream, peer)
}

async fn read_to_end(stream: &mut Stream) -> (Vec<u8>, Result<(), ErrorKind>) {
    let buffers = Buffers::new();
    let mut all = Vec::new();
    loop {
        match poll_fn(|cx| stream.poll_receive(cx, &buffers, |bytes| (bytes.len(), bytes.to_vec()))).await {
            Ok(Some(bytes)) => all.extend(bytes),
            ended => return (all, ended.map(|_| ()).map_err(|error| error.kind())),
        }
    }
}

fn random_bytes() -> Vec<u8> {
    let mut bytes = vec![0; 1 << 20];
    fastrand::Rng::with_seed(1).fill(&mut bytes);
    bytes
}

/// Sends the bytes with a key update in the middle, half-closes, and expects them back, followed by `close_notify`.
async fn expect_echo(mut peer: client::TlsStream<TcpStream>) {
    let sent = random_bytes();
    peer.write_all(&sent[..500_000]).await.unwrap();
    if peer.get_ref().1.protocol_version() == Some(TLS13.version) {
        peer.get_mut().1.refresh_traffic_keys().unwrap();
    }
    peer.write_all(&sent[500_000..]).await.unwrap();
    peer.shutdown().await.unwrap();

    let mut received = Vec::new();
    peer.read_to_end(&mut received).await.unwrap();
    assert!(received == sent);
}

#[tokio::test]
async fn data_survives_partial_writes_key_updates_and_a_half_close() {
    for version in [&TLS12, &TLS13] {
        let (mut stream, peer) = with_client(version).await;
        let echo = async {
            let (bytes, ended) = read_to_end(&mut stream).await;
            assert_eq!(ended, Ok(()));
            stream.send(&mut bytes[..100].to_vec(), &bytes[100..]).unwrap();
            assert!(stream.has_unsent());
            assert!(poll_fn(|cx| stream.poll_end(cx, || ())).await);
        };
        tokio::join!(echo, expect_echo(peer));
    }
}

#[tokio::test]
async fn batched_io_carries_more_than_its_buffers_hold() {
    let (stream, peer) = with_client(&TLS13).await;
    let owner = BatchedIo::new(stream);
    let mut io = owner.clone();
    let echo = owner.drive(async {
        let mut bytes = Vec::new();
        io.read_to_end(&mut bytes).await.unwrap();
        io.write_all(&bytes).await.unwrap();
        io.shutdown().await.unwrap();
    });
    tokio::join!(echo, expect_echo(peer)).0.unwrap();
}

#[tokio::test]
async fn flushed_writes_of_one_poll_share_a_record() {
    let (stream, mut peer) = with_client(&TLS12).await;
    let owner = BatchedIo::new(stream);
    let mut io = owner.clone();
    let written = owner.drive(async {
        for _ in 0..3 {
            io.write_all(&[0; 100]).await.unwrap();
            io.flush().await.unwrap();
        }
    });
    written.await.unwrap();

    let mut header = [0; 5];
    peer.get_mut().0.read_exact(&mut header).await.unwrap();
    assert!(u16::from_be_bytes([header[3], header[4]]) > 300);
}

#[tokio::test]
async fn truncated_and_forged_records_fail_after_the_data_before_them() {
    let forged = [&[23, 3, 3, 0, 32][..], &[0; 32]].concat();
    let cases = [
        (&forged[..0], Ok(())),
        (&forged[..9], Err(ErrorKind::UnexpectedEof)),
        (&forged[..], Err(ErrorKind::InvalidData)),
    ];
    for (tail, expected) in cases {
        let (mut stream, mut node) = with_node().await;
        node.write_all(b"data").await.unwrap();
        node.get_mut().0.write_all(tail).await.unwrap();
        node.get_mut().0.shutdown().await.unwrap();
        assert_eq!(read_to_end(&mut stream).await, (b"data".to_vec(), expected));
    }
}

#[tokio::test]
async fn a_dropped_stream_is_a_truncation_for_clients_and_a_clean_close_for_nodes() {
    let (_, mut client) = with_client(&TLS13).await;
    assert_eq!(client.read(&mut [0]).await.unwrap_err().kind(), ErrorKind::UnexpectedEof);

    let (_, mut node) = with_node().await;
    assert_eq!(node.read(&mut [0]).await.unwrap(), 0);
}

#[tokio::test]
async fn an_idle_connection_survives_session_tickets_but_neither_data_nor_a_close() {
    for event in ["data", "close_notify", "fin"] {
        let (mut stream, mut node) = with_node().await;
        stream.socket().peek(&mut [0]).await.unwrap();
        assert!(!stream.is_known_to_be_closed() && !stream.is_closed());

        match event {
            "data" => node.write_all(b"HTTP/1.1 408").await.unwrap(),
            "close_notify" => node.get_mut().1.send_close_notify(),
            _ => node.get_mut().0.shutdown().await.unwrap(),
        }
        node.flush().await.unwrap();
        stream.socket().peek(&mut [0]).await.unwrap();
        assert!(stream.is_known_to_be_closed(), "{event}");
    }
}
