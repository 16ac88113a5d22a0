//! Decides which gateways, namespaces, certificates and tokens have a problem. Reads no clock.

use std::collections::BTreeSet;

use kenger_cluster::certificates;
use kenger_cluster::state::{NodeRecord, State};
use kenger_types::api::tls::MemberTls;
use kenger_types::certificate::{ACME_PREFIX, CertificateState, CertificateStatus};
use kenger_types::cluster::MemberStatus;
use kenger_types::gateway::{Gateway, GatewayStatus, WithDiagnostics};
use kenger_types::metadata::CONTAINER_ID_KEY;
use kenger_types::problem::{Problem, Subject};
use kenger_types::reason::{self, Reason, code};
use kenger_types::resource::Kind;
use kenger_types::route::{Route, namespaces_in_maintenance};
use kenger_types::standing::Standing;
use kenger_types::text::shell_word;
use kenger_types::{NamespaceName, NodeStatus, Timestamp};

use crate::access::issued::{IssuedToken, TokenEnd};

const HOUR_MS: u64 = 3_600_000;
/// A member's `tls_cert_file` is about to expire for this time, whatever its lifetime.
pub(crate) const API_CERTIFICATE_WARNING_MS: u64 = 7 * 24 * HOUR_MS;
/// An expired token is listed for as long as its warning was, and at least for this time.
const TOKEN_EXPIRED_MIN_MS: u64 = 24 * HOUR_MS;
/// A renewal without an error is a problem if it takes longer.
const RENEWAL_MAX_MS: u64 = HOUR_MS;

/// The problems of a namespace that follow from stopping its nodes.
const OUTAGES: [&str; 4] =
    [code::namespace_unserved, code::heartbeats_stopped, code::version_lost, code::address_failing];

pub(super) type Gateways = [WithDiagnostics<Gateway>];

/// Advises to wait if writes fail because the majority needs a voter that is still receiving a snapshot. Only that voter
/// knows of the transfer, so the diagnosis has suspected disks and links.
pub(super) fn explain_outage_by_snapshots(problems: &mut [Problem], members: &[MemberStatus]) {
    let has = |member: &MemberStatus, code: &str| {
        problems.iter().any(|problem| problem.reason.code() == code && problem.name == member.id.to_string())
    };
    let voters: Vec<_> = members.iter().filter(|member| member.voter).collect();
    let majority = voters.len() / 2 + 1;
    let (receiving, complete): (Vec<_>, Vec<_>) = voters
        .into_iter()
        .filter(|member| member.is_reachable())
        .filter(|member| !has(member, code::disk_stalled) && !has(member, code::snapshot_not_stored))
        .partition(|member| has(member, code::receiving_snapshot));

    let is_cause = complete.len() < majority && complete.len() + receiving.len() >= majority;
    let outage = problems.iter_mut().find(|problem| problem.reason.code() == code::not_committing);
    if let Some(outage) = outage.filter(|_| is_cause) {
        let ids: Vec<_> = receiving.iter().map(|member| member.id.to_string()).collect();
        outage.remedy = reason::await_snapshot(ids.join(", "));
    }
}

pub(super) fn of_gateway(gateway: &WithDiagnostics<Gateway>, all: &Gateways) -> Option<Problem> {
    let WithDiagnostics { inner: Gateway { name, .. }, diagnostics, .. } = gateway;
    let has_successor = || all.iter().any(|it| it.name == *name && it.status != GatewayStatus::Silent);

    let (reason, remedy) = if let Some(cause) = &diagnostics.cut_off {
        (reason::gateway_cut_off(name, cause.clone()), reason::replace_credentials(shell_word(name.as_str())))
    } else if let Some(cluster) = diagnostics.foreign_cluster {
        (reason::gateway_foreign(name, cluster), reason::replace_cluster(cluster))
    } else if gateway.diagnostics.down && !has_successor() {
        (reason::gateway_down(name), reason::restart_gateway(shell_word(name.as_str())))
    } else {
        let ingress = diagnostics.ingress.as_ref().filter(|ingress| ingress.keys_missing > 0)?;
        (
            reason::gateway_lacks_keys(name, ingress.keys_missing, ingress.key_error.as_ref()?),
            reason::grant_keys(),
        )
    };
    Some(Problem::new(Subject::Gateway, name, reason, remedy))
}

