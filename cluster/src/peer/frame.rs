//! Reads and writes frames: a length, then one value in the codec's envelope.

use std::io;
use std::task::Poll;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use futures_util::{SinkExt, StreamExt};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::io::{ReadHalf, WriteHalf};
use tokio_util::codec::{Decoder, FramedRead, FramedWrite, LengthDelimitedCodec};

use crate::codec::{self, Kind};
use crate::env::BoxStream;

/// Largest frame, in bytes. Larger appends are split, snapshots are sent in pieces.
pub(super) const FRAME_MAX_BYTES: usize = codec::HEADER_BYTES + (8 << 20);

/// Largest frame of a handshake, in bytes. Peers that have not proved the secret get no more memory.
pub(super) const HANDSHAKE_FRAME_MAX_BYTES: usize = 4 << 10;

pub(super) type FrameReader = FramedRead<ReadHalf<BoxStream>, CountingDecoder>;
pub(super) type FrameWriter = FramedWrite<WriteHalf<BoxStream>, LengthDelimitedCodec>;

/// Counts the bytes that it takes from the buffer.
pub(super) struct CountingDecoder {
    codec: LengthDelimitedCodec,
    consumed: u64,
}

impl Decoder for CountingDecoder {
    type Item = BytesMut;
    type Error = io::Error;

    fn decode(&mut self, buffer: &mut BytesMut) -> io::Result<Option<BytesMut>> {
        let before = buffer.len();
        let frame = self.codec.decode(buffer)?;
        self.consumed += (before - buffer.len()) as u64;
        Ok(frame)
    }
}

/// Splits a stream into frames. Accepts only small ones until [`open_up`].
pub(super) fn split(stream: BoxStream) -> (FrameReader, FrameWriter) {
    let (read, write) = tokio::io::split(stream);
    (
        FramedRead::new(read, CountingDecoder { codec: limited(HANDSHAKE_FRAME_MAX_BYTES), consumed: 0 }),
        FramedWrite::new(write, limited(FRAME_MAX_BYTES)),
    )
}

/// Accepts frames of full size, after the peer has proved the secret.
pub(super) fn open_up(reader: &mut FrameReader) {
    reader.decoder_mut().codec.set_max_frame_length(FRAME_MAX_BYTES);
}

fn limited(max_bytes: usize) -> LengthDelimitedCodec {
    LengthDelimitedCodec::builder().max_frame_length(max_bytes).new_codec()
}

pub(super) fn seal<T: Serialize>(kind: Kind, value: &T) -> io::Result<Bytes> {
    codec::encode(kind, value).map(Bytes::from).map_err(io::Error::other)
}

pub(super) fn unseal<T: DeserializeOwned>(kind: Kind, frame: &[u8]) -> io::Result<T> {
    codec::decode(kind, frame).map_err(io::Error::from)
}

/// Returns the next frame. Fails if the stream ends.
pub(super) async fn receive(reader: &mut FrameReader) -> io::Result<BytesMut> {
    or_closed(reader.next().await)
}

/// rustls has its own text for a stream that ends abruptly, which means nothing to an operator.
fn or_closed(frame: Option<io::Result<BytesMut>>) -> io::Result<BytesMut> {
    match frame {
        Some(Ok(frame)) => Ok(frame),
        Some(Err(error)) if error.kind() != io::ErrorKind::UnexpectedEof => Err(error),
        Some(Err(_)) | None => Err(closed()),
    }
}

pub(super) fn closed() -> io::Error {
    io::Error::new(io::ErrorKind::UnexpectedEof, "the other side closed the connection")
}

/// Reads frames, and also reports the progress within one.
pub(super) struct Arrivals {
    reader: FrameReader,
    bytes: u64,
}

impl Arrivals {
    /// `reader` must be between two frames.
    pub(super) fn new(mut reader: FrameReader) -> Self {
        reader.decoder_mut().consumed = 0;
        Self { reader, bytes: 0 }
    }

    /// Returns how many bytes [`Self::next`] has reported, including the lengths of frames.
    pub(super) fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Returns the next frame, or `None` if a further part of it has arrived. Cancel-safe.
    pub(super) async fn next(&mut self) -> io::Result<Option<BytesMut>> {
        std::future::poll_fn(|context| {
            if let Poll::Ready(frame) = self.reader.poll_next_unpin(context) {
                self.bytes = self.reader.decoder().consumed;
                return Poll::Ready(or_closed(frame).map(Some));
            }

            let bytes = self.reader.decoder().consumed + self.reader.read_buffer().len() as u64;
            if std::mem::replace(&mut self.bytes, bytes) < bytes {
                Poll::Ready(Ok(None))
            } else {
                Poll::Pending
            }
        })
        .await
    }
}

/// Returns the bytes that precede a frame on the stream.
pub(super) fn length_prefix(frame: &[u8]) -> io::Result<[u8; 4]> {
    u32::try_from(frame.len()).map(u32::to_be_bytes).map_err(io::Error::other)
}

pub(super) async fn send(writer: &mut FrameWriter, frame: Bytes) -> io::Result<()> {
    writer.send(frame).await
}

/// A write that takes longer means that the peer has stopped reading. The connection is closed then.
const WRITE_TIMEOUT: Duration = Duration::from_secs(30);

/// Writes the frames from `outbox` until it closes or the stream breaks. Frames that wait at the same time
/// are written together.
pub(super) async fn write_all(
    mut writer: FrameWriter,
    mut outbox: tokio::sync::mpsc::Receiver<Bytes>,
) -> io::Result<()> {
    while let Some(frame) = outbox.recv().await {
        let write = async {
            writer.feed(frame).await?;
            // Tokio runs a woken task next. Yielding lets the other ready tasks add their frames to this system call.
            tokio::task::yield_now().await;
            while let Ok(frame) = outbox.try_recv() {
                writer.feed(frame).await?;
            }
            SinkExt::<Bytes>::flush(&mut writer).await
        };
        tokio::time::timeout(WRITE_TIMEOUT, write)
            .await
            .map_err(|_| io::Error::from(io::ErrorKind::TimedOut))??;
    }
    SinkExt::<Bytes>::close(&mut writer).await
}
