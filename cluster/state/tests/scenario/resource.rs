//! Parses the writes of `write-resources`: `KIND/NAME[@IF_REVISION][:SPEC]`. A write without a spec deletes.

use kenger_state::ResourceWrite;
use kenger_types::resource::{Descriptor, Quota, ResourceKey, Scope, Visibility};

pub(crate) fn write(text: &str, quota: Quota) -> ResourceWrite {
    let (text, spec) = split(text, ':');
    let (text, if_revision) = split(text, '@');
    let (kind, name) = text.split_once('/').expect("a resource is KIND/NAME");
    let (scope, visibility) = match kind {
        "policy" => (Scope::Namespace, Visibility::Public),
        "session" => (Scope::Cluster, Visibility::Internal),
        _ => (Scope::Cluster, Visibility::Public),
    };
    ResourceWrite {
        key: ResourceKey { kind: kind.parse().unwrap(), name: name.parse().unwrap() },
        descriptor: Descriptor::new(scope, visibility, quota),
        spec: spec.map(|spec| serde_json::from_str(spec).unwrap()),
        if_revision: if_revision.map(|revision| revision.parse().unwrap()),
    }
}

fn split(text: &str, separator: char) -> (&str, Option<&str>) {
    text.split_once(separator).map_or((text, None), |(head, tail)| (head, Some(tail)))
}
