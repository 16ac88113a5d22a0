//! Encodes values whose bytes are too large to keep in memory.
//!
//! The envelope is the same as in [`super::envelope`], except that the checksum follows the payload.

use std::io::{self, BufWriter, IntoInnerError, Read, Write};

use bincode::Options;
use kenger_state::{Schema, since};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::Kind;
use super::envelope::{CHECKED_HEADER_BYTES, check_header, check_magic, checked_header, options};
use super::error::CodecError;

/// Bytes of the checksum at the end.
const TRAILER_BYTES: usize = 4;
const COPY_BUFFER_BYTES: usize = 256 << 10;
const CHECKSUM_BUFFER_BYTES: usize = 16 << 10;

/// Writes an envelope in the format of `oldest`, or of a later schema if the value needs it. Returns its checksum.
///
/// # Errors
/// The writer fails, or the payload is larger than the kind allows.
pub(crate) fn write_stream<T: Serialize>(
    kind: Kind,
    value: &T,
    oldest: Schema,
    mut writer: impl Write,
) -> io::Result<u32> {
    let max_bytes = kind.payload_max_bytes();
    let schema = match oldest {
        // Saves a pass over the whole value.
        Schema::NEWEST => oldest,
        _ => since::needed_schema(|| options().serialized_size(value)).1.max(oldest),
    };

    // With `dyn`, the serializer of `T` is compiled once for all writers.
    let inner: &mut dyn Write = &mut writer;
    let mut checked = ChecksumWriter { inner, checksum: 0, bytes: 0, max_bytes: u64::MAX };
    checked.write_all(&checked_header(kind, schema))?;
    checked.max_bytes = max_bytes + CHECKED_HEADER_BYTES as u64;

    // bincode writes each field separately, and CRC-32C is fast only on long slices.
    let mut buffered = BufWriter::with_capacity(CHECKSUM_BUFFER_BYTES, checked);
    since::with_schema(schema, || options().serialize_into(&mut buffered, value)).map_err(|error| {
        match *error {
            bincode::ErrorKind::Io(error) => error,
            other => CodecError::malformed(kind, &other).into(),
        }
    })?;
    let checked = buffered.into_inner().map_err(IntoInnerError::into_error)?;

    let checksum = checked.checksum;
    checked.inner.write_all(&checksum.to_le_bytes())?;
    Ok(checksum)
}

/// Returns the length of the envelope that [`write_stream`] writes.
pub(crate) fn stream_bytes<T: Serialize>(value: &T) -> io::Result<u64> {
    let (_, schema) = since::needed_schema(|| options().serialized_size(value));
    let payload =
        since::with_schema(schema, || options().serialized_size(value)).map_err(io::Error::other)?;
    Ok(payload + (CHECKED_HEADER_BYTES + TRAILER_BYTES) as u64)
}

/// Checks an envelope of `bytes` bytes without decoding it, and returns its checksum. Must be called before
/// [`decode_stream`], so that damaged bytes are never decoded.
///
/// # Errors
/// The reader fails, or the bytes are not exactly one intact envelope of this kind.
pub(crate) fn check_stream(kind: Kind, bytes: u64, mut reader: impl Read) -> io::Result<u32> {
    let payload_bytes = payload_bytes(kind, bytes)?;
    let mut header = [0; CHECKED_HEADER_BYTES];
    reader.read_exact(&mut header)?;
    check_magic(&header)?;
    let mut checksum = crc32c::crc32c(&header);
    let mut left = payload_bytes;
    let mut buffer = vec![0; COPY_BUFFER_BYTES];
    while left > 0 {
        let take = usize::try_from(left).unwrap_or(usize::MAX).min(buffer.len());
        reader.read_exact(&mut buffer[..take])?;
        checksum = crc32c::crc32c_append(checksum, &buffer[..take]);
        left -= take as u64;
    }
    let mut trailer = [0; TRAILER_BYTES];
    reader.read_exact(&mut trailer)?;
    if u32::from_le_bytes(trailer) != checksum {
        return Err(CodecError::Checksum.into());
    }
    check_header(kind, &header)?;
    Ok(checksum)
}

/// Decodes an envelope of `bytes` bytes that [`check_stream`] has accepted.
///
/// # Errors
/// The reader fails, or the payload does not have the type `T`.
pub(crate) fn decode_stream<T: DeserializeOwned>(
    kind: Kind,
    bytes: u64,
    mut reader: impl Read,
) -> io::Result<T> {
    let payload_bytes = payload_bytes(kind, bytes)?;
    let mut header = [0; CHECKED_HEADER_BYTES];
    reader.read_exact(&mut header)?;
    let schema = check_header(kind, &header)?;
    let mut payload = reader.take(payload_bytes);
    let decode = || options().with_limit(payload_bytes).deserialize_from(&mut payload);
    let value = since::with_schema(schema, decode).map_err(|error| CodecError::malformed(kind, &error))?;
    if payload.limit() > 0 {
        let reason = format!("{} trailing bytes", payload.limit());
        return Err(CodecError::Malformed { kind, reason }.into());
    }
    Ok(value)
}

fn payload_bytes(kind: Kind, bytes: u64) -> Result<u64, CodecError> {
    let around = (CHECKED_HEADER_BYTES + TRAILER_BYTES) as u64;
    let too_short = || CodecError::TooShort(usize::try_from(bytes).unwrap_or_default());
    let payload = bytes.checked_sub(around).ok_or_else(too_short)?;
    let max = kind.payload_max_bytes();
    if payload > max {
        return Err(CodecError::TooLarge { kind, bytes: payload, max });
    }
    Ok(payload)
}

struct ChecksumWriter<W> {
    inner: W,
    checksum: u32,
    bytes: u64,
    max_bytes: u64,
}

impl<W: Write> Write for ChecksumWriter<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let written = self.inner.write(bytes)?;
        self.checksum = crc32c::crc32c_append(self.checksum, &bytes[..written]);
        self.bytes += written as u64;
        if self.bytes > self.max_bytes {
            let reason = "the payload is larger than its kind allows";
            return Err(io::Error::new(io::ErrorKind::FileTooLarge, reason));
        }
        Ok(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.inner.flush()
    }
}
