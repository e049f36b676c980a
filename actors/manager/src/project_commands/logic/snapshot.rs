//! Reads from the store what the plan of a command needs.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::Path,
};

use actors_placement::{
    bindings::{MAIN, VolumeUser, of_volume, unbound},
    succession::is_required_by_default,
};
use actors_state::store::View;
use project_plan::{DeployedProject, NamedObject};
use protocol::{
    swarm::{
        CommandRequest, PrepareRequest, ProjectCheckout, Stack, StackService, VolumeBinding,
        command_request::Verb, command_step::RemovedKind,
    },
    wire::{Annotations, Node, Service, Task},
};
use rollout::NAMESPACE_LABEL;

use crate::{
    control::logic::service::to_response,
    local_volumes::{former_folders, moved_paths_of_others},
    stacks::logic::{content, observe, submit::stored_places},
};

/// Returns the services of a project and the nodes, which every plan needs.
fn take_services(view: &View, name: &str) -> DeployedProject {
    DeployedProject {
        name: name.to_owned(),
        services: observe::running(view, name).into_values().collect(),
        nodes: view.nodes().map(|node| Node::from(&**node)).collect(),
        ..Default::default()
    }
}

fn tasks_of(view: &View, services: &[Service]) -> Vec<Task> {
    let mut tasks = Vec::new();
    for service in services {
        let of_service = view.tasks_of_service(&service.id.as_str().into());
        tasks.extend(of_service.map(|task| Task::from(&**task)));
    }
    tasks
}

/// Returns the project that a deployment changes.
pub(super) fn take_for_deployment(view: &View, request: &PrepareRequest) -> DeployedProject {
    let mut project = take_services(view, &request.project);
    project.is_required_by_default = is_required_by_default(view);
    project.record = view.project_data(&request.project).unwrap_or_default();
    project.places = stored_places(view, &request.project);
    project.tasks = tasks_of(view, &project.services);
    project.bound_nodes = bound_nodes(view, request);
    project.slot_nodes = slot_nodes(view, &project);
    project.former_folders = former_folders(view, &request.project);

    let is_outside = |checkout: &ProjectCheckout| {
        let real_folder =
            checkout.origin.as_ref().map_or(&checkout.folder, |origin| &origin.folder);

        checkout.sources.iter().any(|(source, found)| {
            !Path::new(source).starts_with(&checkout.folder)
                || !Path::new(&found.resolved_path).starts_with(real_folder)
        })
    };
    if request.checkout.as_ref().is_some_and(is_outside) {
        project.moved_paths = moved_paths_of_others(view, &request.project);
    }
    project
}

/// Returns the nodes of the volumes that a deployment may mount: those that it names, and all of its project.
fn bound_nodes(view: &View, request: &PrepareRequest) -> BTreeMap<String, BTreeSet<String>> {
    let services = request.services.iter().chain(&request.unselected_services);
    let tasks = services.filter_map(|service| service.spec.as_ref()?.task.as_ref());
    let named = tasks.flat_map(|task| task.binding_mounts()).map(|mount| mount.source.clone());

    let own_bindings = view.states::<VolumeBinding>(&format!("{}_", request.project));
    let own = own_bindings.filter_map(|(key, _)| key.split('/').next()).map(str::to_owned);

    let mut nodes = BTreeMap::new();
    for volume in BTreeSet::from_iter(named.chain(own)) {
        let current = of_volume(view, &volume).filter(|(user, _)| is_current(view, &volume, user));
        let node_ids = current.map(|(_, binding)| binding.node_id).collect();
        nodes.insert(volume, node_ids);
    }
    nodes
}

/// Returns where the slots of the deployed and the removed services of a project have the volumes of their images.
fn slot_nodes(view: &View, project: &DeployedProject) -> BTreeMap<String, BTreeMap<u64, String>> {
    let mut by_service = unbound::slot_nodes_of_removed(view, &project.record);

    for service in project.services.iter().filter_map(|one| view.service(&one.id.as_str().into())) {
        by_service.insert(service.name().to_owned(), unbound::slot_nodes(view, service));
    }
    by_service
}

