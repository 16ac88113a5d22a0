//! Finds out whether a new version is a [`failure`]: by its [`readiness`], the policy's [`checks`], its [`visitors`], the
//! [`crashes`] of its companions, and what is behind its [`proxy`].

pub(super) mod checks;
pub(super) mod crashes;
pub(super) mod failure;
pub(super) mod proxy;
pub(super) mod readiness;
pub(super) mod visitors;
