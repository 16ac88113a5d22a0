//! The rest of an application: the [`companions`] that change with a service, and the [`jobs`], [`one_shots`] and [`hooks`] that run around
//! its start. [`scope`] has the rule for what belongs to a release, and [`outdated`] names what does not.

pub(super) mod companions;
pub(super) mod hooks;
pub(super) mod jobs;
pub(super) mod one_shots;
pub(super) mod outdated;
pub(super) mod scope;
