//! The lists of each object kind, with the fields that their filters compare.

use std::{borrow::Cow, sync::Arc};

use actors_placement::spec::is_dirty;
use actors_state::store::View;
use protocol::{
    id::{NodeId, ServiceId},
    objects::{Cluster, Config, Network, Node, Resource, Secret, Service, Task, TaskState, Volume},
    state::is_reserved,
    wire::{
        Annotations, ListClustersRequest, ListConfigsRequest, ListNetworksRequest,
        ListNodesRequest, ListResourcesRequest, ListSecretsRequest, ListServicesRequest,
        ListTasksRequest, ListVolumesRequest, TaskSpec, list_tasks_request, task_spec::Runtime,
    },
};

use super::{FilterTarget, Filters, IdPrefixes, Labels, any, labels_match, select, select_any};

/// The filters that every request has, each in a message of its own type.
macro_rules! common_filters {
    ($wanted:ident) => {
        Filters {
            names: &$wanted.names,
            name_prefixes: &$wanted.name_prefixes,
            id_prefixes: IdPrefixes::new(&$wanted.id_prefixes),
            labels: &$wanted.labels,
        }
    };
}

/// Returns the clusters that match a request.
pub fn clusters<'a>(view: &'a View, request: &ListClustersRequest) -> Vec<&'a Arc<Cluster>> {
    let wanted = request.filters.clone().unwrap_or_default();
    let filters = common_filters!(wanted);
    let subject = |cluster: &'a Arc<Cluster>| FilterTarget {
        id: cluster.id.as_str(),
        name: cluster.name().into(),
        labels: labels(cluster.spec.annotations.as_ref()),
    };
    select(view.clusters(), subject, &filters, |_| true)
}

/// Returns the services that match a request.
pub fn services<'a>(view: &'a View, request: &ListServicesRequest) -> Vec<&'a Arc<Service>> {
    let wanted = request.filters.clone().unwrap_or_default();
    let filters = common_filters!(wanted);
    let subject = |service: &'a Arc<Service>| FilterTarget {
        id: service.id.as_str(),
        name: service.name().into(),
        labels: labels(service.spec.annotations.as_ref()),
    };
    select(view.services(), subject, &filters, |service| {
        runs_on(service.task_spec(), &wanted.runtimes)
    })
}

/// Returns the nodes that match a request. `labels` are those of the engine, `node_labels` those of the spec,
/// and the name is the hostname.
pub fn nodes<'a>(view: &'a View, request: &ListNodesRequest) -> Vec<&'a Arc<Node>> {
    let wanted = request.filters.clone().unwrap_or_default();
    let filters = common_filters!(wanted);
    let subject = |node: &'a Arc<Node>| FilterTarget {
        id: node.id.as_str(),
        name: node.hostname().into(),
        labels: engine_labels(node),
    };
    select(view.nodes(), subject, &filters, |node| {
        any(&wanted.memberships, |membership| *membership == node.spec.membership)
            && any(&wanted.roles, |role| *role == node.role)
            && labels_match(&wanted.node_labels, labels(node.spec.annotations.as_ref()))
    })
}

fn engine_labels(node: &Node) -> Option<&Labels> {
    Some(&node.description.as_ref()?.engine.as_ref()?.labels)
}

/// Returns the networks that match a request.
pub fn networks<'a>(view: &'a View, request: &ListNetworksRequest) -> Vec<&'a Arc<Network>> {
    let wanted = request.filters.clone().unwrap_or_default();
    let filters = common_filters!(wanted);
    let subject = |network: &'a Arc<Network>| FilterTarget {
        id: network.id.as_str(),
        name: network.name().into(),
        labels: labels(network.body.spec.as_ref().and_then(|spec| spec.annotations.as_ref())),
    };
    select(view.networks(), subject, &filters, |_| true)
}

/// Returns the cluster volumes that match a request.
pub fn volumes<'a>(view: &'a View, request: &ListVolumesRequest) -> Vec<&'a Arc<Volume>> {
    let wanted = request.filters.clone().unwrap_or_default();
    let filters = common_filters!(wanted);
    let subject = |volume: &'a Arc<Volume>| FilterTarget {
        id: volume.id.as_str(),
        name: volume.name().into(),
        labels: labels(volume.body.spec.as_ref().and_then(|spec| spec.annotations.as_ref())),
    };
    select(view.volumes(), subject, &filters, |volume| {
        let group = volume.body.spec.as_ref().map_or("", |spec| &spec.group);
        any(&wanted.groups, |wanted| wanted == group)
            && any(&wanted.drivers, |wanted| wanted == volume.driver())
    })
}

