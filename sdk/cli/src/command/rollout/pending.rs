//! Remembers a promotion until its outcome is known, so that the same command line can be run again safely.
//!
//! The registry cannot tell a rerun from a second, deliberate `promote`: only the client knows that it got no response. This is
//! best effort. Without a writable state directory, `promote` still works, and prints a command that is safe to repeat.

use std::path::PathBuf;
use std::{env, fs};

use kenger_types::{NamespaceName, Revision};

/// A file with the step that an unconfirmed promotion ends. The default has no file.
#[derive(Default)]
pub(super) struct PendingPromotion(Option<PathBuf>);

impl PendingPromotion {
    pub(super) fn of(ns: &NamespaceName, rollout: Revision) -> Self {
        // As in the XDG Base Directory Specification.
        let directory = |variable| env::var_os(variable).map(PathBuf::from).filter(|path| path.is_absolute());
        let state = directory("XDG_STATE_HOME").or_else(|| Some(directory("HOME")?.join(".local/state")));
        Self(state.map(|state| state.join("kengerctl").join(format!("promote-{ns}-{rollout}"))))
    }

    pub(super) fn step(&self) -> Option<u8> {
        fs::read_to_string(self.0.as_ref()?).ok()?.parse().ok()
    }

    pub(super) fn record(&self, step: u8) {
        let Some(path) = &self.0 else { return };
        let _ = path.parent().map(fs::create_dir_all);
        let _ = fs::write(path, step.to_string());
    }

    pub(super) fn clear(&self) {
        let _ = self.0.as_ref().map(fs::remove_file);
    }
}
