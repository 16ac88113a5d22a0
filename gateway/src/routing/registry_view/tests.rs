//! Applies valid and invalid events to a view.

use kenger_testkit::with;
use kenger_types::feed::NodeCause;

use super::*;
use crate::tests::{CLUSTER, change, deleted, namespace, node, put, snapshot};

fn view() -> RegistryView {
    let mut view = RegistryView::default();
    apply_snapshot(&mut view, snapshot(10, &["demo"], vec![node("demo", 1, 100)])).unwrap();
    view
}

fn apply_snapshot(view: &mut RegistryView, event: SnapshotEvent) -> Result<(), ApplyError> {
    view.apply_snapshot(event, &mut Touched::default())
}

/// Applies a change and returns the names of the namespaces that it touched.
fn apply_change(view: &mut RegistryView, event: ChangeEvent) -> Result<Vec<String>, ApplyError> {
    let mut touched = Touched::default();
    view.apply_change(event, &mut touched)?;
    let Touched::Some(namespaces) = touched else { return Ok(vec!["all".to_owned()]) };
    Ok(namespaces.keys().map(ToString::to_string).collect())
}

fn ports(view: &RegistryView, name: &str) -> Option<Vec<u16>> {
    let view = view.namespace(&name.parse().unwrap())?;
    Some(view.nodes.keys().map(|(_, port)| port.get()).collect())
}

#[test]
fn a_snapshot_replaces_everything() {
    let mut view = view();
    apply_snapshot(&mut view, snapshot(20, &["other"], vec![node("other", 2, 1)])).unwrap();
    assert_eq!(ports(&view, "demo"), None);
    assert_eq!(ports(&view, "other"), Some(vec![2]));
    assert_eq!(view.revision(), Revision(20));
}

#[test]
fn events_of_an_unrelated_cluster_change_nothing() {
    let mut view = view();
    let foreign = with!(snapshot(50, &[], Vec::new()), cluster_id = ClusterId(99));
    let rejected = apply_snapshot(&mut view, foreign);
    assert_eq!(rejected, Err(ApplyError::ForeignCluster { expected: CLUSTER, found: ClusterId(99) }));
    assert_eq!(ports(&view, "demo"), Some(vec![1]));
    assert_eq!(view.revision(), Revision(10));
}

#[test]
fn changes_are_applied_in_order_and_their_namespaces_are_touched() {
    let mut view = view();
    let changes = vec![put(node("demo", 2, 5)), deleted(&node("demo", 1, 100))];
    let touched = apply_change(&mut view, change(11, changes)).unwrap();
    assert_eq!(touched, ["demo"]);
    assert_eq!(ports(&view, "demo"), Some(vec![2]));
    assert_eq!(view.revision(), Revision(11));
}

#[test]
fn an_old_change_is_rejected_as_a_whole() {
    let mut view = view();
    let rejected = apply_change(&mut view, change(10, vec![deleted(&node("demo", 1, 100))]));
    assert_eq!(rejected, Err(ApplyError::OutOfOrder { known: Revision(10), found: Revision(10) }));
    assert_eq!(ports(&view, "demo"), Some(vec![1]));
    let rejected = apply_change(&mut RegistryView::default(), change(1, Vec::new()));
    assert_eq!(rejected, Err(ApplyError::NoSnapshot { found: Revision(1) }));
}

#[test]
fn a_change_with_an_unknown_namespace_is_rejected_as_a_whole() {
    let mut view = view();
    let changes = vec![deleted(&node("demo", 1, 100)), put(node("nowhere", 2, 5))];
    assert!(matches!(apply_change(&mut view, change(11, changes)), Err(ApplyError::UnknownNamespace { .. })));
    assert_eq!(ports(&view, "demo"), Some(vec![1]), "nothing of it was applied");
    assert_eq!(view.revision(), Revision(10));
}

#[test]
fn deleting_a_namespace_removes_its_nodes() {
    let mut view = view();
    let gone = namespace("demo");
    apply_change(&mut view, change(11, vec![Change::NamespaceDeleted { id: gone.id, name: gone.name }]))
        .unwrap();
    assert_eq!(ports(&view, "demo"), None);
}

