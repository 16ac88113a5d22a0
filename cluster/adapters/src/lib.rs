//! Service discovery for clients that were written for other registries.
//!
//! Each adapter translates one protocol into the operations of [`kenger_api::adapter`]. The state machine knows none of them: what
//! a protocol needs besides a node's own properties is in `node_data`, which the state stores as opaque text.
//!
//! Modules import each other in one direction: `names`, `http`, `weight` ← `node_data`, `parameters` ← `dubbo` ← `balance`,
//! `instance` ← `registration` ← `checks`, [`dns`], `polled`, `consul`, `nacos` ← `adapters`.

mod adapters;
mod balance;
mod checks;
mod consul;
pub mod dns;
mod dubbo;
mod http;
mod instance;
mod nacos;
mod names;
mod node_data;
mod parameters;
mod polled;
mod registration;
mod weight;

pub use adapters::{Adapter, Listeners, OPEN_FILES_MAX, serve};
pub use nacos::GRPC_PORT_OFFSET;
