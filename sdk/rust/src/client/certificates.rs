//! Certificates of gateways, and ACME. Changes need the role `admin` for all namespaces.

use std::time::Duration;

use kenger_types::api::path;
use kenger_types::certificate::{
    AcmeEnable, AcmeStatus, CertificateAdd, CertificateAdded, CertificateKey, CertificateList,
    CertificateRef, CertificateStatus, Fingerprint, KeyRequest,
};
use kenger_types::resource::ResourceName;

use super::call::{Call, Repeat};
use super::{Answer, Client};
use crate::Error;

/// Additional time for `acme/enable`, in which the member registers with the CA.
const REGISTRATION_WAIT: Duration = Duration::from_secs(30);

impl Client {
    /// Lists the certificates with their expiry and last error.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn certificates(&self) -> Result<CertificateList, Error> {
        Ok(self.call(&Call::get(path::CERT_LIST)).await?.data)
    }

    /// Uploads a certificate and its key. Idempotent.
    ///
    /// # Errors
    /// See [`Error`]. [`Error::Config`] if the key would cross a network in plaintext.
    pub async fn add_certificate(&self, body: &CertificateAdd) -> Result<Answer<CertificateAdded>, Error> {
        self.check_confidential()?;
        self.call(&Call::post(path::CERT_ADD, body, Repeat::Idempotent)?).await
    }

    /// Deletes a certificate and its key, and returns its last status. Never sent twice.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn delete_certificate(&self, name: &ResourceName) -> Result<Answer<CertificateStatus>, Error> {
        self.call(&Call::post(path::CERT_DELETE, &CertificateRef::new(name.clone()), Repeat::Never)?).await
    }

    /// Asks the leader to order a host's certificate now, and returns without waiting for it. Never sent twice.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn renew_certificate(&self, host: &ResourceName) -> Result<CertificateStatus, Error> {
        let body = CertificateRef::new(host.clone());
        Ok(self.call(&Call::post(path::CERT_RENEW, &body, Repeat::Never)?).await?.data)
    }

    /// Fetches chains and private keys in batches. Leaves out those that the cluster no longer has.
    ///
    /// # Errors
    /// See [`Error`]. Members require the grant `keys`, and TLS or loopback.
    pub async fn certificate_keys(&self, fingerprints: &[Fingerprint]) -> Result<Vec<CertificateKey>, Error> {
        let mut keys = Vec::new();
        for batch in fingerprints.chunks(KeyRequest::FINGERPRINTS_MAX) {
            let call = Call::post(path::CERT_KEYS, &KeyRequest::new(batch.to_vec()), Repeat::Read)?;
            keys.append(&mut self.call(&call).await?.data);
        }
        Ok(keys)
    }

    /// Returns the ACME settings and account.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn acme_status(&self) -> Result<AcmeStatus, Error> {
        Ok(self.call(&Call::get(path::ACME_STATUS)).await?.data)
    }

    /// Registers with a CA, from which the leader then orders a certificate for each routed host. Never sent twice.
    ///
    /// # Errors
    /// See [`Error`]. [`Error::Config`] if the key of an external account would cross a network in plaintext.
    pub async fn enable_acme(&self, body: &AcmeEnable) -> Result<AcmeStatus, Error> {
        if body.eab.is_some() {
            self.check_confidential()?;
        }
        let call = Call::post(path::ACME_ENABLE, body, Repeat::Never)?;
        Ok(self.call(&call.wait(REGISTRATION_WAIT)).await?.data)
    }

    /// Stops orders and renewals. Certificates and the account stay. Idempotent.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn disable_acme(&self) -> Result<AcmeStatus, Error> {
        let call = Call::post(path::ACME_DISABLE, &serde_json::Map::new(), Repeat::Idempotent)?;
        Ok(self.call(&call).await?.data)
    }

    /// A member would reject the request too, but only after the key has been exposed. A plaintext client that
    /// passes this check learns only loopback addresses.
    pub(super) fn check_confidential(&self) -> Result<(), Error> {
        match self.endpoints().iter().find(|endpoint| !endpoint.is_loopback()) {
            Some(endpoint) if !self.uses_tls() => Err(Error::Config(format!(
                "the secret was not sent, because the connection to {endpoint} is not encrypted; use a pinned token, or \
                 set KENGER_PIN to the output of `kenger pin` on a member"
            ))),
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_sent_in_plaintext_only_to_loopback() {
        let check = |endpoint: &str| {
            Client::builder().endpoints(["127.0.0.1:1", endpoint]).build().unwrap().check_confidential()
        };
        for endpoint in ["127.0.0.9:1", "[::1]:1", "LOCALHOST:1"] {
            assert!(check(endpoint).is_ok(), "{endpoint}");
        }
        for endpoint in ["192.0.2.1:1", "localhost.example:1"] {
            assert!(check(endpoint).unwrap_err().to_string().contains("KENGER_PIN"), "{endpoint}");
        }
    }
}
