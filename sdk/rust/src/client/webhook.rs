//! The cluster's webhook. Changes need the role `admin` for all namespaces.

use std::time::Duration;

use kenger_types::api::path;
use kenger_types::webhook::{WebhookSettings, WebhookStatus};
use serde::de::IgnoredAny;
use serde_json::Map;

use super::Client;
use super::call::{Call, Repeat};
use crate::Error;

/// Additional time for `webhook/test`, in which the member waits for the receiver.
const TEST_WAIT: Duration = Duration::from_secs(10);

impl Client {
    /// Returns the webhook without its secrets. A webhook in the members' settings is not returned.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn webhook_status(&self) -> Result<Option<WebhookStatus>, Error> {
        Ok(self.call(&Call::get(path::WEBHOOK_STATUS)).await?.data)
    }

    /// Returns the webhook with its secrets, for a gateway.
    ///
    /// # Errors
    /// See [`Error`]. Members require the role `gateway` for all namespaces or the grant `keys`, and TLS or loopback.
    pub async fn webhook_settings(&self) -> Result<Option<WebhookSettings>, Error> {
        Ok(self.call(&Call::get(path::WEBHOOK_SETTINGS)).await?.data)
    }

    /// Sets or replaces the webhook. Idempotent.
    ///
    /// # Errors
    /// See [`Error`]. [`Error::Config`] if the URL would cross a network in plaintext.
    pub async fn set_webhook(&self, body: &WebhookSettings) -> Result<WebhookStatus, Error> {
        self.check_confidential()?;
        Ok(self.call(&Call::post(path::WEBHOOK_SET, body, Repeat::Idempotent)?).await?.data)
    }

    /// Has a member send a test message. Never sent twice.
    ///
    /// # Errors
    /// See [`Error`]. The code is `conflict` if there is no webhook, or the message was not delivered.
    pub async fn test_webhook(&self) -> Result<(), Error> {
        let call = Call::post(path::WEBHOOK_TEST, &Map::new(), Repeat::Never)?;
        self.call::<IgnoredAny>(&call.wait(TEST_WAIT)).await.map(drop)
    }

    /// Deletes the webhook, and returns it if there was one. Idempotent.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn delete_webhook(&self) -> Result<Option<WebhookStatus>, Error> {
        Ok(self.call(&Call::post(path::WEBHOOK_DELETE, &Map::new(), Repeat::Idempotent)?).await?.data)
    }
}
