//! The command `route explain`: runs the gateways' matcher on a URL.

use std::fmt;

use kenger_sdk::{Client, Consistency};
use kenger_types::NamespaceName;
use kenger_types::certificate::{self, CertificateStatus};
use kenger_types::route::{
    GroupName, HostPattern, Match, MatchError, RequestUrl, Route, RouteKey, RouteResolver, RouteTable,
    literals, redirect_of,
};
use serde::Serialize;

use super::view;
use crate::clock;
use crate::command::gateway;
use crate::error::CommandError;
use crate::output::{Output, count};

/// Maximum number of other routes, and of remarks, that an explanation names.
const ALTERNATIVES_MAX: usize = 10;

/// Also the JSON output.
#[derive(Serialize)]
struct Explanation<'a> {
    route: String,
    reason: String,
    /// Less specific routes that also match.
    overrides: Vec<String>,
    /// Routes whose restrictions and rate limits also apply, because a node may read the path as theirs.
    guards: Vec<String>,
    /// Gateways redirect the request to HTTPS first.
    https_redirect: bool,
    #[serde(flatten)]
    outcome: Outcome<'a>,
    #[serde(skip)]
    found: &'a Route,
    spec: serde_json::Value,
    certificate: Option<CertificateStatus>,
    gateways: usize,
}

#[derive(Serialize)]
#[serde(tag = "action", rename_all = "snake_case")]
enum Outcome<'a> {
    Forward { namespace: &'a NamespaceName, path: String, nodes_online: u64 },
    Redirect { status: u16, location: String },
    Hidden,
}

pub(super) async fn run(
    client: &Client,
    url: &str,
    group: &GroupName,
    output: Output,
) -> Result<(), CommandError> {
    let url = RequestUrl::parse(url)?;
    let routes =
        RouteResolver::new(view::specs(client, group, output).await?.into_iter().collect(), |route| route);
    let table = routes.table();
    let candidates = table.candidates(url.host.as_str().as_bytes());
    for remark in
        candidates.iter().flat_map(|(key, route)| literals::remarks(key, route)).take(ALTERNATIVES_MAX)
    {
        output.remark(remark.text());
    }
    let resolved = url.resolve(&routes).map_err(|error| unmatched(error, table, &url, group))?;
    let found = &resolved.found;

    let gateways = client.gateways().await?;
    let serving: Vec<_> = gateway::serving(&gateways, group).collect();
    let guards = resolved
        .guards
        .iter()
        .filter(|(key, guard)| guard.is_restricted() || resolved.counts_against(key, b"GET"));
    let explanation = Explanation {
        route: found.key.to_string(),
        reason: reason(found.key),
        overrides: overridden(table, found.key, &url),
        guards: guards.map(|(key, _)| key.to_string()).collect(),
        https_redirect: !url.is_https
            && !resolved.values().all(|route| route.allow_http)
            && serving.iter().any(|ingress| ingress.https),
        outcome: outcome(client, found).await?,
        found: found.value,
        spec: output.conceal(kenger_types::secret::of_route, found.value),
        certificate: certificate_of(&url.host, &client.certificates().await?.certificates).cloned(),
        gateways: serving.len(),
    };
    output.answer(&explanation, || explanation.to_string())
}

fn unmatched(
    error: MatchError,
    table: &RouteTable<Route>,
    url: &RequestUrl,
    group: &GroupName,
) -> CommandError {
    let candidates = table.candidates(url.host.as_str().as_bytes());
    let names: Vec<_> = candidates.iter().take(ALTERNATIVES_MAX).map(|(key, _)| key.to_string()).collect();

    CommandError::NotFound(match (error, candidates.first()) {
        (MatchError::UnsafePath(reason), _) => format!("gateways respond with 400: {reason}"),
        (MatchError::NoRoute, None) => {
            format!(
                "gateways respond with 404: no route of the group {group:?} matches the host {:?}",
                url.host
            )
        }
        (MatchError::NoRoute, Some((key, _))) => format!(
            "gateways respond with 404: only the routes of the most specific host {:?} count, and none matches the path\n  {}",
            key.host,
            names.join("\n  ")
        ),
    })
}

