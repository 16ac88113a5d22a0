//! Version skew protection: during a rollout, the requests of a page reach the version that has served it.
//!
//! A request first goes to the most likely version. A [`cookie`] holds the client's rank and the version of its last page: a
//! navigation follows the rank, and what the page requests follows the page. Without a matching cookie, an asset goes to the version
//! whose pages refer to it ([`references`], [`memory`]), and a form to that of its tab ([`tabs`]). Gateways share no state for this.
//!
//! If that version responds that it does not have the resource, the request is retried on the other one. [`miss`] decides whether
//! it then counts against the first.
//!
//! [`path`] and [`request`] classify a request, [`protection`] assigns it to a version, and [`pin`] sets the cookie and the caching
//! of the response.

mod cookie;
mod memory;
mod miss;
mod path;
mod pin;
mod protection;
mod references;
mod request;
mod tabs;
#[cfg(test)]
mod tests;

pub(crate) use memory::HomePage;
pub(crate) use miss::{Blame, Miss, OtherVersion};
pub(crate) use pin::VersionPin;
pub(in crate::routing) use protection::{Scope, SkewProtection};
pub(crate) use references::PageScanner;
