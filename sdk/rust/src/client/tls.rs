//! Calls that manage TLS. All need an admin token for all namespaces.

use kenger_types::api::path;
use kenger_types::api::tls::{TlsChange, TlsStatus};
use kenger_types::trust::Pin;
use serde::de::{DeserializeOwned, IgnoredAny};

use super::Client;
use super::call::{Call, Repeat};
use crate::Error;

impl Client {
    /// Returns the mode, the pins, and the recent plaintext clients of all members.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn tls_status(&self) -> Result<TlsStatus, Error> {
        Ok(self.call(&Call::get(path::TLS_STATUS)).await?.data)
    }

    /// Makes all members reject plaintext, except from loopback and for probes.
    ///
    /// # Errors
    /// See [`Error`]. Without `force`, a conflict if that may lock out a recent client.
    pub async fn tls_require(&self, force: bool) -> Result<(), Error> {
        self.change_tls::<IgnoredAny>(path::TLS_REQUIRE, force).await.map(drop)
    }

    /// Makes all members accept plaintext again.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn tls_allow_plaintext(&self) -> Result<(), Error> {
        self.change_tls::<IgnoredAny>(path::TLS_ALLOW_PLAINTEXT, false).await.map(drop)
    }

    /// Adds a second CA or replaces one that cannot be unsealed, and returns the new pin.
    ///
    /// # Errors
    /// See [`Error`]. A conflict if there are two CAs already. Without `force`, a replacement needs all members.
    pub async fn tls_rotate(&self, force: bool) -> Result<Pin, Error> {
        self.change_tls(path::TLS_ROTATE, force).await
    }

    /// Removes the older of two CAs, and returns its pin.
    ///
    /// # Errors
    /// See [`Error`]. Without `force`, a conflict if that may lock out a recent client.
    pub async fn tls_retire(&self, force: bool) -> Result<Pin, Error> {
        self.change_tls(path::TLS_RETIRE, force).await
    }

    async fn change_tls<T: DeserializeOwned>(&self, path: &'static str, force: bool) -> Result<T, Error> {
        Ok(self.call(&Call::post(path, &TlsChange::new(force), Repeat::Never)?).await?.data)
    }
}
