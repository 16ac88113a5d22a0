//! Reads the definitions of services and checks as Consul does: field names in any case, with or without underscores.

use std::collections::BTreeMap;
use std::time::Duration;

use axum::http::header::{CONTENT_LENGTH, TRANSFER_ENCODING};
use axum::http::{HeaderName, HeaderValue, Uri};
use kenger_api::adapter::Result;
use kenger_cluster::state::NodeRecord;
use kenger_types::api::NodeAddress;
use kenger_types::limits::TTL_SECONDS_MAX;
use kenger_types::metadata::VERSION_KEY;
use kenger_types::{ApiError, Host, NodeStatus, parse};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value, json};

use crate::http::{self, parsed, unsupported};
use crate::node_data::{Check, ConsulOrigin, HttpProbe, NodeData, Probe, Status, Thresholds, TlsProbe};
use crate::registration::{self, Registration};
use crate::weight::ClientWeight;
use crate::{names, parameters};

const CHECKS_MAX: usize = 8;
/// Consul's shortest interval.
const INTERVAL_MIN: Duration = Duration::from_secs(1);
/// Consul's minimum. A service that is still starting must get further probes.
const DEREGISTER_AFTER_MIN: Duration = Duration::from_secs(60);
/// Consul's default, and the limit here, because a probe occupies one of few permits.
const TIMEOUT_MAX: Duration = Duration::from_secs(10);
/// Fields whose keys are the user's.
const MAPS: [&str; 3] = ["meta", "header", "taggedaddresses"];
const ONE_KIND: &str = "needs exactly one of TTL, HTTP, GRPC and TCP";

