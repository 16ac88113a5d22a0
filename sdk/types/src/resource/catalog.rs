//! The kinds that clients can name in requests and files.

use super::kind::{Descriptor, Kind};
use super::spec::Spec;
use crate::name::ResourceName;
use crate::policy::Policy;
use crate::route::Route;
use crate::{Invalid, parse};

/// All public kinds of this release.
pub const PUBLIC_KINDS: &[PublicKind] = &KINDS;
/// Static, because the functions in a constant are compiled in each crate that uses it.
static KINDS: [PublicKind; 2] = [PublicKind::of::<Policy>(), PublicKind::of::<Route>()];

/// A public [`Kind`] without its type.
#[derive(Debug, Clone, Copy)]
pub struct PublicKind {
    /// [`Kind::NAME`]
    pub name: &'static str,
    /// [`Kind::DESCRIPTOR`]
    pub descriptor: Descriptor,
    canonical_name: fn(&ResourceName) -> Result<ResourceName, Invalid>,
    normalize: fn(&Spec) -> Result<Spec, Invalid>,
}

impl PublicKind {
    /// Returns the entry of `K`.
    ///
    /// # Panics
    /// `K` is not public. In [`PUBLIC_KINDS`], that is a compile error.
    pub const fn of<K: Kind>() -> Self {
        assert!(K::DESCRIPTOR.visibility.is_public());
        Self {
            name: K::NAME,
            descriptor: K::DESCRIPTOR,
            canonical_name: K::canonical_name,
            normalize: normalize::<K>,
        }
    }

    /// Looks up a kind.
    ///
    /// # Errors
    /// No public kind has this name.
    pub fn find(name: &str) -> Result<&'static Self, Invalid> {
        PUBLIC_KINDS.iter().find(|kind| kind.name == name).ok_or_else(|| {
            let names: Vec<_> = PUBLIC_KINDS.iter().map(|kind| kind.name).collect();
            Invalid(format!("unknown kind {name:?}; expected {}", names.join(" or ")))
        })
    }

    /// Calls [`Kind::canonical_name`], without the whitespace around the name.
    ///
    /// # Errors
    /// No resource of this kind can have the name.
    pub fn canonical_name(&self, name: &ResourceName) -> Result<ResourceName, Invalid> {
        (self.canonical_name)(&parse::trim(name.as_str()).parse::<ResourceName>()?)
    }

    /// Validates a spec and returns it as the kind writes it, so that different spellings of a value become equal.
    ///
    /// # Errors
    /// The spec is invalid. The message names the field.
    pub fn normalize(&self, spec: &Spec) -> Result<Spec, Invalid> {
        (self.normalize)(spec)
    }
}

fn normalize<K: Kind>(spec: &Spec) -> Result<Spec, Invalid> {
    let mut value = spec.value();
    match parse::lenient::<K>(&mut value) {
        Some(parsed) => Spec::encode(&parsed),
        None => Spec::encode(&Spec::try_from(value)?.decode::<K>()?),
    }
}
