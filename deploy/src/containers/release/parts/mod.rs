//! The rest of an application: the [`companions`] that change with a service, and the [`jobs`] and [`hooks`] that run around its start.

pub(super) mod companions;
pub(super) mod hooks;
pub(super) mod jobs;
