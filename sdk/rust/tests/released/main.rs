//! Programs written against released SDKs, which must keep compiling. See tests/compatibility/README.md.

#![allow(deprecated, reason = "released programs use the names of their release")]

#[rustfmt::skip]
mod v0_3;
#[rustfmt::skip]
mod v0_4;
#[rustfmt::skip]
mod v0_5;
#[rustfmt::skip]
mod v0_6;
#[rustfmt::skip]
mod v0_7;
#[rustfmt::skip]
mod v0_8;
#[rustfmt::skip]
mod v0_9;
#[rustfmt::skip]
mod v0_10;
#[rustfmt::skip]
mod v0_11;
#[rustfmt::skip]
mod v0_12;

use std::any::TypeId;

use kenger_sdk::types::limits;

#[test]
fn names_of_release_0_1_are_aliases() {
    assert_eq!(TypeId::of::<kenger_sdk::Failure>(), TypeId::of::<kenger_sdk::EndpointError>());
    assert_eq!(TypeId::of::<kenger_sdk::Phase>(), TypeId::of::<kenger_sdk::RegistrationPhase>());
    assert_eq!(TypeId::of::<kenger_sdk::Arriving>(), TypeId::of::<kenger_sdk::TransportResponse>());
    assert_eq!(limits::SYNC_WAIT_MAX_MS, 300_000);
}
