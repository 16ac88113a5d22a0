//! The audit log and undo, with commands in the syntax of the scenario files.

use kenger_state::audit::{AuditEvent, AuditRecord, Retention, Value};
use kenger_state::{Actor, ClientActor, Command, ConfigWrite, Proposal, ResourceWrite, State};
use kenger_types::config::{ConfigValue, ValueType};
use kenger_types::limits::CONFIG_BATCH_MAX_BYTES;
use kenger_types::resource::{Descriptor, Quota, ResourceKey, Scope, Visibility};
use kenger_types::{ClusterId, Revision};

use crate::parse;

/// A state with the node `web/a:1`.
struct Registry(State);

fn client(token: &str, is_admin: bool) -> ClientActor {
    ClientActor { token: Some(token.to_owned()), is_admin, ..ClientActor::default() }
}

impl Registry {
    fn new() -> Self {
        let mut registry = Self(State::default());
        registry.run_as(Actor::Leader, "upgrade");
        registry.service("register web/a:1 meta=version:v1");
        registry
    }

    fn apply(&mut self, actor: impl Into<Actor>, command: Command) -> Result<Revision, String> {
        let applied = self.0.apply(&Proposal::new(1, command).by(actor.into()));
        applied.result.map(|_| applied.revision).map_err(|rejection| rejection.to_string())
    }

    fn run_as(&mut self, actor: impl Into<Actor>, line: &str) -> Revision {
        self.apply(actor, parse::proposal(&format!("@1 {line}")).command).unwrap()
    }

    fn run(&mut self, line: &str) -> Revision {
        self.run_as(client("ops", true), line)
    }

    fn service(&mut self, line: &str) {
        self.run_as(client("service", false), line);
    }

    fn write(&mut self, writes: impl IntoIterator<Item = ResourceWrite>) -> Revision {
        let command =
            Command::WriteResources { writes: writes.into_iter().collect(), create_namespaces: true };
        self.apply(client("ops", true), command).unwrap()
    }

    #[track_caller]
    fn undo(&mut self, revision: Revision) -> Revision {
        self.apply(client("ops", true), Command::Undo { revision }).unwrap()
    }

    #[track_caller]
    fn assert_undo_fails(&mut self, revision: Revision, reason: &str) {
        let before = self.0.clone();
        let error = self.apply(client("ops", true), Command::Undo { revision }).unwrap_err();
        assert!(error.contains(reason), "{error}");
        assert!(self.0 == before);
    }

    fn newest(&self) -> &AuditRecord {
        self.0.audit().records().next().unwrap()
    }

    fn weight(&self) -> String {
        self.0.nodes().next().unwrap().weight().to_string()
    }

    fn policies(&self) -> Vec<String> {
        self.0
            .resource_records("policy")
            .map(|it| format!("{}={}", it.key.name, it.spec.value()["v"].as_str().unwrap()))
            .collect()
    }
}

fn resource(kind: &str, name: &str, visibility: Visibility, value: Option<&str>) -> ResourceWrite {
    let scope = if visibility.is_public() { Scope::Namespace } else { Scope::Cluster };
    ResourceWrite {
        key: ResourceKey { kind: kind.parse().unwrap(), name: name.parse().unwrap() },
        descriptor: Descriptor::new(scope, visibility, Quota { count: 100, bytes: 8 << 20 }),
        spec: value.map(|value| serde_json::json!({"v": value}).try_into().unwrap()),
        if_revision: None,
    }
}

fn policy(ns: &str, value: Option<&str>) -> ResourceWrite {
    resource("policy", ns, Visibility::Public, value)
}

