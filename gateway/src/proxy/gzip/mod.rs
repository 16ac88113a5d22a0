//! Response compression: [`negotiation`] decides and edits the head, and a [`compressor`] encodes the body.

mod compressor;
mod negotiation;

pub(super) use compressor::{Compressor, Compressors};
pub(super) use negotiation::{announce, negotiate};
