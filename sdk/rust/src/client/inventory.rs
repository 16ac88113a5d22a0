//! The records for `kenger restore` and `kenger retire`.

use std::collections::BTreeMap;

use kenger_types::api::path;
use kenger_types::inventory::{
    CommandRecord, ContainerReport, CrashReport, DeploymentRecord, PauseReport, SettingsDifference,
    TokenClaim,
};
use kenger_types::token::TokenName;
use serde::de::IgnoredAny;

use super::Client;
use super::call::{Call, Repeat};
use crate::Error;

impl Client {
    /// Stores how an application is deployed, for backups. Idempotent.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn record_command(&self, body: &CommandRecord) -> Result<(), Error> {
        self.call::<IgnoredAny>(&Call::post(path::INVENTORY_COMMAND, body, Repeat::Idempotent)?)
            .await
            .map(drop)
    }

    /// As [`Self::record_command`], with the version's settings. The record of a version in use loses nothing.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn record_deployment(&self, body: &DeploymentRecord) -> Result<SettingsDifference, Error> {
        Ok(self.call(&Call::post(path::INVENTORY_DEPLOYMENT, body, Repeat::Idempotent)?).await?.data)
    }

    /// Reports a crash. If a canary's worker has crashed, the canary is rolled back. Never sent twice.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn report_crash(&self, body: &CrashReport) -> Result<(), Error> {
        self.call::<IgnoredAny>(&Call::post(path::INVENTORY_CRASH, body, Repeat::Never)?).await.map(drop)
    }

    /// Replaces the problems of a label agent. Idempotent.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn report_containers(&self, body: &ContainerReport) -> Result<(), Error> {
        let call = Call::post(path::INVENTORY_CONTAINERS, body, Repeat::Idempotent)?;
        self.call::<IgnoredAny>(&call).await.map(drop)
    }

    /// Reports that a deployment has paused, or that its pause has ended. Idempotent.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn report_pause(&self, body: &PauseReport) -> Result<(), Error> {
        self.call::<IgnoredAny>(&Call::post(path::INVENTORY_PAUSE, body, Repeat::Idempotent)?).await.map(drop)
    }

    /// Stores which machine has this client's token. Idempotent.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn claim_token(&self, body: &TokenClaim) -> Result<(), Error> {
        self.call::<IgnoredAny>(&Call::post(path::INVENTORY_CLAIM, body, Repeat::Idempotent)?).await.map(drop)
    }

    /// Lists the active tokens that machines have claimed.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn token_claims(&self) -> Result<BTreeMap<TokenName, TokenClaim>, Error> {
        Ok(self.call(&Call::get(path::INVENTORY_CLAIMS)).await?.data)
    }
}
