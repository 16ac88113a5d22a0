//! The requests of a service while its containers change: a [`drain`] takes them away from a container, [`holds`] let them wait, and
//! a [`pause`] does both for the services in front of it.

pub(super) mod drain;
pub(super) mod holds;
pub(super) mod pause;