/// Whether a binding says where a volume is in use. Bindings outlive their users, and a job follows the main copy.
fn is_current(view: &View, volume: &str, user: &str) -> bool {
    let is_serving = |user: VolumeUser| user.mounts(volume) && !user.service.spec.is_job();

    user == MAIN || VolumeUser::named(view, user).is_some_and(is_serving)
}

/// Returns the project of a request, without the volumes of the nodes.
pub(super) fn take(view: &View, request: &CommandRequest) -> DeployedProject {
    let name = &request.project;
    let mut project = take_services(view, name);

    project.record = view.project_data(name).unwrap_or_default();
    project.tasks = tasks_of(view, &project.services);
    project.record_dependencies(newest_revision(view, name));

    if let Some(Verb::Remove(_)) = request.verb {
        let others =
            view.services().filter(|service| service.spec.label(NAMESPACE_LABEL) != Some(name));
        project.other_services = others.map(|service| to_response(service)).collect();
        project.objects = objects_of(view, name);
        project.former_folders = former_folders(view, name);
    }
    project
}

/// Returns the services of the newest revision. A project whose revision is lost can still be stopped and removed.
fn newest_revision(view: &View, project: &str) -> Vec<StackService> {
    let stack: Stack = view.state(project).unwrap_or_default();
    let Some(newest) = stack.revisions.first() else { return Vec::new() };

    content::load(view, project, newest).unwrap_or_default().services
}

/// Returns the secrets, configs and networks that a project has created, in this order.
fn objects_of(view: &View, project: &str) -> Vec<NamedObject> {
    let mut objects = Vec::new();
    let mut add_if_own = |kind: RemovedKind, id: &str, annotations: Option<&Annotations>| {
        let Some(annotations) = annotations else { return };

        if annotations.labels.get(NAMESPACE_LABEL).is_some_and(|owner| owner == project) {
            objects.push(NamedObject { kind, id: id.to_owned(), name: annotations.name.clone() });
        }
    };

    for secret in view.secrets() {
        let annotations = secret.body.spec.as_ref().and_then(|spec| spec.annotations.as_ref());
        add_if_own(RemovedKind::Secret, secret.id.as_str(), annotations);
    }
    for config in view.configs() {
        let annotations = config.body.spec.as_ref().and_then(|spec| spec.annotations.as_ref());
        add_if_own(RemovedKind::Config, config.id.as_str(), annotations);
    }
    for network in view.networks() {
        let annotations = network.body.spec.as_ref().and_then(|spec| spec.annotations.as_ref());
        add_if_own(RemovedKind::Network, network.id.as_str(), annotations);
    }
    objects
}

#[cfg(test)]
mod tests {
    use actors_placement::bindings::key;
    use actors_state::store::Transaction;

    use super::*;

    #[test]
    fn deployment_knows_the_nodes_of_its_volumes_without_a_task() {
        let mut tx = Transaction::begin(&View::default());
        for volume in ["shop_data", "blog_data"] {
            let binding = VolumeBinding { node_id: "w1".into(), ..Default::default() };
            tx.put_state(&key(volume, MAIN), &binding).unwrap();
        }
        let of_removed_service = VolumeBinding { node_id: "w2".into(), ..Default::default() };
        tx.put_state(&key("shop_data", "shop_old.1"), &of_removed_service).unwrap();
        let view = tx.seal(1, Default::default()).view;

        let checkout = Some(ProjectCheckout::default());
        let request = PrepareRequest { project: "shop".into(), checkout, ..Default::default() };
        let project = take_for_deployment(&view, &request);

        let expected = [("shop_data".to_owned(), ["w1".to_owned()].into())];
        assert_eq!(project.bound_nodes, expected.into());
    }
}
