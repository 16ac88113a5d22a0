//! Sets a server up: `init`, `invite`, `join`, `restore` and `retire`. The result is ordinary settings files, which the operator may
//! edit. The crate `kenger-deploy` knows where those are, and runs applications on the server.
//!
//! Modules use each other in one direction: [`nat`], [`owner`], [`secret`], [`services`] ← [`firewall`], [`foreground`] ← [`setup`] ←
//! [`init`], [`join`], [`invite`], [`restore_plan`], [`retire`] ← [`restore`]. [`compose`] has the services of the Compose files, and no
//! other module uses it.

pub(crate) mod compose;
mod firewall;
mod foreground;
pub(crate) mod init;
pub(crate) mod invite;
pub(crate) mod join;
mod nat;
pub(crate) mod owner;
pub(crate) mod restore;
pub(crate) mod restore_plan;
pub(crate) mod retire;
pub(crate) mod secret;
mod services;
mod setup;
