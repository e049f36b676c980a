//! `--filter key=value` for each kind of object. Filters with different keys must all match. Of several
//! values for one key, one must match, except for labels, which must all match.

use std::{collections::BTreeMap, str::FromStr};

use protocol::wire::{
    NodeRole, TaskState, list_nodes_request, list_resources_request, list_services_request,
    list_tasks_request, node_spec::Membership,
};
use swarm_client::{Client, Error, object::mode, task_name};

use crate::value::Invalid;

/// One filter.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Filter {
    pub(crate) key: String,
    pub(crate) value: String,
}

impl FromStr for Filter {
    type Err = Invalid;

    fn from_str(text: &str) -> Result<Self, Invalid> {
        match text.split_once('=') {
            Some((key, value)) if !key.is_empty() => {
                Ok(Self { key: key.to_owned(), value: value.to_owned() })
            }
            Some(_) | None => Err(Invalid::new("a filter has the form key=value")),
        }
    }
}

impl Filter {
    fn text(&self) -> String {
        self.value.clone()
    }

    /// The label to match, with or without a value.
    fn label(&self) -> (String, String) {
        let (key, value) = self.value.split_once('=').unwrap_or((&self.value, ""));
        (key.to_owned(), value.to_owned())
    }

    fn unknown(&self, known: &str) -> Error {
        Error::usage(format!("unknown filter \"{}\": must be one of {known}", self.key))
    }

    fn wrong(&self, known: &str) -> Error {
        let Self { key, value } = self;
        Error::usage(format!("invalid value \"{value}\" for filter {key}: must be {known}"))
    }
}

/// The filters for events. An empty list matches all.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct EventFilters {
    pub(crate) types: Vec<String>,
    pub(crate) events: Vec<String>,
    /// The IDs or names of services.
    pub(crate) services: Vec<String>,
    /// The IDs or names of nodes.
    pub(crate) nodes: Vec<String>,
}

/// Converts the filters for events.
pub(crate) fn events(filters: &[Filter]) -> Result<EventFilters, Error> {
    let mut wanted = EventFilters::default();
    for filter in filters {
        match filter.key.as_str() {
            "event" => wanted.events.push(filter.value.to_lowercase()),
            "node" => wanted.nodes.push(filter.text()),
            "service" => wanted.services.push(filter.text()),
            "type" if ["leader", "node", "service", "task", "update"].contains(&&*filter.value) => {
                wanted.types.push(filter.text());
            }
            "type" => return Err(filter.wrong("leader, node, service, task or update")),
            _ => return Err(filter.unknown("event, node, service, type")),
        }
    }
    Ok(wanted)
}

/// The filters for clusters, networks, secrets and configs. An empty list matches all.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct CommonFilters {
    pub(crate) id_prefixes: Vec<String>,
    pub(crate) labels: BTreeMap<String, String>,
    pub(crate) names: Vec<String>,
}

/// Converts the filters for clusters, networks, secrets and configs.
pub(crate) fn common(filters: &[Filter]) -> Result<CommonFilters, Error> {
    let mut wanted = CommonFilters::default();
    for filter in filters {
        match filter.key.as_str() {
            "id" => wanted.id_prefixes.push(filter.text()),
            "label" => wanted.labels.extend([filter.label()]),
            "name" => wanted.names.push(filter.text()),
            _ => return Err(filter.unknown("id, label, name")),
        }
    }
    Ok(wanted)
}

/// Converts the filters for resources.
pub(crate) fn resources(filters: &[Filter]) -> Result<list_resources_request::Filters, Error> {
    let mut wanted = list_resources_request::Filters::default();
    for filter in filters {
        match filter.key.as_str() {
            "id" => wanted.id_prefixes.push(filter.text()),
            "kind" if wanted.kind.is_empty() => wanted.kind = filter.text(),
            "kind" => return Err(filter.wrong("the only kind")),
            "label" => wanted.labels.extend([filter.label()]),
            "name" => wanted.names.push(filter.text()),
            _ => return Err(filter.unknown("id, kind, label, name")),
        }
    }
    Ok(wanted)
}

