//! Encodes a body as gzip (RFC 1952). flate2's `GzEncoder` cannot be reused, and each new one clears about 350 KiB.

use std::cell::RefCell;
use std::mem;
use std::rc::Rc;

use flate2::{Compress, CompressError, Compression, Crc, FlushCompress, Status};

use crate::proxy::frame::Frame;

/// Higher levels cost much more CPU time than they save bytes.
const LEVEL: u32 = 2;
/// Maximum number of responses that one worker compresses concurrently. Further ones are sent uncompressed.
const ACTIVE_MAX: usize = 64;
const IDLE_MAX: usize = 8;
/// The output grows by at least this much.
const OUTPUT_STEP_BYTES: usize = 512;
/// Deflate, without name and time, from an unknown system (section 2.3).
const HEADER: [u8; 10] = [0x1f, 0x8b, 8, 0, 0, 0, 0, 0, 0, 0xff];

/// The compressors of one worker. Each active one has a reference to the idle ones.
#[derive(Default)]
pub(crate) struct Compressors(Rc<RefCell<Vec<Compress>>>);

impl Compressors {
    /// Returns `None` if all are in use.
    pub(crate) fn take(&self) -> Option<Compressor> {
        (Rc::strong_count(&self.0) <= ACTIVE_MAX).then(|| Compressor {
            idle: Rc::clone(&self.0),
            deflate: None,
            checksum: Crc::new(),
            holds_input: false,
        })
    }
}

pub(crate) struct Compressor {
    idle: Rc<RefCell<Vec<Compress>>>,
    /// `None` until the header is written.
    deflate: Option<Compress>,
    checksum: Crc,
    /// The output so far may not contain all input.
    holds_input: bool,
}

impl Compressor {
    /// Replaces the data of a frame. Unless it is the last one, part of it may be held until [`Compressor::flush`].
    pub(crate) fn compress(&mut self, frame: &mut Frame) -> Result<(), CompressError> {
        if frame.data.is_empty() && !frame.is_last {
            return Ok(());
        }

        self.checksum.update(&frame.data);
        self.holds_input = !frame.is_last;
        let mut output =
            self.run(&frame.data, if frame.is_last { FlushCompress::Finish } else { FlushCompress::None })?;
        if frame.is_last {
            output.extend_from_slice(&self.checksum.sum().to_le_bytes());
            output.extend_from_slice(&self.checksum.amount().to_le_bytes());
        }
        frame.data = output.into();
        Ok(())
    }

    /// Returns what the client still needs to decode all input so far.
    pub(crate) fn flush(&mut self) -> Result<Option<Frame>, CompressError> {
        if !mem::take(&mut self.holds_input) {
            return Ok(None);
        }
        Ok(Some(Frame::data(self.run(&[], FlushCompress::Sync)?.into())))
    }

    fn run(&mut self, mut input: &[u8], flush: FlushCompress) -> Result<Vec<u8>, CompressError> {
        let mut output = Vec::with_capacity(input.len() / 4 + 2 * OUTPUT_STEP_BYTES);
        let deflate = self.deflate.get_or_insert_with(|| {
            output.extend_from_slice(&HEADER);
            self.idle.borrow_mut().pop().unwrap_or_else(|| Compress::new(Compression::new(LEVEL), false))
        });

        loop {
            output.reserve(OUTPUT_STEP_BYTES);
            let before = deflate.total_in();
            let status = deflate.compress_vec(input, &mut output, flush)?;
            input = &input[(deflate.total_in() - before) as usize..];

            let is_drained = input.is_empty() && output.len() < output.capacity();
            if status == Status::StreamEnd || (is_drained && flush != FlushCompress::Finish) {
                return Ok(output);
            }
        }
    }
}

impl Drop for Compressor {
    fn drop(&mut self) {
        let mut idle = self.idle.borrow_mut();
        if let Some(mut deflate) = self.deflate.take().filter(|_| idle.len() < IDLE_MAX) {
            deflate.reset();
            idle.push(deflate);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use super::*;

    #[test]
    fn each_flush_delivers_all_input_even_after_an_abandoned_body() {
        let compressors = Compressors::default();
        compressors.take().unwrap().compress(&mut Frame::data("secret".into())).unwrap();

        let mut random = fastrand::Rng::with_seed(1);
        let mut compressor = compressors.take().unwrap();
        let mut decoder = flate2::write::GzDecoder::new(Vec::new());
        let mut sent = Vec::new();
        for size in [1, 100_000, 700, 0] {
            let mut data = vec![0; size];
            random.fill(&mut data);
            sent.extend_from_slice(&data);

            let mut frame = Frame { data: data.into(), is_last: size == 0, trailers: None };
            compressor.compress(&mut frame).unwrap();
            decoder.write_all(&frame.data).unwrap();
            decoder.write_all(&compressor.flush().unwrap().unwrap_or_default().data).unwrap();
            decoder.flush().unwrap();
            assert!(*decoder.get_ref() == sent, "after {size} bytes");
        }
        decoder.finish().unwrap();
    }

    #[test]
    fn the_number_of_compressors_is_bounded() {
        let compressors = Compressors::default();
        let mut active: Vec<_> = (0..2 * ACTIVE_MAX).filter_map(|_| compressors.take()).collect();
        assert_eq!(active.len(), ACTIVE_MAX);

        active.pop();
        assert!(compressors.take().is_some());
    }
}
