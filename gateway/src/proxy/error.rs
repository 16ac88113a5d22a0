//! The errors that the gateway itself returns to clients, with their statuses and messages.
//!
//! Messages contain no address, because clients must not learn about the internal network.

use http::StatusCode;

use crate::routing::NoNodeReason;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ProxyError {
    /// The request is malformed or ambiguous; contains the message.
    BadRequest(&'static str),
    /// The head of the request has too many bytes or lines.
    HeadTooLarge,
    MethodNotAllowed,
    /// The client sent nothing of its body for too long.
    ClientBodyTimeout,
    /// The client's body is incomplete or malformed.
    ClientBodyBroken,
    /// The body has a transfer coding other than `chunked`.
    UnsupportedCoding,
    /// The request has passed this gateway too often.
    Loop,
    NoNode(NoNodeReason),
    /// The host name of the node has no address.
    ResolveFailed,
    /// The gateway may not connect to the address of the node.
    AddressBarred,
    ConnectFailed,
    ConnectTimeout,
    /// The node has not completed the HTTP/2 handshake.
    Http2Failed,
    /// The TLS handshake with the node has failed, for example because of its certificate.
    TlsFailed,
    /// The connection was closed after the request was sent and before a response arrived.
    Disconnected,
    /// The response of the node is not valid HTTP.
    BadResponse,
    ResponseTimeout,
    /// The body exceeds the limit of its route.
    BodyTooLarge,
    /// A body that must be buffered finds no room.
    BufferFull,
    NoRoute,
    /// The client exceeds the rate limit of the route.
    RateLimited,
    /// The route requires HTTPS, for which the host has no certificate.
    NoCertificate,
    /// The client has reused an HTTP/2 connection for a host that needs another one (RFC 9113, section 9.1.1).
    Misdirected,
    /// The client is outside the route's allowed networks.
    Forbidden,
    PasswordRequired,
    Maintenance,
    /// The gateway's token does not get the password hashes or request headers of the route.
    SecretsWithheld,
}

impl ProxyError {
    /// All errors, by [`ProxyError::index`].
    pub(crate) const ALL: [Self; 31] = [
        ProxyError::BadRequest(""),
        ProxyError::MethodNotAllowed,
        ProxyError::ClientBodyTimeout,
        ProxyError::ClientBodyBroken,
        ProxyError::UnsupportedCoding,
        ProxyError::NoNode(NoNodeReason::NothingKnown),
        ProxyError::NoNode(NoNodeReason::NoSuchNamespace),
        ProxyError::NoNode(NoNodeReason::NoNodes),
        ProxyError::NoNode(NoNodeReason::AllOffline),
        ProxyError::NoNode(NoNodeReason::AllWeightsZero),
        ProxyError::ResolveFailed,
        ProxyError::ConnectFailed,
        ProxyError::ConnectTimeout,
        ProxyError::Disconnected,
        ProxyError::BadResponse,
        ProxyError::ResponseTimeout,
        ProxyError::Loop,
        ProxyError::AddressBarred,
        ProxyError::HeadTooLarge,
        ProxyError::BodyTooLarge,
        ProxyError::BufferFull,
        ProxyError::Http2Failed,
        ProxyError::TlsFailed,
        ProxyError::NoRoute,
        ProxyError::RateLimited,
        ProxyError::NoCertificate,
        ProxyError::Misdirected,
        ProxyError::Forbidden,
        ProxyError::PasswordRequired,
        ProxyError::Maintenance,
        ProxyError::SecretsWithheld,
    ];

    /// Returns the index of the error's counter, a constant text by which programs can identify the error, and its status.
    const fn properties(self) -> (usize, &'static str, StatusCode) {
        match self {
            ProxyError::BadRequest(_) => (0, "bad_request", StatusCode::BAD_REQUEST),
            ProxyError::MethodNotAllowed => (1, "method_not_allowed", StatusCode::METHOD_NOT_ALLOWED),
            ProxyError::ClientBodyTimeout => (2, "client_body_timeout", StatusCode::REQUEST_TIMEOUT),
            ProxyError::ClientBodyBroken => (3, "client_body_broken", StatusCode::BAD_REQUEST),
            ProxyError::UnsupportedCoding => (4, "unsupported_transfer_coding", StatusCode::NOT_IMPLEMENTED),
            ProxyError::NoNode(NoNodeReason::NothingKnown) => {
                (5, "nothing_known_yet", StatusCode::SERVICE_UNAVAILABLE)
            }
            ProxyError::NoNode(NoNodeReason::NoSuchNamespace) => {
                (6, "no_such_namespace", StatusCode::SERVICE_UNAVAILABLE)
            }
            ProxyError::NoNode(
                NoNodeReason::NoNodes | NoNodeReason::OnlyStandby | NoNodeReason::OnlyRejected,
            ) => (7, "no_nodes", StatusCode::SERVICE_UNAVAILABLE),
            ProxyError::NoNode(NoNodeReason::AllOffline) => {
                (8, "no_node_online", StatusCode::SERVICE_UNAVAILABLE)
            }
            ProxyError::NoNode(NoNodeReason::AllWeightsZero) => {
                (9, "all_weights_zero", StatusCode::SERVICE_UNAVAILABLE)
            }
            ProxyError::ResolveFailed => (10, "resolve_failed", StatusCode::BAD_GATEWAY),
            ProxyError::ConnectFailed | ProxyError::NoNode(NoNodeReason::AllClaimed) => {
                (11, "connect_failed", StatusCode::BAD_GATEWAY)
            }
            ProxyError::ConnectTimeout => (12, "connect_timeout", StatusCode::GATEWAY_TIMEOUT),
            ProxyError::Disconnected => (13, "upstream_disconnected", StatusCode::BAD_GATEWAY),
            ProxyError::BadResponse => (14, "bad_response", StatusCode::BAD_GATEWAY),
            ProxyError::ResponseTimeout => (15, "response_timeout", StatusCode::GATEWAY_TIMEOUT),
            ProxyError::Loop => (16, "loop_detected", StatusCode::LOOP_DETECTED),
            ProxyError::AddressBarred => (17, "address_barred", StatusCode::BAD_GATEWAY),
            ProxyError::HeadTooLarge => (18, "head_too_large", StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE),
            ProxyError::BodyTooLarge => (19, "body_too_large", StatusCode::PAYLOAD_TOO_LARGE),
            ProxyError::BufferFull => (20, "buffer_full", StatusCode::SERVICE_UNAVAILABLE),
            ProxyError::Http2Failed => (21, "upstream_http2_failed", StatusCode::BAD_GATEWAY),
            ProxyError::TlsFailed => (22, "upstream_tls_failed", StatusCode::BAD_GATEWAY),
            ProxyError::NoRoute => (23, "no_route", StatusCode::NOT_FOUND),
            ProxyError::RateLimited => (24, "rate_limited", StatusCode::TOO_MANY_REQUESTS),
            ProxyError::NoCertificate => (25, "no_certificate", StatusCode::SERVICE_UNAVAILABLE),
            ProxyError::Misdirected => (26, "misdirected_request", StatusCode::MISDIRECTED_REQUEST),
            ProxyError::Forbidden => (27, "address_not_allowed", StatusCode::FORBIDDEN),
            ProxyError::PasswordRequired => (28, "password_required", StatusCode::UNAUTHORIZED),
            ProxyError::Maintenance => (29, "maintenance", StatusCode::SERVICE_UNAVAILABLE),
            ProxyError::SecretsWithheld => (30, "secrets_withheld", StatusCode::SERVICE_UNAVAILABLE),
        }
    }

    pub(crate) const fn index(self) -> usize {
        self.properties().0
    }

    pub(crate) const fn code(self) -> &'static str {
        self.properties().1
    }

    pub(crate) const fn status(self) -> StatusCode {
        self.properties().2
    }

    const fn message(self) -> &'static str {
        match self {
            ProxyError::BadRequest(why) => why,
            ProxyError::HeadTooLarge => "the head of the request has too many bytes or lines",
            ProxyError::MethodNotAllowed => "this method is not forwarded",
            ProxyError::ClientBodyTimeout => "timeout: the body of the request did not arrive completely",
            ProxyError::ClientBodyBroken => "the body of the request is incomplete or malformed",
            ProxyError::UnsupportedCoding => "the only supported transfer coding is chunked",
            ProxyError::BodyTooLarge => "the request body exceeds the limit of this route",
            ProxyError::BufferFull => {
                "the request body cannot be buffered; retry later, or send Content-Length"
            }
            ProxyError::NoRoute => "no route matches the host and path",
            ProxyError::Misdirected => "this connection does not serve the host; open a new one for it",
            ProxyError::RateLimited => "too many requests; retry later",
            ProxyError::Forbidden => "this route does not allow the client's address",
            ProxyError::PasswordRequired => "this route requires a user name and password",
            ProxyError::Maintenance => "this route is in maintenance; retry later",
            ProxyError::SecretsWithheld => "this gateway may not serve the route; its log says why",
            ProxyError::NoCertificate => {
                "this route requires HTTPS, and the host has no certificate yet; retry later"
            }
            ProxyError::Loop => "the request runs in a loop: a node sends it back to this gateway",
            ProxyError::NoNode(NoNodeReason::NothingKnown) => {
                "no member has sent the nodes yet; the log of the gateway says why"
            }
            ProxyError::NoNode(NoNodeReason::NoSuchNamespace) => "the registry has no such namespace",
            ProxyError::NoNode(NoNodeReason::NoNodes) => "the namespace has no nodes",
            ProxyError::NoNode(NoNodeReason::AllOffline) => "no node of the namespace is online",
            ProxyError::NoNode(NoNodeReason::AllWeightsZero) => {
                "each online node of the namespace has a weight of 0"
            }
            ProxyError::NoNode(NoNodeReason::AllClaimed) => {
                "the process of each node has ended, and another service has its address"
            }
            ProxyError::NoNode(NoNodeReason::OnlyStandby) => "only a version on standby is running",
            ProxyError::NoNode(NoNodeReason::OnlyRejected) => {
                "only a version that was rolled back is running, and it gets no writes"
            }
            ProxyError::ResolveFailed => "the host name of the node has no address",
            ProxyError::AddressBarred => "this gateway may not connect to the address of the node",
            ProxyError::ConnectFailed => "no connection to a node",
            ProxyError::Http2Failed => {
                "the HTTP/2 handshake with a node failed; check the protocol in the namespace's policy"
            }
            ProxyError::TlsFailed => "the TLS handshake with a node failed; the gateway's log has the cause",
            ProxyError::ConnectTimeout => "timeout while connecting to a node",
            ProxyError::Disconnected => {
                "the node closed the connection without a response; it may have processed the request"
            }
            ProxyError::BadResponse => "the response of the node is not valid HTTP",
            ProxyError::ResponseTimeout => {
                "timeout waiting for the response of the node; it may have processed the request"
            }
        }
    }

    /// Returns whether the client's connection is closed: after a malformed request, it is not certain where the next one begins.
    pub(crate) const fn closes_connection(self) -> bool {
        match self {
            ProxyError::NoRoute
            | ProxyError::RateLimited
            | ProxyError::Misdirected
            | ProxyError::Forbidden
            | ProxyError::PasswordRequired => false,
            ProxyError::UnsupportedCoding => true,
            _ => self.status().as_u16() < 500,
        }
    }

    /// Returns whether the node has caused the error.
    pub(crate) const fn is_node_error(self) -> bool {
        matches!(self, ProxyError::Disconnected | ProxyError::BadResponse | ProxyError::ResponseTimeout)
    }

    /// Returns the body of the response.
    pub(crate) fn body(self) -> String {
        format!(
            "{{\"code\":{},\"error\":\"{}\",\"message\":\"{}\",\"data\":null}}\n",
            self.status().as_u16(),
            self.code(),
            self.message()
        )
    }
}

/// The reason why a request is sent again.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum RetryReason {
    /// The node had closed the idle connection that the request was sent over.
    Stale,
    /// No connection could be made, so that nothing was sent.
    Connect,
    /// The node closed a new connection, and the request may be repeated.
    Disconnected,
    /// The canary of a rollout has failed, and the request goes to the stable version.
    CanaryFailed,
    /// One version of a rollout does not have what a page requests, and the request goes to the other.
    VersionSkew,
}

impl RetryReason {
    /// The names in the metrics, in the order of the reasons.
    pub(crate) const NAMES: [&'static str; 5] =
        ["stale_connection", "connect", "disconnected", "canary_failed", "version_skew"];
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_error_has_its_own_counter_and_a_json_body() {
        for (index, error) in ProxyError::ALL.into_iter().enumerate() {
            assert_eq!(error.index(), index, "{error:?}");
            let body: serde_json::Value = serde_json::from_str(&error.body()).unwrap();
            assert_eq!(body["code"], error.status().as_u16(), "{error:?}");
            assert_eq!(body["error"], error.code());
        }
    }
}
