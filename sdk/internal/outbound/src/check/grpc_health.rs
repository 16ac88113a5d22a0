//! The messages of `grpc.health.v1.Health/Check` (`doc/health-checking.md` in the gRPC repository).
//!
//! Request and reply have only field 1, which is how prost encodes a bare value.

use bytes::Bytes;
use kenger_grpc::{STATUS_OK, frame, unframe};
use kenger_types::reason::{self, Reason};
use prost::Message;

// Values of `grpc-status`.
const NOT_FOUND: u8 = 5;
const PERMISSION_DENIED: u8 = 7;
const UNIMPLEMENTED: u8 = 12;
const UNAUTHENTICATED: u8 = 16;

/// The result of a call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum GrpcHealth {
    Serving,
    NotServing,
    /// Any other serving status.
    Unknown,
    /// The call has failed with this `grpc-status`.
    Failed(u8),
    Malformed,
}

impl GrpcHealth {
    pub fn of_reply(grpc_status: Option<u8>, body: &[u8]) -> Self {
        let serving_status = unframe(body).and_then(|message| u64::decode(message).ok());
        match (grpc_status, serving_status) {
            (Some(STATUS_OK), Some(1)) => Self::Serving,
            (Some(STATUS_OK), Some(2)) => Self::NotServing,
            (Some(STATUS_OK), Some(_)) => Self::Unknown,
            (Some(STATUS_OK), None) | (None, _) => Self::Malformed,
            (Some(code), _) => Self::Failed(code),
        }
    }

    /// Returns whether the server works, but does not tell its health.
    pub fn is_undisclosed(self) -> bool {
        matches!(self, Self::Failed(NOT_FOUND | PERMISSION_DENIED | UNIMPLEMENTED | UNAUTHENTICATED))
    }

    pub fn describe(self) -> Reason {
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
pub fn grpc_request_body(service: &str) -> Bytes {
    frame(&service.to_owned().encode_to_vec())
}
