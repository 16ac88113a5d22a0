//! Requests and their outcomes, in all protocols.

use hyper::Request;
use hyper::body::Bytes;

/// A request that can be cloned and sent repeatedly.
pub(crate) type PreparedRequest = Request<Bytes>;

/// The outcome of a request.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) enum Outcome {
    /// An answer with this HTTP status.
    Answered(u16),
    /// A call has ended with this gRPC status.
    Grpc(u8),
    /// No answer, for this reason.
    Broken(&'static str),
}

impl Outcome {
    pub(super) const NOT_CONNECTED: Self = Self::Broken("not connected");
}
