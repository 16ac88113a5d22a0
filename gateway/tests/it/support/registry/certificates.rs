//! The certificates of the fake registry, and the endpoint for their keys.

use kenger_tls::Identity;
use kenger_types::certificate::{Certificate, KeyRequest, Source};
use serde_json::{Value, json};

use super::{Registry, State};
use crate::support::tls::Issued;

impl Registry {
    /// Adds or replaces an uploaded certificate. `change` may edit its description.
    pub(crate) fn put_certificate(&self, name: &str, issued: &Issued, change: impl FnOnce(&mut Certificate)) {
        let identity = Identity::from_pem(&format!("{}{}", issued.chain_pem, issued.key_pem)).unwrap();
        let mut certificate = identity.describe(Source::Uploaded);
        change(&mut certificate);

        self.state.lock().unwrap().keys.push(identity.export());
        self.put_resource("certificate", name, json!(certificate));
    }

    /// While this is set, the gateway's token lacks the grant `keys`.
    pub(crate) fn deny_keys(&self, denies: bool) {
        self.state.lock().unwrap().denies_keys = denies;
    }
}

impl State {
    /// Returns the status and the body of the response to a [`KeyRequest`].
    pub(super) fn key_response(&self, request: &[u8]) -> (u16, Value) {
        if self.denies_keys {
            let error = kenger_types::ApiError::new(
                kenger_types::ErrorCode::PermissionDenied,
                "the token lacks the grant keys",
            );
            return (403, json!(error));
        }

        let request: KeyRequest = serde_json::from_slice(request).unwrap();
        let keys: Vec<_> =
            self.keys.iter().filter(|key| request.fingerprints.contains(&key.fingerprint)).collect();
        (200, json!({"code": 0, "message": "ok", "data": keys}))
    }
}
