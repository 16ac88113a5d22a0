//! Decides from the results of its health checks whether a node is healthy. Uses no clock and no connection.

use std::io::ErrorKind;
use std::net::IpAddr;
use std::sync::Arc;

use kenger_outbound::check::GrpcHealth;
use kenger_types::HealthPath;
use kenger_types::policy::Protocol;
use kenger_types::reason::{self, Reason};

use super::endpoint::is_remote_error;
use crate::config::HealthConfig;
use crate::dial::BarredAddress;

/// The result of one health check.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum CheckResult {
    /// The node responded with this status.
    Status(u16),
    /// The node responded to a gRPC health check.
    Grpc(GrpcHealth),
    /// The node accepted a connection, and the check required no more.
    Connected,
    /// The node accepted a connection, but sent no valid HTTP response.
    NoResponse(ErrorKind),
    /// The TLS handshake failed for this reason.
    TlsFailed(Arc<Reason>),
    TlsTimeout,
    NoConnection(ErrorKind),
    /// The gateway may not connect to the node's address.
    Barred(IpAddr, BarredAddress),
    /// The check failed on this machine, and says nothing about the node.
    LocalError(ErrorKind),
}

impl CheckResult {
    /// Returns the result for a failed attempt to connect.
    pub(crate) fn no_connection(why: ErrorKind) -> Self {
        if is_remote_error(why) { CheckResult::NoConnection(why) } else { CheckResult::LocalError(why) }
    }

    /// Returns whether the node has responded, whatever it has said.
    pub(in crate::routing) fn is_response(&self) -> bool {
        matches!(self, CheckResult::Status(_) | CheckResult::Grpc(_) | CheckResult::Connected)
    }

    /// Returns whether the node passes by the strict rule of [`CheckHistory`].
    pub(in crate::routing) fn is_expected(&self, config: &HealthConfig) -> bool {
        match self {
            CheckResult::Status(status) => config.expects(*status),
            other => matches!(other, CheckResult::Connected | CheckResult::Grpc(GrpcHealth::Serving)),
        }
    }

    /// The same for the lenient rule.
    pub(crate) fn is_tolerated(&self, config: &HealthConfig) -> bool {
        match self {
            CheckResult::Status(status) => config.tolerates(*status),
            CheckResult::Grpc(health) if health.is_undisclosed() => config.grpc.is_none(),
            other => other.is_expected(config),
        }
    }

    /// Describes a failed check.
    pub(crate) fn describe(&self, path: &HealthPath, protocol: Protocol) -> Reason {
        match self {
            CheckResult::Status(status) => reason::health_status(*status, path),
            CheckResult::Grpc(health) => health.describe(),
            CheckResult::TlsFailed(cause) => reason::tls_failed(Reason::clone(cause)),
            CheckResult::TlsTimeout => reason::tls_timeout(),
            CheckResult::Connected => reason::only_connects(),
            CheckResult::NoResponse(ErrorKind::TimedOut) => reason::response_timeout(path),
            CheckResult::NoResponse(ErrorKind::InvalidData) => {
                let version: u8 = if protocol.is_http2() { 2 } else { 1 };
                reason::wrong_protocol(path, version)
            }
            CheckResult::NoResponse(why) if protocol.is_http2() => {
                reason::no_http2_response(path, reason::io_error(*why))
            }
            CheckResult::NoResponse(why) => reason::no_http1_response(path, reason::io_error(*why)),
            CheckResult::NoConnection(ErrorKind::TimedOut) => reason::connect_timeout(),
            CheckResult::NoConnection(why) => reason::io_error(*why),
            CheckResult::Barred(ip, why) => reason::address_barred(ip, why.describe()),
            CheckResult::LocalError(ErrorKind::NotFound) => reason::unresolved(),
            CheckResult::LocalError(why) => reason::cannot_check(reason::io_error(*why)),
        }
    }
}

/// The verdict on a node by one rule. It changes only after several results in a row (`rise` and `fall` in
/// the configuration).
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(in crate::routing) struct Verdict {
    /// `None` until the first good result, or until `fall` bad results.
    pub(in crate::routing) passes: Option<bool>,
    has_passed: bool,
    /// The number of results in a row that contradict `passes`.
    against: u32,
}

impl Verdict {
    fn add(&mut self, is_good: bool, config: &HealthConfig) {
        if self.passes == Some(is_good) {
            self.has_passed |= is_good;
            self.against = 0;
            return;
        }
        self.against += 1;
        let needed = match is_good {
            // A new node needs only one good check.
            true if !self.has_passed => 1,
            true => config.rise,
            false => config.fall,
        };
        if self.against >= needed {
            *self = Self { passes: Some(is_good), has_passed: self.has_passed || is_good, against: 0 };
        }
    }
}

