//! Finds the end of a body, and frames the body for the next connection.
//!
//! Both directions use this code, so that there is only one opinion about where a message ends. Chunks are framed again: extensions
//! and other oddities, which another program may read differently, are not forwarded.

use std::io::Write;

use http::HeaderMap;

use super::trailers;
use crate::head::push_line;

/// Most bytes of the trailers of one body.
const TRAILER_BYTES_MAX: usize = 16 << 10;
/// Most bytes of the chunk extensions of one body. They are ignored, and only an attacker sends many.
const EXTENSION_BYTES_MAX: usize = 16 << 10;
/// More digits could exceed 64 bits.
const SIZE_DIGITS_MAX: u8 = 15;

/// The body is malformed, or the connection was closed before its end.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct BrokenBody;

/// Marks the end of a body that arrives.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Framing {
    /// In bytes; 0 if there is no body.
    Length(u64),
    Chunked,
    /// The end of the connection is the end of the body. Only responses can have it.
    UntilClose,
}

/// Marks the end of a body for its receiver.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Encoding {
    /// Without chunks: the receiver knows the length, or reads until the connection is closed.
    Plain,
    /// `sends_trailers`: the receiver accepts trailers.
    Chunked { sends_trailers: bool },
}

/// The part of a body that has not been forwarded yet.
#[derive(Debug, Clone)]
pub(crate) struct Body {
    rest: Rest,
    encoding: Encoding,
    data_bytes: u64,
}

/// No body.
impl Default for Body {
    fn default() -> Self {
        Self::new(Framing::Length(0), Encoding::Plain)
    }
}

#[derive(Debug, Clone)]
enum Rest {
    Length(u64),
    Chunks(ChunkReader),
    UntilClose,
}

impl Body {
    pub(crate) fn new(framing: Framing, encoding: Encoding) -> Self {
        let rest = match framing {
            Framing::Length(length) => Rest::Length(length),
            Framing::Chunked => Rest::Chunks(ChunkReader::default()),
            Framing::UntilClose => Rest::UntilClose,
        };
        Self { rest, encoding, data_bytes: 0 }
    }

    pub(crate) fn is_complete(&self) -> bool {
        matches!(self.rest, Rest::Length(0))
    }

    /// Returns `None` if the length is unknown.
    pub(crate) fn remaining_bytes(&self) -> Option<u64> {
        if let Rest::Length(bytes) = self.rest { Some(bytes) } else { None }
    }

    /// Returns the number of bytes so far, without chunk framing.
    pub(crate) fn data_bytes(&self) -> u64 {
        self.data_bytes
    }

    /// Returns the writer for the rest of the body, once it is [decoded](Body::decode).
    pub(crate) fn writer(&self) -> BodyWriter {
        self.remaining_bytes().map_or(BodyWriter::Unknown(self.encoding), BodyWriter::Length)
    }

    /// Returns how many of these bytes belong to the body, and those to send as they are. If the body is framed again, appends the
    /// result to `buffer` instead.
    pub(crate) fn forward<'a>(
        &mut self,
        bytes: &'a [u8],
        buffer: &mut Vec<u8>,
    ) -> Result<(usize, &'a [u8]), BrokenBody> {
        let encoding = self.encoding;
        if let Rest::Length(left) = &mut self.rest {
            let count = usize::try_from(*left).unwrap_or(usize::MAX).min(bytes.len());
            *left -= count as u64;
            self.data_bytes += count as u64;
            return Ok((count, &bytes[..count]));
        }

        let (used, trailers) = self.read_unknown(bytes, |data| encoding.add_data(data, buffer))?;
        if self.is_complete() {
            encoding.add_end(trailers::parse(&trailers).ok_or(BrokenBody)?, buffer);
        }
        Ok((used, &[]))
    }

    /// Appends the content in these bytes to `data`. Returns how many of them belong to the body, and its trailers.
    pub(crate) fn decode(
        &mut self,
        bytes: &[u8],
        data: &mut Vec<u8>,
    ) -> Result<(usize, Option<HeaderMap>), BrokenBody> {
        if matches!(self.rest, Rest::Length(_)) {
            let (used, unchanged) = self.forward(bytes, data)?;
            data.extend_from_slice(unchanged);
            return Ok((used, None));
        }

        let (used, trailers) = self.read_unknown(bytes, |part| data.extend_from_slice(part))?;
        Ok((used, trailers::to_map(trailers::parse(&trailers).ok_or(BrokenBody)?)))
    }

    /// Reads from a body of unknown length. Returns the number of used bytes, and the trailers as in [`Part::End`].
    fn read_unknown(
        &mut self,
        bytes: &[u8],
        mut consume: impl FnMut(&[u8]),
    ) -> Result<(usize, Vec<u8>), BrokenBody> {
        let mut rest = bytes;
        while !rest.is_empty() {
            let part = match &mut self.rest {
                Rest::Chunks(reader) => reader.next(&mut rest)?,
                _ => Some(Part::Data(std::mem::take(&mut rest))),
            };
            match part {
                Some(Part::Data(data)) => {
                    self.data_bytes += data.len() as u64;
                    consume(data);
                }
                Some(Part::End(trailers)) => {
                    // A body with malformed trailers never counts as complete.
                    trailers::parse(&trailers).ok_or(BrokenBody)?;
                    self.rest = Rest::Length(0);
                    return Ok((bytes.len() - rest.len(), trailers));
                }
                None => {}
            }
        }
        Ok((bytes.len(), Vec::new()))
    }

    /// Must be called when the sender has closed the connection. Writes the bytes to send for that to `buffer`.
    pub(crate) fn end(&mut self, buffer: &mut Vec<u8>) -> Result<(), BrokenBody> {
        if !matches!(self.rest, Rest::UntilClose) {
            return Err(BrokenBody);
        }
        self.rest = Rest::Length(0);
        self.encoding.add_end([], buffer);
        Ok(())
    }
}

