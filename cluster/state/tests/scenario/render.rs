//! Renders the effects of a command, one line for each effect.

use std::fmt::Write as _;

use kenger_state::{
    Applied, ConfigEffect, ConfigRecord, LeaseEffect, NamespaceRecord, NodeRecord, Output, ResourceRecord,
    State,
};
use kenger_types::feed::Change;
use kenger_types::rollout::Rollout;
use kenger_types::{Host, Metadata, Namespace, NamespaceName, Node, NodeStatus, Port, Revision, Split};

fn line(out: &mut String, text: &str) {
    writeln!(out, "    {text}").unwrap();
}

pub(crate) fn applied(out: &mut String, before: Revision, applied: &Applied) {
    if applied.revision == before {
        line(out, &format!("revision {before}"));
    } else {
        line(out, &format!("revision {before} -> {}", applied.revision));
    }
    match &applied.result {
        Ok(answer) => line(out, &format!("answer {}", output(answer))),
        Err(rejection) => line(out, &format!("rejected: {rejection}")),
    }
    for change in &applied.changes {
        line(out, &format!("change {}", render_change(change)));
    }
    for effect in &applied.config {
        line(
            out,
            &match effect {
                ConfigEffect::Put(record) => format!("config_put {}", config_record(record)),
                ConfigEffect::Deleted(record) => format!("config_deleted #{} {}", record.id, record.key),
            },
        );
    }
    for effect in &applied.resources {
        match effect.after() {
            Some(record) => line(out, &format!("resource_put {}", resource(record))),
            None => line(out, &format!("resource_deleted {}", effect.record().key)),
        }
    }
    for effect in &applied.leases {
        line(out, &format!("lease {}", lease(*effect)));
    }
}

pub(crate) fn state(out: &mut String, state: &State) {
    let (nodes, online) = state.total_counts();
    line(out, &format!("revision {}, {nodes} nodes, {online} online", state.revision()));
    for namespace in state.namespaces() {
        let (nodes, online) = state.counts(namespace.id);
        line(out, &format!("{}, {nodes} nodes, {online} online", namespace_record(namespace)));
        for node in state.nodes_of(namespace.id) {
            line(out, &format!("  {}", node_record(node)));
        }
        for node in state.expired_nodes_of(namespace.id) {
            line(out, &format!("  silent {}", node_record(node)));
        }
        let candidates = state.candidates_of(namespace.id);
        if candidates.iter().any(|node| node.status == NodeStatus::Offline) {
            let places: Vec<_> = candidates.iter().map(|node| node.host.authority(node.port)).collect();
            line(out, &format!("  candidates {}", places.join(" ")));
        }
    }
    for record in state.config() {
        line(out, &config_record(record));
    }
    for name in state.deleted_namespaces() {
        line(out, &format!("deleted {name}"));
    }
}

fn output(output: &Output) -> String {
    match output {
        Output::Namespace(namespace) => namespace_record(namespace),
        Output::Node(node) => node_record(node),
        Output::NamespaceDeleted(namespace, nodes) => {
            format!("deleted {} and {nodes} nodes", namespace_record(namespace))
        }
        Output::NodeDeleted(node) => format!("deleted {}", node_record(node)),
        Output::Expired { offline, deleted } => format!("{offline} offline, {deleted} deleted"),
        Output::Upgraded(schema) => format!("schema {schema}"),
        Output::Replaces(clusters) => format!("replaces {clusters:?}"),
        Output::Config(record) => config_record(record),
        Output::ConfigKeys(keys) => format!("changed {keys:?}"),
        Output::Resources(records) => format!("{} resources", records.len()),
        Output::Returned(ids) => {
            let ids: Vec<_> = ids.iter().map(|id| format!("#{id}")).collect();
            format!("returned [{}]", ids.join(" "))
        }
    }
}

fn resource(record: &ResourceRecord) -> String {
    let ResourceRecord { key, ns, spec, created_at_ms, updated_at_ms, mod_revision, .. } = record;
    let ns = given("ns", ns.as_ref());
    format!("{key}{ns} {} created={created_at_ms} updated={updated_at_ms} rev={mod_revision}", spec.json())
}

fn render_change(change: &Change) -> String {
    match change {
        Change::NamespacePut { namespace } => format!("namespace_put {}", namespace_view(namespace)),
        Change::NamespaceDeleted { id, name } => format!("namespace_deleted #{id} {name}"),
        Change::NodePut { cause, node } => format!("node_put {cause:?} {}", node_view(node)),
        Change::NodeDeleted { cause, id, ns, host, port } => {
            format!("node_deleted {cause:?} #{id} {}", place(ns, host, *port))
        }
    }
}

