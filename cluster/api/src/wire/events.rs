//! Encodes the change feed as server-sent events.

use std::collections::BTreeSet;

use axum::body::Bytes;
use kenger_cluster::state::{ConfigEffect, ResourceEffect, State as Registry};
use kenger_cluster::{FeedEvent, FeedFilter};
use kenger_types::feed::{self, BookmarkEvent, Change, EventName, LeaderEvent, NamespaceExtensions};
use kenger_types::{ClusterId, Revision};
use serde::Serialize;

use super::response::write_json;

/// Encodes an event for a subscriber. Subscribers whose filter matches every change share one encoding.
pub(crate) fn change(event: &FeedEvent, filter: &FeedFilter) -> Bytes {
    let encode = if filter.is_config() { config_change } else { changes };
    if event.is_wanted_whole(filter) {
        return event.encoded(|event| encode(event, filter));
    }
    encode(event, filter)
}

fn changes(event: &FeedEvent, filter: &FeedFilter) -> Bytes {
    let revision = event.revision;
    let mut out = head(EventName::Change, Some(revision), 512);
    out.extend_from_slice(format!(r#"{{"revision":{revision},"changes":"#).as_bytes());
    list(event.changes.iter().filter(|change| filter.wants(change.namespace())), &mut out);

    let mut extensions = event.namespace_extensions.clone();
    extensions.retain(|name, _| filter.wants(name));
    namespace_extensions(&extensions, &mut out);

    let mut put = Vec::new();
    let mut deleted = Vec::new();
    for effect in event.resources.iter().filter(|effect| filter.wants_resource(effect.record())) {
        match effect {
            ResourceEffect::Put { after, .. } => put.push(filter.feed_view(after)),
            ResourceEffect::Deleted(before) => deleted.push(&before.key),
        }
    }
    optional_list("resources", put, &mut out);
    optional_list("deleted_resources", deleted, &mut out);

    let mut static_nodes = event.static_nodes.clone();
    for change in event.changes.iter().filter(|change| !filter.wants(change.namespace())) {
        if let Change::NodePut { node, .. } = change {
            static_nodes.remove(&node.id);
        }
    }
    optional_list("static_nodes", static_nodes, &mut out);
    out.push(b'}');
    end(out)
}

/// Appends the field to an open object, unless it is empty.
fn namespace_extensions(extensions: &NamespaceExtensions, out: &mut Vec<u8>) {
    if !extensions.is_empty() {
        out.extend_from_slice(br#","namespace_extensions":"#);
        write_json(extensions, out);
    }
}

/// Appends a field to an open object, unless its list is empty.
fn optional_list(name: &str, items: impl IntoIterator<Item = impl Serialize>, out: &mut Vec<u8>) {
    let mut items = items.into_iter().peekable();
    if items.peek().is_some() {
        out.extend_from_slice(format!(r#","{name}":"#).as_bytes());
        list(items, out);
    }
}

fn config_change(event: &FeedEvent, filter: &FeedFilter) -> Bytes {
    let revision = event.revision;
    let wanted = event.config.iter().filter(|effect| filter.wants_key(&effect.record().key));

    let mut out = head(EventName::Change, Some(revision), 512);
    out.extend_from_slice(format!(r#"{{"revision":{revision},"changes":[],"config":"#).as_bytes());
    list(wanted.map(ConfigEffect::view), &mut out);
    out.push(b'}');
    end(out)
}

/// Encodes the part of `state` that matches the filter, as a
/// [`SnapshotEvent`](kenger_types::feed::SnapshotEvent).
pub(crate) fn snapshot(cluster_id: ClusterId, state: &Registry, filter: &FeedFilter) -> Bytes {
    let revision = state.revision();
    let namespaces = || filter.namespaces_in(state);
    let listed = || namespaces().flat_map(|namespace| state.nodes_of(namespace.id));
    let expired = || namespaces().flat_map(|namespace| state.expired_nodes_of(namespace.id));
    let mut out = head(EventName::Snapshot, Some(revision), 64 << 10);
    out.extend_from_slice(
        format!(r#"{{"cluster_id":"{cluster_id}","revision":{revision},"namespaces":"#).as_bytes(),
    );
    list(namespaces().map(|namespace| namespace.view()), &mut out);
    out.extend_from_slice(br#","nodes":"#);
    list(listed().map(|node| node.view()), &mut out);

    let extensions = namespaces().map(|namespace| (namespace.name.clone(), namespace.extension()));
    namespace_extensions(&feed::namespace_extensions(extensions), &mut out);
    optional_list("resources", filter.resources(state).map(|record| filter.feed_view(record)), &mut out);
    let static_nodes: BTreeSet<_> = listed().filter(|node| node.is_static).map(|node| node.id).collect();
    optional_list("static_nodes", static_nodes, &mut out);
    optional_list("silent", expired().map(|node| node.view()), &mut out);
    optional_list("replaces", state.replaced_clusters(), &mut out);
    if filter.is_config() {
        out.extend_from_slice(br#","config":"#);
        list(filter.config_in(state).map(|record| record.view()), &mut out);
    }
    if let Some(prefixes) = filter.key_prefixes() {
        out.extend_from_slice(br#","readable_prefixes":"#);
        write_json(&prefixes, &mut out);
    }
    out.push(b'}');
    end(out)
}

pub(crate) fn bookmark(event: &BookmarkEvent) -> Bytes {
    let mut out = head(EventName::Bookmark, Some(event.revision), 256);
    write_json(event, &mut out);
    end(out)
}

/// Encodes the last event of a stream. It has no id, so clients resume after the event before it.
pub(crate) fn leader(event: &LeaderEvent) -> Bytes {
    let mut out = head(EventName::Leader, None, 256);
    write_json(event, &mut out);
    end(out)
}

/// Encodes an event without a name or an id, which browsers call a message. A browser that loses the stream connects again after a
/// second.
pub(crate) fn message(value: &impl Serialize) -> Bytes {
    let mut out = b"retry: 1000\ndata: ".to_vec();
    write_json(value, &mut out);
    end(out)
}

/// Begins an event. Compact JSON has no line breaks, so one `data:` line is enough.
fn head(name: EventName, id: Option<Revision>, capacity: usize) -> Vec<u8> {
    let mut out = Vec::with_capacity(capacity);
    out.extend_from_slice(format!("event: {}\n", name.as_str()).as_bytes());
    if let Some(id) = id {
        out.extend_from_slice(format!("id: {id}\n").as_bytes());
    }
    out.extend_from_slice(b"data: ");
    out
}

fn end(mut out: Vec<u8>) -> Bytes {
    out.extend_from_slice(b"\n\n");
    Bytes::from(out)
}

fn list(items: impl Iterator<Item = impl Serialize>, out: &mut Vec<u8>) {
    out.push(b'[');
    for (i, item) in items.enumerate() {
        if i > 0 {
            out.push(b',');
        }
        write_json(&item, out);
    }
    out.push(b']');
}

#[cfg(test)]
mod tests {
    use super::*;
    use kenger_types::feed::{Change, ChangeEvent};
    use kenger_types::{NamespaceId, NamespaceName};

    fn deleted(id: u64, name: &str) -> Change {
        Change::NamespaceDeleted { id: NamespaceId(id), name: name.parse().unwrap() }
    }

    fn data<T: serde::de::DeserializeOwned>(event: &[u8], head: &str) -> T {
        let text = std::str::from_utf8(event).unwrap();
        let json = text.strip_prefix(head).unwrap_or_else(|| panic!("{text}")).strip_suffix("\n\n").unwrap();
        assert!(!json.contains('\n'));
        serde_json::from_str(json).unwrap()
    }

    #[test]
    fn subscribers_that_get_all_changes_share_one_encoding() {
        let event = FeedEvent::new(Revision(7), vec![deleted(1, "a"), deleted(2, "b")], Vec::new());
        let all = change(&event, &FeedFilter::all());
        let both: [NamespaceName; 2] = ["a", "b"].map(|name| name.parse().unwrap());
        let same = change(&event, &FeedFilter::namespaces(both));
        assert_eq!(all.as_ptr(), same.as_ptr());
        let parsed: ChangeEvent = data(&all, "event: change\nid: 7\ndata: ");
        assert_eq!(parsed, ChangeEvent::new(Revision(7), event.changes.clone()));
    }

    #[test]
    fn a_filtered_event_has_the_matching_changes_only() {
        let event = FeedEvent::new(Revision(7), vec![deleted(1, "a"), deleted(2, "b")], Vec::new());
        let filtered = change(&event, &FeedFilter::namespaces(["b".parse().unwrap()]));
        let parsed: ChangeEvent = data(&filtered, "event: change\nid: 7\ndata: ");
        assert_eq!(parsed.changes, [deleted(2, "b")]);
        assert_eq!(
            data::<ChangeEvent>(&change(&event, &FeedFilter::all()), "event: change\nid: 7\ndata: ")
                .changes
                .len(),
            2
        );
    }

    #[test]
    fn the_last_event_of_a_stream_has_no_id() {
        let event = LeaderEvent::new(ClusterId(1), "two\nlines".to_owned(), None);
        assert_eq!(data::<LeaderEvent>(&leader(&event), "event: leader\ndata: "), event);
    }
}
