//! A receiver: its URL, its protocol and its signing secret.

use std::fmt;
use std::time::Duration;

use kenger_types::Timestamp;
use kenger_types::webhook::Format;

use super::endpoint::Endpoint;
use super::format::{Failure, Protocol};
use super::message::Message;

pub struct Webhook {
    endpoint: Endpoint,
    format: Format,
    secret: Option<String>,
}

impl Webhook {
    pub fn new(endpoint: Endpoint, format: Format, secret: Option<String>) -> Self {
        Self { endpoint, format, secret }
    }

    /// Returns the pause between requests that respects the receiver's rate limit.
    pub fn interval(&self) -> Duration {
        self.format.interval()
    }

    /// Makes one attempt.
    pub async fn send(&self, message: &Message, now: Timestamp) -> Result<(), Failure> {
        let request = self.format.request(message, self.secret.as_deref(), now);
        let response = self.endpoint.post(request).await.map_err(Failure::transient)?;
        self.format.check(&response)
    }
}

/// Omits the secrets.
impl fmt::Debug for Webhook {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} ({:?})", self.endpoint, self.format)
    }
}
