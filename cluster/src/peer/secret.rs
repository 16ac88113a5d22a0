//! The peer secret.
//!
//! A byte order mark, surrounding whitespace and the kind of line ending are not part of the secret. Releases
//! up to 0.3 include them in the key, so a member keeps the verbatim secret for peers of those releases.

use std::sync::Arc;

use kenger_types::parse;

/// Returns the secret without the bytes that editors and shells add.
pub fn normalize_secret(verbatim: &[u8]) -> Vec<u8> {
    match str::from_utf8(verbatim).map(parse::trim) {
        Ok(text) if !text.is_empty() => text.replace("\r\n", "\n").into_bytes(),
        _ => verbatim.to_vec(),
    }
}

/// Both forms of the peer secret. Has no `Debug`, so that it is never logged.
#[derive(Clone)]
pub(super) struct Secret {
    pub(super) normalized: Arc<[u8]>,
    pub(super) verbatim: Arc<[u8]>,
}

impl Secret {
    pub(super) fn new(verbatim: &[u8]) -> Self {
        Self { normalized: normalize_secret(verbatim).into(), verbatim: verbatim.into() }
    }
}