#[test]
fn a_renamed_namespace_keeps_its_nodes_under_the_new_name() {
    let mut view = view();
    let before = namespace("demo");
    let mut after = before.clone();
    after.name = "renamed".parse().unwrap();
    let mut moved = node("demo", 1, 100);
    moved.ns = after.name.clone();
    let changes = vec![
        Change::NamespaceDeleted { id: before.id, name: before.name },
        Change::NamespacePut { namespace: after },
        Change::NodePut { cause: NodeCause::NamespaceRenamed, node: moved },
    ];
    let touched = apply_change(&mut view, change(11, changes)).unwrap();
    assert_eq!(touched, ["demo", "renamed"]);
    assert_eq!((ports(&view, "demo"), ports(&view, "renamed")), (None, Some(vec![1])));
}

#[test]
fn deleting_an_earlier_registration_does_not_remove_the_present_one() {
    let mut view = view();
    let mut earlier = node("demo", 1, 100);
    earlier.id = kenger_types::NodeId(999_999);
    apply_change(&mut view, change(11, vec![deleted(&earlier)])).unwrap();
    assert_eq!(ports(&view, "demo"), Some(vec![1]));
}

#[test]
fn a_snapshot_of_the_view_restores_it() {
    let mut original = view();
    original.advance_to(Revision(12));
    let mut restored = RegistryView::default();
    apply_snapshot(&mut restored, original.copy().unwrap().into_snapshot()).unwrap();
    assert_eq!(restored.revision(), Revision(12));
    assert_eq!(ports(&restored, "demo"), Some(vec![1]));
    assert!(RegistryView::default().copy().is_none());
}

#[test]
fn a_difference_from_the_registry_is_found_by_the_digest() {
    let (mut view, mut missed) = (view(), view());
    let first = change(11, vec![put(node("demo", 2, 5))]);
    apply_change(&mut view, first).unwrap();
    let second = change(12, vec![put(node("demo", 3, 5)), deleted(&node("demo", 1, 100))]);
    apply_change(&mut view, second.clone()).unwrap();
    apply_change(&mut missed, second).unwrap();
    let digest = view.digest();
    assert_eq!(view.check(Revision(12), digest), Ok(()));
    assert_eq!(missed.check(Revision(12), digest), Err(ApplyError::Different(Revision(12))));
    assert_eq!(missed.check(Revision(11), digest), Ok(()), "the digest of another revision");
    // A new snapshot is not compared: there would be no end if it had the same digest.
    apply_snapshot(&mut missed, snapshot(12, &["demo"], Vec::new())).unwrap();
    assert_eq!(missed.check(Revision(12), digest), Ok(()));
}

#[test]
fn rollout_options_last_until_their_namespace_changes_and_survive_in_the_cache() {
    let no_retry =
        |view: &RegistryView| view.namespace(&"demo".parse().unwrap()).unwrap().rollout_options().no_retry;
    let put_namespace =
        |revision| change(revision, vec![Change::NamespacePut { namespace: namespace("demo") }]);
    let mut with_options = put_namespace(11);
    let extensions = r#"{"demo": {"rollout_options": {"no_retry": true}}}"#;
    with_options.namespace_extensions = serde_json::from_str(extensions).unwrap();

    let mut original = view();
    apply_change(&mut original, with_options).unwrap();
    apply_change(&mut original, change(12, vec![put(node("demo", 2, 100))])).unwrap();
    assert!(no_retry(&original));

    let cached = serde_json::to_string(&original.copy().unwrap().into_snapshot()).unwrap();
    let mut restored = RegistryView::default();
    restored.apply_snapshot(serde_json::from_str(&cached).unwrap(), &mut Touched::default()).unwrap();
    assert!(no_retry(&restored));

    apply_change(&mut restored, put_namespace(13)).unwrap();
    assert!(!no_retry(&restored));
}
