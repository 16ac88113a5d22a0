//! A failed deployment that waits for the operator.
//!
//! Once a job or the new version has run, the data may no longer suit the old version, and the new one may be migrating it. So a
//! stopped old version stays stopped, and a new one that runs keeps running.

use std::collections::BTreeSet;

use kenger_types::ServiceVersion;
use serde::{Deserialize, Serialize};

/// What the user has declared for a version that fails after it or its job has run.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, clap::ValueEnum)]
#[serde(rename_all = "lowercase")]
pub(crate) enum OnFailure {
    /// Leave the old version stopped, and the new one running
    #[default]
    Pause,
    /// The old version is safe on the new one's data, so go back
    Rollback,
}

/// What a failure has left on this machine.
pub(crate) struct Pause {
    /// A process of the new version runs, or is being restarted.
    pub(crate) keeps_running: bool,
    /// The version that the rollback command brings back.
    pub(crate) old: Option<ServiceVersion>,
    pub(crate) is_old_stopped: bool,
}

impl Pause {
    /// `serving` has the versions whose nodes get requests, or is `None` if the registry does not respond.
    pub(super) fn advice(
        &self,
        new: &ServiceVersion,
        serving: Option<&BTreeSet<String>>,
        rollback_command: &str,
    ) -> String {
        let is_served = serving.is_some_and(|serving| serving.contains(new.as_str()));
        let site = match serving {
            None => "It is unknown whether the site is up".to_owned(),
            Some(serving) if serving.is_empty() => "The site is down".to_owned(),
            Some(serving) => format!("The site is up, with {}", Vec::from_iter(serving.clone()).join(", ")),
        };

        let mut lines = vec![site];
        if self.keeps_running && !is_served {
            lines.push(format!(
                "{new} keeps running, because it may be migrating. To wait for it, run this command again"
            ));
        }
        if let Some(old) = self.old.as_ref().filter(|_| self.is_old_stopped) {
            lines.push(format!("{old} stays stopped, because {new} or its job may have changed the data"));
        }
        lines.push(match &self.old {
            Some(_) if !self.is_old_stopped => {
                format!("Deploy a fixed version, or remove this one: {rollback_command}")
            }
            Some(old) => {
                format!(
                    "Deploy a fixed version. Or, if {old} works with that data, go back: {rollback_command}"
                )
            }
            None => "Deploy a fixed version. There is none to go back to".to_owned(),
        });
        lines.join("\n")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_advice_says_whether_the_site_is_down() {
        let advice = |keeps_running, serving: Option<&[&str]>| {
            let pause = Pause { keeps_running, old: Some("v1".parse().unwrap()), is_old_stopped: true };
            let serving = serving.map(|all| all.iter().map(ToString::to_string).collect());
            pause.advice(&"v2".parse().unwrap(), serving.as_ref(), "undo")
        };

        assert_eq!(
            advice(false, Some(&[])),
            "The site is down\nv1 stays stopped, because v2 or its job may have changed the data\n\
             Deploy a fixed version. Or, if v1 works with that data, go back: undo"
        );
        assert!(advice(true, Some(&[])).starts_with("The site is down\nv2 keeps running"));
        assert!(advice(true, Some(&["v2"])).starts_with("The site is up, with v2\nv1 stays stopped"));
        assert!(advice(true, None).starts_with("It is unknown whether the site is up\nv2 keeps running"));
    }
}