/// The results of a node's checks, judged by two rules at the same time. The rule that applies depends on
/// other nodes and can change at any moment; see [`crate::routing::tables::target`].
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(in crate::routing) struct CheckHistory {
    /// Only the expected status is good.
    pub(in crate::routing) strict: Verdict,
    /// Any status below 500 is good, unless a policy names the statuses. For services that do not have the health path,
    /// or no gRPC health service.
    pub(in crate::routing) lenient: Verdict,
    pub(in crate::routing) last: Option<CheckResult>,
}

impl CheckHistory {
    /// Forgets all results except the verdict in effect, which stands until new results overturn it.
    pub(in crate::routing) fn restart(&mut self, is_strict: bool) {
        let verdict = Verdict { passes: self.passes(is_strict), ..Verdict::default() };
        self.strict = verdict;
        self.lenient = verdict;
    }

    /// Returns the verdict by one of the two rules.
    pub(in crate::routing) fn passes(&self, is_strict: bool) -> Option<bool> {
        if is_strict { self.strict.passes } else { self.lenient.passes }
    }

    /// Adds a result. Returns whether the node has failed the check.
    pub(in crate::routing) fn add(&mut self, result: CheckResult, config: &HealthConfig) -> bool {
        let result = self.last.insert(result);
        if matches!(result, CheckResult::LocalError(_)) {
            return false;
        }

        let strict = result.is_expected(config);
        let lenient = result.is_tolerated(config);
        let has_failed = !lenient || (self.had_expected_status() && !strict);
        self.strict.add(strict, config);
        self.lenient.add(lenient, config);
        has_failed
    }

    /// Returns whether the node has ever responded with the expected status.
    pub(in crate::routing) fn had_expected_status(&self) -> bool {
        self.strict.has_passed
    }

    /// Returns whether the last result agrees with both verdicts.
    pub(in crate::routing) fn is_settled(&self) -> bool {
        self.last.is_some() && self.strict.against == 0 && self.lenient.against == 0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn config(rise: u32, fall: u32) -> HealthConfig {
        HealthConfig { rise, fall, ..HealthConfig::default() }
    }

    /// Returns the strict verdict after each result.
    fn verdicts(rise: u32, fall: u32, statuses: &[u16]) -> Vec<Option<bool>> {
        let mut history = CheckHistory::default();
        let mut one = |status: &u16| {
            history.add(CheckResult::Status(*status), &config(rise, fall));
            history.strict.passes
        };
        statuses.iter().map(&mut one).collect()
    }

    #[test]
    fn a_verdict_changes_after_as_many_results_as_configured() {
        let (good, bad) = (Some(true), Some(false));
        assert_eq!(verdicts(1, 2, &[200, 500, 200, 500, 500, 200]), [good, good, good, good, bad, good]);
        assert_eq!(verdicts(2, 1, &[500, 200, 500, 200, 200]), [bad, good, bad, bad, good]);
        assert_eq!(verdicts(2, 2, &[500, 200]), [None, good], "a new node needs only one good check");
    }

    #[test]
    fn a_status_below_500_passes_only_the_lenient_rule() {
        let mut history = CheckHistory::default();
        for status in [404, 404, 401] {
            assert!(!history.add(CheckResult::Status(status), &config(2, 2)));
        }
        assert_eq!((history.strict.passes, history.lenient.passes), (Some(false), Some(true)));
        assert!(history.add(CheckResult::Status(500), &config(2, 2)));
        assert!(history.add(CheckResult::NoResponse(ErrorKind::TimedOut), &config(2, 2)));
        assert_eq!(history.lenient.passes, Some(false));
    }

    #[test]
    fn a_node_that_no_longer_has_the_health_path_fails_the_check() {
        let mut history = CheckHistory::default();
        assert!(!history.add(CheckResult::Status(200), &config(2, 2)));
        assert!(history.add(CheckResult::Status(404), &config(2, 2)));
    }

    #[test]
    fn a_check_that_fails_on_this_machine_changes_nothing() {
        let mut history = CheckHistory::default();
        history.add(CheckResult::Status(200), &config(1, 1));
        let before = (history.strict, history.lenient);
        assert!(!history.add(CheckResult::LocalError(ErrorKind::Other), &config(1, 1)));
        assert_eq!((history.strict, history.lenient), before);
    }
}
