//! The resources of the fake registry. It validates no spec, and sends all kinds to every subscriber.

use kenger_types::Timestamp;
use kenger_types::feed::{ChangeEvent, EventName};
use kenger_types::resource::{Resource, ResourceKey};
use serde_json::{Value, json};

use super::{Registry, State, encode};

impl Registry {
    /// Sets the policy of `demo`.
    pub(crate) fn put_policy(&self, spec: Value) {
        self.put_resource("policy", "demo", spec);
    }

    /// The same, but loses the event.
    pub(crate) fn put_policy_silently(&self, spec: Value) {
        let mut state = self.state.lock().unwrap();
        state.revision = state.revision.next();
        state.put_resource("policy", "demo", spec);
    }

    pub(crate) fn put_route(&self, name: &str, spec: Value) {
        self.put_resource("route", name, spec);
    }

    pub(crate) fn put_resource(&self, kind: &str, name: &str, spec: Value) {
        self.commit(|state, event| event["resources"] = json!([state.put_resource(kind, name, spec)]));
    }

    pub(crate) fn delete_resource(&self, kind: &str, name: &str) {
        self.commit(|state, event| {
            let deleted = state.resources.remove(&key(kind, name)).unwrap();
            event["deleted_resources"] = json!([deleted.key()]);
        });
    }

    /// Makes one revision, whose event `write` fills in.
    fn commit(&self, write: impl FnOnce(&mut State, &mut Value)) {
        let mut state = self.state.lock().unwrap();
        let revision = state.revision.next();
        state.revision = revision;

        let mut event = json!(ChangeEvent::new(revision, Vec::new()));
        write(&mut state, &mut event);
        state.log.push((revision, encode(EventName::Change, revision, &event)));
        drop(state);
        self.wake.send_modify(|_| ());
    }
}

impl State {
    fn put_resource(&mut self, kind: &str, name: &str, spec: Value) -> Resource {
        let namespace = if kind == "policy" { Some(name) } else { spec["namespace"].as_str() };
        let namespace = namespace.and_then(|namespace| namespace.parse().ok());
        let spec = spec.try_into().unwrap();
        let resource =
            Resource::new(key(kind, name), namespace, spec, Timestamp::from_unix_ms(0), self.revision);
        self.resources.insert(resource.key(), resource.clone());
        resource
    }
}

fn key(kind: &str, name: &str) -> ResourceKey {
    ResourceKey { kind: kind.parse().unwrap(), name: name.parse().unwrap() }
}