fn reason(key: &RouteKey) -> String {
    let host = match key.host.wildcard_suffix() {
        None => "the host matches exactly".to_owned(),
        Some("") => "no more specific host than * matches".to_owned(),
        Some(_) => format!("{} is the longest matching wildcard", key.host),
    };
    let path = if key.exact { "the exact path" } else { "the longest matching prefix" };
    format!("{host}, and {} is {path}", key.path)
}

/// Returns the other routes that would match if they were the only one.
fn overridden(table: &RouteTable<Route>, winner: &RouteKey, url: &RequestUrl) -> Vec<String> {
    let matches_alone = |key: &RouteKey| {
        RouteTable::from_iter([(key.clone(), ())])
            .find(url.host.as_str().as_bytes(), url.target.as_bytes())
            .is_ok()
    };
    let others = table.iter().map(|(key, _)| key).filter(|key| *key != winner && matches_alone(key));
    others.take(ALTERNATIVES_MAX).map(ToString::to_string).collect()
}

async fn outcome<'a>(client: &Client, found: &Match<'a, '_, Route>) -> Result<Outcome<'a>, CommandError> {
    let route = found.value;
    if let Some((status, location)) = redirect_of(route, found) {
        return Ok(Outcome::Redirect { status, location });
    }
    let Some(namespace) = &route.namespace else { return Ok(Outcome::Hidden) };

    let namespaces = client.namespaces(Consistency::Linearizable).await?.data;
    let online = namespaces.iter().find(|it| it.name == *namespace).and_then(|it| it.online_count);
    let path = String::from_utf8_lossy(&found.forwarded_target(route.strip_prefix).concat()).into_owned();
    Ok(Outcome::Forward { namespace, path, nodes_online: online.unwrap_or(0) })
}

/// Returns the certificate that gateways present, or else the order that has not produced one yet.
fn certificate_of<'a>(host: &HostPattern, all: &'a [CertificateStatus]) -> Option<&'a CertificateStatus> {
    let issued = all.iter().filter_map(|status| Some((status, status.certificate.clone()?)));
    // Clients send no server name for an IP address (RFC 6066, section 3).
    let server_name = host.dns_name().unwrap_or_default();
    let selected = certificate::select(issued, |(_, certificate)| certificate, server_name, clock::now());
    let ordered = || all.iter().find(|status| status.name.strip_prefix("acme:") == Some(host.as_str()));
    selected.map(|(status, _)| status).or_else(|| host.dns_name().and_then(|_| ordered()))
}

fn describe_certificate(status: Option<&CertificateStatus>) -> String {
    let Some(status) = status else {
        return "none, so HTTPS fails; see `kengerctl acme enable` and `kengerctl cert add` (with --default for an IP address)".to_owned();
    };

    let mut parts = vec![format!("{} ({})", status.name, status.state)];
    parts.extend(
        status.certificate.iter().map(|it| format!("for {} until {}", it.names.join(", "), it.not_after)),
    );
    parts.extend(status.detail.clone());
    parts.extend(status.last_error.iter().map(|error| format!("last error: {error}")));
    parts.join("; ")
}

impl fmt::Display for Explanation<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut line =
            |label: &str, text: &str| if text.is_empty() { Ok(()) } else { writeln!(f, "{label:<13}{text}") };
        line("route", &self.route)?;
        line("because", &self.reason)?;
        line("overrides", &self.overrides.join(", "))?;
        line("guarded by", &self.guards.join(", "))?;
        if self.https_redirect {
            line("first", "308 to HTTPS, because the route lacks --allow-http")?;
            if self.certificate.as_ref().is_none_or(|status| status.certificate.is_none()) {
                line(
                    "but",
                    "without a certificate, gateways respond with 503, or with the route's own redirect",
                )?;
            }
        }

        match &self.outcome {
            Outcome::Forward { namespace, path, nodes_online } => {
                line("namespace", &format!("{namespace}, {} online", count(*nodes_online, "node")))?;
                line("forwards", path)?;
            }
            Outcome::Redirect { status, location } => line("redirects", &format!("{status} to {location}"))?,
            Outcome::Hidden => line("namespace", "hidden from this token")?,
        }

        line("options", &self.found.options().join(", "))?;
        line("certificate", &describe_certificate(self.certificate.as_ref()))?;
        line("served by", &count(self.gateways as u64, "gateway"))
    }
}