pub(super) fn of_resolver(gateway: &WithDiagnostics<Gateway>) -> Option<Problem> {
    let servers = gateway.diagnostics.failing_name_servers.iter().map(ToString::to_string);
    let servers = servers.reduce(|all, next| format!("{all}, {next}"))?;
    let failing = reason::resolver_failing(&gateway.name, servers);
    Some(Problem::new(Subject::Gateway, &gateway.name, failing, reason::repair_resolver()))
}

pub(super) fn of_report(gateway: &WithDiagnostics<Gateway>) -> Option<Problem> {
    let omission = gateway.diagnostics.omission(&gateway.name)?;
    Some(Problem::new(Subject::Gateway, &gateway.name, omission, reason::divide_gateways()))
}

pub(super) fn of_bridge(gateway: &WithDiagnostics<Gateway>) -> Option<Problem> {
    let bridge = gateway.diagnostics.rejected_bridge?;
    let hidden = reason::client_address_hidden(&gateway.name, bridge);
    Some(Problem::new(Subject::Gateway, &gateway.name, hidden, reason::reveal_clients_safely(bridge)))
}

pub(super) fn of_proxy(gateway: &WithDiagnostics<Gateway>) -> Option<Problem> {
    let proxy = gateway.diagnostics.untrusted_proxy?;
    let untrusted = reason::proxy_untrusted(&gateway.name, proxy);
    let remedy = match gateway.diagnostics.untrusted_proxy_is_bridge {
        true => reason::distrust_bridge(proxy),
        false => reason::trust_own_proxy(proxy),
    };
    Some(Problem::new(Subject::Gateway, &gateway.name, untrusted, remedy))
}

/// Checks the namespaces that a route or a gateway's listener forwards to.
pub(super) fn of_namespaces(state: &State, gateways: &Gateways) -> Vec<Problem> {
    let (reporting, silent): (Vec<&WithDiagnostics<Gateway>>, Vec<_>) = gateways
        .iter()
        .filter(|it| it.version.is_some())
        .partition(|it| it.status == GatewayStatus::Reporting);
    let routed = state.resource_records(Route::NAME).filter_map(|route| route.ns.as_ref());

    let problem = |ns: &NamespaceName| {
        let mut serving = reporting.clone();
        serving.retain(|it| it.namespaces.contains_key(ns));
        // Otherwise a failing node would seem to recover when its gateway falls silent.
        if serving.is_empty() {
            serving.extend(silent.iter().copied().filter(|it| it.namespaces.contains_key(ns)));
        }
        let unserved = reason::namespace_unserved(ns, why_unserved(state, ns, &serving)?);
        Some(Problem::new(Subject::Namespace, ns, unserved, reason::start_service(ns)))
    };
    routed.chain(listened(gateways)).collect::<BTreeSet<_>>().into_iter().filter_map(problem).collect()
}

/// Returns the namespaces that the listeners of reporting gateways name.
fn listened(gateways: &Gateways) -> impl Iterator<Item = &NamespaceName> {
    let reporting =
        gateways.iter().filter(|it| it.version.is_some() && it.status == GatewayStatus::Reporting);
    // Without routes, the list of a routing gateway may be that of its token.
    reporting.filter(|it| it.diagnostics.ingress.is_none()).flat_map(|it| it.namespaces.keys())
}

/// Removes the problems that only say that a service is down, if all of its routes are in maintenance.
pub(super) fn drop_planned_outages(problems: &mut Vec<Problem>, state: &State, gateways: &Gateways) {
    let is_outage = |problem: &Problem| OUTAGES.contains(&problem.reason.code());
    if !problems.iter().any(is_outage) {
        return;
    }

    let routes: Vec<_> = state.resources::<Route>().map(|stored| stored.value).collect();
    let mut planned = namespaces_in_maintenance(&routes);
    for ns in listened(gateways) {
        planned.remove(ns);
    }
    problems.retain(|it| {
        !(is_outage(it) && it.name.parse::<NamespaceName>().is_ok_and(|ns| planned.contains(&ns)))
    });
}

/// Checks the paths that completed rollouts could not test.
pub(super) fn of_releases(state: &State, gateways: &Gateways) -> Vec<Problem> {
    let problem = |(ns, evidence): (&NamespaceName, &Reason)| {
        let namespace = state.namespace(ns)?;
        let rollout = namespace.rollouts.last()?;
        let remedy =
            match state.nodes_of(namespace.id).any(|node| node.metadata.get(CONTAINER_ID_KEY).is_some()) {
                true => reason::roll_back_containers(),
                false => reason::roll_back_release(ns, shell_word(rollout.from.label())),
            };
        Some(Problem::new(Subject::Namespace, ns, reason::release_regressed(ns, evidence.clone()), remedy))
    };
    gateways.iter().flat_map(|gateway| &gateway.diagnostics.regressions).filter_map(problem).collect()
}

