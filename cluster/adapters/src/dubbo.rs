//! How Dubbo describes itself in Nacos. A provider registers once as its *application*, and once for each *interface*.

use std::collections::BTreeMap;

use kenger_cluster::state::NodeRecord;
use kenger_types::metadata::VERSION_KEY;
use kenger_types::{Metadata, Port};
use serde_json::Value;

/// The service names of interfaces.
pub(crate) const PROVIDERS_PREFIX: &str = "providers:";
pub(crate) const CONSUMERS_PREFIX: &str = "consumers:";
const ENDPOINTS_KEY: &str = "dubbo.endpoints";
/// Dubbo would apply a label `version` to its interfaces, whose callers must ask for the same.
const VERSION_LABEL: &str = "kenger.version";

/// Spring Cloud's HTTP port may have Dubbo's metadata too, but names its source.
pub(crate) fn is_application(metadata: &Metadata) -> bool {
    metadata.get(ENDPOINTS_KEY).is_some() && metadata.get("preserved.register.source").is_none()
}

/// Makes the label the version of the node.
pub(crate) fn adopt_version_label(service: &str, metadata: &mut BTreeMap<String, String>) {
    let is_provider = metadata.contains_key(ENDPOINTS_KEY) || interface_version(service).is_some();
    if let Some(version) = metadata.get(VERSION_LABEL).filter(|_| is_provider).cloned() {
        metadata.insert(VERSION_KEY.to_owned(), version);
    }
}

/// Undoes [`adopt_version_label`] for callers, which ignore a provider with another version of the interface.
pub(crate) fn restore_interface_version<'a>(service: &'a str, metadata: &mut BTreeMap<&'a str, &'a str>) {
    match interface_version(service).filter(|_| metadata.contains_key(VERSION_LABEL)) {
        Some("") => metadata.remove(VERSION_KEY),
        Some(version) => metadata.insert(VERSION_KEY, version),
        None => None,
    };
}

fn interface_version(service: &str) -> Option<&str> {
    let (_interface, rest) = service.strip_prefix(PROVIDERS_PREFIX)?.split_once(':')?;
    rest.split_once(':').map(|(version, _group)| version)
}

/// An application registers one port, and lists those of all its protocols.
pub(crate) fn listens_on(application: &NodeRecord, port: Port) -> bool {
    let endpoints = || serde_json::from_str::<Vec<Value>>(application.metadata.get(ENDPOINTS_KEY)?).ok();
    application.port == port || endpoints().is_some_and(|all| all.iter().any(|it| it["port"] == port.get()))
}

/// Returns the application that a change of a configuration describes, if it is one of the records that Dubbo publishes.
/// `None` as a content: the configuration does not exist.
pub(crate) fn publisher<'a>(
    group: &str,
    data_id: &'a str,
    before: Option<&str>,
    after: Option<&'a str>,
) -> Option<&'a str> {
    let is_name =
        |name: &str| !name.is_empty() && name.chars().all(|it| it.is_alphanumeric() || "._-".contains(it));
    if group == "mapping" {
        // The applications that provide an interface. Each may only append itself.
        let (others, added) = after?.rsplit_once(',').unwrap_or(("", after?));
        let is_appended = others == before.unwrap_or_default() || before == after;
        return (is_appended && after?.split(',').map(str::trim).all(is_name)).then_some(added);
    }

    if group.starts_with("mapping-") {
        // Dubbo 2.7 has a group for each interface, in which each application writes the time.
        return [before, after].into_iter().flatten().all(|it| it.parse::<u64>().is_ok()).then_some(data_id);
    }

    let all_contents = |test: &dyn Fn(Value) -> bool| {
        [before, after]
            .into_iter()
            .flatten()
            .all(|text| crate::http::json_value("", text.as_bytes()).is_ok_and(test))
    };
    match data_id.split(':').collect::<Vec<_>>()[..] {
        // The definition of an interface. Routing rules have similar names, but are YAML.
        [_, _, _, "provider" | "consumer", application] => all_contents(&|json| {
            json["application"] == application || json["parameters"]["application"] == application
        })
        .then_some(application),
        // The interfaces of one revision of an application.
        _ => (group.len() == 32
            && group.bytes().all(|digit| digit.is_ascii_hexdigit())
            && all_contents(&|json| json["app"] == data_id))
        .then_some(data_id),
    }
}
