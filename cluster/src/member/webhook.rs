//! The part of a [`Member`]'s interface that stores the cluster's webhook. Its settings are sealed like a private key.

use kenger_state::{ResourceWrite, State};
use kenger_types::Invalid;
use kenger_types::webhook::{WebhookSettings, WebhookStatus};

use super::Member;
use crate::trust::SealedKey;

const SEALED: &str = "webhook";

impl Member {
    /// Unseals the settings of the webhook, if the state has one.
    pub fn webhook_settings(&self, state: &State) -> Result<Option<WebhookSettings>, Invalid> {
        let settings = self.parts().replica.authorities.vault(state).get(SEALED)?;
        if settings.is_none() && state.resource::<WebhookStatus>(WebhookStatus::RESOURCE).is_some() {
            let message =
                "the webhook was sealed with another peer secret; run `kengerctl webhook set` again";
            return Err(Invalid(message.to_owned()));
        }
        Ok(settings)
    }

    /// Returns the writes that store a webhook, or delete it.
    pub fn webhook_writes(
        &self,
        state: &State,
        webhook: Option<(&WebhookSettings, &WebhookStatus)>,
    ) -> Result<[ResourceWrite; 2], Invalid> {
        Ok(match webhook {
            Some((settings, status)) => [
                self.parts().replica.authorities.vault(state).put(SEALED, settings)?,
                ResourceWrite::put(WebhookStatus::RESOURCE, status)?,
            ],
            None => [
                ResourceWrite::delete::<SealedKey>(SEALED)?,
                ResourceWrite::delete::<WebhookStatus>(WebhookStatus::RESOURCE)?,
            ],
        })
    }
}