#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct ServiceDefinition {
    name: String,
    id: String,
    address: String,
    port: Value,
    tags: Vec<String>,
    taggedaddresses: Map<String, Value>,
    meta: Map<String, Value>,
    weights: Weights,
    check: Option<CheckDefinition>,
    checks: Vec<CheckDefinition>,
    enabletagoverride: bool,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Weights {
    passing: Option<f64>,
    warning: Option<u16>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct CheckDefinition {
    id: String,
    checkid: String,
    pub(super) name: String,
    notes: String,
    pub(super) output: String,
    pub(super) serviceid: String,
    pub(super) status: String,
    ttl: Value,
    http: String,
    method: String,
    header: BTreeMap<String, Vec<String>>,
    tcp: String,
    tcpusetls: bool,
    grpc: String,
    grpcusetls: bool,
    tlsservername: String,
    tlsskipverify: bool,
    interval: Value,
    timeout: Value,
    deregistercriticalserviceafter: Value,
    disableredirects: bool,
    successbeforepassing: u32,
    failuresbeforewarning: u32,
    failuresbeforecritical: u32,
}

fn normalize(value: Value) -> Value {
    let field = |(name, value): (String, Value)| {
        let name = name.replace('_', "").to_ascii_lowercase();
        let value = if MAPS.contains(&name.as_str()) { value } else { normalize(value) };
        (name, value)
    };
    match value {
        Value::Object(fields) => fields.into_iter().map(field).collect::<Map<_, _>>().into(),
        Value::Array(items) => items.into_iter().map(normalize).collect(),
        other => other,
    }
}

/// `kind` is `service` or `check`.
pub(super) fn read<T: DeserializeOwned>(kind: &str, body: &[u8]) -> Result<T> {
    let definition = normalize(http::json_value("", body)?);
    let checks = definition["checks"].as_array().into_iter().flatten().chain([&definition["check"]]);
    for (kind, fields) in checks.map(|check| ("check", check)).chain([(kind, &definition)]) {
        let fields = fields.as_object().into_iter().flatten().filter(|(_, value)| is_set(value));
        parameters::check(
            kind,
            fields.map(|(name, value)| (name.as_str(), value.as_str().unwrap_or_default())),
        )?;
    }
    http::from_value(&definition)
}

impl ServiceDefinition {
    /// Without an address, the service is on the `agent` machine.
    pub(super) fn registration(self, agent: &Host) -> Result<Registration> {
        let lacks_port = !is_set(&self.port);
        let port = if lacks_port { u16::MAX.into() } else { self.port };
        let host = if self.address.is_empty() { agent.to_string() } else { self.address };
        let address = NodeAddress {
            ns: names::namespace("Name", &[&self.name])?,
            host: registration::host("Address", &host)?,
            port: serde_json::from_value(port).map_err(|error| ApiError::invalid("Port", error))?,
        };

        // Clients from before Consul had metadata put it into tags.
        let mut metadata = registration::metadata(self.meta);
        if let Some(version) =
            self.tags.iter().find_map(|tag| tag.strip_prefix(VERSION_KEY)?.strip_prefix('='))
        {
            metadata.entry(VERSION_KEY.to_owned()).or_insert_with(|| version.to_owned());
        }

        let id = if self.id.is_empty() { self.name.clone() } else { self.id };
        let origin = ConsulOrigin {
            name: self.name,
            id: id.clone(),
            agent: agent.clone(),
            tags: self.tags,
            tagged_addresses: self.taggedaddresses.into_iter().map(tagged_address).collect(),
            lacks_port,
            tag_override: self.enabletagoverride,
            warning_weight: self.weights.warning.filter(|weight| *weight != 1),
            maintenance_reason: String::new(),
        };
        let mut registration = Registration {
            address,
            weight: ClientWeight::new("Weights.Passing", self.weights.passing.unwrap_or(1.0), u16::MAX)?,
            metadata,
            ttl_seconds: None,
            health_path: None,
            zone: None,
            data: NodeData { consul: Some(origin), persistent: true, ..NodeData::default() },
        };

        let checks: Vec<_> =
            self.check.into_iter().chain(self.checks).filter(|check| !check.is_empty()).collect();
        let is_numbered = checks.len() > 1;
        for (number, check) in (1..).zip(checks) {
            let default_id =
                if is_numbered { format!("service:{id}:{number}") } else { format!("service:{id}") };
            check.add_to(&mut registration, &default_id)?;
        }
        Ok(registration)
    }
}

impl CheckDefinition {
    fn is_empty(&self) -> bool {
        let has_target = [&self.http, &self.tcp, &self.grpc].iter().any(|target| !target.is_empty());
        !(has_target || is_set(&self.ttl) || is_set(&self.interval))
    }

    /// Replaces a check with the same id.
    pub(super) fn add_to(self, registration: &mut Registration, default_id: &str) -> Result<()> {
        let ids = [&self.checkid, &self.id, default_id];
        let id = ids
            .into_iter()
            .find(|id| !id.is_empty())
            .ok_or_else(|| ApiError::invalid("Name", "is required"))?;
        remove_check(registration, id);

        let probe = self.probe(&registration.address.host)?;
        match (&probe, duration("TTL", &self.ttl)?) {
            (None, Some(_)) if registration.data.has_ttl_check() => {
                return Err(unsupported("several TTL checks of one service"));
            }
            (None, Some(ttl)) => {
                registration.ttl_seconds = Some(registration::ttl("TTL", milliseconds(ttl).div_ceil(1_000))?);
            }
            (Some(Probe { port, http: Some(http), tls: None, .. }), None)
                if *port == registration.address.port && http.headers.is_empty() =>
            {
                // Gateways check the same path.
                registration.health_path = http.target.parse().ok();
            }
            (Some(_), None) => {}
            _ => return Err(ApiError::invalid("Check", ONE_KIND)),
        }

        let status = match self.status.as_str() {
            // As in Consul: many programs register before they listen.
            "" => Status::Critical,
            text => status(text)?,
        };
        let deregister_after =
            duration("DeregisterCriticalServiceAfter", &self.deregistercriticalserviceafter)?;
        let critical = self.failuresbeforecritical;
        let warning = if self.failuresbeforewarning == 0 { critical } else { self.failuresbeforewarning };
        registration.data.checks.push(Check {
            id: id.to_owned(),
            name: self.name.clone(),
            deregister_after_ms: deregister_after.map(|after| milliseconds(after.max(DEREGISTER_AFTER_MIN))),
            standalone: !self.serviceid.is_empty(),
            probe,
            status,
            notes: self.notes,
            output: String::new(),
            thresholds: Thresholds { passing: self.successbeforepassing, warning, critical },
        });
        registration.data.persistent = !registration.data.has_ttl_check();
        if registration.data.checks.len() > CHECKS_MAX {
            return Err(ApiError::invalid("Checks", format!("a service has at most {CHECKS_MAX} checks")));
        }
        Ok(())
    }

    fn probe(&self, own: &Host) -> Result<Option<Probe>> {
        let mut http = None;
        let mut grpc = None;
        let (field, authority, uses_tls) = match (self.http.as_str(), self.tcp.as_str(), self.grpc.as_str()) {
            ("", "", "") => return Ok(None),
            ("", tcp, "") => ("TCP", tcp.to_owned(), self.tcpusetls),
            ("", "", target) => {
                let (authority, service) = target.split_once('/').unwrap_or((target, ""));
                grpc = Some(service.to_owned());
                ("GRPC", authority.to_owned(), self.grpcusetls)
            }
            (url, "", "") => {
                let url = parsed("HTTP", url)?;
                http = Some(self.http_probe(&url)?);
                ("HTTP", host_and_port(&url)?, url.scheme_str() == Some("https"))
            }
            _ => return Err(ApiError::invalid("Check", ONE_KIND)),
        };

        let authority = if authority.starts_with(':') { format!("localhost{authority}") } else { authority };
        let (host, port) =
            parse::split_host_port(&authority).map_err(|error| ApiError::invalid(field, error))?;
        if !registration::is_own_host(&host, own) {
            let what = format!("a check must go to the service's own address {own}, not to {host}");
            return Err(ApiError::invalid(field, what));
        }

        let server_name =
            if self.tlsservername.is_empty() { host } else { parsed("TLSServerName", &self.tlsservername)? };
        let interval = duration("Interval", &self.interval)?
            .ok_or_else(|| ApiError::invalid("Interval", "is required"))?;
        Ok(Some(Probe {
            port: parsed(field, port)?,
            http,
            grpc,
            tls: uses_tls.then_some(TlsProbe { server_name, skip_verify: self.tlsskipverify }),
            interval_ms: milliseconds(
                interval.clamp(INTERVAL_MIN, Duration::from_secs(TTL_SECONDS_MAX.into())),
            ),
            timeout_ms: milliseconds(
                duration("Timeout", &self.timeout)?.unwrap_or(TIMEOUT_MAX).min(TIMEOUT_MAX),
            ),
        }))
    }

    fn http_probe(&self, url: &Uri) -> Result<HttpProbe> {
        let head = match self.method.to_ascii_uppercase().as_str() {
            "" | "GET" => false,
            "HEAD" => true,
            other => {
                return Err(unsupported(format_args!("checks with the method {other:?}; use GET or HEAD")));
            }
        };

        let mut headers = Vec::new();
        for (name, values) in &self.header {
            let is_framing =
                [CONTENT_LENGTH, TRANSFER_ENCODING].contains(&parsed::<HeaderName>("Header", name)?);
            for value in values.iter().filter(|_| !is_framing) {
                HeaderValue::from_str(value)
                    .map_err(|error| ApiError::invalid("Header", format!("{name}: {error}")))?;
                headers.push((name.clone(), value.clone()));
            }
        }

        let target =
            url.query().map_or_else(|| url.path().to_owned(), |query| format!("{}?{query}", url.path()));
        let skip_verify = self.tlsskipverify;
        Ok(HttpProbe { target, head, headers, disable_redirects: self.disableredirects, skip_verify })
    }
}

/// Responses have Consul's spelling of the fields.
fn tagged_address((tag, fields): (String, Value)) -> (String, Value) {
    let fields = normalize(fields);
    let address = fields["address"].as_str().unwrap_or_default();
    (tag, json!({"Address": address, "Port": fields["port"].as_u64().unwrap_or_default()}))
}

fn host_and_port(url: &Uri) -> Result<String> {
    let (authority, default_port) =
        match (url.authority().filter(|it| !it.as_str().contains('@')), url.scheme_str()) {
            (Some(authority), Some("http")) => (authority, 80),
            (Some(authority), Some("https")) => (authority, 443),
            _ => return Err(unsupported("check URLs other than http[s]://HOST:PORT/PATH")),
        };
    Ok(format!("{}:{}", authority.host(), authority.port_u16().unwrap_or(default_port)))
}

/// Many clients register again periodically. That must not change a status, end a maintenance, or drop a check that was added later.
pub(super) fn carry_over(registration: &mut Registration, node: &NodeRecord, keeps_standalone: bool) {
    let before = Registration::of(node);
    let data = &mut registration.data;
    // In Consul, a maintenance is a standalone check.
    data.disabled = before.data.disabled && keeps_standalone;
    if let Some((origin, before)) = data.consul.as_mut().zip(before.data.consul).filter(|_| data.disabled) {
        origin.maintenance_reason = before.maintenance_reason;
    }
    for mut old in before.data.checks {
        let is_ttl = old.probe.is_none();
        if is_ttl && node.status != NodeStatus::Online {
            old.status = Status::Critical;
        }
        let has_room = data.checks.len() < CHECKS_MAX && !(is_ttl && data.has_ttl_check());
        match data.checks.iter_mut().find(|check| check.id == old.id) {
            Some(check) if is_ttl == check.probe.is_none() => {
                check.status = old.status;
                check.output = old.output;
            }
            None if old.standalone && keeps_standalone && has_room => {
                registration.ttl_seconds = if is_ttl { before.ttl_seconds } else { registration.ttl_seconds };
                data.checks.push(old);
            }
            _ => {}
        }
    }
    data.persistent = !data.has_ttl_check();
}

pub(super) fn remove_check(registration: &mut Registration, id: &str) {
    registration.data.checks.retain(|check| check.id != id);
    registration.data.persistent = !registration.data.has_ttl_check();
}

pub(super) fn status(text: &str) -> Result<Status> {
    let statuses =
        [("passing", Status::Passing), ("warning", Status::Warning), ("critical", Status::Critical)];
    parse::keyword(text, &statuses).map_err(|error| ApiError::invalid("Status", error))
}

/// Reads a duration of Go: text such as `1m30s`, or nanoseconds. Zero means none.
pub(super) fn duration(field: &str, value: &Value) -> Result<Option<Duration>> {
    let duration = match value {
        _ if !is_set(value) || value == "0" => Some(Duration::ZERO),
        Value::String(text) => humantime::parse_duration(text).ok(),
        other => other.as_u64().map(Duration::from_nanos),
    };
    let duration = duration
        .ok_or_else(|| ApiError::invalid(field, format!("{value} is not a duration such as \"10s\"")))?;
    Ok((!duration.is_zero()).then_some(duration))
}

fn milliseconds(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

/// Clients in Go and Java send unset fields with their zero values.
fn is_set(value: &Value) -> bool {
    match value {
        // An empty sidecar asks for the default one.
        Value::Object(fields) => fields.contains_key("sidecarservice") || fields.values().any(is_set),
        Value::Array(items) => !items.is_empty(),
        _ => !(value.is_null() || value == "" || value == false || value == 0),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn registration(body: &Value) -> Result<Registration> {
        read::<ServiceDefinition>("service", body.to_string().as_bytes())?
            .registration(&"127.0.0.9".parse().unwrap())
    }

    fn with_check(check: &Value) -> Result<Registration> {
        registration(&json!({"Name": "web", "Address": "127.0.0.2", "Port": 80, "Check": check}))
    }

    #[test]
    fn field_names_have_any_style_and_metadata_keeps_its_own() {
        let go = json!({
            "ID": "web-1", "Name": "web", "Port": 80, "Tags": null, "Kind": "", "Meta": {"Zone_A": "b"}, "Checks": null, "Connect": {},
            "Check": {"TTL": "1m30s", "GRPC": "", "Args": [], "DeregisterCriticalServiceAfter": "1.5s"},
        });
        let python = json!({
            "id": "web-1", "name": "web", "port": 80, "meta": {"Zone_A": "b"},
            "checks": [{"ttl": 90_000_000_000_u64, "deregister_critical_service_after": "1500ms"}],
        });

        let registration = registration(&go).unwrap();
        assert_eq!(registration, self::registration(&python).unwrap());
        assert_eq!(registration.address.to_string(), "web/127.0.0.9:80");
        assert_eq!(registration.metadata["Zone_A"], "b");
        assert_eq!(registration.ttl_seconds.map(|ttl| ttl.get()), Some(90));
        assert_eq!(registration.data.checks[0].id, "service:web-1");
        assert_eq!(registration.data.checks[0].deregister_after_ms, Some(60_000));
        assert!(!registration.data.persistent);
    }

    #[test]
    fn a_check_goes_only_to_the_service_s_own_host() {
        for own in ["http://127.0.0.2:81/a?b", "http://localhost:81/a?b"] {
            let checks = with_check(&json!({"HTTP": own, "Interval": "10ms"})).unwrap().data.checks;
            let probe = checks[0].probe.clone().unwrap();
            assert_eq!(
                (probe.port.get(), probe.interval_ms, probe.http.unwrap().target),
                (81, 1_000, "/a?b".to_owned())
            );
        }
        for other in [
            json!({"HTTP": "http://127.0.0.3/", "Interval": "1s"}),
            json!({"HTTP": "http://127.0.0.2@127.0.0.3/", "Interval": "1s"}),
            json!({"HTTP": "https://127.0.0.3/", "Interval": "1s"}),
            json!({"GRPC": "127.0.0.3:80/web", "Interval": "1s"}),
            json!({"TCP": "127.0.0.3:80", "Interval": "1s"}),
        ] {
            assert!(with_check(&other).is_err(), "{other}");
        }
    }

    #[test]
    fn an_error_names_its_cause() {
        for (check, cause) in [
            (json!({"Args": ["true"], "Interval": "1s"}), "args"),
            (json!({"GRPC": "127.0.0.2", "Interval": "1s"}), "GRPC"),
            (json!({"HTTP": "ftp://127.0.0.2/", "Interval": "1s"}), "http[s]://"),
            (json!({"HTTP": "http://127.0.0.2/", "Interval": "1s", "Method": "POST"}), "POST"),
            (
                json!({"HTTP": "http://127.0.0.2/", "Interval": "1s", "Header": {"a": ["b\r\nc: d"]}}),
                "Header",
            ),
            (json!({"TCP": "127.0.0.2:80"}), "Interval"),
            (json!({"TCP": "127.0.0.2:80", "Interval": "1s", "TTL": "1s"}), "exactly one"),
            (json!({"TTL": "ten"}), "TTL"),
            (json!({"TTL": "1s", "Status": "fine"}), "Status"),
        ] {
            let error = with_check(&check).unwrap_err();
            assert!(error.message.contains(cause), "{check}: {error}");
        }
    }
}
