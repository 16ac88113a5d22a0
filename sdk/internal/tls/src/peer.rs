//! TLS 1.3 between members. Certificates authenticate nobody here: a connection is trusted only after both sides
//! have sent a [`Proof`](crate::Proof) of the peer secret over its [`ChannelBinding`].

use std::sync::Arc;

use rustls::client::Resumption;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::NoServerSessionStorage;
use rustls::version::TLS13;
use rustls::{
    ClientConfig, ConnectionCommon, DigitallySignedStruct, PeerIncompatible, ServerConfig, SignatureScheme,
};

use crate::{Error, generate_key, provider};

const EXPORTER_LABEL: &[u8] = b"EXPORTER-kenger-peer-v1";

/// Keying material that only the two ends of one TLS connection share (RFC 8446, section 7.5). A relay that
/// terminates TLS has a different one on each side.
pub type ChannelBinding = [u8; 32];

/// What follows the proofs. Negotiated by ALPN (RFC 7301).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Protocol {
    /// Requests between members.
    Peer,
    /// A request of a process that wants to become a member.
    Join,
}

impl Protocol {
    const ALL: [Self; 2] = [Self::Peer, Self::Join];

    const fn alpn(self) -> &'static [u8] {
        match self {
            Self::Peer => b"kenger-peer/1",
            Self::Join => b"kenger-join/1",
        }
    }
}

/// Returns the configuration of the peer port, with a new self-signed certificate.
pub fn server_config() -> Result<ServerConfig, Error> {
    let key = generate_key()?;
    let certificate = rcgen::CertificateParams::default().self_signed(&key)?;
    let mut config = ServerConfig::builder_with_provider(provider())
        .with_protocol_versions(&[&TLS13])?
        .with_no_client_auth()
        .with_single_cert(vec![certificate.into()], key.into())?;

    config.alpn_protocols = Protocol::ALL.map(|protocol| protocol.alpn().to_vec()).into();
    config.session_storage = Arc::new(NoServerSessionStorage {});
    config.send_tls13_tickets = 0;
    Ok(config)
}

/// Returns the configuration for connections to a peer port. It accepts any certificate: never use it for the API.
pub fn client_config(protocol: Protocol) -> Result<ClientConfig, Error> {
    let provider = provider();
    let verifier = Arc::new(AnyCertificate(provider.signature_verification_algorithms));
    let mut config = ClientConfig::builder_with_provider(provider)
        .with_protocol_versions(&[&TLS13])?
        .dangerous()
        .with_custom_certificate_verifier(verifier)
        .with_no_client_auth();

    config.alpn_protocols = vec![protocol.alpn().to_vec()];
    config.resumption = Resumption::disabled();
    Ok(config)
}

/// Returns what a completed handshake has established.
///
/// # Errors
/// The other side has named no protocol.
pub fn negotiated<T>(connection: &ConnectionCommon<T>) -> Result<(Protocol, ChannelBinding), rustls::Error> {
    let protocol = (Protocol::ALL.into_iter())
        .find(|protocol| connection.alpn_protocol() == Some(protocol.alpn()))
        .ok_or(rustls::Error::NoApplicationProtocol)?;
    let binding = connection.export_keying_material([0; 32], EXPORTER_LABEL, Some(protocol.alpn()))?;
    Ok((protocol, binding))
}

/// Checks only that the server has the key of its certificate.
#[derive(Debug)]
struct AnyCertificate(WebPkiSupportedAlgorithms);

impl ServerCertVerifier for AnyCertificate {
    fn verify_server_cert(
        &self,
        _end_entity: &CertificateDer<'_>,
        _intermediates: &[CertificateDer<'_>],
        _server_name: &ServerName<'_>,
        _ocsp_response: &[u8],
        _now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _message: &[u8],
        _certificate: &CertificateDer<'_>,
        _signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        Err(PeerIncompatible::Tls12NotOffered.into())
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls13_signature(message, certificate, signature, &self.0)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.supported_schemes()
    }
}

#[cfg(test)]
mod tests {
    use rustls::{ClientConnection, Connection, ServerConnection};

    use super::*;

    #[test]
    fn both_ends_share_a_binding_that_no_other_connection_has() {
        let server = Arc::new(server_config().unwrap());
        let client = Arc::new(client_config(Protocol::Join).unwrap());
        let connect = || {
            let name = "localhost".try_into().unwrap();
            let mut ends: [Connection; 2] = [
                ClientConnection::new(Arc::clone(&client), name).unwrap().into(),
                ServerConnection::new(Arc::clone(&server)).unwrap().into(),
            ];
            // The three flights of TLS 1.3.
            for sender in [0, 1, 0] {
                let mut flight = Vec::new();
                ends[sender].write_tls(&mut flight).unwrap();
                ends[1 - sender].read_tls(&mut flight.as_slice()).unwrap();
                ends[1 - sender].process_new_packets().unwrap();
            }
            ends.map(|end| match end {
                Connection::Client(end) => negotiated(&end).unwrap(),
                Connection::Server(end) => negotiated(&end).unwrap(),
            })
        };

        let [caller, callee] = connect();
        assert_eq!(caller, callee);
        assert_ne!(connect()[0], caller);
    }
}