/// Checks the addresses of host names. The registry knows such a name as one node, which is fit while one address serves.
pub(super) fn of_addresses(gateways: &Gateways) -> Vec<Problem> {
    let problem = |(ns, cause): (&NamespaceName, &Reason)| {
        Problem::new(
            Subject::Namespace,
            ns,
            reason::address_failing(ns, cause.clone()),
            reason::check_address(),
        )
    };
    gateways.iter().flat_map(|gateway| &gateway.diagnostics.failing_addresses).map(problem).collect()
}

/// A node serves if one gateway finds it fit. It may be draining, or have no heartbeats.
fn why_unserved(state: &State, ns: &NamespaceName, gateways: &[&WithDiagnostics<Gateway>]) -> Option<Reason> {
    let is_weighted = |node: &NodeRecord| node.own_weight().get() > 0 && !node.declared.is_not_serving;
    let namespace = state.namespace(ns)?;
    let standings = state.standings(namespace);
    let standing = |node: &NodeRecord| standings.of(node.version().as_str());

    let mut cause = None;
    for node in state
        .candidates_of(namespace.id)
        .iter()
        .filter(|node| is_weighted(node) && standing(node).may_serve())
    {
        let is_online = node.status == NodeStatus::Online;
        if is_online && gateways.is_empty() {
            return None;
        }
        for gateway in gateways {
            let may_serve = is_online || gateway.status == GatewayStatus::Reporting;
            match gateway.nodes.iter().find(|used| used.id == node.id) {
                Some(used) if used.problem.is_none() && may_serve => return None,
                Some(used) if cause.is_none() => {
                    let problem = gateway.diagnostics.problem(used);
                    cause = problem.map(|problem| reason::at_node(node.host.authority(node.port), problem));
                }
                None if is_online => return None,
                _ => {}
            }
        }
    }

    let only_held = || {
        let node = state
            .nodes_of(namespace.id)
            .find(|node| node.status == NodeStatus::Online && !standing(node).may_serve())?;
        let version = node.version();
        Some(match standing(node) {
            Standing::Rejected => reason::only_rejected(ns, shell_word(version.label())),
            _ => reason::only_standby(ns, shell_word(version.label())),
        })
    };
    Some(cause.or_else(only_held).unwrap_or_else(reason::no_weighted_node))
}

pub(super) fn of_certificate(status: &CertificateStatus, now: Timestamp) -> Option<Problem> {
    use CertificateState::{Expired, Expiring, Failing, Pending, Renewing};

    let name = &status.name;
    let expiry = status.certificate.as_ref().map(|certificate| certificate.not_after);
    let is_late = status.next_order_at.is_some_and(|due| due.unix_ms() + RENEWAL_MAX_MS < now.unix_ms());
    let is_stuck = matches!(status.state, Pending | Renewing) && (status.detail.is_some() || is_late);
    let cause =
        status.last_error.as_ref().or(status.detail.as_ref()).map_or("the order is not complete", |it| it);

    let reason = match expiry {
        _ if !is_stuck && !matches!(status.state, Failing | Expiring | Expired) => return None,
        Some(time) if time < now => reason::certificate_expired(name, time),
        Some(time) => reason::certificate_not_renewed(name, time, cause),
        None => reason::certificate_not_issued(name, cause),
    };
    let remedy = name.strip_prefix(ACME_PREFIX).map_or_else(reason::upload_certificate, reason::retry_order);
    Some(Problem::new(Subject::Certificate, name, reason, remedy))
}

/// Checks the hosts that ACME does not try to get a certificate for.
pub(super) fn of_hosts(state: &State, gateways: &Gateways, now: Timestamp) -> Vec<Problem> {
    let listeners = gateways.iter().filter_map(|gateway| gateway.diagnostics.ingress.as_ref());
    let groups = |needs_certificates: bool| {
        let https = listeners
            .clone()
            .filter(|ingress| ingress.https && ingress.needs_certificates == needs_certificates);
        https.map(|ingress| ingress.group.clone()).collect()
    };
    let mut missing = certificates::missing(state, &groups(false), now);
    missing.extend(certificates::missing_without_proxy(state, &groups(true), now));

    let problem = |(host, cause): (String, &str)| {
        let remedy = if cause == certificates::NOT_ENABLED {
            reason::set_up_https()
        } else {
            reason::provide_certificate()
        };
        Problem::new(Subject::Certificate, &host, reason::certificate_missing(&host, cause), remedy)
    };
    missing.into_iter().map(problem).collect()
}