#[test]
fn each_operator_change_records_the_objects_that_it_changed() {
    let mut registry = Registry::new();
    for (line, kinds) in [
        ("add-namespace shop", "namespace"),
        ("set-weight web/a:1 weight=5", "weight"),
        ("update-node #1 ttl=60", "node"),
        ("set-split web shares=v1:100", "split"),
        ("start-rollout web v2", "rollout split"),
        ("steer-rollout web pause", "rollout"),
        ("drain web/a:1", "node"),
        ("update-namespace web name=www", "namespace"),
        ("delete-node #1", "node weight"),
        ("add-config a int=1", "config"),
        ("delete-namespace www", "namespace rollout split"),
    ] {
        let revision = registry.run(line);
        let record = registry.newest();
        let recorded: Vec<_> = record.deltas.iter().map(|delta| delta.target.subject.kind()).collect();
        assert_eq!((record.revision, &*recorded.join(" ")), (Some(revision), kinds), "{line}");
    }

    registry.apply(Actor::Leader, Command::ReplaceCluster { cluster_id: ClusterId(7) }).unwrap();
    assert_eq!((registry.newest().id, registry.newest().revision), (12, None));
}

#[test]
fn services_logins_housekeeping_and_no_ops_leave_no_record() {
    let mut registry = Registry::new();
    registry.run("set-weight web/a:1 weight=null");
    registry.run("register web/b:1");
    registry.run_as(Actor::Leader, "expire offline=1@1");
    registry.run_as(Actor::Leader, "return #1");
    registry.service("drain web/a:1");
    registry.service("deregister web/a:1");
    registry.write([resource("session", "s", Visibility::Internal, Some("x"))]);
    assert_eq!(registry.0.audit().records().count(), 0);

    registry.run_as(ClientActor { reason: Some(String::new()), ..client("ci", false) }, "deregister web/b:1");
    assert_eq!(registry.newest().action, "deregister");
}

#[test]
fn nothing_is_recorded_before_schema_v4() {
    let mut registry = Registry(State::default());
    registry.run("upgrade schema=3");
    registry.run("add-namespace web");
    assert_eq!(registry.0.audit().records().count(), 0);
}

#[test]
fn secrets_are_neither_stored_nor_restored() {
    let mut registry = Registry::new();
    let revisions = [
        registry.run("add-config api_tokens str=SECRET1"),
        registry.run("update-config #1 str=SECRET2"),
        registry.run("delete-config #1"),
        registry.write([resource("token", "ci", Visibility::Secret, Some("SECRET3"))]),
        registry.write([resource("token", "ci", Visibility::Secret, Some("SECRET4"))]),
    ];
    registry.write([resource("ca", "api", Visibility::Internal, Some("SECRET5"))]);

    assert_eq!(registry.0.audit().records().count(), 6);
    let stored = bincode::serialize(registry.0.audit()).unwrap();
    assert!(!String::from_utf8_lossy(&stored).contains("SECRET"));
    for revision in revisions {
        registry.assert_undo_fails(revision, "does not store tokens");
    }

    let private = registry.write([resource("tls", "api", Visibility::Private, Some("required"))]);
    registry.assert_undo_fails(private, "something other than");
}

#[test]
fn each_class_is_bounded_and_displaces_only_itself() {
    let mut registry = Registry::new();
    let weight = registry.run("set-weight web/a:1 weight=5");
    let config = registry.run("add-config big str=x");

    for _ in 0..Retention::Routine.max_records() {
        registry.run("drain web/a:1");
        registry.run("drain web/a:1 off");
    }
    for round in 0..25 {
        registry.run(&format!("update-config #1 str={round}{}", "x".repeat(200_000)));
    }

    let of = |retention| registry.0.audit().records().filter(move |record| record.retention == retention);
    assert_eq!(of(Retention::Routine).count(), Retention::Routine.max_records());
    assert_eq!(of(Retention::Config).count(), Retention::Config.max_bytes() / 400_000);
    registry.assert_undo_fails(config, "not in the audit log");
    registry.undo(weight);
}

