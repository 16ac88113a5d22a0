//! Roles as types: code that calls an operation without checking its role does not compile.

use std::marker::PhantomData;

use derive_more::Deref;

use crate::access::{Access, Caller};
use crate::error::HttpError;
use crate::token::Role;

/// An [`Access`] rule as a type.
pub(crate) trait Requirement: Send + Sync + 'static {
    const ACCESS: Access;
}

macro_rules! requirements {
    ($($name:ident => $access:expr,)*) => {$(
        pub(crate) enum $name {}

        impl Requirement for $name {
            const ACCESS: Access = $access;
        }
    )*};
}

requirements! {
    Anyone => Access::Open,
    Read => Access::Role(Role::Read),
    Register => Access::Role(Role::Register),
    Gateway => Access::Role(Role::Gateway),
    Admin => Access::Role(Role::Admin),
    ClusterAdmin => Access::ClusterAdmin,
    Config => Access::Config,
    Metrics => Access::Metrics,
}

/// A caller that meets the requirement `R`.
#[derive(Deref)]
pub(crate) struct Authorized<R>(#[deref] Caller, PhantomData<R>);

impl<R: Requirement> Authorized<R> {
    pub(crate) fn new(caller: Caller) -> Result<Self, HttpError> {
        R::ACCESS.check(&caller)?;
        Ok(Self(caller, PhantomData))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::access::testing::caller;

    #[test]
    fn roles_are_checked_without_http_admission() {
        let service = || caller("service");
        assert!(Authorized::<Read>::new(service()).is_ok());
        assert!(Authorized::<Register>::new(service()).is_ok());
        assert!(Authorized::<Gateway>::new(service()).is_err());
        assert!(Authorized::<Admin>::new(service()).is_err());
        assert!(Authorized::<ClusterAdmin>::new(service()).is_err());
        assert!(Authorized::<Config>::new(service()).is_err());
    }
}
