//! Faults of the network.

mod cut_services;
mod high_rtt;
mod partition;
mod slow_links;

pub(super) use cut_services::CutServices;
pub(super) use high_rtt::HighRtt;
pub(super) use partition::{Partition, Shape};
pub(super) use slow_links::SlowLinks;
