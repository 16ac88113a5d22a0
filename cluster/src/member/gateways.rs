//! The part of a [`Member`]'s interface that concerns gateways, and the rollouts that they report on.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use kenger_outbound::Prometheus;
use kenger_types::api::{RolloutDetails, RolloutNow};
use kenger_types::gateway::{Delay, ForgetOutcome, Gateway, GatewayReport, WithDiagnostics};
use kenger_types::{Extended, GatewayName, NamespaceName};
use tokio::sync::watch;

use super::Member;
use crate::error::ReadError;
use crate::gateways::{Condition, Reader};

type ActiveRollouts = BTreeMap<NamespaceName, Extended<RolloutNow, RolloutDetails>>;

impl Member {
    /// Takes the report of a gateway.
    ///
    /// # Errors
    /// There is no leader, or it knows too many gateways already.
    pub fn report_gateway(
        &self,
        report: WithDiagnostics<GatewayReport>,
    ) -> BoxFuture<'_, Result<(), ReadError>> {
        Box::pin(self.parts().gateways.report(report))
    }

    /// Notes that a client was sent data and may route by it, because it may not report itself.
    pub fn note_reader(&self, reader: Reader) {
        self.parts().gateways.note(reader);
    }

    /// Returns whether the leader has recently listed this client. Asks nobody.
    pub fn knows_reader(&self, reader: &Reader) -> bool {
        self.parts().gateways.knows(reader)
    }

    /// Lists the gateways that the leader knows.
    ///
    /// # Errors
    /// No leader responded.
    pub fn gateways(&self) -> BoxFuture<'_, Result<Vec<WithDiagnostics<Gateway>>, ReadError>> {
        Box::pin(self.parts().gateways.list())
    }

    /// Removes the dead processes of a gateway, and with `force` also those that members reject.
    ///
    /// # Errors
    /// There is no leader.
    pub fn forget_gateway<'a>(
        &'a self,
        name: &'a GatewayName,
        force: bool,
    ) -> BoxFuture<'a, Result<ForgetOutcome, ReadError>> {
        Box::pin(self.parts().gateways.forget(name, force))
    }

    /// Asks all gateways for reports, and waits for them for a moment.
    ///
    /// # Errors
    /// There is no leader.
    pub fn refresh_gateways(&self) -> BoxFuture<'_, Result<(), ReadError>> {
        Box::pin(self.parts().gateways.refresh())
    }

    /// Sets the server that evaluates the queries of rollouts while this member leads.
    pub fn set_prometheus(&self, server: Option<Arc<Prometheus>>) {
        self.parts().queries.set_server(server);
    }

    /// Returns the current stats of all active rollouts.
    ///
    /// # Errors
    /// There is no leader.
    pub fn rollouts(&self) -> BoxFuture<'_, Result<ActiveRollouts, ReadError>> {
        Box::pin(self.parts().gateways.rollouts())
    }

    /// Returns the number of gateways that meet the condition, and the other gateways. Waits for them, for at most
    /// `wait` and half a second.
    ///
    /// # Errors
    /// No leader responded.
    pub fn gateway_delays(
        &self,
        condition: Condition,
        wait: Duration,
    ) -> BoxFuture<'_, Result<(u64, Vec<Delay>), ReadError>> {
        Box::pin(self.parts().gateways.delays(condition, wait))
    }

    /// Notifies when gateways should report immediately. The number has no meaning but to differ.
    pub fn reports_wanted(&self) -> watch::Receiver<u64> {
        self.parts().gateways.wanted()
    }
}
