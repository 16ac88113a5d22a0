//! Encodes a value as one envelope in memory.
//!
//! | bytes | content |
//! |---|---|
//! | 0–3 | magic bytes `KNGR` |
//! | 4–5 | schema, little-endian |
//! | 6–7 | kind, little-endian |
//! | 8–11 | CRC32C of bytes 0–7 and the payload, little-endian |
//! | 12– | payload |

use bincode::Options;
use kenger_state::{Schema, since};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::Kind;
use super::error::CodecError;

/// Bytes of an envelope before its payload.
pub(crate) const HEADER_BYTES: usize = 12;
/// The part of the header that the checksum covers: everything before the checksum.
pub(super) const CHECKED_HEADER_BYTES: usize = 8;

const MAGIC: [u8; 4] = *b"KNGR";

/// Returns the schema that is needed to read an envelope; `None` if this release does not know it.
pub(crate) fn schema_of(envelope: &[u8]) -> Option<Schema> {
    Schema::from_number(u16::from_le_bytes([*envelope.get(4)?, *envelope.get(5)?]))
}

/// Returns the oldest schema that can represent `value`.
pub(crate) fn needed_schema<T: Serialize + ?Sized>(value: &T) -> Schema {
    since::needed_schema(|| options().serialized_size(value)).1
}

/// Encodes `value` in the format of the oldest schema that can represent it.
///
/// # Errors
/// The payload would be larger than the kind allows.
pub(crate) fn encode<T: Serialize + ?Sized>(kind: Kind, value: &T) -> Result<Vec<u8>, CodecError> {
    let max = kind.payload_max_bytes();
    // The size in the newest format, which is the largest.
    let (bytes, schema) = since::needed_schema(|| options().serialized_size(value));
    let bytes = bytes.map_err(|error| CodecError::malformed(kind, &error))?;
    if bytes > max {
        return Err(CodecError::TooLarge { kind, bytes, max });
    }
    let capacity = HEADER_BYTES + usize::try_from(bytes).unwrap_or_default();
    let mut envelope = Vec::with_capacity(capacity);
    envelope.extend_from_slice(&checked_header(kind, schema));
    envelope.extend_from_slice(&[0; HEADER_BYTES - CHECKED_HEADER_BYTES]);
    since::with_schema(schema, || options().serialize_into(&mut envelope, value))
        .map_err(|error| CodecError::malformed(kind, &error))?;
    let checksum = checksum_of(&envelope);
    envelope[CHECKED_HEADER_BYTES..HEADER_BYTES].copy_from_slice(&checksum.to_le_bytes());
    Ok(envelope)
}

/// Decodes the value of an envelope.
///
/// # Errors
/// The bytes are not exactly one intact envelope of this kind.
pub(crate) fn decode<T: DeserializeOwned>(kind: Kind, envelope: &[u8]) -> Result<T, CodecError> {
    let (header, payload) =
        envelope.split_at_checked(HEADER_BYTES).ok_or(CodecError::TooShort(envelope.len()))?;
    check_magic(header)?;
    let bytes = payload.len() as u64;
    let max = kind.payload_max_bytes();
    if bytes > max {
        return Err(CodecError::TooLarge { kind, bytes, max });
    }
    // Checked before schema and kind: a flipped bit in them is damage and not a newer release.
    if header[CHECKED_HEADER_BYTES..] != checksum_of(envelope).to_le_bytes() {
        return Err(CodecError::Checksum);
    }
    let schema = check_header(kind, header)?;
    since::with_schema(schema, || options().with_limit(bytes).reject_trailing_bytes().deserialize(payload))
        .map_err(|error| CodecError::malformed(kind, &error))
}

pub(super) fn options() -> impl Options {
    bincode::options().with_varint_encoding().with_little_endian()
}

pub(super) fn checked_header(kind: Kind, schema: Schema) -> [u8; CHECKED_HEADER_BYTES] {
    let mut header = [0; CHECKED_HEADER_BYTES];
    header[..4].copy_from_slice(&MAGIC);
    header[4..6].copy_from_slice(&schema.number().to_le_bytes());
    header[6..].copy_from_slice(&(kind as u16).to_le_bytes());
    header
}

pub(super) fn check_magic(header: &[u8]) -> Result<(), CodecError> {
    if header[..4] == MAGIC { Ok(()) } else { Err(CodecError::Magic) }
}

/// Checks schema and kind, and returns the schema to decode the payload with.
pub(super) fn check_header(kind: Kind, header: &[u8]) -> Result<Schema, CodecError> {
    let version = u16::from_le_bytes([header[4], header[5]]);
    let schema = Schema::from_number(version).ok_or(CodecError::Newer(version))?;
    let found = u16::from_le_bytes([header[6], header[7]]);
    match Kind::from_number(found) {
        Some(found) if found == kind => Ok(schema),
        Some(_) => Err(CodecError::Kind { found, expected: kind }),
        None => Err(CodecError::UnknownKind(found)),
    }
}

pub(super) fn checksum_of(envelope: &[u8]) -> u32 {
    let header = crc32c::crc32c(&envelope[..CHECKED_HEADER_BYTES]);
    crc32c::crc32c_append(header, &envelope[HEADER_BYTES..])
}
