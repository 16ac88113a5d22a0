//! A *pack* is one sled value with several consecutive log entries, because an insert costs more than its bytes.
//!
//! It begins with two zero bytes, which no first chunk of a single entry does. Each entry follows its length, as two
//! big-endian bytes. The pack has the key of its first entry.

use std::io;

const MARKER: [u8; 2] = [0, 0];
const LENGTH_BYTES: usize = 2;

/// Returns how many of the first entries fit into a pack of `max_bytes`.
pub(super) fn fitting(entries: &[Vec<u8>], max_bytes: usize) -> usize {
    let mut bytes = MARKER.len();
    let fits = |entry: &&Vec<u8>| {
        bytes += LENGTH_BYTES + entry.len();
        bytes <= max_bytes
    };
    entries.iter().take_while(fits).count()
}

pub(super) fn encode(entries: &[impl AsRef<[u8]>]) -> io::Result<Vec<u8>> {
    let mut pack = MARKER.to_vec();
    pack.reserve(entries.iter().map(|entry| LENGTH_BYTES + entry.as_ref().len()).sum());
    for entry in entries.iter().map(AsRef::as_ref) {
        pack.extend(u16::try_from(entry.len()).map_err(io::Error::other)?.to_be_bytes());
        pack.extend_from_slice(entry);
    }
    Ok(pack)
}

/// Returns the entries of a pack, at least one. `None` if the value is a chunk of a single entry.
pub(super) fn decode(chunk: u16, value: &[u8]) -> io::Result<Option<Vec<&[u8]>>> {
    let Some(mut rest) = value.strip_prefix(&MARKER).filter(|_| chunk == 0) else { return Ok(None) };
    let truncated = || io::Error::new(io::ErrorKind::InvalidData, "a pack of log entries is truncated");

    let mut entries = Vec::new();
    while entries.is_empty() || !rest.is_empty() {
        let (length, after) = rest.split_first_chunk().ok_or_else(truncated)?;
        let (entry, after) =
            after.split_at_checked(u16::from_be_bytes(*length).into()).ok_or_else(truncated)?;
        entries.push(entry);
        rest = after;
    }
    Ok(Some(entries))
}

#[cfg(test)]
mod tests {
    use super::*;

    const PACK: &[u8] = b"\0\0\0\x02ab\0\x01c";

    #[test]
    fn the_format_is_fixed() {
        let entries = [b"ab".to_vec(), b"c".to_vec()];
        assert_eq!(encode(&entries).unwrap(), PACK);
        assert_eq!(decode(0, PACK).unwrap().unwrap(), entries);
        assert_eq!([fitting(&entries, PACK.len()), fitting(&entries, PACK.len() - 1)], [2, 1]);
    }

    #[test]
    fn chunks_are_no_packs_and_truncated_packs_are_errors() {
        assert_eq!(decode(1, PACK).unwrap(), None);
        assert_eq!(decode(0, b"\0\x01ab").unwrap(), None);
        for bytes in [2, 3, 4, 5, 7, 8] {
            assert!(decode(0, &PACK[..bytes]).is_err(), "{bytes} bytes");
        }
    }
}
