//! Whatever a member accepts as an upload, a gateway loads as the same chain.

use kenger_tls::{Identity, certified_key};
use kenger_types::Timestamp;
use kenger_types::certificate::Source;

/// Reads `bytes` as an uploaded PEM file.
pub fn check_certificates(bytes: &[u8]) {
    let now = Timestamp::from_unix_ms(1_800_000_000_000);
    let Ok(identity) = Identity::from_pem_at(&String::from_utf8_lossy(bytes), now) else { return };

    let loaded = certified_key(&identity.export()).map(|key| key.cert.clone());
    assert_eq!(loaded.as_ref(), Ok(&identity.certified_key().cert));

    // Names reach metric labels and terminals.
    let certificate = identity.describe(Source::Uploaded);
    let is_safe = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || "*._-:".contains(c);
    assert!(certificate.names.iter().all(|name| name.chars().all(is_safe) && certificate.covers(name)));
    assert!(!certificate.issuer.contains(char::is_control));
}
