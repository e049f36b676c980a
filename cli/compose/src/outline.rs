//! What `swarmctl config` can tell about a project without converting it.

use std::collections::BTreeMap;

use serde_json::Value as Json;

use crate::{
    Project,
    convert::section_mut,
    load::variables::{VariableUse, add_uses},
    tree::{Node, Value},
    yaml,
};

impl Project<'_> {
    /// Returns the keys of a top-level section, such as `volumes`. Of the services, only the active ones count.
    pub fn keys(&self, section: &str) -> Vec<String> {
        let objects = self.root.get(section).and_then(Node::as_map).into_iter().flatten();
        objects.map(|(key, _)| key.clone()).collect()
    }

    /// Returns the keys of the networks, including the default one if a service joins it.
    pub fn network_keys(&self) -> Vec<String> {
        let joins_default = |service: &Node| match service.get("networks") {
            Some(networks) => networks.get("default").is_some(),
            None => service.get("network_mode").is_none(),
        };

        let mut keys = self.keys("networks");
        if self
            .root
            .get("services")
            .and_then(Node::as_map)
            .is_some_and(|all| all.values().any(joins_default))
        {
            keys.push("default".to_owned());
        }
        keys.sort();
        keys.dedup();
        keys
    }

    /// Writes out the default network, the default mode of ports, and the names that networks and volumes get.
    pub fn normalize(&mut self) {
        let project = self.name().unwrap_or_default().to_owned();

        let services = self.root.get_mut("services").and_then(Node::as_map_mut);
        services.into_iter().flatten().for_each(|(_, service)| normalize_service(service));

        for (section, keys) in
            [("networks", self.network_keys()), ("volumes", self.keys("volumes"))]
        {
            for key in keys {
                let objects = section_mut(&mut self.root, section);
                if objects.as_map().is_none() {
                    continue;
                }

                let object = section_mut(objects, &key);
                if object.get("name").is_none() && object.get("external").is_none() {
                    object.insert("name", object.with_text(format!("{project}_{key}")));
                }
            }
        }
    }

    pub fn profiles(&self) -> impl Iterator<Item = &String> {
        self.profiles.iter()
    }

    /// Returns the variables of the caller and of the env files.
    pub fn variables(&self) -> &BTreeMap<String, String> {
        &self.variables
    }

    /// Returns the variables that the files use. They must have been read with `keeps_variables`.
    pub fn variable_uses(&self) -> BTreeMap<String, VariableUse> {
        let mut uses = BTreeMap::new();
        let mut open = Vec::from_iter(self.inactive.values().chain([&self.root]));
        while let Some(node) = open.pop() {
            match &node.value {
                Value::Scalar { text, .. } => add_uses(text, &mut uses),
                Value::List(items) => open.extend(items),
                Value::Map(entries) => open.extend(entries.values()),
                Value::Null | Value::Fault(_) => {}
            }
        }
        uses
    }

    /// Returns the keys of an active service as YAML.
    pub fn service_yaml(&self, key: &str) -> Option<String> {
        self.root.get("services")?.get(key).map(yaml::print)
    }

    /// Returns the same as `to_yaml`, as JSON.
    pub fn to_json(&self) -> Json {
        self.json_of(&self.root)
    }

    fn json_of(&self, node: &Node) -> Json {
        if let Some(typed) = node.canonical_text().and_then(|text| text.parse().ok()) {
            return typed;
        }

        match &node.value {
            Value::Scalar { text, .. } if self.context.keeps_variables => text.as_str().into(),
            Value::Scalar { text, .. } => text.replace('$', "$$").into(),
            Value::List(items) => items.iter().map(|item| self.json_of(item)).collect(),
            Value::Map(entries) => {
                entries.iter().map(|(key, value)| (key, self.json_of(value))).collect()
            }
            Value::Null | Value::Fault(_) => Json::Null,
        }
    }
}

fn normalize_service(service: &mut Node) {
    if service.get("networks").is_none() && service.get("network_mode").is_none() {
        let without_options = service.with(Value::Null);
        section_mut(service, "networks").insert("default", without_options);
    }

    let Some(Value::List(ports)) = service.get_mut("ports").map(|ports| &mut ports.value) else {
        return;
    };
    for port in ports.iter_mut().filter(|port| port.as_map().is_some()) {
        if port.get("mode").is_none() {
            port.insert("mode", port.with_text("ingress"));
        }
        // Compose has a string there, because it can be a range.
        if let Some(published) = port.get_mut("published")
            && let Some(number) = published.canonical_text()
        {
            *published = published.with_text(number);
        }
    }
}
