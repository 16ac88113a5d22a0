//! Reads the policy of a namespace, which a later release may have written.

use kenger_types::Invalid;
use kenger_types::policy::Policy;
use kenger_types::resource::{Resource, Spec};

/// Ignores unknown fields, and the rollout defaults that only members use.
///
/// # Errors
/// This release cannot parse the value of a field that it knows.
pub(crate) fn decode_policy(resource: &Resource) -> Result<Policy, Invalid> {
    let mut spec = resource.spec.value();
    if let Some(rollout) = spec.get_mut("rollout").and_then(|section| section.as_object_mut()) {
        rollout.retain(|field, _| field == "replay" || field == "no_replay");
    }
    Spec::try_from(spec)?.decode_known()
}
