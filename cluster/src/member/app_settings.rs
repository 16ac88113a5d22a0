//! The part of a [`Member`]'s interface that seals the settings of deployed applications.

use kenger_state::{ResourceWrite, State};
use kenger_types::{Invalid, NamespaceName};

use super::Member;
use crate::trust::AppSettings;

impl Member {
    pub fn app_settings(&self, state: &State, ns: &NamespaceName) -> AppSettings {
        self.parts().replica.authorities.vault(state).app_settings(ns).unwrap_or_default()
    }

    /// Returns the write that replaces an application's settings, unless they have changed since `state`.
    pub fn app_settings_write(
        &self,
        state: &State,
        ns: &NamespaceName,
        settings: &AppSettings,
    ) -> Result<ResourceWrite, Invalid> {
        self.parts().replica.authorities.vault(state).put_app_settings(ns, settings)
    }
}