fn lease(effect: LeaseEffect) -> String {
    match effect {
        LeaseEffect::Renewed { id, epoch, ttl, is_static } => {
            format!("renewed #{id} epoch={epoch}{}{}", given("ttl", ttl), static_mark(is_static))
        }
        LeaseEffect::Offline { id, epoch } => format!("offline #{id} epoch={epoch}"),
        LeaseEffect::TtlChanged { id, ttl } => format!("ttl_changed #{id}{}", given("ttl", ttl)),
        LeaseEffect::Removed { id } => format!("removed #{id}"),
    }
}

fn namespace_record(namespace: &NamespaceRecord) -> String {
    let mut words = vec![namespace_view(&namespace.view())];
    words.extend(namespace.rollout_options.flags());
    words.extend(namespace.rollout_is_rollback.then(|| "rollback".to_owned()));
    words.join(" ")
}

fn namespace_view(namespace: &Namespace) -> String {
    let description = Some(&namespace.description).filter(|text| !text.as_str().is_empty());
    format!(
        "#{} {} health={}{}{}{} created={} updated={} rev={}",
        namespace.id,
        namespace.name,
        namespace.health_path,
        given("description", description),
        given("split", namespace.split.as_deref().map(split)),
        given("rollout", namespace.rollout.as_deref().map(rollout)),
        namespace.created_at.unix_ms(),
        namespace.updated_at.unix_ms(),
        namespace.mod_revision
    )
}

fn split(split: &Split) -> String {
    let mut parts: Vec<_> =
        split.shares.iter().map(|(version, share)| format!("{version}:{share}")).collect();
    parts.extend(split.sticky.iter().map(|key| format!("sticky={key}")));
    parts.extend(split.rules.iter().map(|rule| format!("rule={rule}")));
    format!("[{} salt={}]", parts.join(" "), split.salt)
}

fn rollout(rollout: &Rollout) -> String {
    let Rollout { id, from, to, state, step, share, reason, .. } = rollout;
    let reason = if reason.is_empty() { String::new() } else { format!(" because {reason}") };
    format!("[{id} {from}->{to} step {step}: {share}, {state}{reason}]")
}

fn node_record(node: &NodeRecord) -> String {
    format!(
        "{}{}{}{}{} epoch={} heard={}",
        node_view(&node.view()),
        static_mark(node.is_static),
        if node.declared.is_not_serving { " not-serving" } else { "" },
        given("opaque", node.declared.opaque.as_ref()),
        given("override", node.weight_override),
        node.epoch,
        node.heard_at_ms
    )
}

fn static_mark(is_static: bool) -> &'static str {
    if is_static { " static" } else { "" }
}

fn node_view(node: &Node) -> String {
    format!(
        "#{} {} {} weight={} registered={}{}{}{}{}{}{} created={} updated={} rev={}",
        node.id,
        place(&node.ns, &node.host, node.port),
        node.status,
        node.weight,
        node.registered_weight,
        if node.unhealthy { " unhealthy" } else { "" },
        given("draining", node.draining_weight),
        given("health", node.health_path.as_ref()),
        given("ttl", node.ttl_seconds),
        given("zone", node.zone.as_ref()),
        metadata(&node.metadata),
        node.created_at.unix_ms(),
        node.updated_at.unix_ms(),
        node.mod_revision
    )
}

fn config_record(record: &ConfigRecord) -> String {
    let description = Some(&record.description).filter(|text| !text.as_str().is_empty());
    format!(
        "#{} {} {}={}{}{} created={} updated={} rev={}",
        record.id,
        record.key,
        record.value.value_type(),
        record.value.json(),
        given("description", description),
        if record.is_secret { " secret" } else { "" },
        record.created_at_ms,
        record.updated_at_ms,
        record.mod_revision
    )
}

fn place(ns: &NamespaceName, host: &Host, port: Port) -> String {
    format!("{ns}/{}", host.authority(port))
}

fn metadata(metadata: &Metadata) -> String {
    metadata.iter().map(|(key, value)| format!(" {key}:{value}")).collect()
}

fn given<T: std::fmt::Display>(name: &str, value: Option<T>) -> String {
    value.map(|value| format!(" {name}={value}")).unwrap_or_default()
}
