//! The interface of the two networks in which a cluster can run.

use std::collections::BTreeMap;
use std::fmt;

use futures_util::future::LocalBoxFuture;

use super::links::{LinkFault, LinkFaultsId, LinkId, ProbeResult, Traffic};
use crate::cluster::Cluster;
use crate::member::MemberId;
use crate::settings::Settings;

/// The links between the members of one cluster. Link faults do not affect clients.
pub trait Network: fmt::Debug {
    /// Starts a cluster in this network, and waits until its members are ready.
    fn start(&self, settings: Settings) -> LocalBoxFuture<'_, Cluster>;

    /// Returns whether [`LinkFault::Impaired`] can delay packets.
    fn can_delay(&self) -> bool;

    /// Returns whether [`LinkFault::Cut`] can reset connections.
    fn can_reset(&self) -> bool;

    /// Returns whether [`LinkFault::Drops`] has an effect.
    fn can_filter(&self) -> bool;

    /// Adds faults to those in force.
    fn inject(&mut self, faults: BTreeMap<LinkId, LinkFault>) -> LinkFaultsId;

    /// Removes the faults that one call of [`Network::inject`] added.
    fn remove(&mut self, faults: LinkFaultsId);

    /// Sends test packets over a link.
    fn probe(&self, from: MemberId, to: MemberId, packets: u32) -> LocalBoxFuture<'_, ProbeResult>;

    /// Tests whether this kind of traffic passes a link. Without filters, all kinds fare alike.
    fn passes(&self, (from, to): LinkId, _traffic: Traffic) -> LocalBoxFuture<'_, bool> {
        Box::pin(async move { self.probe(from, to, 1).await.any_arrived() })
    }
}
