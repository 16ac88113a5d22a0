//! Finds out whether a new version has failed: by its [`readiness`], the policy's [`checks`], its [`visitors`], the [`crashes`] of
//! its companions, and the fate of its [`back_end`]. The [`reaction`] to a failure is a pure function.

pub(super) mod back_end;
pub(super) mod checks;
pub(super) mod crashes;
pub(super) mod reaction;
pub(super) mod readiness;
pub(super) mod visitors;
