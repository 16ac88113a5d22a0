//! The replicated setting behind `tls require`.

use kenger_cluster::state::State;
use kenger_types::resource::{Descriptor, Kind, Quota, Scope, Visibility};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Whether the API accepts plaintext.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub(crate) struct TlsMode {
    /// True if members reject plaintext, except from loopback and for probes.
    pub(crate) required: bool,
}

impl Kind for TlsMode {
    const NAME: &str = "tls";
    // Private, so that neither `apply` nor `undo` bypasses the check for clients that would be locked out.
    const DESCRIPTOR: Descriptor =
        Descriptor::new(Scope::Cluster, Visibility::Private, Quota { count: 1, bytes: 4 << 10 });
}

impl TlsMode {
    /// The name of the only resource of this kind.
    pub(crate) const RESOURCE: &str = "api";

    pub(crate) fn of(state: &State) -> Self {
        state.resource(Self::RESOURCE).map(|stored| stored.value).unwrap_or_default()
    }
}
