//! The network between the members, with faults for each link and direction.

mod capture;
mod interface;
mod links;
mod namespaces;
mod probe;
mod proxy;

pub use capture::{Capture, CapturedStream};
pub use interface::Network;
pub use links::{
    Cut, Impairment, LinkFault, LinkFaultsId, LinkId, PROBE_LIMIT, ProbeResult, Traffic, all_links,
    links_between,
};
pub use namespaces::{Namespaces, within_namespaces};
pub use proxy::{Proxies, ServiceLinks};