impl Encoding {
    fn add_data(self, data: &[u8], buffer: &mut Vec<u8>) {
        if self == Encoding::Plain {
            return buffer.extend_from_slice(data);
        }
        // A chunk without data would be the end of the body.
        if data.is_empty() {
            return;
        }
        // Writing to a vector cannot fail.
        let _ = write!(buffer, "{:x}\r\n", data.len());
        buffer.extend_from_slice(data);
        buffer.extend_from_slice(b"\r\n");
    }

    fn add_end<'a>(self, trailers: impl IntoIterator<Item = (&'a str, &'a [u8])>, buffer: &mut Vec<u8>) {
        let Encoding::Chunked { sends_trailers } = self else { return };
        buffer.extend_from_slice(b"0\r\n");
        if sends_trailers {
            trailers.into_iter().for_each(|(name, value)| push_line(buffer, name.as_bytes(), value));
        }
        buffer.extend_from_slice(b"\r\n");
    }
}

/// Frames decoded content for an HTTP/1 connection. It enforces the announced length, because the receiver would read surplus
/// bytes as the next message (invariant 31).
#[derive(Debug)]
pub(crate) enum BodyWriter {
    /// The remaining bytes.
    Length(u64),
    Unknown(Encoding),
}

impl BodyWriter {
    pub(crate) fn of_request(length: Option<u64>) -> Self {
        length.map_or(Self::Unknown(Encoding::Chunked { sends_trailers: true }), Self::Length)
    }

    /// Returns `data` if it is sent as it is. Otherwise appends a chunk to `buffer`.
    pub(crate) fn write<'a>(&mut self, data: &'a [u8], buffer: &mut Vec<u8>) -> Result<&'a [u8], BrokenBody> {
        match self {
            Self::Length(left) => *left = left.checked_sub(data.len() as u64).ok_or(BrokenBody)?,
            Self::Unknown(Encoding::Plain) => {}
            Self::Unknown(chunked) => {
                chunked.add_data(data, buffer);
                return Ok(&[]);
            }
        }
        Ok(data)
    }

    pub(crate) fn end(&self, trailers: Option<&HeaderMap>, buffer: &mut Vec<u8>) -> Result<(), BrokenBody> {
        match self {
            Self::Length(0) => {}
            Self::Length(_) => return Err(BrokenBody),
            Self::Unknown(encoding) => {
                let fields =
                    trailers.into_iter().flatten().map(|(name, value)| (name.as_str(), value.as_bytes()));
                encoding.add_end(fields, buffer);
            }
        }
        Ok(())
    }
}

enum Part<'a> {
    Data(&'a [u8]),
    /// Has the trailers with the empty line at their end; empty if there are none.
    End(Vec<u8>),
}

/// The position in a chunked body.
#[derive(Debug, Clone, Copy)]
enum Position {
    /// In the hexadecimal size.
    Size {
        size: u64,
        digits: u8,
    },
    /// In an extension after the size.
    Extension {
        size: u64,
    },
    /// After the `\r` of the size's line.
    SizeEnd {
        size: u64,
    },
    Data {
        left: u64,
    },
    /// Before the `\r` after the data.
    DataReturn,
    /// Before the `\n` after the data.
    DataEnd,
    /// At the beginning of a trailer line, or of the last, empty line.
    TrailerStart,
    Trailer,
    /// After the `\r` of the last, empty line.
    LastEnd,
    Complete,
}