#[test]
fn neither_namespaces_nor_backups_displace_security_records() {
    let mut registry = Registry::new();
    let revisions = [
        registry.run("add-config api_tokens str=x"),
        registry.write([resource("token", "ci", Visibility::Secret, Some("x"))]),
        registry.write([resource("tls", "api", Visibility::Private, Some("x"))]),
        registry.run("set-weight web/a:1 weight=5"),
    ];
    registry.write([resource("ca", "api", Visibility::Internal, Some("x"))]);
    assert_eq!(registry.newest().retention, Retention::Security);

    for round in 0..60 {
        registry.write([policy("web", Some(&format!("{round}{}", "x".repeat(60_000))))]);
    }
    for _ in 0..Retention::Security.max_records() {
        let event = AuditEvent { kind: "backup".to_owned(), name: String::new(), before: None, after: None };
        registry
            .apply(client("cron", true), Command::RecordEvent { event, retention: Retention::Backup })
            .unwrap();
    }

    let kept = revisions.map(|revision| registry.0.audit().at_revision(revision).is_some());
    assert_eq!(kept, [true, true, true, false]);
}

#[test]
fn an_oversized_batch_is_recorded_without_values_and_still_conflicts() {
    let mut registry = Registry::new();
    let small = registry.write([policy("n0", Some("a"))]);
    let value = "x".repeat(60_000);
    let large = registry.write((0..80).map(|index| policy(&format!("n{index}"), Some(&value))));

    assert!(registry.newest().deltas.iter().all(|delta| delta.after == Some(Value::Omitted)));
    registry.assert_undo_fails(large, "too large");
    registry.assert_undo_fails(small, &format!("in revision {large}"));
}

