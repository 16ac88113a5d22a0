//! Resources: named, typed objects in the replicated state, such as policies and tokens.
//!
//! Storage, compare-and-set, quotas, the feed, the generic endpoints and `kengerctl apply` treat all resources alike.
//! A new kind implements [`Kind`], and a public one is also listed in [`PUBLIC_KINDS`].
//!
//! Modules import each other in one direction: `kind` ← `spec` ← `view`, `catalog`.

mod catalog;
mod kind;
mod spec;
mod view;

pub use catalog::{PUBLIC_KINDS, PublicKind};
pub(crate) use kind::FieldError;
pub use kind::{Descriptor, Kind, Quota, Scope, Visibility};
pub use spec::Spec;
pub use view::{Resource, ResourceKey};

pub use crate::name::{KindName, ResourceName};