/// Converts the filters for nodes.
pub(crate) fn nodes(filters: &[Filter]) -> Result<list_nodes_request::Filters, Error> {
    let mut wanted = list_nodes_request::Filters::default();
    for filter in filters {
        match filter.key.as_str() {
            "engine.label" => wanted.labels.extend([filter.label()]),
            "id" => wanted.id_prefixes.push(filter.text()),
            "label" | "node.label" => wanted.node_labels.extend([filter.label()]),
            "membership" => {
                let membership = Membership::from_str_name(&filter.value.to_uppercase());
                let known = || filter.wrong("accepted or pending");
                wanted.memberships.push(membership.ok_or_else(known)?.into());
            }
            "name" => wanted.names.push(filter.text()),
            "role" => {
                let role = NodeRole::from_str_name(&filter.value.to_uppercase());
                wanted.roles.push(role.ok_or_else(|| filter.wrong("manager or worker"))?.into());
            }
            _ => return Err(filter.unknown("engine.label, id, label, membership, name, role")),
        }
    }
    Ok(wanted)
}

/// The filters for services.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct ServiceFilters {
    /// Those that the manager applies.
    pub(crate) filters: list_services_request::Filters,
    /// The names of modes. An empty list matches all.
    pub(crate) modes: Vec<&'static str>,
}

/// Converts the filters for services.
pub(crate) fn services(filters: &[Filter]) -> Result<ServiceFilters, Error> {
    let mut wanted = list_services_request::Filters::default();
    let mut modes = Vec::new();
    for filter in filters {
        match filter.key.as_str() {
            "id" => wanted.id_prefixes.push(filter.text()),
            "label" => wanted.labels.extend([filter.label()]),
            "mode" => {
                let found = mode::NAMES.into_iter().find(|name| *name == filter.value);
                let known = || filter.wrong(&format!("one of {}", mode::NAMES.join(", ")));
                modes.push(found.ok_or_else(known)?);
            }
            "name" => wanted.names.push(filter.text()),
            "runtime" => wanted.runtimes.push(filter.text()),
            _ => return Err(filter.unknown("id, label, mode, name, runtime")),
        }
    }
    Ok(ServiceFilters { filters: wanted, modes })
}

/// Converts the filters for tasks. Services and nodes are looked up by ID or name.
pub(crate) async fn tasks(
    client: &mut Client,
    filters: &[Filter],
) -> Result<list_tasks_request::Filters, Error> {
    let mut wanted = list_tasks_request::Filters::default();
    for filter in filters {
        match filter.key.as_str() {
            "desired-state" => {
                let state = TaskState::from_str_name(&filter.value.to_uppercase());
                let known = || filter.wrong("a state of tasks, such as running or shutdown");
                wanted.desired_states.push(state.ok_or_else(known)?.into());
            }
            "id" => {
                wanted.id_prefixes.push(filter.text());
                if task_name::is_container_id(&filter.value) {
                    let tasks = task_name::tasks_of_container(client, &filter.value).await?;
                    wanted.id_prefixes.extend(tasks.into_iter().map(|task| task.id));
                }
            }
            "label" => wanted.labels.extend([filter.label()]),
            // As in Docker, `web.1` is the name of all tasks in this slot: an ID completes it.
            "name" => wanted.name_prefixes.push(filter.text()),
            "node" => wanted.node_ids.push(client.node(&filter.value).await?.id),
            "runtime" => wanted.runtimes.push(filter.text()),
            "service" => wanted.service_ids.push(client.service(&filter.value).await?.id),
            "up-to-date" => {
                let is_true = filter.value == "true";
                wanted.up_to_date = is_true.then_some(true).ok_or_else(|| filter.wrong("true"))?;
            }
            _ => {
                let known = "desired-state, id, label, name, node, runtime, service, up-to-date";
                return Err(filter.unknown(known));
            }
        }
    }
    Ok(wanted)
}
