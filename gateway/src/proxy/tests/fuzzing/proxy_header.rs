//! A PROXY header is read in the same way however its bytes arrive, and takes none of the bytes after it.

use crate::proxy::message::read_proxy_header;

/// Reads `bytes` as the beginning of a connection.
pub fn check_proxy_header(bytes: &[u8]) {
    let Ok(Some(header)) = read_proxy_header(bytes) else { return };

    assert_eq!(read_proxy_header(&bytes[..header.bytes]), Ok(Some(header)));
    for length in 0..header.bytes {
        assert_eq!(read_proxy_header(&bytes[..length]), Ok(None));
    }
}