/// Reads a chunked body. It is strict, because other programs may read a malformed body differently.
#[derive(Debug, Clone)]
struct ChunkReader {
    position: Position,
    extension_bytes: usize,
    trailers: Vec<u8>,
}

impl Default for ChunkReader {
    fn default() -> Self {
        let position = Position::Size { size: 0, digits: 0 };
        Self { position, extension_bytes: 0, trailers: Vec::new() }
    }
}

impl ChunkReader {
    /// Reads from the beginning of `bytes` up to the next part, or to the end.
    fn next<'a>(&mut self, bytes: &mut &'a [u8]) -> Result<Option<Part<'a>>, BrokenBody> {
        while let Some((byte, rest)) = bytes.split_first() {
            if let Position::Data { left } = self.position {
                let count = usize::try_from(left).unwrap_or(usize::MAX).min(bytes.len());
                let (data, rest) = bytes.split_at(count);
                *bytes = rest;
                let left = left - count as u64;
                self.position = if left == 0 { Position::DataReturn } else { Position::Data { left } };
                return Ok(Some(Part::Data(data)));
            }
            *bytes = rest;
            self.position = self.position.after(*byte).ok_or(BrokenBody)?;
            match self.position {
                // Some servers pad all sizes with spaces to the same length.
                Position::Extension { .. } if *byte != b' ' => self.extension_bytes += 1,
                Position::Trailer => self.trailers.push(*byte),
                Position::TrailerStart | Position::LastEnd if !self.trailers.is_empty() => {
                    self.trailers.push(*byte);
                }
                Position::Complete => {
                    let mut trailers = std::mem::take(&mut self.trailers);
                    if !trailers.is_empty() {
                        trailers.push(b'\n');
                    }
                    return Ok(Some(Part::End(trailers)));
                }
                _ => {}
            }
            if self.trailers.len() > TRAILER_BYTES_MAX || self.extension_bytes > EXTENSION_BYTES_MAX {
                return Err(BrokenBody);
            }
        }
        Ok(None)
    }
}

