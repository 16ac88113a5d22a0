//! Version skew protection: during a rollout, a client gets a page and its assets from one version.
//!
//! A [`cookie`] holds the client's rank and the version that served its last page. A navigation follows the rank, so a growing
//! share moves the client forward; what the page requests follows the page. Gateways share no state for this.
//!
//! The cookie says nothing about a page in another tab, from a cache, or of a client without cookies. The assets of such pages go to
//! the version that is known to have them ([`memory`]), and a request that is diverted in this way is no evidence about a version.
//!
//! [`path`] and [`request`] classify a request, [`protection`] assigns it to a version, and [`pin`] sets the cookie in the
//! response.

mod cookie;
mod memory;
mod path;
mod pin;
mod protection;
mod request;
#[cfg(test)]
mod tests;

pub(crate) use pin::VersionPin;
pub(in crate::routing) use protection::SkewProtection;
