//! Lists the settings of a service that lack the value of a variable, so that the leader can compare them with the
//! deployed ones.

use std::collections::BTreeSet;

use protocol::swarm::{UnsetVariable, unset_variable::Setting};

use crate::{
    context::{Context, VariableGap},
    tree::Node,
};

/// Returns the unset variables in the definition of the service with this full name.
pub(super) fn of_service(name: &str, service: &Node, context: &Context<'_>) -> Vec<UnsetVariable> {
    let mut found = Vec::new();
    let mut add = |setting: Setting, key: &str, gaps: BTreeSet<VariableGap>| {
        found.extend(gaps.into_iter().map(|VariableGap { variable, seam }| UnsetVariable {
            service: name.to_owned(),
            variable,
            seam,
            setting: setting.into(),
            key: key.to_owned(),
        }));
    };

    for (key, value) in entries(service, "environment") {
        // An entry without a value passes on the variable of its name.
        let passed_on = || VariableGap { variable: key.clone(), seam: String::new() };
        let gaps = if value.is_null() { [passed_on()].into() } else { unset(value, context) };
        add(Setting::Environment, key, gaps);
    }
    for (key, value) in entries(service, "labels") {
        add(Setting::Label, key, unset(value, context));
    }

    for words in ["entrypoint", "command"].into_iter().filter_map(|key| service.get(key)) {
        add(Setting::Command, "", unset(words, context));
    }
    if let Some(test) = service.get("healthcheck").and_then(|check| check.get("test")) {
        add(Setting::HealthCheck, "", unset(test, context));
    }
    if let Some(ports) = service.get("ports") {
        add(Setting::PortAddresses, "", unset(ports, context));
    }
    found
}

fn entries<'n>(service: &'n Node, key: &str) -> impl Iterator<Item = (&'n String, &'n Node)> {
    service.get(key).and_then(Node::as_map).into_iter().flatten()
}

/// Returns the unset variables in a text, in a list of texts, or in the addresses of a list of ports.
pub(super) fn unset(value: &Node, context: &Context<'_>) -> BTreeSet<VariableGap> {
    let texts = value.one_or_more().iter().map(|item| item.get("host_ip").unwrap_or(item));
    texts.filter_map(|text| context.unset_variables.get(&text.place)).flatten().cloned().collect()
}