#[test]
fn changes_are_undone_in_reverse_order_and_an_undo_is_undoable() {
    let mut registry = Registry::new();
    let first = registry.run("set-weight web/a:1 weight=10");
    let second = registry.run_as(client("bob", true), "set-weight web/a:1 weight=20");
    registry
        .assert_undo_fails(first, &format!(r#"token "bob" changed weight "web/a:1" in revision {second}"#));

    let undo_second = registry.undo(second);
    assert_eq!((&*registry.weight(), registry.newest().undoes), ("10", Some(second)));
    registry.assert_undo_fails(second, &format!("already undid it in revision {undo_second}"));
    let undo_first = registry.undo(first);
    assert_eq!(registry.weight(), "100");

    registry.assert_undo_fails(undo_second, &format!("in revision {undo_first}"));
    registry.undo(undo_first);
    let redo_second = registry.undo(undo_second);
    assert_eq!(registry.weight(), "20");
    registry.assert_undo_fails(first, &format!("in revision {second}"));
    registry.undo(redo_second);
    assert_eq!(registry.weight(), "10");
}

#[test]
fn a_value_that_was_changed_and_changed_back_is_a_conflict() {
    let mut registry = Registry::new();
    let first = registry.run("set-weight web/a:1 weight=10");
    registry.run("set-weight web/a:1 weight=20");
    let back = registry.run("update-node #1 weight=10");
    registry.assert_undo_fails(first, &format!("in revision {back}"));
}

#[test]
fn restarts_unrelated_fields_and_renames_are_no_conflict() {
    let mut registry = Registry::new();
    let revisions = [
        registry.run("set-weight web/a:1 weight=10"),
        registry.run("set-split web shares=v1:100"),
        registry.write([policy("web", Some("a"))]),
    ];
    registry.run("update-node #1 ttl=60");
    registry.service("deregister web/a:1");
    registry.service("register web/a:1 weight=70");
    registry.run("update-namespace web name=www description=renamed");
    registry.write([policy("web", Some("another"))]);

    for revision in revisions {
        registry.undo(revision);
    }
    assert_eq!(registry.weight(), "70");
    assert!(registry.0.namespaces().all(|namespace| namespace.split.is_none()));
    assert_eq!(registry.policies(), ["web=another"]);
}

#[test]
fn a_weight_that_has_ended_is_not_restored() {
    let mut registry = Registry::new();
    registry.run("set-weight web/a:1 weight=10");
    let zero = registry.run("set-weight web/a:1 weight=0");
    registry.service("deregister web/a:1");
    registry.service("register web/a:1");
    registry.assert_undo_fails(zero, "was reset when the node deregistered");

    let mixed = registry.run("update-node #2 weight=5 ttl=60");
    registry.assert_undo_fails(mixed, "something other than");
}

#[test]
fn a_recreated_namespace_is_another_one() {
    let mut registry = Registry::new();
    registry.run("set-split web shares=v1:100");
    let cleared = registry.run("clear-split web");
    let deleted = registry.run("delete-namespace web");
    let added = registry.run("add-namespace web");

    registry.assert_undo_fails(cleared, &format!(r#"deleted namespace "web" in revision {deleted}"#));
    registry.assert_undo_fails(deleted, "something other than");
    registry.assert_undo_fails(added, "something other than");
}

#[test]
fn a_split_is_restored_exactly_unless_a_rollout_has_changed_it() {
    let mut registry = Registry::new();
    let split = |registry: &Registry| registry.0.namespaces().next().unwrap().split.clone();
    let set = registry.run("set-split web shares=v1:100,v0:0 sticky=cookie:uid");
    let original = split(&registry);
    let cleared = registry.run("clear-split web");
    registry.undo(cleared);
    assert_eq!(split(&registry), original);

    let started = registry.run("start-rollout web v2");
    registry.assert_undo_fails(set, &format!("in revision {started}"));
    registry.assert_undo_fails(started, "belongs to a rollout");

    registry.run_as(Actor::Leader, &format!("steer-rollout web advance waiting seen={started}"));
    registry.run_as(Actor::Leader, "steer-rollout web roll-back reason=errors");
    assert_eq!(registry.newest().action, "rollout/rollback");
    registry.assert_undo_fails(set, "the leader changed split");
}

#[test]
fn configuration_is_restored_also_in_a_cluster_from_a_backup() {
    let mut registry = Registry::new();
    let entry = |registry: &Registry| {
        registry.0.config_entry("a").map(|it| format!("{} {}", it.value.json(), it.description))
    };
    let added = registry.run("add-config a int=1 description=one");
    let updated = registry.run("update-config #1 bool=true description=two");
    let deleted = registry.run("delete-config #1");

    let mut restored = Registry(bincode::deserialize(&bincode::serialize(&registry.0).unwrap()).unwrap());
    restored.0.begin_cluster(ClusterId(7), 1_000);
    for (revision, expected) in [(deleted, Some("true two")), (updated, Some("1 one")), (added, None)] {
        restored.undo(revision);
        assert_eq!(entry(&restored).as_deref(), expected);
    }
}

#[test]
fn a_batch_is_undone_whole_or_not_at_all() {
    let mut registry = Registry::new();
    registry.write([policy("a", Some("1")), policy("b", Some("1"))]);
    let batch = registry.write([policy("a", Some("2")), policy("b", None), policy("c", Some("2"))]);
    let later = registry.write([policy("c", Some("3"))]);
    registry.assert_undo_fails(batch, &format!(r#"changed policy "c" in revision {later}"#));

    let before = registry.undo(later);
    assert_eq!(registry.undo(batch), before.next());
    assert_eq!(registry.policies(), ["a=1", "b=1"]);
    assert_eq!(registry.0.namespace_count(), 4);
}

#[test]
fn a_node_that_loses_its_address_to_another_namespace_is_in_the_history_from_v5_on() {
    let offline = "expire offline=1@1";
    let expired = "expire delete=1@1";
    for (schema, lines, is_recorded) in [
        (5, &[offline, expired, "register shop/a:1"][..], true),
        (5, &[offline, "register shop/a:1", expired], true),
        (5, &[offline, "register shop/a:1 scoped", "displace #1 if=3"], true),
        (5, &[offline, expired, "register shop/a:1 scoped"], false),
        (4, &[offline, expired, "register shop/a:1"], false),
    ] {
        let mut registry = Registry(State::default());
        registry.run(&format!("upgrade schema={schema}"));
        registry.service("register pay/a:1");
        lines.iter().for_each(|line| registry.service(line));

        let records = registry.0.audit().records().map(|record| {
            let delta = &record.deltas[0];
            (
                &*record.action,
                delta.ns.as_ref().unwrap().as_str(),
                delta.before.is_some(),
                delta.after.is_some(),
            )
        });
        assert!(
            records.eq(is_recorded.then_some(("node/displace", "pay", true, false))),
            "{schema} {lines:?}"
        );
    }
}

#[test]
fn a_token_displaces_only_its_own_records_from_v5_on() {
    for (schema, is_kept) in [(4, false), (5, true)] {
        let mut registry = Registry(State::default());
        registry.run(&format!("upgrade schema={schema}"));
        registry.service("register pay/a:1");
        registry.service("register shop/a:2");
        let pay = || client("pay", true);
        let revisions = ["drain pay/a:1", "add-config pay int=1"].map(|line| registry.run_as(pay(), line));

        // Beyond the number of records in one class, and beyond the bytes in another.
        for _ in 0..Retention::Routine.max_records() / 2 + 1 {
            registry.run("drain shop/a:2");
            registry.run("drain shop/a:2 off");
        }
        registry.run("add-config shop int=1");
        for round in 0..25 {
            registry.run(&format!("update-config #2 str={round}{}", "x".repeat(200_000)));
        }

        assert_eq!(
            revisions.map(|revision| registry.0.audit().at_revision(revision).is_some()),
            [is_kept; 2]
        );
        if is_kept {
            let copy = || bincode::deserialize::<State>(&bincode::serialize(&registry.0).unwrap()).unwrap();
            assert!(kenger_state::since::with_schema(registry.0.schema(), copy) == registry.0);
            registry.undo(revisions[1]);
        }
    }
}

#[test]
fn a_conflict_outlives_its_record() {
    let mut registry = Registry::new();
    let first = registry.run_as(client("bob", true), "add-config a int=1");
    let overwritten = registry.run("update-config #1 int=2");
    registry.run("update-config #1 int=1");

    registry.run("add-config b int=1");
    for round in 0..25 {
        registry.run(&format!("update-config #2 str={round}{}", "x".repeat(200_000)));
    }

    assert!(registry.0.audit().at_revision(overwritten).is_none());
    registry.assert_undo_fails(first, "overwritten by a later change");
}

#[test]
fn a_batch_of_the_configuration_is_one_record_and_is_undone_as_a_whole() {
    let mut registry = Registry::new();
    registry.run("write-config user:a old:a");
    let values = |registry: &Registry| {
        Vec::from_iter(registry.0.config().map(|entry| format!("{}={}", entry.key, entry.value.json())))
    };
    let before = values(&registry);

    let batch = registry.run("write-config user:b password:b old");
    assert_eq!(registry.newest().deltas.len(), 3);
    let later = registry.run("write-config password:c");
    registry.assert_undo_fails(batch, "changed config \"password\"");

    registry.undo(later);
    let undone = registry.undo(batch);
    assert_eq!(values(&registry), before);
    assert!(registry.0.config().all(|entry| entry.mod_revision == undone));
}

#[test]
fn the_largest_batch_of_the_configuration_can_be_undone() {
    let batch = |letter: &str, last_bytes: usize| {
        let put = |number: usize| {
            let text = letter.repeat(if number == 0 { last_bytes } else { 100 });
            let value = ConfigValue::new(ValueType::Str, &text.into()).unwrap();
            ConfigWrite::put(&format!("{number:04}").parse().unwrap(), &value, None)
        };
        Command::WriteConfig { writes: (0..9_900).map(put).collect() }
    };
    let mut registry = Registry::new();
    registry.apply(client("ops", true), batch("a", 100)).unwrap();
    let fitting = CONFIG_BATCH_MAX_BYTES - 9_900 * (70 + 4 + 2 * (64 + 102)) + 100;

    let before = registry.0.clone();
    let error = registry.apply(client("ops", true), batch("b", fitting + 1)).unwrap_err();
    assert!(error.contains("split it") && registry.0 == before, "{error}");

    let revision = registry.apply(client("ops", true), batch("b", fitting)).unwrap();
    assert!((CONFIG_BATCH_MAX_BYTES..CONFIG_BATCH_MAX_BYTES + 100).contains(&registry.newest().bytes()));
    registry.undo(revision);
}
