//! Tests that the Rust SDK sends its token only to a verified server. It cannot create certificates, so its own
//! tests cannot do this.

use std::fs;
use std::sync::{Arc, Mutex};

use kenger_cluster::tls::{Authority, provider};
use kenger_sdk::{Client, ClientBuilder, Error, WatchEvent, WatchOptions};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpListener;
use tokio::time::timeout;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::rustls::ServerConfig;
use tokio_rustls::rustls::sign::{CertifiedKey, SingleCertAndKey};

use crate::support::{PATIENCE, eventually, free_address};

const BAD_REQUEST: &str = "400 Bad Request";

/// Sends the same response head to every request.
struct Server {
    address: String,
    /// After decryption, if it has a certificate.
    received: Arc<Mutex<String>>,
}

impl Server {
    async fn start(certificate: Option<Arc<CertifiedKey>>, head: &str) -> Self {
        let acceptor = certificate.map(|certificate| {
            let resolver = Arc::new(SingleCertAndKey::from(certificate));
            let builder =
                ServerConfig::builder_with_provider(provider()).with_safe_default_protocol_versions();
            TlsAcceptor::from(Arc::new(builder.unwrap().with_no_client_auth().with_cert_resolver(resolver)))
        });
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let server = Self { address: listener.local_addr().unwrap().to_string(), received: Arc::default() };

        let response = format!("HTTP/1.1 {head}\r\nContent-Length: 0\r\nConnection: close\r\n\r\n");
        let received = Arc::clone(&server.received);
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let Some(acceptor) = &acceptor else {
                    respond(stream, &response, &received).await;
                    continue;
                };
                if let Ok(stream) = acceptor.accept(stream).await {
                    respond(stream, &response, &received).await;
                }
            }
        });
        server
    }

    fn client(&self) -> ClientBuilder {
        Client::builder().endpoints([format!("http://{}", self.address)])
    }

    fn has_received(&self, text: &str) -> bool {
        self.received.lock().unwrap().contains(text)
    }
}

async fn respond(mut stream: impl AsyncRead + AsyncWrite + Unpin, response: &str, received: &Mutex<String>) {
    let mut request = Vec::with_capacity(1 << 16);
    let _read = stream.read_buf(&mut request).await;
    received.lock().unwrap().push_str(&String::from_utf8_lossy(&request));
    let _written = stream.write_all(response.as_bytes()).await;
    let _closed = stream.shutdown().await;
}

#[tokio::test]
async fn an_unverified_server_gets_no_token() {
    let [own, foreign] = [(); 2].map(|()| Authority::generate().unwrap());
    let foreign_leaf = foreign.issue_server(&[own.pin().server_name()]).unwrap();
    let with_foreign_key = |chain| Some(Arc::new(CertifiedKey::new(chain, Arc::clone(&foreign_leaf.key))));

    for (certificate, cause) in [
        (None, "does not speak TLS"),
        (Some(Arc::clone(&foreign_leaf)), "does not match the pin"),
        (
            with_foreign_key([foreign_leaf.cert.clone(), vec![own.certificate().clone()]].concat()),
            "pinned CA",
        ),
        (with_foreign_key(own.issue_server(&[]).unwrap().cert.clone()), "pinned CA"),
    ] {
        let server = Server::start(certificate, BAD_REQUEST).await;
        // An explicit pin replaces that of the token.
        let replaced = server.client().token(foreign.pin().token("geheim")).pins([own.pin()]);
        for builder in [server.client().token(own.pin().token("geheim")), replaced] {
            let error = builder.build().unwrap().cluster_status().await.unwrap_err();
            assert!(matches!(error, Error::Untrusted { .. }) && error.to_string().contains(cause), "{error}");
        }
        assert!(!server.has_received("geheim"), "{cause}");
    }
}

#[tokio::test]
async fn only_a_verified_response_hides_a_wrong_pin() {
    let [own, foreign] = [(); 2].map(|()| Authority::generate().unwrap());
    let wrong = Server::start(foreign.issue_server(&[]).ok(), BAD_REQUEST).await.address;
    let verified = Server::start(own.issue_server(&[]).ok(), BAD_REQUEST).await.address;
    let down = free_address().to_string();

    for (endpoints, is_untrusted) in
        [([&wrong, &down], true), ([&down, &wrong], true), ([&wrong, &verified], false)]
    {
        let client = Client::builder().endpoints(endpoints).pins([own.pin()]).build().unwrap();
        let error = client.tls_status().await.unwrap_err();
        assert_eq!(matches!(error, Error::Untrusted { .. }), is_untrusted, "{error}");
    }
}

#[tokio::test]
async fn a_redirect_to_http_does_not_downgrade() {
    let authority = Authority::generate().unwrap();
    let leader = Server::start(None, BAD_REQUEST).await;
    let redirect = format!("307 Temporary Redirect\r\nLocation: http://{}/", leader.address);
    let follower = Server::start(authority.issue_server(&[]).ok(), &redirect).await;

    let client = follower.client().token(authority.pin().token("geheim")).build().unwrap();
    let mut watch = client.watch(WatchOptions { from_leader: true, ..WatchOptions::default() }).unwrap();
    let event = timeout(PATIENCE, watch.next()).await.unwrap();
    assert!(
        matches!(&event, WatchEvent::Disconnected(it) if it.reason.to_string().contains("not speak TLS")),
        "{event:?}"
    );
    assert!(follower.has_received("Bearer geheim\r\n") && !leader.has_received("geheim"));
}

#[tokio::test]
async fn files_are_reread_but_never_switch_tls_off() {
    let authority = Authority::generate().unwrap();
    let server = Server::start(authority.issue_server(&[]).ok(), BAD_REQUEST).await;
    let directory = tempfile::tempdir().unwrap();
    let [pinned_token, token, pin] = ["pinned-token", "token", "pin"].map(|name| directory.path().join(name));
    fs::write(&pinned_token, authority.pin().token("old")).unwrap();
    fs::write(&token, "old").unwrap();
    fs::write(&pin, authority.pin().to_string()).unwrap();
    let by_token = server.client().token_file(&pinned_token).build().unwrap();
    let by_pin = server.client().token_file(&token).pin_file(&pin).build().unwrap();

    fs::write(&pin, "").unwrap();
    assert!(server.client().pin_file(&pin).build().is_err());
    for (client, file, new) in [(by_token, pinned_token, "new-1"), (by_pin, token, "new-2")] {
        fs::write(file, new).unwrap();
        let is_sent = async || client.prefer_responsive().await.is_ok() && server.has_received(new);
        eventually("the new token arrives over TLS", is_sent).await;
    }
}
