//! Commands about splits.

use std::sync::Arc;

use kenger_types::split::{RequestKey, SplitRule};
use kenger_types::{Revision, ServiceVersion, Shares, Split, reason};

use super::rollout::keep_held;
use super::transition::{Transition, check_revision};
use crate::command::NamespaceKey;
use crate::outcome::{Output, Rejection};
use crate::record::NamespaceRecord;

impl Transition<'_> {
    pub(super) fn set_split(
        &mut self,
        key: &NamespaceKey,
        shares: &Shares,
        sticky: Option<&Option<RequestKey>>,
        rules: Option<&Vec<SplitRule>>,
        if_revision: Option<Revision>,
    ) -> Result<Output, Rejection> {
        self.change_split(key, if_revision, |before, revision| {
            let mut kept = shares.iter().map(|(version, share)| (version.clone(), share)).collect();
            // `*` must not bring back a version that has lost its rollout.
            keep_held(&mut kept, before.map(|split| &split.shares), None);
            Some(Split {
                shares: kept.try_into().unwrap_or_else(|_| shares.clone()),
                sticky: sticky.cloned().unwrap_or_else(|| before.and_then(|split| split.sticky.clone())),
                rules: rules
                    .cloned()
                    .unwrap_or_else(|| before.map_or_else(Vec::new, |split| split.rules.clone())),
                salt: before.map_or(revision.0, |split| split.salt),
            })
        })
    }

    pub(super) fn clear_split(
        &mut self,
        key: &NamespaceKey,
        if_revision: Option<Revision>,
    ) -> Result<Output, Rejection> {
        self.change_split(key, if_revision, |_, _| None)
    }

    pub(super) fn hold_new_versions(
        &mut self,
        key: &NamespaceKey,
        first: Option<&ServiceVersion>,
    ) -> Result<Output, Rejection> {
        let before = self.find_namespace(key)?;
        if !before.admits_new_versions() {
            return Ok(Output::Namespace(before));
        }

        if before.active_rollout().is_some() {
            let mut after = NamespaceRecord::clone(&before);
            if let Some(active) = after.rollouts.last_mut() {
                Arc::make_mut(active).settings.hold_new = true;
            }
            return Ok(Output::Namespace(self.put_namespace(after)));
        }

        match self.state.stable_version(&before, first).map(Shares::only) {
            Some(shares) => self.set_split(key, &shares, None, None, None),
            None => Ok(Output::Namespace(before)),
        }
    }

    /// Replaces the split by the result of `change`, which gets the present split and the revision after the command.
    pub(super) fn change_split(
        &mut self,
        key: &NamespaceKey,
        if_revision: Option<Revision>,
        change: impl FnOnce(Option<&Split>, Revision) -> Option<Split>,
    ) -> Result<Output, Rejection> {
        let before = self.find_namespace(key)?;
        check_revision(if_revision, before.mod_revision)?;
        if let Some(rollout) = before.active_rollout() {
            let version = format!("{:?}", rollout.to);
            return Err(Rejection::Rollout(reason::rollout_owns_split(version, &before.name).into()));
        }
        let split = change(before.split.as_deref(), self.revision);
        if before.split.as_deref() == split.as_ref() {
            return Ok(Output::Namespace(before));
        }
        let after = NamespaceRecord { split: split.map(Arc::new), ..NamespaceRecord::clone(&before) };
        Ok(Output::Namespace(self.put_namespace(after)))
    }
}
