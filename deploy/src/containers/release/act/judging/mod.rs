//! Finds out whether a new version is a [`failure`]: by its [`readiness`], a [`crash_loop`], the policy's [`checks`], its
//! [`visitors`], the [`crashes`] of its companions, and what is behind its [`proxy`]. The [`reaction`] is a pure function.

pub(super) mod checks;
pub(super) mod crash_loop;
pub(super) mod crashes;
pub(super) mod failure;
pub(super) mod proxy;
pub(super) mod reaction;
pub(super) mod readiness;
pub(super) mod visitors;
