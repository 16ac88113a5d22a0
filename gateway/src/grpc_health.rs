//! The messages of `grpc.health.v1.Health/Check` (`doc/health-checking.md` in the gRPC repository).
//!
//! Request and reply have one field each, which does not justify a Protocol Buffers library.

use std::sync::LazyLock;

use bytes::Bytes;
use kenger_types::HealthPath;
use kenger_types::policy::{GRPC_HEALTH_PATH, GrpcService};
use kenger_types::reason::{self, Reason};

pub(crate) static PATH: LazyLock<HealthPath> = LazyLock::new(|| GRPC_HEALTH_PATH.parse().unwrap_or_default());

// The wire types of Protocol Buffers.
const VARINT: u8 = 0;
const I64: u8 = 1;
const LEN: u8 = 2;
const I32: u8 = 5;
const VARINT_BYTES_MAX: usize = 10;

// Values of `grpc-status`.
const OK: u8 = 0;
const NOT_FOUND: u8 = 5;
const PERMISSION_DENIED: u8 = 7;
const UNIMPLEMENTED: u8 = 12;
const UNAUTHENTICATED: u8 = 16;

/// The result of a call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum GrpcHealth {
    Serving,
    NotServing,
    /// Any other serving status.
    Unknown,
    /// The call has failed with this `grpc-status`.
    Failed(u8),
    Malformed,
}

impl GrpcHealth {
    pub(crate) fn of_reply(grpc_status: Option<u8>, body: &[u8]) -> Self {
        match (grpc_status, message(body).and_then(serving_status)) {
            (Some(OK), Some(1)) => Self::Serving,
            (Some(OK), Some(2)) => Self::NotServing,
            (Some(OK), Some(_)) => Self::Unknown,
            (Some(OK), None) | (None, _) => Self::Malformed,
            (Some(code), _) => Self::Failed(code),
        }
    }

    /// Returns whether the server works, but does not tell its health.
    pub(crate) fn is_undisclosed(self) -> bool {
        matches!(self, Self::Failed(NOT_FOUND | PERMISSION_DENIED | UNIMPLEMENTED | UNAUTHENTICATED))
    }

    pub(crate) fn describe(self) -> Reason {
        match self {
            Self::Serving => reason::grpc_status("SERVING"),
            Self::NotServing => reason::grpc_status("NOT_SERVING"),
            Self::Unknown => reason::grpc_status("UNKNOWN"),
            Self::Failed(NOT_FOUND) => reason::grpc_unknown_service(),
            Self::Failed(UNIMPLEMENTED) => reason::grpc_unimplemented(),
            Self::Failed(code) => reason::grpc_status(format!("grpc-status {code}")),
            Self::Malformed => reason::grpc_malformed(),
        }
    }
}

/// Returns the body of a call. Without a service the message is empty, which is valid for any method.
pub(crate) fn request_body(service: Option<&GrpcService>) -> Bytes {
    let name = service.map_or("", GrpcService::as_str).as_bytes();
    // A name has at most 127 bytes, so its length is a varint of one byte.
    match u8::try_from(name.len()) {
        Ok(length @ 1..) => [&[0, 0, 0, 0, length + 2, 1 << 3 | LEN, length], name].concat().into(),
        _ => Bytes::from_static(&[0; 5]),
    }
}

/// Returns the only message of a body. It cannot be compressed, because the call has offered no encoding.
fn message(body: &[u8]) -> Option<&[u8]> {
    let (length, message) = body.strip_prefix(&[0])?.split_first_chunk()?;
    (u32::try_from(message.len()) == Ok(u32::from_be_bytes(*length))).then_some(message)
}

/// Returns field 1. As Protocol Buffers require, the default is 0, the last value wins, and unknown fields are skipped.
fn serving_status(mut message: &[u8]) -> Option<u64> {
    let mut status = 0;
    while !message.is_empty() {
        let tag = varint(&mut message)?;
        let skipped_bytes = match (tag >> 3, (tag & 7) as u8) {
            (1, VARINT) => {
                status = varint(&mut message)?;
                0
            }
            (1.., VARINT) => varint(&mut message).map(|_| 0)?,
            (1.., I64) => 8,
            (1.., LEN) => usize::try_from(varint(&mut message)?).ok()?,
            (1.., I32) => 4,
            _ => return None,
        };
        message = message.get(skipped_bytes..)?;
    }
    Some(status)
}

fn varint(bytes: &mut &[u8]) -> Option<u64> {
    let last = bytes.iter().take(VARINT_BYTES_MAX).position(|byte| *byte < 0x80)?;
    let digits = bytes.split_off(..=last)?;
    digits
        .iter()
        .rev()
        .try_fold(0, |number: u64, digit| Some(number.checked_mul(0x80)? | u64::from(digit & 0x7f)))
}
