//! The Kenger gateway follows the feed of the registry and forwards requests to nodes by weight.
//!
//! The modules form a strict order; each uses only modules above it:
//!
//! * [`config`], `error`, `cache_file`, `clock`, `counters`, `fault`, `head`, `open_files`, `sighting`,
//!   `tcp_keepalive`: the settings, and small types and functions;
//! * `bridge`: recognizes the address behind which a container engine hides clients;
//! * `access_log`: formats and writes the access log;
//! * `certificates`: fetches and caches the keys that HTTPS listeners serve;
//! * `sockets`: binds listening sockets, or takes them over from a running gateway;
//! * `dial`: connects to nodes;
//! * `routing`: builds the routes, and the routing table of each namespace, from the registry, the health checks and the
//!   results of requests;
//! * `proxy`: the data plane, which forwards requests by these tables;
//! * `health`: makes the health checks;
//! * `discovery`: passes the events of the registry, or the cache file, to `routing`;
//! * `history_file`: stores what `routing` has learned from requests;
//! * `registry_copy`: lets the program's name server read the state that `routing` has;
//! * `request_rate`: estimates the requests per second of each namespace;
//! * `report`: reports to the registry which revision the gateway routes by;
//! * `outage`: reports to the cluster's webhook that the registry is unreachable;
//! * `admin`: the admin API and the metrics;
//! * `gateway`: starts and stops all of them.
//!
//! Two rules hold everywhere (invariants 19 and 20 in `docs/development/invariants.md`). *Unknown is not empty*: the gateway
//! forgets no node because of an error, a broken connection to the registry, or an answer of an unrelated
//! cluster. And a request never calls the registry: it reads the current table without a lock.

mod access_log;
mod admin;
mod bridge;
mod cache_file;
mod certificates;
mod clock;
pub mod config;
mod counters;
mod dial;
mod discovery;
mod error;
mod fault;
mod gateway;
mod head;
mod health;
mod history_file;
mod open_files;
mod outage;
mod proxy;
mod registry_copy;
mod report;
mod request_rate;
mod routing;
mod sighting;
mod sockets;
mod tcp_keepalive;
#[cfg(test)]
mod tests;

pub use bridge::set_behind_bridge;
pub use config::Config;
pub use error::RunError;
pub use gateway::{Gateway, Outcome, run};
#[cfg(fuzzing)]
pub use proxy::tests::fuzzing;
pub use registry_copy::RegistryCopy;
pub use sockets::{STORED_NAME, SocketStore};