pub(super) fn of_api_certificate(report: &MemberTls, now: Timestamp) -> Option<Problem> {
    let is_soon = |expiry: &Timestamp| expiry.unix_ms() < now.unix_ms() + API_CERTIFICATE_WARNING_MS;
    let expiring =
        reason::member_certificate_expiring(report.id.0, report.certificate_expires_at.filter(is_soon)?);
    Some(Problem::new(Subject::Member, report.id, expiring, reason::renew_cert_file()))
}

/// A token that is short-lived, was revoked, or expired long ago is a problem only if a client still sends it. The member that
/// gets it raises that problem.
pub(super) fn of_token(name: &str, token: &IssuedToken, now: Timestamp) -> Option<Problem> {
    let lifetime = token.lifetime().filter(|lifetime| !lifetime.is_short())?;
    let listed_ms = lifetime.warning_ms().max(TOKEN_EXPIRED_MIN_MS);

    match token.end(now) {
        None => lifetime.warning(name, now),
        Some(TokenEnd::Expired(at)) if now.unix_ms().saturating_sub(at.unix_ms()) < listed_ms => Some(
            Problem::new(Subject::Token, name, reason::token_expired(name, at), reason::replace_token(name)),
        ),
        Some(_) => None,
    }
}

#[cfg(test)]
mod tests {
    use kenger_types::certificate::Source;
    use serde_json::json;

    use super::*;

    #[test]
    fn a_certificate_is_a_problem_if_nothing_is_renewing_it() {
        use CertificateState::*;

        let hour = |hours: u64| Timestamp::from_unix_ms(hours * HOUR_MS);
        let pem = include_str!("../../../../sdk/internal/tls/tests/shop.test.pem");
        let certificate = kenger_cluster::tls::Identity::from_pem(pem).unwrap().describe(Source::Acme);
        for (state, expiry, due, detail, expected) in [
            (Valid, Some(200), 150, None, None),
            (Unused, Some(50), 0, Some("no route"), None),
            (Pending, None, 100, None, None),
            (Renewing, Some(200), 99, None, None),
            (Renewing, Some(200), 98, None, Some("certificate_not_renewed")),
            (Renewing, Some(200), 100, Some("no gateway"), Some("certificate_not_renewed")),
            (Failing, Some(200), 101, None, Some("certificate_not_renewed")),
            (Expiring, Some(200), 0, None, Some("certificate_not_renewed")),
            (Failing, None, 101, None, Some("certificate_not_issued")),
            (Expired, Some(99), 101, None, Some("certificate_expired")),
        ] {
            let mut status = CertificateStatus::new("acme:shop.test".to_owned(), Source::Acme, state);
            status.certificate = expiry.map(|expiry| {
                let mut certificate = certificate.clone();
                certificate.not_after = hour(expiry);
                certificate
            });
            status.next_order_at = Some(hour(due));
            status.detail = detail.map(str::to_owned);

            let problem = of_certificate(&status, hour(100));
            assert_eq!(problem.as_ref().map(|it| it.reason.code()), expected, "{status:?}");
            assert!(problem.is_none_or(|it| it.remedy.text().ends_with("cert renew shop.test`")));
        }
    }

    #[test]
    fn a_silent_gateway_is_down_if_it_has_reported_and_has_no_successor() {
        let gateway = |status: &str, down: bool| -> WithDiagnostics<Gateway> {
            let json = json!({
                "name": "edge 1", "status": status, "revision": 1, "lag": 0, "namespaces": {}, "heard_ms_ago": 0,
                "down": down,
            });
            serde_json::from_value(json).unwrap()
        };
        let dead = gateway("silent", true);

        assert!(of_gateway(&dead, &[]).unwrap().remedy.text().ends_with("forget 'edge 1'`"));
        assert_eq!(of_gateway(&dead, &[gateway("reporting", false)]), None);
        assert_eq!(of_gateway(&gateway("silent", false), &[]), None);
    }
}
