//! Describes a change of the store as Docker does.

use std::collections::BTreeMap;

use prost_types::Timestamp;
use protocol::{
    objects::unix_nanos,
    wire::{
        self, WatchActionKind, object::Object, service_spec::Mode, task_spec::Runtime,
        watch_message::Event,
    },
};
use serde_json::{Value, json};

use crate::filters::Filters;

/// The keys of filters whose values are prefixes of an ID or a name.
const ACTOR_FILTERS: [&str; 10] = [
    "config",
    "container",
    "daemon",
    "image",
    "network",
    "node",
    "plugin",
    "secret",
    "service",
    "volume",
];

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct SwarmEvent {
    pub(crate) kind: &'static str,
    pub(crate) action: &'static str,
    pub(crate) id: String,
    pub(crate) attributes: BTreeMap<String, String>,
    /// Nanoseconds since 1970.
    pub(crate) time: i64,
}

/// The settings of an object whose changes an event names.
fn settings(object: &Object) -> BTreeMap<&'static str, String> {
    let mut found = BTreeMap::new();
    if let Object::Service(service) = object {
        let spec = service.spec.as_ref();
        let runtime = spec.and_then(|spec| spec.task.as_ref()?.runtime.as_ref());
        if let Some(Runtime::Container(container)) = runtime {
            found.insert("image", container.image.clone());
        }
        if let Some(Mode::Replicated(mode)) = spec.and_then(|spec| spec.mode) {
            found.insert("replicas", mode.replicas.to_string());
        }
        let state = service.update_status.as_ref().map(|status| status.state().as_str_name());
        found.extend(state.map(|state| ("updatestate", state.to_lowercase())));
    }
    if let Object::Node(node) = object {
        let (spec, status) = (node.spec.clone().unwrap_or_default(), node.status.clone());
        let names = [
            ("availability", spec.availability().as_str_name()),
            ("role", node.role().as_str_name()),
            ("state", status.unwrap_or_default().state().as_str_name()),
        ];
        found.extend(names.map(|(key, name)| (key, name.to_lowercase())));
    }
    found
}

impl SwarmEvent {
    /// `now` is the time of a removal, which the store does not keep.
    pub(super) fn of(change: Event, now: Timestamp) -> Option<Self> {
        let (action, object) = (change.action(), change.object?.object?);
        let mut attributes = BTreeMap::new();
        if let Some(old) = change.old_object.and_then(|old| old.object) {
            let mut before = settings(&old);
            for (key, new) in settings(&object) {
                let old = before.remove(key);
                if old.as_ref() != Some(&new) {
                    attributes.extend(old.map(|old| (format!("{key}.old"), old)));
                    attributes.insert(format!("{key}.new"), new);
                }
            }
        }
        let name = |annotations: Option<wire::Annotations>| annotations.unwrap_or_default().name;
        let (kind, id, meta, name) = match object {
            Object::Config(it) => ("config", it.id, it.meta, name(it.spec?.annotations)),
            Object::Network(it) => ("network", it.id, it.meta, name(it.spec?.annotations)),
            Object::Node(it) => {
                ("node", it.id, it.meta, it.description.unwrap_or_default().hostname)
            }
            Object::Secret(it) => ("secret", it.id, it.meta, name(it.spec?.annotations)),
            Object::Service(it) => ("service", it.id, it.meta, name(it.spec?.annotations)),
            Object::Cluster(_)
            | Object::Extension(_)
            | Object::Resource(_)
            | Object::Task(_)
            | Object::Volume(_) => return None,
        };
        attributes.insert("name".to_owned(), name);
        let updated = meta.and_then(|meta| meta.updated_at).unwrap_or(now);
        let (action, time) = match action {
            WatchActionKind::WatchActionCreate => ("create", updated),
            WatchActionKind::WatchActionUpdate => ("update", updated),
            WatchActionKind::WatchActionRemove => ("remove", now),
            WatchActionKind::WatchActionUnknown => return None,
        };
        Some(Self { kind, action, id, attributes, time: unix_nanos(&time) })
    }

    pub(crate) fn matches(&self, filters: &Filters) -> bool {
        let name = self.attributes.get("name").map_or("", String::as_str);
        let is_actor = |prefix: &str| self.id.starts_with(prefix) || name.starts_with(prefix);
        filters.accepts("type", |kind| kind == self.kind)
            && filters.accepts("event", |action| action == self.action)
            && filters.accepts("scope", |scope| scope == "swarm")
            && filters.has_labels("label", &self.attributes)
            && ACTOR_FILTERS.iter().all(|key| filters.accepts(key, is_actor))
    }

    pub(crate) fn to_json(&self) -> Value {
        json!({
            "Type": self.kind,
            "Action": self.action,
            "Actor": { "ID": self.id, "Attributes": self.attributes },
            "scope": "swarm",
            "time": self.time.div_euclid(1_000_000_000),
            "timeNano": self.time,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn service(replicas: u64) -> wire::Object {
        let annotations = Some(wire::Annotations { name: "web".into(), ..Default::default() });
        let mode = Some(Mode::Replicated(wire::ReplicatedService { replicas }));
        let spec = Some(wire::ServiceSpec { annotations, mode, ..Default::default() });
        let service = wire::Service { id: "s1".into(), spec, ..Default::default() };
        wire::Object { object: Some(Object::Service(service)) }
    }

    #[test]
    fn update_names_what_has_changed_and_filters_select_it() {
        let change = Event { action: 2, object: Some(service(3)), old_object: Some(service(1)) };
        let event = SwarmEvent::of(change, Timestamp { seconds: 7, nanos: 8 }).unwrap();
        let attributes = json!({ "name": "web", "replicas.old": "1", "replicas.new": "3" });
        let expected = json!({
            "Type": "service", "Action": "update", "Actor": { "ID": "s1", "Attributes": attributes },
            "scope": "swarm", "time": 7, "timeNano": 7_000_000_008_i64,
        });
        assert_eq!(event.to_json(), expected);
        for (filters, expected) in [
            (r#"{"type":["node","service"],"service":["we"],"unknown":["x"]}"#, true),
            (r#"{"label":["replicas.new=3"],"event":["update"]}"#, true),
            (r#"{"scope":["local"]}"#, false),
            (r#"{"container":["db"]}"#, false),
        ] {
            assert_eq!(event.matches(&Filters::parse(filters).unwrap()), expected, "{filters}");
        }
    }
}