impl Position {
    /// Returns the position after this byte, or `None` if the body is malformed.
    fn after(self, byte: u8) -> Option<Self> {
        match (self, byte) {
            (Self::Size { size, digits }, _) if byte.is_ascii_hexdigit() && digits < SIZE_DIGITS_MAX => {
                let digit = char::from(byte).to_digit(16)?;
                let digits = if size == 0 { 1 } else { digits + 1 };
                Some(Self::Size { size: size << 4 | u64::from(digit), digits })
            }
            (Self::Size { digits: 0, .. }, _) => None,
            (Self::Size { size, .. } | Self::Extension { size }, b'\r') => Some(Self::SizeEnd { size }),
            (Self::Size { size, .. }, b';' | b' ' | b'\t') => Some(Self::Extension { size }),
            (Self::Extension { size }, _) if byte == b'\t' || !byte.is_ascii_control() => {
                Some(Self::Extension { size })
            }
            (Self::SizeEnd { size: 0 }, b'\n') => Some(Self::TrailerStart),
            (Self::SizeEnd { size }, b'\n') => Some(Self::Data { left: size }),
            (Self::DataReturn, b'\r') => Some(Self::DataEnd),
            (Self::DataEnd, b'\n') => Some(Self::Size { size: 0, digits: 0 }),
            (Self::TrailerStart, b'\r') => Some(Self::LastEnd),
            (Self::LastEnd, b'\n') => Some(Self::Complete),
            (Self::Trailer, b'\n') => Some(Self::TrailerStart),
            (Self::TrailerStart | Self::Trailer, _) if byte != b'\n' => Some(Self::Trailer),
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CHUNKED: Encoding = Encoding::Chunked { sends_trailers: true };

    /// Passes the bytes on in pieces. Returns the sent bytes, and the number of bytes after the body; `None` if it is incomplete.
    fn pass(
        framing: Framing,
        encoding: Encoding,
        bytes: &[u8],
        step: usize,
    ) -> Result<(Vec<u8>, Option<usize>), BrokenBody> {
        let mut body = Body::new(framing, encoding);
        let (mut sent, mut used) = (Vec::new(), 0);
        while !body.is_complete() && used < bytes.len() {
            let mut buffer = Vec::new();
            let end = (used + step).min(bytes.len());
            let (count, unchanged) = body.forward(&bytes[used..end], &mut buffer)?;
            sent.extend(buffer);
            sent.extend(unchanged);
            used += count;
        }
        let left = body.is_complete().then_some(bytes.len() - used);
        Ok((sent, left))
    }

    #[test]
    fn a_body_ends_at_the_same_byte_however_it_arrives() {
        let chunked = b"3;x=\"y\"\r\nabc\r\n0A \r\n0123456789\r\n00\r\nX-Sum: 1\r\n\r\nGET";
        for step in 1..=chunked.len() {
            let (sent, left) = pass(Framing::Chunked, Encoding::Plain, chunked, step).unwrap();
            assert_eq!((&sent[..], left), (&b"abc0123456789"[..], Some(3)), "in pieces of {step}");
            let (sent, left) = pass(Framing::Length(5), Encoding::Plain, b"01234GET", step).unwrap();
            assert_eq!((&sent[..], left), (&b"01234"[..], Some(3)), "in pieces of {step}");
        }
        let (sent, left) = pass(Framing::Chunked, CHUNKED, chunked, usize::MAX / 2).unwrap();
        assert_eq!(left, Some(3));
        assert_eq!(sent, b"3\r\nabc\r\na\r\n0123456789\r\n0\r\nX-Sum: 1\r\n\r\n", "without extensions");
    }

    #[test]
    fn nothing_is_sent_for_a_piece_without_data() {
        for framing in [Framing::Length(1), Framing::Chunked, Framing::UntilClose] {
            let (mut body, mut buffer) = (Body::new(framing, CHUNKED), Vec::new());
            assert_eq!(body.forward(b"", &mut buffer), Ok((0, &b""[..])));
            assert!(buffer.is_empty() && !body.is_complete(), "{framing:?}");
        }
    }

    #[test]
    fn padded_sizes_are_read() {
        let chunks = format!("{:020x}{}\r\nx\r\n", 1, " ".repeat(9)).repeat(5_000) + "0\r\n\r\n";
        let (sent, left) = pass(Framing::Chunked, Encoding::Plain, chunks.as_bytes(), 1_000).unwrap();
        assert_eq!((sent.len(), left), (5_000, Some(0)));
    }

    #[test]
    fn malformed_chunks_are_refused() {
        for text in [
            "\r\n",
            "x\r\n",
            "-1\r\n",
            "3\nabc",
            "3\r\nabcd\r\n",
            "3\r\nabc\n",
            "2;x=\n\r\nok\r\n",
            "2;x\0\r\nok\r\n",
            "1000000000000000\r\n",
            "0\r\n\n",
            "0\r\nA: b\r\nC\r\n\r\n",
            "0\r\n A: b\r\n\r\n",
        ] {
            assert_eq!(pass(Framing::Chunked, CHUNKED, text.as_bytes(), 100), Err(BrokenBody), "{text:?}");
        }
        for start in ["0\r\nA: ", "1;"] {
            let endless = start.to_owned() + &"b".repeat(TRAILER_BYTES_MAX + 1);
            assert_eq!(pass(Framing::Chunked, Encoding::Plain, endless.as_bytes(), 100), Err(BrokenBody));
        }
    }

    #[test]
    fn trailers_that_have_a_meaning_as_headers_are_removed() {
        let names =
            ["x-real-ip", "x_real_ip", "cdn-loop", "host", "content-length", "connection", "x-checksum"];
        let lines: String = names.iter().map(|name| format!("{name}: 1\r\n")).collect();
        let sent = pass(Framing::Chunked, CHUNKED, format!("0\r\n{lines}\r\n").as_bytes(), 7).unwrap().0;
        assert_eq!(sent, b"0\r\nx-checksum: 1\r\n\r\n");
    }

    #[test]
    fn only_a_body_without_a_length_ends_with_its_connection() {
        let mut buffer = Vec::new();
        let mut body = Body::new(Framing::UntilClose, CHUNKED);
        assert_eq!(body.forward(b"abc", &mut buffer), Ok((3, &b""[..])));
        assert_eq!((body.end(&mut buffer), body.is_complete()), (Ok(()), true));
        assert_eq!(buffer, b"3\r\nabc\r\n0\r\n\r\n");
        for framing in [Framing::Length(1), Framing::Chunked] {
            assert_eq!(Body::new(framing, CHUNKED).end(&mut buffer), Err(BrokenBody));
        }
    }
}
