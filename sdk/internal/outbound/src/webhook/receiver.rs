//! A receiver: its URL, its protocol and its signing secret.

use std::fmt;
use std::time::Duration;

use kenger_types::webhook::{DELAY_MAX_SECONDS, Format, WebhookSettings, WebhookStatus};
use kenger_types::{Timestamp, parse};

use super::endpoint::{Endpoint, parse_roots, parse_url};
use super::format::{Failure, Protocol};
use super::message::Message;

const SECRET_BYTES_MAX: usize = 1_024;

pub struct Webhook {
    endpoint: Endpoint,
    format: Format,
    secret: Option<String>,
}

impl Webhook {
    pub fn new(endpoint: Endpoint, format: Format, secret: Option<String>) -> Self {
        Self { endpoint, format, secret }
    }

    /// Checks the settings, and loads the root certificates. An error has the name of a field, and quotes no secret.
    pub async fn open(settings: &WebhookSettings) -> Result<Self, (&'static str, String)> {
        let url = parse_url(parse::trim(&settings.url)).map_err(|error| ("url", error))?;
        let format = settings.format.unwrap_or_else(|| Format::for_host(url.host_str().unwrap_or_default()));
        let roots = settings.ca.as_ref().map(|ca| parse_roots(ca.as_str(), "the text"));
        let roots = roots.transpose().map_err(|error| ("ca", error))?;

        let secret = settings.secret.as_deref().map(parse::trim);
        if secret.is_some() && format == Format::Slack {
            return Err(("secret", "Slack webhooks are not signed; remove it".to_owned()));
        }
        if secret.is_some_and(|secret| !(1..=SECRET_BYTES_MAX).contains(&secret.len())) {
            return Err(("secret", format!("must have 1 to {SECRET_BYTES_MAX} bytes")));
        }
        if settings.events.is_empty() {
            return Err(("events", "must have rollouts, problems or both".to_owned()));
        }
        if settings.delay_seconds.is_some_and(|seconds| !(1..=DELAY_MAX_SECONDS).contains(&seconds)) {
            return Err(("delay_seconds", format!("must be 1 to {DELAY_MAX_SECONDS} seconds")));
        }

        let endpoint = tokio::task::spawn_blocking(|| Endpoint::new(url, roots)).await;
        let endpoint =
            endpoint.unwrap_or_else(|error| Err(error.to_string())).map_err(|error| ("url", error))?;
        Ok(Self::new(endpoint, format, secret.map(str::to_owned)))
    }

    /// Describes the settings that this webhook was opened with.
    pub fn status(&self, settings: &WebhookSettings, now: Timestamp) -> WebhookStatus {
        WebhookStatus::new(settings, self.endpoint.to_string(), self.format, now)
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