/// Returns the secrets that match a request, without those that the cluster has made itself. One
/// match among the name and ID filters is enough.
pub fn secrets<'a>(view: &'a View, request: &ListSecretsRequest) -> Vec<&'a Arc<Secret>> {
    let wanted = request.filters.clone().unwrap_or_default();
    let filters = common_filters!(wanted);
    let subject = |secret: &'a Arc<Secret>| FilterTarget {
        id: secret.id.as_str(),
        name: secret.name().into(),
        labels: labels(secret.body.spec.as_ref().and_then(|spec| spec.annotations.as_ref())),
    };
    select_any(view.secrets(), subject, &filters, |secret| !secret.body.internal)
}

/// Returns the configs that match a request. One match among the name and ID filters is enough.
pub fn configs<'a>(view: &'a View, request: &ListConfigsRequest) -> Vec<&'a Arc<Config>> {
    let wanted = request.filters.clone().unwrap_or_default();
    let filters = common_filters!(wanted);
    let subject = |config: &'a Arc<Config>| FilterTarget {
        id: config.id.as_str(),
        name: config.name().into(),
        labels: labels(config.body.spec.as_ref().and_then(|spec| spec.annotations.as_ref())),
    };
    select_any(view.configs(), subject, &filters, |_| true)
}

/// Returns the resources that match a request. One match among the name and ID filters is enough.
pub fn resources<'a>(view: &'a View, request: &ListResourcesRequest) -> Vec<&'a Arc<Resource>> {
    let wanted = request.filters.clone().unwrap_or_default();
    let filters = common_filters!(wanted);
    let subject = |resource: &'a Arc<Resource>| FilterTarget {
        id: resource.id.as_str(),
        name: resource.name().into(),
        labels: labels(resource.body.annotations.as_ref()),
    };
    select_any(view.resources(), subject, &filters, |resource| {
        let has_wanted_kind = wanted.kind.is_empty() || wanted.kind == resource.body.kind;
        // Reserved kinds hold the managers' own state, which no listing shows.
        has_wanted_kind && !is_reserved(&resource.body.kind)
    })
}

fn labels(annotations: Option<&Annotations>) -> Option<&Labels> {
    annotations.map(|annotations| &annotations.labels)
}

/// Returns the tasks that match a request. `labels` are those of the service.
pub fn tasks<'a>(view: &'a View, request: &ListTasksRequest) -> Vec<&'a Arc<Task>> {
    let wanted = request.filters.clone().unwrap_or_default();
    let filters = common_filters!(wanted);
    let subject = |task: &'a Arc<Task>| FilterTarget {
        id: task.id.as_str(),
        // Task names are built on demand, which is expensive for a million tasks.
        name: if filters.look_at_names() { task.name() } else { "".into() },
        labels: Some(&task.service_annotations.labels),
    };
    select(candidates(view, &wanted), subject, &filters, |task| {
        any(&wanted.service_ids, |id| *id == task.service_id.as_str())
            && any(&wanted.node_ids, |id| *id == task.node_id.as_str())
            && any(&wanted.desired_states, |state| TaskState::from(*state) == task.desired_state)
            && runs_on(Some(&task.spec), &wanted.runtimes)
            && (!wanted.up_to_date || is_up_to_date(view, task))
    })
}

/// Returns a superset of the matching tasks, from an index if the request names services or nodes.
fn candidates<'a>(view: &'a View, wanted: &list_tasks_request::Filters) -> Vec<&'a Arc<Task>> {
    if !wanted.service_ids.is_empty() {
        let services = wanted.service_ids.iter().map(|id| ServiceId::from(&**id));
        return services.flat_map(|id| view.tasks_of_service(&id).collect::<Vec<_>>()).collect();
    }
    if !wanted.node_ids.is_empty() {
        let nodes = wanted.node_ids.iter().map(|id| NodeId::from(&**id));
        return nodes.flat_map(|id| view.tasks_on_node(&id).collect::<Vec<_>>()).collect();
    }
    view.tasks().collect()
}

fn runs_on(spec: Option<&TaskSpec>, wanted: &[String]) -> bool {
    let runtime = spec.and_then(runtime_of).unwrap_or_default();
    any(wanted, |wanted| *wanted == runtime)
}

/// Returns the name of the runtime, or none if the spec has no runtime.
fn runtime_of(spec: &TaskSpec) -> Option<Cow<'static, str>> {
    Some(match spec.runtime.as_ref()? {
        Runtime::Container(_) => "container".into(),
        Runtime::Attachment(_) => "attachment".into(),
        Runtime::Generic(generic) => generic.kind.to_lowercase().into(),
    })
}

/// Whether a task matches the current spec of its service, apart from differences that require no new task.
fn is_up_to_date(view: &View, task: &Task) -> bool {
    let service = view.service(&task.service_id);
    service.is_some_and(|service| !is_dirty(task, service, view.node(&task.node_id)))
}
