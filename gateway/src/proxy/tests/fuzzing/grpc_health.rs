//! Checks the parser of gRPC health replies.

use kenger_outbound::check::GrpcHealth;

fn framed(parts: &[&[u8]]) -> Vec<u8> {
    let message = parts.concat();
    [&[0][..], &u32::try_from(message.len()).unwrap_or_default().to_be_bytes(), &message].concat()
}

/// Reads the bytes as a body, as a message, and as the value of an unknown field.
///
/// # Panics
/// Anything but the last status field of a complete, successful reply decides.
pub fn check_grpc_health(bytes: &[u8]) {
    let read = |body: &[u8]| GrpcHealth::of_reply(Some(0), body);
    assert!(read(bytes) == GrpcHealth::Malformed || bytes == framed(&[&bytes[5..]]));

    let body = framed(&[bytes]);
    assert_eq!(GrpcHealth::of_reply(Some(14), &body), GrpcHealth::Failed(14));
    assert_eq!(GrpcHealth::of_reply(None, &body), GrpcHealth::Malformed);
    assert_eq!(read(&body[..body.len() - 1]), GrpcHealth::Malformed);

    if read(&body) != GrpcHealth::Malformed {
        assert_eq!(read(&framed(&[bytes, &[0x08, 1]])), GrpcHealth::Serving);
        assert_eq!(read(&framed(&[bytes, &[0x08, 0x82, 0]])), GrpcHealth::NotServing);
        assert_eq!(read(&framed(&[bytes, &[0x10, 1, 0x15, 8, 1, 8, 1]])), read(&body));
    }
    if let Ok(length @ ..0x80) = u8::try_from(bytes.len()) {
        assert_eq!(read(&framed(&[&[0x12, length], bytes])), GrpcHealth::Unknown);
    }
}

#[test]
fn random_replies_pass() {
    const ALPHABET: [u8; 12] = [0, 1, 2, 0x08, 0x08, 0x0a, 0x10, 0x11, 0x12, 0x15, 0x80, 0xff];
    let mut random = fastrand::Rng::with_seed(1);
    for _ in 0..20_000 {
        let bytes: Vec<_> = (0..random.usize(..16)).filter_map(|_| random.choice(ALPHABET)).collect();
        super::check_grpc_health(&bytes);
    }
}
