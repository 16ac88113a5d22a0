//! Manages the members of the cluster: the first start, adding and replacing members, their status, the comparison of
//! their states and clocks, upgrades, and the CA.
//!
//! Imported by `member`.

mod authority;
mod bootstrap;
mod changes;
mod clock;
mod consistency;
mod diagnosis;
mod digest;
mod directory_size;
mod first_start;
mod founding;
mod obstacle;
mod position_reports;
mod probe;
mod readmission;
mod roll_call;
mod status;
mod upgrade;

pub(crate) use authority::AuthorityKeeper;
pub(crate) use bootstrap::Bootstrap;
pub(crate) use changes::Membership;
pub(crate) use clock::ClusterClock;
pub(crate) use consistency::ConsistencyChecks;
pub use diagnosis::Diagnosis;
pub(crate) use digest::{Checkpoint, OwnDigest};
pub(crate) use directory_size::DirectorySize;
pub(crate) use founding::{FoundingGuard, check_not_duplicate};
pub(crate) use obstacle::{Obstacle, Obstacles};
pub(crate) use position_reports::PositionReports;
pub(crate) use probe::fill_in_bound_api;
pub(crate) use readmission::Readmission;
pub(crate) use status::StatusReporter;
pub(crate) use upgrade::Upgrade;
