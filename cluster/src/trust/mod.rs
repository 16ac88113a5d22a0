//! The CAs of the API as one member sees them: replicated with sealed keys, and unsealed with the peer secret.
//! `membership/authority.rs` creates, reseals and rotates them. The same secret seals all other private keys.
//!
//! Modules import each other in one direction: `files`, `record`, `report` ← `keyring` ← `vault` ← `authorities`.

mod authorities;
mod files;
mod keyring;
mod record;
mod report;
mod vault;

pub(crate) use authorities::Authorities;
pub use files::PIN_FILE;
pub(crate) use files::publish;
pub use keyring::{GENERATED_SECRET_FILE, Inheritance, inheritance};
pub(crate) use record::AuthorityRecord;
pub(crate) use report::{LOCKED, PUBLIC_SECRET, SealState, TrustReport};
pub use vault::{AppSettings, app_settings};
pub(crate) use vault::{SealedKey, SealedSettings, Vault};
